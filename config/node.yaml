# Example configuration of a node. Run it with `barque node --config node.yaml`. Flags override keys of the same name.

# Name of the node. Defaults to the host name.
name: node-1

# Data directory for certificates, volumes and the agent's state.
dir: /var/lib/barque/node

# API addresses of the masters, in any order; some may be down. The agent discovers the others and always keeps these.
masters: ["10.0.0.1:6443", "10.0.0.2:6443", "10.0.0.3:6443"]

# File with a token from `barque token create --role node` (add `--uses N` for N nodes). It is read at the first start, and again
# if the masters reject the node's certificate. The first join times out after a minute (see --join-timeout) and reports the
# error for each address.
tokenFile: /etc/barque/token

# Address advertised to masters and other nodes, and the port on which the agent listens (TLS).
address: 10.0.0.11
port: 10250

# Public address of the node, behind NAT or on another interface. Shown in the status of LoadBalancer Services.
externalAddress: null

# Addresses or CIDR ranges of this machine at which node ports, host ports and load balancers without a pool answer, besides
# `address`. These two mean all, including public ones. With [] or without the key, there are no others.
portAddresses: ["0.0.0.0/0", "::/0"]

# The hostIP of host ports that name none; 0.0.0.0 means `address`, `portAddresses` and 127.0.0.1.
hostPortAddress: 0.0.0.0

# Listen address of the local API proxy, which passes TLS connections through to a healthy master.
gateway: 127.0.0.1:7443

# Container runtime: docker, sim (simulated), or auto (docker if it is reachable).
runtime: docker

# Pod network mode: router (the cluster network, with Services and DNS; requires root, iproute2 and nftables) or bridge (the
# container runtime's bridge; pods can only reach pods on the same machine).
podNetwork: router

# UDP port for pod traffic between machines (VXLAN). Must be the same on all nodes and open between them.
vxlanPort: 4789

# Whether this node routes traffic for the externalIPs of Services. If true, anyone who can write Services can intercept traffic
# to any address.
externalIPs: false

# Directory and total capacity (such as 200Gi) for local persistent volumes. By default they are stored in `dir` and can use half
# of its disk.
volumesDir: null
volumesSize: null

# Replicated volumes: the bytes a second that this node receives in all synchronizations together, and how often all blocks of
# a volume's two copies are compared (or `never`).
replicas:
  syncRate: 60Mi
  compareEvery: 720h

# Kubelet root directory, which the manifests of CSI drivers and device plugins refer to.
kubeletDir: /var/lib/kubelet

# Devices that unprivileged pods can request without a device plugin, as with `resources: {limits: {example.com/video: 1}}`.
# A container gets all `paths` of an entry, and `count` containers may share it (1 by default). For example:
#   - {resource: example.com/video, paths: [/dev/dri/renderD128], count: 4}
#   - {resource: example.com/zigbee, paths: [/dev/serial/by-id/usb-stick-if00-port0]}
devices: []

# Directory in whose `pods` and `containers` log collectors find the logs of containers.
containerLogsDir: /var/log

# Logging to standard error. Overridden by the flags --log-level and --log-format and by the environment variables
# BARQUE_LOG_LEVEL and BARQUE_LOG_FORMAT.
log:
  # off, error, warn, info, debug or trace; also per component, as in "info,agent=debug".
  level: info
  # text, or json for one object per line.
  format: text

# Number of agents on this machine; each reports its share of the CPU and memory.
share: 1

# Resources of the machine that pods cannot use, as quoted quantities ("500m", "1Gi"). By default: 100m of CPU, 256 MiB plus 5% of
# the memory and 2% of the disk, each twice if a master runs on this machine; and a fifth of the process ids.
reserved:
  cpu: null
  memory: null
  ephemeralStorage: null
  pids: null

# Upper limits for the grace periods of pods when the machine reboots or is powered off. Critical pods are stopped last.
shutdown:
  graceSeconds: 90
  criticalGraceSeconds: 30

# Labels to set on the Node object. Restricted kubernetes.io labels, such as node-role.kubernetes.io/…, must be set by an
# administrator with `kubectl label node`.
labels: {}

# Unsafe sysctls that pods may set, as names (net.core.somaxconn) or patterns (kernel.msg*). Pods that set other unsafe sysctls
# are rejected.
allowedUnsafeSysctls: []

# Whether the runtime's default seccomp profile applies to containers that specify none. If false, they run unconfined, which is
# the kubelet's default. Browser sandboxes and rootless image builders need that, or `seccompProfile: {type: Unconfined}`.
seccompDefault: true

# Whether `docker stats` works for new pods up to Docker 27, which makes them start more slowly.
# `kubectl top` and the metrics work either way.
dockerStats: false

# Eviction of pods when the node runs short (docs/operate/nodes.md). The signals are memory.available, nodefs.available,
# nodefs.inodesFree, imagefs.available, imagefs.inodesFree and pid.available; amounts are quantities or percentages.
eviction:
  # Pods are killed at once, as with {memory.available: 500Mi}. Signals that are not listed keep their default; 0 turns one off.
  hard: {}
  # Pods are evicted with a grace period once a signal has been below its threshold for its delay.
  soft: {}
  softDelaySeconds: {}
  podGraceSecondsMax: 30
  # How much more than the threshold must be free before evictions stop.
  minReclaim: {}
  # How long a pressure condition stays after the shortage has ended.
  transitionSeconds: 300

# Unused images that this node has pulled are removed from highPercent of disk usage down to lowPercent. 100 turns that off.
imageCleanup:
  highPercent: 85
  lowPercent: 80
  minAgeSeconds: 120

# Leases for StatefulSet pods that have opted in to automatic failover (docs/operate/statefulset-failover.md).
failover:
  # Such pods are stopped when the agent could not renew its lease for this long.
  leaseSeconds: 20
  # Upper limit of their termination grace period in that case.
  graceSeconds: 5
  # Time that the leader allows for starting the agent and killing the containers.
  marginSeconds: 10
  # Hardware watchdog, such as /dev/watchdog, that resets the machine if these pods cannot be stopped.
  watchdogDevice: null

# What `barque reboot` and `barque upgrade apply` may do to this machine: all, restart (no uploaded packages) or none.
# Defaults to all. Release 0.4.0 does not start with this key.
# maintenance: all
