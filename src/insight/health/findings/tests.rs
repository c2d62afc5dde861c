//! Each fault gives its findings, and no others.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::find;
use crate::finding::Severity;
use crate::observation::{Local, Observation};
use crate::samples::{at, fail, observed, without_leader};

const REFUSED: &str = "Connection refused";

/// Checks the codes in order, and that the texts have these words.
#[track_caller]
fn check(seen: &Observation, codes: &[&str], words: &[&str]) {
    let found = find(seen);
    assert_eq!(found.iter().map(|finding| finding.code).collect::<Vec<_>>(), codes, "{found:#?}");
    assert!(found.iter().all(|finding| finding.remedy.contains('`')), "each names a command or a key: {found:#?}");
    let identities: BTreeSet<_> = found.iter().map(|finding| (finding.code, &finding.subject)).collect();
    assert_eq!(identities.len(), found.len(), "code and subject identify a finding: {found:#?}");
    for word in words {
        assert!(found.iter().any(|finding| finding.text().contains(word)), "{word:?} is missing: {found:#?}");
    }
}

/// The observation after a field was set in the views of these masters.
fn with(ids: &[usize], path: &str, value: Value) -> Observation {
    observed(|views| set(views, ids, path, &value))
}

fn set(views: &mut [Value; 3], ids: &[usize], path: &str, value: &Value) {
    for id in ids {
        let field = path.split('.').fold(&mut views[id - 1], |parent, step| match step.parse::<usize>() {
            Ok(index) => &mut parent[index],
            Err(_) => &mut parent[step],
        });
        *field = value.clone();
    }
}

const ALL: &[usize] = &[1, 2, 3];

#[test]
fn masters_behind_a_translated_address_count_while_they_are_in_contact() {
    let from_outside = |views: &mut [Value; 3]| {
        views[0] = json!("timed out");
        views[1]["answered_at"] = json!("https://203.0.113.7:6443");
        // The keys may have been saved on a hidden master, which may also run an earlier release.
        views[1]["health"]["keys_saved"] = json!(false);
        views[1]["level"] = json!({"cluster": 3, "known": 4});
        views[2] = json!("timed out");
    };
    let healthy = observed(from_outside);
    check(&healthy, &["outside-view"], &["m1, m3"]);
    assert_eq!(healthy.tolerates(), 1);

    let degraded = observed(|views| {
        from_outside(views);
        fail(views, 3, "timed out");
    });
    check(&degraded, &["no-fault-tolerance", "master-unreachable", "outside-view"], &["Master m3 is unreachable"]);
    assert_eq!(degraded.tolerates(), 0);
}

#[test]
fn healthy_cluster_has_no_findings_even_without_newer_status_fields() {
    check(&observed(|_| ()), &[], &[]);
    let without = |fields: &[&str]| {
        observed(|views| {
            for view in views {
                view.as_object_mut().unwrap().retain(|field, _| !fields.contains(&field.as_str()));
            }
        })
    };
    check(&without(&["health"]), &[], &[]);
    check(&without(&["health", "backups", "disk", "size", "clock_offset_seconds"]), &[], &[]);
}

