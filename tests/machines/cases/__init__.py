"""The cases of `make test-machines`, one file for each group."""

# The order of a run. Groups that use the same shared cluster are neighbours, so that it is formed once.
GROUPS = [
    # On lab.cluster() and fresh machines.
    "install",
    "bad_input",
    "doctor",
    "restarts",
    "reservation",
    "devices",
    "shutdown",
    "maintenance",
    "power",
    "failover",
    "pod_network",
    "findings",
    "api_address",
    "removal",
    "disaster",
    # On fresh machines only.
    "upgrade",
    "ports",
    "firewalld",
    "replacement",
    "engine",
    "images",
    "image_faults",
    "image_speed",
    # On lab.fleet(), or on fresh machines in its place.
    "fleet_refusals",
    "fleet_reboots",
    "fleet_bad_releases",
    "fleet_upgrades",
    "fleet_faults",
    "fleet_guide",
    "fleet_formats",
    # The same, and only if they are named: each waits for a quarter of an hour or more.
    "fleet_deadlines",
    # On machines of its own, in the fleet's place.
    "year",
    # On lab.pair(), with the guest.
    "guest",
    "snapshots",
    "pressure",
    "usage",
    "containers",
    # On lab.guests().
    "encryption",
    # On lab.replicas(), and only if they are named: `make test-replicas`.
    "replica_upgrade",
    "replica_operations",
    "replica_reboots",
    "replica_failures",
    "replica_disks",
    "replica_links",
]
