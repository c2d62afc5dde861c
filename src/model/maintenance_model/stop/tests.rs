//! Tables of the decision.

use super::Action::{Leave, Reboot, Restart, Return};
use super::*;

/// Returns a cluster with a master `m1`, `m2`, ... for each letter: a `v`oter or a `l`earner that is current, or a voter
/// that is `u`nreachable, `b`ehind, `r`epairing, serves from `m`emory, has a `d`ifferent state or counts as `s`topped.
/// `x` is an unreachable learner.
fn masters(letters: &str) -> Cluster {
    let mut cluster = Cluster { has_quorum: true, ..Cluster::default() };
    for (number, letter) in (1..).zip(letters.chars()) {
        let name = format!("m{number}");
        if letter == 's' {
            cluster.stopped_masters.insert(name.clone());
        }
        let condition = match letter {
            'u' | 'x' => Condition::Unreachable,
            'b' => Condition::Behind,
            'r' => Condition::Repairing,
            'm' => Condition::ServingFromMemory,
            _ => Condition::Current,
        };
        let is_voter = !matches!(letter, 'l' | 'x');
        cluster.masters.push(Master { name, is_voter, condition, has_different_state: letter == 'd' });
    }
    cluster
}

fn stop_first(letters: &str, action: Action) -> Verdict {
    decide(&masters(letters), &Stop::new(action, Some("m1"), None))
}

fn stop_node(cluster: &Cluster, action: Action) -> Verdict {
    decide(cluster, &Stop::new(action, None, Some("a")))
}

fn volume(holders: &[(&str, bool)]) -> Volume {
    let holders: Vec<Holder> =
        holders.iter().map(|&(node, is_current)| Holder { node: node.to_owned(), is_current }).collect();
    let is_in_sync = holders.len() == 2 && holders.iter().all(|holder| holder.is_current);
    Volume { name: "v".into(), claim: "shop/db".into(), holders, is_in_sync, moves_to: None }
}

#[test]
fn current_master_stops_only_while_all_others_are_in_order() {
    let second = || "m2".to_owned();
    for (letters, expected) in [
        ("v", None),
        ("vl", None),
        ("lv", None),
        ("vv", None),
        ("vvv", None),
        ("svv", None),
        ("vvvv", None),
        ("vvvvv", None),
        ("vx", Some(Obstacle::MasterUnreachable(second()))),
        ("vuv", Some(Obstacle::MasterUnreachable(second()))),
        ("vuvvv", Some(Obstacle::MasterUnreachable(second()))),
        ("vbv", Some(Obstacle::MasterBehind(second()))),
        ("vrv", Some(Obstacle::MasterRepairing(second()))),
        ("vmv", Some(Obstacle::MasterServingFromMemory(second()))),
        ("vdv", Some(Obstacle::MasterStateDiffers(second()))),
        ("vlv", Some(Obstacle::MasterAwaitsVote(second()))),
        ("vsv", Some(Obstacle::MasterStopped(second()))),
        ("vsvvv", Some(Obstacle::MasterStopped(second()))),
    ] {
        for action in [Restart, Reboot] {
            assert_eq!(stop_first(letters, action).obstacles, Vec::from_iter(expected.clone()), "{letters} {action:?}");
        }
    }
}

#[test]
fn stop_of_one_of_fewer_than_three_voters_is_an_outage() {
    for (letters, voters) in
        [("v", Some(1)), ("vl", Some(1)), ("lv", None), ("vv", Some(2)), ("vvv", None), ("vvvv", None)]
    {
        let expected = Vec::from_iter(voters.map(|voters| Outage::Api { master: "m1".into(), voters }));
        assert_eq!(stop_first(letters, Restart).outages, expected, "{letters}");
    }
}