#[test]
fn quorum_loss_is_distinguished_from_an_election_and_from_client_side_timeouts() {
    let two_fail = |views: &mut [Value; 3]| [2, 3].into_iter().for_each(|id| fail(views, id, REFUSED));
    let lost = ["no-quorum", "master-unreachable", "master-unreachable"];
    // The leader has not stepped down yet.
    check(&observed(two_fail), &lost, &["No quorum: 1 of 3 masters are reachable, 2 are needed", REFUSED]);
    assert!(observed(two_fail).lacks_quorum());

    let election = observed(|views| {
        fail(views, 1, REFUSED);
        without_leader(views);
    });
    check(&election, &["no-leader", "master-unreachable"], &[]);
    assert!(!election.lacks_quorum());

    let partial = observed(|views| (views[0], views[2]) = (json!("timed out"), json!("timed out")));
    check(&partial, &["partial-view", "master-unreachable", "master-unreachable"], &["api.advertise"]);
    assert!(!partial.lacks_quorum());

    let partitioned = observed(|views| {
        without_leader(views);
        for (own, other) in [(1, 1), (1, 2), (2, 0), (2, 2), (3, 0), (3, 1)] {
            set(views, &[own], &format!("members.{other}.last_contact_ms"), &Value::Null);
        }
    });
    check(&partitioned, &["no-quorum"], &["reach each other"]);

    let stopped = observed(|views| ALL.iter().for_each(|id| fail(views, *id, REFUSED)));
    check(&stopped, &["no-master-answers"], &[REFUSED]);
    assert!(!stopped.lacks_quorum(), "nothing is known");
    let ahead = observed(|views| ALL.iter().for_each(|id| fail(views, *id, "not valid yet; check the clocks")));
    check(&ahead, &["no-master-answers"], &["timedatectl"]);
}

#[test]
fn unreachable_master_is_reported_with_the_cause() {
    let codes = ["no-fault-tolerance", "master-unreachable"];
    check(&observed(|views| fail(views, 2, REFUSED)), &codes, &["m2 is unreachable: Connection refused", "remove m2"]);
    check(&observed(|views| fail(views, 2, "not valid yet; check the clocks")), &codes, &["timedatectl"]);
    let full = observed(|views| {
        set(views, &[1], "members_with_disk_pressure", &json!([2]));
        fail(views, 2, REFUSED);
    });
    check(&full, &codes, &["nearly full disk"]);
}

#[test]
fn masters_of_another_cluster_or_an_earlier_epoch_are_reported() {
    let foreign = observed(|views| fail(views, 3, "the certificate was issued by another authority"));
    check(&foreign, &["other-cluster", "no-fault-tolerance"], &["master m3, serves another cluster"]);
    let mut twins = observed(|_| ());
    let other = |port: u16, reason: &str| (at(port, Err("")).1, reason.to_owned());
    twins.others = vec![other(8, "as it was before it was rebuilt or restored at 2030"), other(9, REFUSED)];
    check(&twins, &["split-cluster"], &["127.0.0.1:8", "nodes of its own", "barque leave --force"]);
}

#[test]
fn lagging_masters_are_reported() {
    check(&with(&[1], "members.1.lag", json!(40)), &[], &[]);
    check(&with(&[1], "members.1.lag", json!(6_000)), &["master-lags"], &["m2 is 6000 entries behind"]);
    check(&with(&[2], "last_applied", json!(10)), &["master-lags"], &["m2 is 8990 entries behind"]);
    check(&with(&[1], "health.lag_seconds", json!({"3": 45})), &["no-fault-tolerance", "master-lags"], &["m3", "45 s"]);
    check(&with(ALL, "members.2.voter", json!(false)), &["no-fault-tolerance", "learner"], &["m3 is a learner"]);
    let cut_off = observed(|views| {
        set(views, &[3], "quorum", &json!(false));
        set(views, &[1], "members.2.last_contact_ms", &Value::Null);
    });
    check(&cut_off, &["no-fault-tolerance", "master-cut-off"], &["m3 is running"]);
    check(&with(&[1], "members.2.moved_to", json!("10.0.0.9:6444")), &["master-moved"], &["m3 has moved to 10.0.0.9"]);
    check(&with(&[2], "astray", json!("the others look elsewhere")), &["master-moved"], &["m2 has moved: the others"]);
}

