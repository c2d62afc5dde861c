# Example configuration of a master. Run it with `barque master --config master.yaml`; use three masters for high availability.
# Durations are in milliseconds. An invalid value stops the master at startup with an error that names the key.

# Unique name of this master, as shown by `barque status`. A valid DNS name is added to the API server's certificate.
name: master-1

# Data directory for the Raft log, the state and the cluster's keys. Use a disk with fast fsync.
# Never copy it to another master, and never empty it to "start over" under the same name in a running cluster: a master with an
# empty directory joins with a new identity or, without `join`, creates a new cluster.
dir: /var/lib/barque/master

# The API endpoint, used by kubectl, agents and gateways.
api:
  listen: 0.0.0.0:6443
  # Address advertised to clients. Required if `listen` is a wildcard address.
  advertise: 10.0.0.1:6443

# The peer endpoint, used for Raft traffic between masters. Do not expose it to the public network.
peers:
  listen: 0.0.0.0:6444
  advertise: 10.0.0.1:6444

# If all masters change their addresses at once, they cannot find each other. List the new `peers` addresses here on every master
# and start them. Remove the key once `barque status` shows a leader.
#
# otherMasters: [10.0.1.1:6444, 10.0.1.2:6444, 10.0.1.3:6444]

# Additional DNS names and IP addresses for this master's API certificate. `barque api-name add` sets them for all masters.
names: []

# The first master has no `join` section and creates the cluster. The second and third join with a token from
# `barque token create --role master --uses 2`. Store it in a file that only root can read; only the first start needs it.
#
# join:
#   masters: [10.0.0.1:6443]
#   tokenFile: /etc/barque/token

# Pod and Service CIDRs. The first master sets them when it creates the cluster, and they cannot be changed later. They must be
# private and must not overlap each other or any network that your machines use. Each node gets 256 pod addresses, so
# 10.244.0.0/15 is enough for 512 nodes.
podRange: 10.244.0.0/15
serviceRange: 10.96.0.0/16

# IPv6 CIDRs for dual-stack; set both or neither. To add them to an existing cluster, restart its masters with these keys. They
# cannot be changed later. See docs/workloads/ipv6.md for how to choose them.
#
# podRangeIPv6: fd5f:2c1a:9be4::/56
# serviceRangeIPv6: fd5f:2c1a:9be4:ff00::/112

timers:
  # Interval between the leader's heartbeats. On a network slower than a LAN, raise this and both election timeouts together. For
  # slow disks, see docs/reference/measurements.md.
  heartbeatMs: 60
  # A follower without heartbeats starts an election after electionMsMax plus a random time between these two values.
  electionMsMin: 150
  electionMsMax: 350
  # Time without a heartbeat after which a node is marked NotReady. See docs/operate/high-availability.md for when its
  # pods are evicted.
  nodeGraceMs: 4000
  # Minimum number of Raft log entries between snapshots, unless they exceed both 64 MiB and the state's size.
  snapshotEvery: 10000
  # Timeout for joining at the first start. When it expires, the master exits and reports the error for each address.
  joinMs: 30000

# Limit on the total size of all objects, in MiB. At the limit, creating objects fails until others are deleted. By default
# it is what fits in the smallest master's memory: see docs/start/requirements.md. Use the same value on all masters.
# stateMibMax: 512

# Each master backs up the cluster state to `dir`. See docs/operate/state-backups.md for how to restore a backup.
backups:
  # Interval between backups; 0 disables scheduled backups.
  everyMinutes: 60
  # Number of most recent backups to keep.
  kept: 6
  # Number of hourly, daily and weekly backups to keep (the first of each period, in UTC). Also applies to `copyTo`.
  keptHourly: 24
  keptDaily: 7
  keptWeekly: 4
  # Without an external copy, backups are lost with the masters' disks. Set a directory on another disk, or a program that is run
  # with the path of each backup.
  # copyTo: /mnt/backups
  # hook: /usr/local/bin/upload-backup

# Logging to standard error. Overridden by the flags --log-level and --log-format and by the environment variables
# BARQUE_LOG_LEVEL and BARQUE_LOG_FORMAT.
log:
  # off, error, warn, info, debug or trace; also per component, as in "info,consensus=debug".
  level: info
  # text, or json for one object per line.
  format: text

# Audit log: one JSON line per request (https://kubernetes.io/docs/tasks/debug/debug-cluster/audit/).
audit:
  # Audit policy. Defaults to the built-in policy, shown in audit-policy.yaml.
  # policyFile: /etc/barque/audit-policy.yaml
  # Path of the log, which only its owner can read. Defaults to audit.log in `dir`.
  # path: /var/log/barque/audit.log
  # bestEffort: events that cannot be written are dropped, counted in /metrics and reported in the master's log.
  # blocking: requests wait for their event to be written; API writes are rejected while that fails (a full disk).
  mode: bestEffort
  # Size in MiB at which the file is rotated to audit.log.1, and number of rotated files to keep.
  fileMibMax: 64
  filesKept: 4

# What `barque reboot` and `barque upgrade apply` may do to this machine: all, restart (no uploaded packages) or none.
# Defaults to the value in node.yaml, or to restart on a machine without a node.
# maintenance: restart
