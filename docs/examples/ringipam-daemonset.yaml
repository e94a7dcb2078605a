# The network of a Kubernetes cluster: on every node ringipam's daemon, and its CNI plugin. See docs/kubernetes.md.
# `.venv/bin/python docs/tools/manifest.py` writes this file from charts/ringipam.
#
# Change before you apply it: the password and `init`.
apiVersion: v1
kind: Secret
metadata:
  name: ringipam
  namespace: kube-system
stringData:
  # For a new cluster, remove the "#" below and choose a password. Without this line, the present password stays.
  # password: change me
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: ringipam
  namespace: kube-system
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: ringipam
  namespace: kube-system
data:
  ringipam.toml: |
    # The addresses of the pods. No service, node or other network may have an address in these ranges.
    iprange = ["10.48.0.0/12"]

    # The names of two or three nodes, which form the ring. They may be replaced later.
    init = "seed=node1,node2"

    # The nodes keep routes to each other's pods.
    routes = "direct"

    password_file = "/etc/ringipam/password"
    data_dir = "/var/lib/ringipam"
    socket = "/run/ringipam/ringipam.sock"
    log_format = "json"
  # What the verb STATUS is asked with (CNI SPEC, section 4): the same `ipam` as in the network.
  status.json: |
    {"cniVersion": "1.1.0", "name": "ringipam", "type": "ringipam", "ipam": {"type":"ringipam"}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: ringipam
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: ringipam
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: ringipam}
subjects:
  - {kind: ServiceAccount, name: ringipam, namespace: kube-system}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: ringipam
  namespace: kube-system
  labels:
    app.kubernetes.io/name: ringipam
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: ringipam
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 1
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ringipam
      annotations:
        kubectl.kubernetes.io/default-container: daemon
    spec:
      # Before there is a pod network, and whatever is wrong with the node: nothing else has a network without it.
      hostNetwork: true
      dnsPolicy: Default
      priorityClassName: system-node-critical
      tolerations:
        - operator: Exists
      # So that it sees which network namespaces are in use, and can release those that are gone.
      hostPID: true
      nodeSelector:
        kubernetes.io/os: linux
      # It reads the Nodes, to find its peers.
      serviceAccountName: ringipam
      automountServiceAccountToken: true
      securityContext:
        # With SELinux, ordinary containers cannot write to the node's directories.
        seLinuxOptions: {type: spc_t, level: s0}
      # Longer than a commit takes: whoever waits for an address is told.
      terminationGracePeriodSeconds: 30
      initContainers:
        - name: install
          image: localhost/ringipam:0.8.0
          imagePullPolicy: IfNotPresent
          args:
            - cni
            - install
            - --bin-dir=/host/opt/cni/bin
            - --conf-dir=/host/etc/cni/net.d
            - --socket=/run/ringipam/ringipam.sock
            - --cni-dir=/var/lib/ringipam/cni
            - --network=routed
            - --in-container
            # Standard plugins that the node lacks. Those that it has are never replaced.
            - --plugins-from=/usr/local/lib/cni
            # What is here counts, whatever somebody changed on the node.
            - --force
          volumeMounts:
            - {name: cni-bin, mountPath: /host/opt/cni/bin}
            - {name: cni-conf, mountPath: /host/etc/cni/net.d}
      containers:
        - name: daemon
          image: localhost/ringipam:0.8.0
          imagePullPolicy: IfNotPresent
          args:
            - launch
            - --config=/etc/ringipam/ringipam.toml
            - --name=$(NODE_NAME)
            - --advertise=$(NODE_IP)
            - --kubernetes-peers
            # For encrypted tunnels between the nodes, this container and `install` get --tunnels.
          env:
            # At most 63 characters. Where nodes have longer names: fieldPath status.hostIP, also in `init`.
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: NODE_IP
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
          ports:
            - {name: peers, containerPort: 6783, hostPort: 6783, protocol: TCP}
          lifecycle:
            postStart:
              exec:
                # A ring is formed when the first address is asked for. So that STATUS need not wait for that.
                command: [sh, -c, "for n in 1 2 3 4 5; do ringipam prime --timeout 10 && break; sleep 1; done; true"]
          # Ready is what STATUS says: an address could be issued now.
          readinessProbe:
            exec:
              command: [sh, -c, "CNI_COMMAND=STATUS exec /host/opt/cni/bin/ringipam < /etc/ringipam/status.json"]
            periodSeconds: 10
            timeoutSeconds: 5
          # Alive is that the daemon answers at all. Restarting it harms no container, but no restart frees an address.
          livenessProbe:
            exec:
              command: [ringipam, status]
            initialDelaySeconds: 30
            periodSeconds: 60
            timeoutSeconds: 20
          resources:
            requests:
              cpu: 50m
              memory: 64Mi
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            # Routes need NET_ADMIN, and iptables also NET_RAW. SYS_PTRACE shows the namespace of each process.
            # With --dns, port 53 also needs NET_BIND_SERVICE.
            capabilities: {drop: [ALL], add: [NET_ADMIN, NET_RAW, SYS_PTRACE]}
            # The runtime's profile would hide these namespaces. Before Kubernetes 1.30, delete this line.
            appArmorProfile: {type: Unconfined}
          volumeMounts:
            - {name: config, mountPath: /etc/ringipam, readOnly: true}
            - {name: data, mountPath: /var/lib/ringipam}
            - {name: socket, mountPath: /run/ringipam}
            - {name: tmp, mountPath: /tmp}
            - {name: netns, mountPath: /run/netns, mountPropagation: HostToContainer, readOnly: true}
            - {name: cni-bin, mountPath: /host/opt/cni/bin, readOnly: true}
      volumes:
        - name: config
          projected:
            defaultMode: 0400
            sources:
              - configMap: {name: ringipam}
              - secret:
                  name: "ringipam"
                  items: [{key: password, path: password}]
        - name: data
          hostPath: {path: /var/lib/ringipam, type: DirectoryOrCreate}
        - name: socket
          hostPath: {path: /run/ringipam, type: DirectoryOrCreate}
        - name: netns
          hostPath: {path: /run/netns, type: DirectoryOrCreate}
        - name: tmp
          emptyDir: {}
        - name: cni-bin
          hostPath: {path: "/opt/cni/bin", type: DirectoryOrCreate}
        - name: cni-conf
          hostPath: {path: "/etc/cni/net.d", type: DirectoryOrCreate}