#[test]
fn rolled_back_diverged_and_cloned_masters_are_reported() {
    let rolled_back = with(&[2], "rolled_back", json!(true));
    check(&rolled_back, &["no-fault-tolerance", "master-rolled-back"], &["m2 was rolled back"]);
    let waiting = observed(|views| {
        set(views, &[2], "rolled_back", &json!(true));
        fail(views, 1, REFUSED);
        without_leader(views);
    });
    check(&waiting, &["no-quorum", "master-unreachable", "master-rolled-back"], &["only 1 can vote"]);
    check(&with(&[1, 2], "members.2.diverged", json!(true)), &["master-diverged"], &["m3", "barque master rebuild"]);
    check(&with(&[3], "members.2.refused_clone", json!("10.0.0.9:6444")), &["clone-refused"], &["m3 at 10.0.0.9:6444"]);
}

#[test]
fn damaged_differing_and_repaired_masters_are_reported() {
    let damage = |stage: &str| json!({"reason": "000009.sst is corrupted", "stage": stage});
    check(
        &with(&[3], "members.2.damage", damage("serving")),
        &["master-damaged"],
        &["m3", "barque backup file create"],
    );
    let in_memory = json!({"reason": "the row of pods/d/a is corrupted in memory", "stage": "serving"});
    check(&with(&[3], "members.2.damage", in_memory), &["master-damaged"], &["systemctl restart"]);
    check(&with(&[1], "members.2.damage", damage("waiting")), &[], &[]);
    let stopped = |stage: &str| {
        observed(|views| {
            set(views, &[2], "members.2.damage", &damage(stage));
            set(views, ALL, "level", &json!({"cluster": 3, "known": 3}));
            fail(views, 3, REFUSED);
        })
    };
    let codes = ["master-damaged", "no-fault-tolerance", "master-unreachable"];
    check(&stopped("waiting"), &codes, &["000009.sst", "barque master rebuild"]);
    check(&stopped("diverged"), &codes, &["other masters have lost"]);
    let two = observed(|views| {
        [1, 2].iter().for_each(|at| set(views, ALL, &format!("members.{at}.damage"), &damage("serving")))
    });
    check(&two, &["master-damaged"; 2], &["once m1 has caught up, stop all and run `barque master rebuild`"]);
    check(&stopped("postponed"), &codes, &["barque master remove m3"]);
    check(&with(&[1], "members.1.state_differs", json!(true)), &["states-differ"], &["m1 and m2", "master rebuild"]);
    let across_releases = observed(|views| {
        set(views, &[1], "members.2.state_differs", &json!(true));
        set(views, &[3], "members.0.state_differs", &json!(true));
        set(views, &[3], "members.0.differed_across_releases", &json!(true));
    });
    check(&across_releases, &["states-differ"], &["m3 has kept its release", "never ran the new release"]);
    let repairs = json!([{"at": "2026-01-01T00:00:00.5Z", "reason": "a row is missing"}]);
    check(
        &with(&[2], "health.repairs", repairs),
        &["master-repaired"],
        &["m2 was repaired at 2026-01-01T00:00:00Z: a row"],
    );
}

#[test]
fn master_that_cannot_hold_the_floating_api_address_is_reported() {
    let facts = |problem: Value| json!({"address": "192.0.2.100:6443", "holds": false, "problem": problem});
    check(&with(ALL, "api_address", facts(Value::Null)), &[], &[]);
    check(&with(&[1], "api_address", facts(json!("no nft"))), &["api-address-down"], &["m1", "192.0.2.100", "no nft"]);
    check(&with(&[3], "api_address", facts(json!("no nft"))), &["api-address-at-risk"], &["m3", "no nft"]);
}