#[test]
fn broken_master_stops_unless_the_quorum_may_depend_on_it() {
    for (letters, may_stop) in [
        ("uvv", true),
        ("uuvvv", true),
        ("ubv", true),
        ("rbv", true),
        ("xv", true),
        ("bvv", true),
        ("bv", true),
        ("bbv", false),
        ("buv", false),
        ("buvv", false),
        ("buvvv", true),
        ("ddv", true),
        ("duv", false),
        ("mvv", false),
        ("m", false),
        ("usvvv", false),
    ] {
        for action in [Restart, Return, Reboot] {
            assert_eq!(stop_first(letters, action).may_stop(), may_stop, "{letters} {action:?}");
        }
    }
}

#[test]
fn return_of_a_current_master_needs_only_a_majority_of_others() {
    for (letters, may_stop) in [
        ("v", true),
        ("vx", true),
        ("vb", false),
        ("vdd", true),
        ("vuv", false),
        ("vbv", false),
        ("vrv", false),
        ("vuvl", false),
        ("vvvx", true),
        ("vuvv", false),
        ("vuvvv", true),
        ("vubvv", false),
        ("vsvvv", false),
    ] {
        assert_eq!(stop_first(letters, Return).may_stop(), may_stop, "{letters}");
    }
}

/// Tries every cluster of up to five masters.
#[test]
fn no_permitted_stop_of_a_working_voter_costs_the_quorum_or_joins_another_stop() {
    let mut clusters = vec![String::new()];
    for _ in 0..5 {
        let extend = |start: &String| "vlubrmdsx".chars().map(|letter| format!("{start}{letter}")).collect::<Vec<_>>();
        clusters = clusters.iter().flat_map(extend).collect();
        for letters in &clusters {
            let count = |text: &str, wanted: &str| text.chars().filter(|letter| wanted.contains(*letter)).count();
            let voters = count(letters, "vubrmds");
            let (own, others) = letters.split_at(1);
            for action in [Restart, Return, Reboot] {
                if stop_first(letters, action).may_stop() {
                    let is_needed = voters > 2 && "vbmds".contains(own) && count(others, "vd") <= voters / 2;
                    assert!(!is_needed && !others.contains('s'), "{letters} {action:?}");
                }
            }
        }
    }
}

#[test]
fn dead_master_with_the_name_of_its_replacement_is_still_an_obstacle() {
    let mut cluster = masters("uvv");
    cluster.masters[1].name = "m1".into();
    let verdict = decide(&cluster, &Stop::new(Restart, Some("m1"), None));
    assert_eq!(verdict.obstacles, [Obstacle::MasterUnreachable("m1".into())]);
}

#[test]
fn problem_of_the_cluster_delays_a_node_except_for_its_return() {
    for (cluster, expected) in [
        (masters("vvu"), Obstacle::MasterUnreachable("m3".into())),
        (masters("vvs"), Obstacle::MasterStopped("m3".into())),
        (Cluster { is_restoring: true, ..masters("v") }, Obstacle::Restore),
        (Cluster { is_replacing_keys: true, ..masters("v") }, Obstacle::KeyReplacement),
        (Cluster { are_evictions_paused: true, ..masters("v") }, Obstacle::EvictionsPaused),
    ] {
        assert_eq!(stop_node(&cluster, Restart), stop_node(&cluster, Reboot));
        assert_eq!(stop_node(&cluster, Restart).obstacles, [expected]);
        assert_eq!(stop_node(&cluster, Return), Verdict::default());
    }
}

#[test]
fn nothing_stops_without_a_quorum() {
    let cluster = Cluster { has_quorum: false, ..masters("vvv") };
    for action in [Restart, Return, Reboot, Leave] {
        assert_eq!(stop_node(&cluster, action).obstacles, [Obstacle::NoQuorum]);
    }
}

