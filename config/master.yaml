# A master of a real cluster: one such file on each of three machines. `barque master --config master.yaml` runs it.
# Durations are in milliseconds. A mistake stops the master before it opens a port, and names the key.

# Name of this master, as `barque status` shows it. Any name, but one of its own. If it is a DNS name, the API's certificate has it.
name: master-1

# Data folder, this master's alone: the log, the state, the cluster's keys. A disk with fast fsync pays off.
# Never copy it to another master, and never empty it to "start over" under the same name in a running cluster:
# a master with an empty folder joins anew, with a new identity; without `join` it founds another cluster.
dir: /var/lib/barque/master

# The API: what kubectl, agents and gateways reach.
api:
  listen: 0.0.0.0:6443
  # How others reach it. Required when `listen` is a wildcard.
  advertise: 10.0.0.1:6443

# The port that masters use among themselves; keep it off the public network.
peers:
  listen: 0.0.0.0:6444
  advertise: 10.0.0.1:6444

# When all masters get new addresses at once, none finds another by itself. Then name the new `peers` addresses here, the
# same on every master, and start them. Once `barque status` shows a leader, the key can go.
#
# otherMasters: [10.0.1.1:6444, 10.0.1.2:6444, 10.0.1.3:6444]

# Further names and addresses that the API's certificate is to be valid for.
names: []

# The first master has no `join`: it founds the cluster. The second and third join with a token that
# `barque token create --role master --uses 2` prints on the first; put it into a file that only root can read.
# The file is read at the first start only.
#
# join:
#   masters: [10.0.0.1:6443]
#   tokenFile: /etc/barque/token

# The addresses of pods and of Services, which the first master chooses for good when it founds the cluster; the others
# take what the cluster has. They must be private, apart from each other and from all networks that your machines reach.
# Each node gets 256 addresses for its pods, so that 10.244.0.0/15 is enough for 512 nodes.
podRange: 10.244.0.0/15
serviceRange: 10.96.0.0/16

# IPv6 addresses for pods and Services, beside those above: both ranges or neither. A cluster that has none gets them once
# its masters are restarted with these keys, and keeps them for good. docs/networking.md says how to draw ranges.
#
# podRangeIPv6: fd5f:2c1a:9be4::/56
# serviceRangeIPv6: fd5f:2c1a:9be4:ff00::/112

timers:
  # The leader's heartbeat. On a network slower than a LAN, raise all three together; for slow disks see docs/numbers.md.
  heartbeatMs: 60
  # A follower that hears nothing stands for election after the longest of these plus a random time between them.
  electionMsMin: 150
  electionMsMax: 350
  # After this silence a node is NotReady; two seconds later its pods are replaced elsewhere, unless they tolerate more.
  nodeGraceMs: 4000
  # Log entries between two snapshots.
  snapshotEvery: 10000
  # How long joining may take at the first start, before the master ends and says what it found at each address.
  joinMs: 30000

# How much the cluster's objects may take together, in MiB. Once they do, nothing new is created until something is
# deleted. Every master keeps all of them in memory, where they take about four times as much: on machines with less
# memory than four times this, set less. Give all masters the same.
stateMibMax: 2048

# Each master makes backups of the cluster's state and keeps some in `dir`. docs/operations.md says how to restore one.
backups:
  # 0: none.
  everyMinutes: 60
  # The newest ones that are kept.
  kept: 6
  # The first backup of each of the last so many hours, days and weeks (UTC) is kept as well; 0: none. The same holds in `copyTo`.
  keptHourly: 24
  keptDaily: 7
  keptWeekly: 4
  # Another place for copies, without which all is lost with the masters' disks: a folder of another disk, or a program that is run
  # with the path of each backup.
  # copyTo: /mnt/backups
  # hook: /usr/local/bin/upload-backup

# The log on standard error. The flags --log-level and --log-format override these keys, and so do the environment variables
# BARQUE_LOG_LEVEL and BARQUE_LOG_FORMAT.
log:
  # off, error, warn, info, debug or trace; also per component, as in "info,consensus=debug".
  level: info
  # text, or json for one object per line.
  format: text

# Who did what: one line of JSON for each request (https://kubernetes.io/docs/tasks/debug/debug-cluster/audit/).
audit:
  # Which requests, and how much of them. Without it as audit-policy.yaml beside this file says.
  # policyFile: /etc/barque/audit-policy.yaml
  # The file; without it audit.log in `dir`. Only its owner can read it.
  # path: /var/log/barque/audit.log
  # bestEffort: what cannot be written is lost, counted in /metrics and told in this master's own log.
  # blocking: requests wait for their line, and while none can be written (a full disk), writes to the API are refused.
  mode: bestEffort
  # A file of this size is set aside as audit.log.1, and so many are kept.
  fileMibMax: 64
  filesKept: 4