#[test]
fn full_disks_slow_syncs_and_state_near_its_size_limit_are_reported() {
    for (free_mib, codes) in
        [(0_u64, &["disk-full"][..]), (1_023, &["disk-full"]), (2_047, &["disk-filling"]), (2_048, &[])]
    {
        check(&with(&[3], "disk.free", json!(free_mib << 20)), codes, &[]);
    }
    let disk = |mib: [u64; 4]| {
        let [size, free, snapshot, written] = mib.map(|mib| mib << 20);
        with(&[3], "disk", json!({"size": size, "free": free, "snapshot": snapshot, "snapshot_written": written}))
    };
    check(&disk([240, 149, 0, 0]), &["disk-filling"], &["120 MiB are reserved"]);
    check(&disk([240, 150, 0, 0]), &[], &[]);
    check(&disk([100_000, 2_000, 2_000, 0]), &["disk-full"], &[]);
    check(&disk([100_000, 2_000, 2_000, 1_500]), &[], &[]);
    check(&with(ALL, "disk.holds_state", json!(true)), &["disks-refuse-writes"], &[]);
    let stalled = with(&[2], "disk_stall_ms", json!(4_200));
    check(&stalled, &["disk-stalled", "no-fault-tolerance"], &["m2 has not completed a write for 4 s"]);
    check(&with(&[2], "fsync_recent_us", json!(300_000)), &["slow-sync"], &["m2 takes 300 ms"]);
    check(&with(ALL, "size.bytes", json!(79 << 20)), &[], &[]);
    check(&with(ALL, "size.bytes", json!(80 << 20)), &["state-size"], &["uses 80 of 100 MiB"]);
    check(&with(ALL, "size.bytes", json!((80 << 20) + 1)), &["state-size"], &["uses 81 of 100 MiB"]);
    let runaway = json!({"resource": "pods", "namespace": "d", "count": 900, "stopped": true,
        "workload": {"kind": "Deployment", "resource": "deployments.apps", "namespace": "d", "name": "web"}});
    check(
        &with(ALL, "largest_consumer", runaway),
        &["state-size"],
        &["900 pods of Deployment d/web", "kubectl scale -n d deployment/web"],
    );
}

#[test]
fn clock_that_differs_from_the_majority_is_reported() {
    let node = with(&[1], "health.node_clock_offsets", json!({"n1": -300}));
    check(&node, &["node-clock-offset"], &["node n1 is 300 s behind"]);
    let offset = "clock_offset_seconds";
    check(&with(&[2], offset, json!(3)), &[], &[]);
    check(&with(&[2], offset, json!(-90)), &["clock-offset"], &["master m2 is 90 s behind"]);
    check(&with(ALL, offset, json!(90)), &["clock-offset"], &["this machine is 90 s behind"]);
    check(&with(&[1, 3], offset, json!(90)), &["clock-offset", "clock-offset"], &["m1 is 90 s ahead", "m3"]);
}

#[test]
fn expired_expiring_and_not_yet_valid_certificates_are_reported() {
    let (soon, past) = (json!("2030-06-20T12:00:00Z"), json!("2030-05-01T00:00:00Z"));
    let replace = ["barque keys replace"];
    check(&with(ALL, "health.authority.not_before", soon.clone()), &["authority-invalid"], &replace);
    check(&with(ALL, "health.authority.not_after", past), &["authority-invalid"], &["expired"]);
    check(&with(ALL, "health.authority.not_after", soon.clone()), &["authority-expiring"], &replace);
    check(
        &with(&[2], "health.certificate.not_after", soon.clone()),
        &["certificate-expiring"],
        &["m2 expires in 19 days"],
    );
    check(&with(ALL, "replaces_keys", json!(true)), &["keys-being-replaced"], &["--finish"]);

    // Masters of an older release do not report the dates; the kubeconfig has them, too.
    let mut older = with(ALL, "health", Value::Null);
    let validity =
        |start: &Value, end: &Value| serde_json::from_value(json!({"not_before": start, "not_after": end})).ok();
    older.trusted_authority = validity(&soon, &json!("2040-01-01T00:00:00Z"));
    older.client_certificate =
        validity(&json!("2029-06-20T00:00:00Z"), &soon).zip(Some("`barque kubeconfig`".to_owned()));
    check(&older, &["authority-invalid", "certificate-expiring"], &["barque kubeconfig"]);
}

