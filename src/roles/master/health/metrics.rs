//! The facts of `barque status` as metrics; `config/alerts.yaml` has the alerting rules for them. Pure.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use backup_model::{Overview, Summary, Task, Withdrawal};
use explain::ObjectRef;
use explain::images::ImageFacts;
use explain::outages::WorkloadFacts;
use health::facts::{Facts, Health, MemberFacts, NodeFacts};
use health::maintenance::OperationState;
use identity::Epoch;
use identity::epoch::founded_as;
use jiff::Timestamp;
use prometheus_client::encoding::text::encode_registry;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;

type Labels = Vec<(&'static str, String)>;

/// The metric families in the OpenMetrics text format, without its end marker. `cluster` is the id with the epoch.
pub fn exposition(facts: &Facts, cluster: &str, now: Timestamp) -> String {
    let mut gauges = Gauges(Registry::with_prefix("barque"));
    let health = facts.health.clone().unwrap_or_default();
    let identity =
        vec![("cluster_id", founded_as(cluster).to_owned()), ("epoch", Epoch::of_cluster(cluster).to_string())];
    gauges.family("cluster_epoch", "Always 1; the labels name this master's cluster and epoch", [(identity, 1)]);
    gauges.seconds("clock_seconds", "This master's wall clock, in Unix time", now.as_duration().unsigned_abs());
    gauges.replication(facts, &health);
    gauges.certificates(&health);
    gauges.backups(facts, &health);
    gauges.cluster(facts);
    gauges.maintenance(facts, now);
    gauges.workloads(&facts.workloads.clone().unwrap_or_default());
    gauges.images(&facts.images.clone().unwrap_or_default());
    let is_failing = facts.notifications.as_ref().is_some_and(|notifications| {
        notifications.failure.is_some()
            || notifications.heartbeat_failure.is_some()
            || notifications.is_heartbeat_inherited
    });
    gauges.one("notifications_failing", "Whether notifications or their heartbeat do not arrive", is_failing);
    gauges.one(
        "disk_reserve_bytes",
        "Free disk space that is reserved for the log, compactions and snapshots",
        facts.disk.reserve(),
    );
    let recent = Duration::from_micros(facts.fsync_recent_us);
    gauges.seconds("log_fsync_recent_seconds", "90th percentile of the recent syncs of the log", recent);
    let stall = Duration::from_millis(facts.disk_stall_ms.unwrap_or(0));
    gauges.seconds("log_stall_seconds", "For how long a stalled write to the log has been under way", stall);
    let nodes = |counts: fn(&NodeFacts) -> bool| facts.nodes.iter().filter(|node| counts(node)).count() as u64;
    gauges.one("nodes_not_ready", "Nodes that are not Ready", nodes(|node| !node.ready));
    gauges.one("nodes_disk_pressure", "Nodes with disk pressure", nodes(|node| node.disk_pressure.is_some()));
    let unreachable = nodes(|node| node.pod_network.is_some());
    gauges.one("nodes_pod_network_unreachable", "Ready nodes whose pods cannot reach those of others", unreachable);
    let unknown = nodes(|node| node.unknown_pods.is_some());
    gauges.one("nodes_unknown_pods", "Nodes running pods that are unknown to the cluster", unknown);
    let went_back = nodes(|node| node.went_back.is_some());
    gauges.one("nodes_cluster_went_back", "Nodes that saw writes which the cluster has lost", went_back);
    let cloned = nodes(|node| node.refused_clone.is_some());
    gauges.one("nodes_cloned", "Nodes of which a clone was refused in the last ten minutes", cloned);
    let offsets = health.node_clock_offsets.len() as u64;
    gauges.one("nodes_clock_offset", "On the leader: nodes whose clocks are off by more than a minute", offsets);
    gauges.one(
        "evictions_paused",
        "Whether evictions are paused because most nodes are unreachable",
        facts.evictions_held,
    );
    gauges.text()
}

/// The metrics of the backup store. The state's series have empty labels, and deleted claims have none.
pub fn backup_store_exposition(store: Option<Overview>, now: Timestamp) -> String {
    let Some(store) = store else { return String::new() };
    let mut gauges = Gauges(Registry::with_prefix("barque_backup_store"));
    gauges.one("enabled", "Whether backups to a store are enabled", store.enabled);
    let is_superseded = store.enabled && store.superseded_by.is_some();
    gauges.one("superseded", "Whether another cluster has taken the store over", is_superseded);
    let subjects = || store.subjects.iter().filter(|one| one.deleted.is_none());
    let labels = |one: &Summary| {
        vec![("namespace", one.subject.namespace.clone()), ("persistentvolumeclaim", one.subject.name.clone())]
    };
    let mut each = |name: &str, help: &str, value: &dyn Fn(&Summary) -> Option<u64>| {
        gauges.family(name, help, subjects().map(|one| (labels(one), value(one).unwrap_or(0))));
    };
    each("last_backup_seconds", "Unix time of the newest backup, or 0", &|it| {
        Some(unix(Some(it.last_backup.as_ref()?.time)))
    });
    each("last_drill_seconds", "Unix time of the last drill that passed, or 0", &|it| {
        Some(unix(Some(it.last_drill.as_ref()?.time)))
    });
    each("restore_seconds", "Duration of that drill's restore, or 0", &|it| {
        Some(it.last_drill.as_ref()?.millis.div_ceil(1_000))
    });
    each("drill_read_only", "Whether that drill had no space to write the files", &|it| {
        Some(it.has_read_only_drill().into())
    });
    each("size_bytes", "Size of the files in the newest backup", &|it| Some(it.last_backup.as_ref()?.bytes));
    each("live", "Whether the newest backup is of live files, without a dump", &|it| Some(it.is_live().into()));
    each("overdue", "Whether a scheduled backup is more than six hours late", &|it| Some(it.is_overdue(now).into()));
    let has_failed_image = store.has_failed_image();
    let failed = subjects().flat_map(|one| {
        [Task::Backup, Task::Drill, Task::Prune, Task::Restore].map(|task| {
            // The backups of imported images count as a part of the state's.
            let lacks_image = one.subject.is_state() && task == Task::Backup && has_failed_image;
            let has_failed = lacks_image || one.failures.contains_key(&task);
            ([labels(one), vec![("task", task.name().to_owned())]].concat(), has_failed.into())
        })
    });
    gauges.family("failed", "Whether the last run of a task failed", failed);
    gauges.text()
}

/// The metrics of replicated volumes.
pub fn volume_exposition(all: &[placement::claims::Copies], facts: &Facts) -> String {
    let mut gauges = Gauges(Registry::with_prefix("barque_volume"));
    let replicated = || all.iter().filter(|one| one.wanted > 1);
    let labels = |one: &placement::claims::Copies| {
        vec![("namespace", one.namespace.clone()), ("persistentvolumeclaim", one.claim.clone())]
    };
    let series = replicated().map(|one| {
        let usable = if one.health == placement::claims::Health::Unavailable { 0 } else { one.current.len() };
        (labels(one), usable as u64)
    });
    gauges.family("current_copies", "Usable copies of a replicated volume that have every write", series);
    let leads = facts.leader == Some(facts.id);
    let series = replicated().map(|one| (labels(one), u64::from(leads && facts.is_any_node_stopped(&one.nodes))));
    gauges.family("node_in_maintenance", "On the leader: whether an operation works on a node with a copy", series);
    gauges.text()
}

struct Gauges(Registry);

impl Gauges {
    fn text(&self) -> String {
        let mut text = String::new();
        // Writing to a string cannot fail.
        let _ = encode_registry(&mut text, &self.0);
        text
    }

    fn replication(&mut self, facts: &Facts, health: &Health) {
        let count = |counts: fn(&MemberFacts) -> bool| facts.members.iter().filter(|it| counts(it)).count() as u64;
        self.one("raft_has_leader", "Whether this master knows a leader with a quorum", facts.quorum);
        self.one("raft_voters", "Voting masters", count(|member| member.voter));
        let reachable = count(|member| member.voter && member.is_connected());
        self.one("raft_voters_reachable", "Voters that this master reaches, itself included", reachable);
        self.one("raft_learners", "Non-voting masters (learners)", count(|member| !member.voter));
        self.one("raft_rolled_back", "Whether this master was rolled back and has not caught up", facts.rolled_back);
        self.one("raft_members_diverged", "Members whose log has diverged from this master's", count(|it| it.diverged));
        let cloned = count(|member| member.refused_clone.is_some());
        self.one("raft_members_cloned", "Members of which a clone was refused in the last ten minutes", cloned);
        let (damaged, differing) = (count(|it| it.damage.is_some()), count(|it| it.state_differs));
        self.one(
            "raft_members_damaged",
            "Members that have found their data damaged and are not repaired yet",
            damaged,
        );
        self.one("raft_members_differing", "Members whose state differs from this master's", differing);
        let repairs = health.repairs.len() + health.rewrites.len();
        self.one("recent_repairs", "Repairs of this master in the last 24 hours", repairs as u64);
        let by_member = |value: &dyn Fn(&MemberFacts) -> Option<u64>| -> Vec<(Labels, u64)> {
            let labels = |member: &MemberFacts| vec![("member", member.name.clone()), ("id", member.id.to_string())];
            facts.members.iter().filter_map(|member| Some((labels(member), value(member)?))).collect()
        };
        let connected = by_member(&|member| Some(u64::from(member.is_connected())));
        self.family("raft_member_reachable", "Whether this master reaches a member", connected);
        self.family(
            "raft_member_lag_entries",
            "On the leader: log entries that a member is behind",
            by_member(&|it| it.lag),
        );
        let seconds = by_member(&|it| it.lag.map(|_| health.lag_seconds.get(&it.id).copied().unwrap_or(0)));
        self.family("raft_member_lag_seconds", "On the leader: seconds that a member is behind", seconds);
    }

    fn cluster(&mut self, facts: &Facts) {
        let moved = facts.outdated_address.is_some() || facts.members.iter().any(|member| member.moved_to.is_some());
        self.one("raft_address_outdated", "Whether the log has an outdated address of a master", moved);
        self.one("level_cluster", "The cluster's feature level", facts.level.cluster);
        self.one("level_supported", "The highest feature level that this master supports", facts.level.known);
        let has_problem = facts.api_address.as_ref().is_some_and(|address| address.problem.is_some());
        self.one("api_address_problem", "Whether this master cannot hold the API address", has_problem);
        self.one("disks_refuse_writes", "Whether full disks of most masters stop new objects", facts.disk.holds_state);
        let is_stopped = facts.largest_consumer.as_ref().is_some_and(|largest| largest.stopped);
        self.one("storage_share_exhausted", "Whether a runaway has used up its share of the state", is_stopped);
        let withdrawal = facts.backup_store.as_ref().and_then(|store| store.withdrawal.as_ref());
        let is_withdrawn = withdrawal.is_some_and(|withdrawal| *withdrawal != Withdrawal::Rehearsal);
        self.one("site_withdrawn", "Whether this cluster has released its addresses to its successor", is_withdrawn);
        let blocked = facts.volumes.as_ref().map_or(0, |volumes| volumes.without_failover.count) as u64;
        self.one(
            "volumes_without_failover",
            "On the leader: replicated volumes whose pods could not fail over",
            blocked,
        );
    }

    fn maintenance(&mut self, facts: &Facts, now: Timestamp) {
        let operation = facts.maintenance.operation.as_ref();
        let is_running = facts.advancing_operation().is_some();
        self.one("maintenance_running", "Whether a rolling reboot or upgrade advances or returns", is_running);
        let has_halted = operation.is_some_and(|operation| operation.state == OperationState::Halted);
        self.one("maintenance_halted", "Whether a rolling reboot or upgrade has halted", has_halted);
        let has_returned = operation
            .is_some_and(|operation| operation.state == OperationState::Returned && operation.has_ended_lately(now));
        self.one(
            "upgrade_returned",
            "Whether the last operation is an upgrade that failed in the last 12 hours",
            has_returned,
        );
        let is_blocked = facts.maintenance.schedule_problem.is_some();
        self.one("reboot_schedule_blocked", "Whether the schedule could not reboot every machine", is_blocked);
        let leads = facts.leader == Some(facts.id);
        let help = "On the leader: whether an operation works on a master, and all others are reachable";
        self.one("masters_down_as_planned", help, leads && facts.are_masters_down_as_planned());
        let help = "On the leader: whether an operation works on nodes, and all others are Ready";
        self.one("nodes_down_as_planned", help, leads && facts.are_nodes_down_as_planned());
    }

    /// The counts include the workloads that are too many to name.
    fn workloads(&mut self, WorkloadFacts { down, rolled_back, not_rolled_back, crowded }: &WorkloadFacts) {
        let series = |workload: &ObjectRef| {
            let labels = [("namespace", &workload.namespace), ("kind", &workload.kind), ("workload", &workload.name)];
            (labels.map(|(label, value)| (label, value.clone())).to_vec(), 1)
        };
        self.one("workloads_down", "Workloads without a pod that stays ready", down.count as u64);
        let named = down.named.iter().map(|outage| series(&outage.workload));
        self.family("workload_down", "Always 1; the labels name a workload that is down", named);
        self.one("workloads_rolled_back", "Deployments that have rolled back", rolled_back.count as u64);
        let named = rolled_back.named.iter().map(|rollback| series(&rollback.workload));
        self.family("workload_rolled_back", "Always 1; the labels name a Deployment that has rolled back", named);
        let help = "Deployments whose failing release cannot be rolled back";
        self.one("workloads_not_rolled_back", help, not_rolled_back.count as u64);
        let named = not_rolled_back.named.iter().map(|rollback| series(&rollback.workload));
        self.family("workload_not_rolled_back", "Always 1; the labels name a Deployment that cannot roll back", named);
        let help = "On the leader: Deployments whose replicas needlessly share a node";
        self.one("workloads_crowded", help, crowded.count as u64);
    }

    fn images(&mut self, ImageFacts { unavailable, degraded, old_agents, at_risk, .. }: &ImageFacts) {
        let help = "On the leader: imported images that no Ready node and no backup has";
        self.one("images_unavailable", help, unavailable.count as u64);
        self.one("images_degraded", "On the leader: imported images on too few nodes", degraded.count as u64);
        let help = "On the leader: nodes whose agents ignore the cluster's imported images";
        self.one("images_outdated_agents", help, old_agents.count as u64);
        let help = "On the leader: workloads whose image would be lost with one node";
        self.one("workloads_image_at_risk", help, at_risk.count as u64);
    }

    fn certificates(&mut self, health: &Health) {
        let (mut starts, mut ends) = (Vec::new(), Vec::new());
        for (name, validity) in [("authority", health.authority), ("master", health.certificate)] {
            let Some(validity) = validity else { continue };
            let labels: Labels = vec![("certificate", name.to_owned())];
            starts.push((labels.clone(), unix(Some(validity.not_before))));
            ends.push((labels, unix(Some(validity.not_after))));
        }
        self.family("certificate_not_before_seconds", "Start of a certificate's validity, in Unix time", starts);
        self.family("certificate_not_after_seconds", "End of a certificate's validity, in Unix time", ends);
    }

    fn backups(&mut self, facts: &Facts, health: &Health) {
        let backups = facts.backups.clone().unwrap_or_default();
        let interval = health.backup_interval_seconds;
        self.one("backup_interval_seconds", "Time between this master's scheduled backups, or 0", interval);
        self.one("backup_last_seconds", "Unix time of this master's newest backup, or 0", unix(backups.newest));
        let copied = unix(backups.elsewhere);
        self.one("backup_last_copy_seconds", "Unix time of the last copy off this master's disk, or 0", copied);
        self.one("backup_failed", "Whether this master's last backup or its copy failed", backups.failure.is_some());
        self.one("keys_saved", "Whether the current keys were saved with barque backup file keys", health.keys_saved);
        self.one("keys_replacing", "Whether a key replacement is in progress", facts.replaces_keys);
    }

    fn one(&mut self, name: &str, help: &str, value: impl Into<u64>) {
        self.0.register(name, help, ConstGauge::<u64>::new(value.into()));
    }

    fn seconds(&mut self, name: &str, help: &str, value: Duration) {
        self.0.register(name, help, ConstGauge::new(value.as_secs_f64()));
    }

    fn family(&mut self, name: &str, help: &str, series: impl IntoIterator<Item = (Labels, u64)>) {
        let family = Family::<Labels, Gauge<u64, AtomicU64>>::default();
        for (labels, value) in series {
            family.get_or_create(&labels).set(value);
        }
        self.0.register(name, help, family);
    }
}

fn unix(time: Option<Timestamp>) -> u64 {
    time.map_or(0, |time| u64::try_from(time.as_second()).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn raft_status_is_exported_as_gauges() {
        let status = json!({
            "id": 1, "leader": 1, "quorum": true, "fsync_recent_us": 250_000,
            "members": [
                {"id": 1, "name": "a", "voter": true, "lag": 0, "last_contact_ms": 0},
                {"id": 2, "name": "b", "voter": true, "lag": 7, "last_contact_ms": 9_000},
                {"id": 3, "name": "c", "voter": false, "lag": 0, "last_contact_ms": 10},
            ],
            "nodes": [{"name": "n1", "ready": false}, {"name": "n2", "ready": true}],
            "backups": {"newest": "1970-01-01T00:01:40Z", "elsewhere": null, "failure": "no space"},
            "workloads": {"rolled_back": {"count": 2, "named": [{
                "workload": {"kind": "Deployment", "resource": "deployments.apps", "namespace": "shop", "name": "web"},
                "message": "",
            }]}, "not_rolled_back": {"count": 1, "named": [{
                "workload": {"kind": "Deployment", "resource": "deployments.apps", "namespace": "shop", "name": "api"},
                "message": "",
            }]}},
            "level": {"cluster": 3, "known": 4},
            "maintenance": {"operation": {"state": "running", "stopped_masters": ["b"]}},
            "api_address": {"address": "192.0.2.1:6443", "holds": false, "problem": "no interface"},
            "health": {
                "lag_seconds": {"2": 9},
                "authority": {"not_before": "1970-01-01T00:00:05Z", "not_after": "1970-01-01T00:00:50Z"},
            },
        });
        let text = exposition(&serde_json::from_value(status).unwrap(), "c1.9-x-1", Timestamp::UNIX_EPOCH);
        for line in [
            r#"barque_cluster_epoch{cluster_id="c1",epoch="9-x-1"} 1"#,
            "barque_raft_voters 2",
            "barque_raft_voters_reachable 1",
            "barque_raft_learners 1",
            r#"barque_raft_member_reachable{member="b",id="2"} 0"#,
            r#"barque_raft_member_lag_entries{member="b",id="2"} 7"#,
            r#"barque_raft_member_lag_seconds{member="b",id="2"} 9"#,
            r#"barque_certificate_not_after_seconds{certificate="authority"} 50"#,
            "barque_log_fsync_recent_seconds 0.25",
            "barque_backup_last_seconds 100",
            "barque_backup_last_copy_seconds 0",
            "barque_backup_failed 1",
            "barque_keys_saved 0",
            "barque_nodes_not_ready 1",
            "barque_level_supported 4",
            "barque_maintenance_running 1",
            "barque_maintenance_halted 0",
            "barque_masters_down_as_planned 1",
            "barque_nodes_down_as_planned 0",
            "barque_api_address_problem 1",
            "barque_site_withdrawn 0",
            "barque_workloads_not_rolled_back 1",
            r#"barque_workload_not_rolled_back{namespace="shop",kind="Deployment",workload="api"} 1"#,
            "barque_workloads_rolled_back 2",
            r#"barque_workload_rolled_back{namespace="shop",kind="Deployment",workload="web"} 1"#,
        ] {
            assert!(text.lines().any(|shown| shown == line), "{line} is missing: {text}");
        }
        assert!(!text.contains("# EOF"), "{text}");
    }
}