#[test]
fn reboot_waits_for_the_volumes_of_its_own_node() {
    let claim = || "shop/db".to_owned();
    let moving = |from: &str, to: &str| Volume { moves_to: Some(to.to_owned()), ..volume(&[(from, true)]) };
    for (volume, expected) in [
        (volume(&[("a", true)]), None),
        (volume(&[("a", true), ("b", true)]), None),
        (volume(&[("b", true), ("c", false)]), None),
        (volume(&[("a", true), ("b", false)]), Some(Obstacle::VolumeNotInSync { claim: claim() })),
        (volume(&[("b", true), ("a", false)]), Some(Obstacle::VolumeNotInSync { claim: claim() })),
        (volume(&[("a", true), ("c", true)]), Some(Obstacle::HolderStopped { claim: claim(), node: "c".into() })),
        (moving("a", "b"), Some(Obstacle::VolumeMoving { claim: claim() })),
        (moving("b", "a"), Some(Obstacle::VolumeMoving { claim: claim() })),
        (moving("b", "c"), None),
    ] {
        let stopped_nodes = ["a", "c"].map(str::to_owned).into();
        let cluster = Cluster { volumes: vec![volume], stopped_nodes, ..masters("vvv") };
        assert_eq!(stop_node(&cluster, Reboot).obstacles, Vec::from_iter(expected), "{:?}", cluster.volumes);
        assert!(stop_node(&cluster, Restart).may_stop(), "a restart leaves volumes running");
    }
}

#[test]
fn harm_with_a_remedy_is_an_obstacle_and_any_other_an_outage() {
    for (harm, may_stop, text) in [
        (Harm::NoCapacity, false, "web cannot move: why. Add a node"),
        (Harm::BudgetExhausted, false, "web cannot be evicted: why. Add a replica"),
        (Harm::WebhookFails, false, "Pods cannot be evicted: why. Repair or remove that webhook."),
        (Harm::EvictionRefused, false, "web cannot be evicted: why. Correct that first."),
        (Harm::JobFails, true, "web would be aborted: why."),
        (Harm::Deleted, true, "web would be deleted for good: why."),
        (Harm::DownUntilReplaced, true, "web would be down until a replacement is ready: why."),
        (Harm::DownUntilBack, true, "web would be down until its node is back: why."),
        (Harm::LacksPodUntilBack, true, "web would lack a pod until its node is back: why."),
    ] {
        let workloads = vec![Workload { name: "web".into(), harm, reason: "why".into() }];
        let verdict = decide(&masters("vvv"), &Stop { workloads, ..Stop::new(Reboot, None, Some("a")) });
        let mut sentences: Vec<String> = verdict.obstacles.iter().map(ToString::to_string).collect();
        sentences.extend(verdict.outages.iter().map(ToString::to_string));
        assert_eq!((verdict.may_stop(), sentences.len()), (may_stop, 1), "{harm:?}");
        assert!(sentences[0].starts_with(text), "{sentences:?}");
    }
}

#[test]
fn failing_webhook_is_one_obstacle_for_all_workloads() {
    let refused = |name: &str| Workload { name: name.into(), harm: Harm::WebhookFails, reason: "why".into() };
    let workloads = vec![refused("web"), refused("db")];
    let verdict = decide(&masters("vvv"), &Stop { workloads, ..Stop::new(Reboot, None, Some("a")) });
    assert_eq!(verdict.obstacles.len(), 1);
}

#[test]
fn sole_voter_cannot_leave_even_if_a_learner_exists() {
    for (letters, may_leave) in [("v", false), ("vl", false), ("lv", true), ("vv", true), ("uvv", true)] {
        assert_eq!(stop_first(letters, Leave).may_stop(), may_leave, "{letters}");
    }
}

#[test]
fn leaving_node_takes_the_volumes_that_have_no_current_copy_elsewhere() {
    for (holders, is_lost) in [
        (&[("a", true)][..], true),
        (&[("b", false)], false),
        (&[("a", true), ("b", true)], false),
        (&[("a", true), ("b", false)], true),
        (&[("b", true), ("a", false)], false),
        (&[("b", false), ("a", false)], true),
        (&[("a", true), ("c", true)], true),
    ] {
        let stopped_nodes = ["c".to_owned()].into();
        let cluster = Cluster { volumes: vec![volume(holders)], stopped_nodes, ..masters("vvv") };
        assert_eq!(stop_node(&cluster, Leave).lost_volumes.len(), usize::from(is_lost), "{holders:?}");
    }
}