#[test]
fn kubeconfig_of_any_lifetime_is_reported_only_near_its_end() {
    const DAY: i64 = 24 * 60;
    let with_minutes = |life: i64, left: i64| {
        let mut seen = observed(|_| ());
        let [start, end] = [left - life - 5, left].map(|minutes| seen.now + jiff::SignedDuration::from_mins(minutes));
        seen.client_certificate = Some(((start, end).into(), "`renew`".to_owned()));
        seen
    };
    for (life, early, late, words) in [
        (10, 4, 3, "in 3 minutes"),
        (DAY, 7 * 60, 5 * 60, "in 5 hours"),
        (30 * DAY, 8 * DAY, 7 * DAY, "in 7 days"),
        (365 * DAY, 31 * DAY, 29 * DAY, "in 29 days"),
    ] {
        check(&with_minutes(life, life), &[], &[]);
        check(&with_minutes(life, early), &[], &[]);
        check(&with_minutes(life, late), &["certificate-expiring"], &[words, "`renew`."]);
    }
}

#[test]
fn missing_stale_and_failing_backups_are_reported() {
    let old = json!("2030-06-01T09:00:00Z");
    check(&with(ALL, "backups", json!({})), &["no-backup", "no-backup-copy"], &["barque backup file create"]);
    check(&with(&[1, 2], "backups", json!({})), &[], &[]);
    check(&with(ALL, "backups.newest", old.clone()), &["backup-stale"], &["3 hours old"]);
    check(&with(ALL, "backups.newest", json!("2030-07-01T12:00:00Z")), &["backup-stale"], &[]);
    check(&with(ALL, "backups.elsewhere", old.clone()), &["backup-copy-stale"], &[]);
    check(&with(&[2], "backups.failure", json!("no space")), &["backup-failed"], &["m2 failed: no space"]);
    let unscheduled = |newest: Value| {
        observed(|views| {
            set(views, ALL, "health.backup_interval_seconds", &json!(0));
            set(views, ALL, "backups.newest", &newest);
        })
    };
    check(&unscheduled(old), &[], &[]);
    check(&unscheduled(json!("2030-05-29T12:00:00Z")), &["backup-stale"], &["3 days", "everyMinutes"]);
    check(&with(ALL, "health.keys_saved", json!(false)), &["keys-not-saved"], &["barque backup file keys"]);
    check(&with(&[1, 2], "health.keys_saved", json!(false)), &[], &[]);
}

#[test]
fn unfinished_upgrade_is_reported_once_all_masters_support_the_next_level() {
    let level = |cluster: u32| json!({"cluster": cluster, "known": 2});
    check(&with(ALL, "level", level(1)), &["upgrade-unfinished"], &["NetworkPolicies are not enforced"]);
    check(&with(&[1, 2], "level", level(1)), &[], &[]);
    check(&with(ALL, "level", level(2)), &[], &[]);
}

#[test]
fn unhealthy_nodes_are_reported() {
    check(&with(ALL, "nodes.0.ready", json!(false)), &["node-not-ready"], &["Node n1 is not Ready."]);
    check(&with(ALL, "nodes.0.disk_pressure", json!("3% are free")), &["node-disk-pressure"], &["3% are free"]);
    for (reason, text) in [("CutOff", "Node n1 is cut off"), ("Partitioned", "partitioned, which affects n1")] {
        let condition = json!({"reason": reason, "message": "port 4789"});
        check(&with(ALL, "nodes.0.pod_network", condition), &["node-pod-network"], &[text, "port 4789"]);
    }
    check(&with(ALL, "nodes.0.unknown_pods", json!("2 pods run")), &["unknown-pods"], &["Node n1: 2 pods run."]);
    check(&with(ALL, "nodes.0.refused_clone", json!("10.0.0.9")), &["node-clone-refused"], &["n1 at 10.0.0.9"]);
    check(&with(ALL, "nodes.0.went_back", json!("lost")), &["cluster-went-back"], &["rolled back", "node n1 saw"]);
    check(&with(ALL, "evictions_held", json!(true)), &["evictions-paused"], &["evictions are paused"]);
}

