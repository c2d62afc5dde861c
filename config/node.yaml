# A node of a real cluster. `barque node --config node.yaml` runs it; flags of the same names win over the file.

# Name of the node; the host name when absent.
name: node-1

# Data folder: certificates, volumes, what the agent must remember.
dir: /var/lib/barque/node

# API addresses of masters, in any order, any of them down. The list is refreshed from the cluster while the agent runs;
# these stay on it.
masters: ["10.0.0.1:6443", "10.0.0.2:6443", "10.0.0.3:6443"]

# A token of `barque token create --role node` (with `--uses N` for N nodes); read at the first start, and when masters no
# longer accept the node's certificate. The first join gives up after a minute, or what the flag --join-seconds says,
# and names what it found at each address.
tokenFile: /etc/barque/token

# Address under which masters and other nodes reach this one, and the agent's port (mutual TLS).
address: 10.0.0.11
port: 10250

# Address under which the world reaches the node, where it differs from `address`: a cloud's public address that is translated to
# it. Services of type LoadBalancer show it.
externalAddress: null

# Address on which host ports of pods are bound. On a machine of its own: all of them.
hostPortAddress: 0.0.0.0

# The node's own endpoint to the API: passes TLS through to a healthy master, whichever that is.
gateway: 127.0.0.1:7443

# docker, sim, or auto (docker where an engine answers).
runtime: docker

# What connects pods: router (the cluster's network, with Services and names; needs root, iproute2 and nftables), or bridge (the
# container engine's own: pods reach only pods of the same machine).
podNetwork: router

# UDP port for packets of pods between machines, the same on all nodes. Open it between them.
vxlanPort: 4789

# Whether the externalIPs of Services lead to them on this node. Whoever may write Services can then take traffic for any address.
externalIPs: false

# Folder for the volumes of claims, as on a disk of its own, and what they may take together, as 200Gi. Without these they lie in `dir`
# and may take half of its disk.
volumesDir: null
volumesSize: null

# Folder in which storage drivers (CSI) look for the agent: their manifests name this one.
kubeletDir: /var/lib/kubelet

# The log on standard error. The flags --log-level and --log-format override these keys, and so do the environment variables
# BARQUE_LOG_LEVEL and BARQUE_LOG_FORMAT.
log:
  # off, error, warn, info, debug or trace; also per component, as in "info,agent=debug".
  level: info
  # text, or json for one object per line.
  format: text

# How many agents share this machine: each reports its share of processors and memory.
share: 1

# Labels of the Node object. Those of kubernetes.io that steer workloads, as node-role.kubernetes.io/…, are for
# administrators to set: kubectl label node.
labels: {}

# Parameters of the kernel (sysctls) that pods may set beside those that are safe anywhere: net.core.somaxconn, or kernel.msg* for
# all that begin so. Pods that set others are refused.
allowedUnsafeSysctls: []

# Whether containers that name no seccomp profile get the container engine's default one. With false they are unconfined, as on a
# kubelet by default; browser sandboxes and rootless image builders need that, or `seccompProfile: {type: Unconfined}` in their pod.
seccompDefault: true
