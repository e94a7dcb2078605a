# See docs/kubernetes.md.

# Required. "seed=" and the names of two or three nodes, which form the ring: seed=node1,node2. They may be replaced
# later. With "observer", nodes only join a ring that exists.
init: ""

# The addresses of the pods. No service, node or other network may have an address in these ranges.
ipranges: [10.48.0.0/12]

# A pod gets one address of each subnet. Without any, it gets one address of the default subnet.
subnets: []

# Connect the nodes by encrypted tunnels, as clouds need. The nodes need WireGuard in their kernels, and UDP port 6783.
# In a ring that exists, run `ringipam tunnels on` first. Otherwise pods of different nodes are cut off from each other.
tunnels: false

# Hosts of the ring that are no nodes. The addresses of nodes come from the API server.
peers: []

# A Secret in kube-system with the key "password". Without it, the Secret "ringipam" is used, and the first installation
# creates that with a random password if it is missing.
existingSecret: ""

# Take over the addresses of deleted Nodes. Only for clusters in which the machine of a deleted Node is always off: see
# docs/kubernetes-nodes.md.
removeDeletedNodes: false

# The field of the pod that names its host in the ring, and in `init`. ringipam allows 63 characters. Where nodes have
# longer names: status.hostIP.
nameField: spec.nodeName

# More arguments of `ringipam cni install`, such as --mtu=1400, and of `ringipam launch`. With --dns, the daemon also
# gets the capability NET_BIND_SERVICE.
installArgs: []
launchArgs: []

# Serve /metrics, and the other requests that only read, on each node's address. Both Secrets are in kube-system.
metrics:
  enabled: false
  port: 6785
  # Required. A Secret of its own with the key "token", of at least 16 characters.
  tokenSecret: ""
  # A Secret with the keys "tls.crt" and "tls.key". Without it, the token is sent unencrypted, and `status` warns.
  tlsSecret: ""

# Where the container runtime looks for plugins and networks.
cniBinDir: /opt/cni/bin
cniConfDir: /etc/cni/net.d

# The SELinux type of the containers, which write to directories of the node.
seLinuxType: spc_t

image:
  repository: localhost/ringipam
  # Without a tag, the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

resources:
  requests: {cpu: 50m, memory: 64Mi}

# Which nodes run the daemon. The pods of other nodes get no address from ringipam. Helm adds your nodeSelector to this
# one, and replaces the tolerations with yours. Tolerate nodes that are not ready: they become ready through ringipam.
nodeSelector:
  kubernetes.io/os: linux
tolerations:
  - operator: Exists
affinity: {}

# More annotations and labels of the daemons' pods.
podAnnotations: {}
podLabels: {}

# How the daemons are replaced after a change. Running pods keep their addresses meanwhile.
updateStrategy:
  type: RollingUpdate
  rollingUpdate:
    maxUnavailable: 1

# For a chart that has this one as a dependency with `condition: ringipam.enabled`. It has no other effect.
enabled: true
