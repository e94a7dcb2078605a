{{- $image := printf "%s:%s" .Values.image.repository (default .Chart.AppVersion .Values.image.tag) }}
{{- $hasAppArmorField := semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version }}
{{- $annotations := dict "kubectl.kubernetes.io/default-container" "daemon" }}
{{- if not $hasAppArmorField }}
{{- $_ := set $annotations "container.apparmor.security.beta.kubernetes.io/daemon" "unconfined" }}
{{- end }}
{{- $annotations = mergeOverwrite $annotations (default dict .Values.podAnnotations) }}
{{- $_ := set $annotations "checksum/config" (include (print .Template.BasePath "/configmap.yaml") . | sha256sum) }}
{{- $metrics := default dict .Values.metrics }}
{{- $metricsPort := default 6785 $metrics.port }}
{{- $strategy := default dict .Values.updateStrategy -}}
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
    type: {{ default "RollingUpdate" $strategy.type }}
    {{- if and $strategy.rollingUpdate (ne (toString $strategy.type) "OnDelete") }}
    rollingUpdate:
      {{- toYaml $strategy.rollingUpdate | nindent 6 }}
    {{- end }}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ringipam
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        {{- toYaml $annotations | nindent 8 }}
    spec:
      # Before there is a pod network, and whatever is wrong with the node: nothing else has a network without it.
      hostNetwork: true
      dnsPolicy: Default
      priorityClassName: system-node-critical
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      # So that it sees which network namespaces are in use, and can release those that are gone.
      hostPID: true
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      # It reads the Nodes, to find its peers.
      serviceAccountName: ringipam
      automountServiceAccountToken: true
      securityContext:
        # With SELinux, ordinary containers cannot write to the node's directories.
        seLinuxOptions: {type: {{ .Values.seLinuxType }}, level: s0}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      # Longer than a commit takes: whoever waits for an address is told.
      terminationGracePeriodSeconds: 30
      initContainers:
        - name: install
          image: {{ $image }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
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
            {{- if .Values.tunnels }}
            - --tunnels
            {{- end }}
            {{- range .Values.subnets }}
            - --subnet={{ . }}
            {{- end }}
            {{- range .Values.installArgs }}
            - {{ quote . }}
            {{- end }}
          volumeMounts:
            - {name: cni-bin, mountPath: /host/opt/cni/bin}
            - {name: cni-conf, mountPath: /host/etc/cni/net.d}
      containers:
        - name: daemon
          image: {{ $image }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - launch
            - --config=/etc/ringipam/ringipam.toml
            - --name=$(NODE_NAME)
            - --advertise=$(NODE_IP)
            - --kubernetes-peers
            # For encrypted tunnels between the nodes, this container and `install` get --tunnels.
            {{- if .Values.tunnels }}
            - --tunnels
            {{- end }}
            {{- if .Values.removeDeletedNodes }}
            - --kubernetes-remove-deleted
            {{- end }}
            {{- if $metrics.enabled }}
            # The brackets fit both IPv4 and IPv6.
            - --http=[$(NODE_IP)]:{{ $metricsPort }}
            - --http-read-token-file=/etc/ringipam/read-token
            {{- if $metrics.tlsSecret }}
            - --http-cert=/etc/ringipam/api.crt
            - --http-key=/etc/ringipam/api.key
            {{- end }}
            {{- end }}
            {{- range .Values.launchArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            # At most 63 characters. Where nodes have longer names: fieldPath status.hostIP, also in `init`.
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: {{ .Values.nameField }}}}
            - name: NODE_IP
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
          ports:
            - {name: peers, containerPort: 6783, hostPort: 6783, protocol: TCP}
            {{- if .Values.tunnels }}
            - {name: tunnels, containerPort: 6783, hostPort: 6783, protocol: UDP}
            {{- end }}
            {{- if $metrics.enabled }}
            - {name: metrics, containerPort: {{ $metricsPort }}, hostPort: {{ $metricsPort }}, protocol: TCP}
            {{- end }}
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
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            # Routes need NET_ADMIN, and iptables also NET_RAW. SYS_PTRACE shows the namespace of each process.
            # With --dns, port 53 also needs NET_BIND_SERVICE.
            {{- $forDns := ternary ", NET_BIND_SERVICE" "" (has "--dns" (default list .Values.launchArgs)) }}
            capabilities: {drop: [ALL], add: [NET_ADMIN, NET_RAW, SYS_PTRACE{{ $forDns }}]}
            {{- if $hasAppArmorField }}
            # The runtime's profile would hide these namespaces. Before Kubernetes 1.30, delete this line.
            appArmorProfile: {type: Unconfined}
            {{- end }}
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
                  name: {{ default "ringipam" .Values.existingSecret | quote }}
                  items: [{key: password, path: password}]
              {{- if $metrics.enabled }}
              - secret:
                  name: {{ quote $metrics.tokenSecret }}
                  items: [{key: token, path: read-token}]
              {{- with $metrics.tlsSecret }}
              - secret:
                  name: {{ quote . }}
                  items: [{key: tls.crt, path: api.crt}, {key: tls.key, path: api.key}]
              {{- end }}
              {{- end }}
        - name: data
          hostPath: {path: /var/lib/ringipam, type: DirectoryOrCreate}
        - name: socket
          hostPath: {path: /run/ringipam, type: DirectoryOrCreate}
        - name: netns
          hostPath: {path: /run/netns, type: DirectoryOrCreate}
        - name: tmp
          emptyDir: {}
        - name: cni-bin
          hostPath: {path: {{ quote .Values.cniBinDir }}, type: DirectoryOrCreate}
        - name: cni-conf
          hostPath: {path: {{ quote .Values.cniConfDir }}, type: DirectoryOrCreate}