#[test]
fn a_new_local_cluster_has_no_warnings() {
    let mut seen = observed(|views| {
        set(views, ALL, "backups", &json!({}));
        set(views, ALL, "health.keys_saved", &json!(false));
    });
    seen.local = Some(Local { is_simulated: true, has_gateway: true });
    check(&seen, &["simulated"], &[]);
    assert_eq!(find(&seen)[0].severity, Severity::Info);
}

#[test]
fn store_on_the_disk_of_a_master_is_no_copy_outside_the_masters() {
    let without_copies = |on_own_disk: bool| {
        observed(|views| {
            let store = json!({"enabled": true, "state": "2030-06-01T11:30:00Z", "on_own_disk": on_own_disk});
            set(views, ALL, "backup_store", &store);
            set(views, ALL, "backups.elsewhere", &Value::Null);
        })
    };
    check(&without_copies(false), &[], &[]);
    check(&without_copies(true), &["no-backup-copy"], &["own disk"]);
}

#[test]
fn withdrawn_site_says_what_still_runs_and_how_it_resumes() {
    let running = json!({"count": 1, "names": ["shop"]});
    let seen = with(ALL, "backup_store", json!({"withdrawal": {"successor": "c.2"}, "still_running": running}));
    check(&seen, &["site-withdrawn"], &["c.2", "Pods still run in shop", "its nodes (n1", "barque site resume"]);
    check(&with(ALL, "backup_store", json!({"withdrawal": "rehearsal"})), &["rehearsal"], &["barque site resume"]);
}

#[test]
fn overdue_backup_in_the_store_names_its_claims() {
    let overdue = json!({"count": 2, "names": ["shop/data"]});
    let seen = with(ALL, "backup_store", json!({"enabled": true, "overdue": overdue}));
    check(&seen, &["store-backup-overdue"], &["shop/data and 1 more"]);
}

#[test]
fn claim_in_its_first_backup_is_not_told_to_enable_backups() {
    let claim = json!({"count": 1, "names": ["shop/data"]});
    let seen = observed(|views| {
        set(views, ALL, "volumes.unprotected", &claim);
        set(views, ALL, "backup_store", &json!({"enabled": true, "first_backups": claim}));
    });
    check(&seen, &["volume-unprotected"], &["The first backup of shop/data is running"]);
}

#[test]
fn volume_whose_pod_cannot_fail_over_tolerates_no_loss() {
    let blocked = json!({"count": 1, "names": ["shop/data (the reason)"]});
    let seen = with(ALL, "volumes", json!({"replicated": 1, "copies_min": 2, "without_failover": blocked}));
    check(&seen, &["volume-no-failover"], &["shop/data (the reason)"]);
    assert_eq!(seen.applications_tolerate(), Some(0));
}

#[test]
fn volumes_that_lack_copies_name_their_claims() {
    check(&with(ALL, "volumes", json!({"replicated": 1, "copies_min": 2})), &[], &[]);
    for code in ["volume-unavailable", "volume-degraded", "volume-unprotected"] {
        let seen = with(ALL, &code.replace("volume-", "volumes."), json!({"count": 2, "names": ["shop/data"]}));
        check(&seen, &[code], &["shop/data and 1 more"]);
    }
}

#[test]
fn limit_beyond_the_smallest_masters_memory_is_reported_once() {
    let seen = |capacity_mib: u64, is_configured: bool| {
        let memory = json!({"smallest_master": "m2", "smallest_budget_bytes": 500 << 20,
            "capacity_bytes": capacity_mib << 20, "is_limit_configured": is_configured});
        with(ALL, "memory", memory)
    };
    check(&seen(100, true), &[], &[]);
    check(&seen(40, true), &["memory-too-small"], &["Master m2", "500 MiB hold 40 MiB", "remove `stateMibMax`"]);
    check(&seen(40, false), &["memory-too-small"], &["the limit is 100 MiB", "below 30 MiB"]);
}
