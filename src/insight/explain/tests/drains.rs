//! The remedy at each stage of a drain.

use maintenance_model::record::operation_key;
use objects::{Kind, Object};
use placement::InsufficientResource;
use placement::verdict::Obstacle;
use rollout_model::{Failure, Move};
use serde_json::{Value, json};

use super::staging::ago;
use super::world::World;
use crate::{Cause, Finding};

const RESTART: &str = "kubectl rollout restart -n default deployment/web";

/// A single replica on the cordoned node `a`, whose budget allows no eviction.
fn blocked() -> World {
    let template = "template: {spec: {containers: [{name: main}]}}";
    let strategy = "strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: '25%', maxUnavailable: '25%'}}";
    World::new()
        .at_level(state::level::MOVES)
        .with("Node a", "spec: {unschedulable: true}")
        .with("Deployment web", &format!("spec: {{replicas: 1, {strategy}, {template}}}"))
        .with("Deployment web", "status: {replicas: 1, updatedReplicas: 1, readyReplicas: 1, availableReplicas: 1}")
        .with("ReplicaSet web-1", &format!("spec: {{replicas: 1, {template}}}"))
        .owned("ReplicaSet web-1", "Deployment web")
        .pod("old", "app: web")
        .owned("Pod old", "ReplicaSet web-1")
        .with("PodDisruptionBudget web", "spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}")
        .with("PodDisruptionBudget web", "status: {currentHealthy: 1, desiredHealthy: 1, expectedPods: 1}")
}

/// Marks the pod for a move, which has failed some seconds ago if there is a failure.
fn marked(world: &World, cause: rollout_model::Cause, failure: Option<Failure>, seconds: i64) -> World {
    let request = Move { cause, target: None };
    let time = ago(seconds).parse().unwrap();
    let mut status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
    match failure {
        None => request.request(&mut status, time),
        Some(failure) => request.fail(&mut status, failure, "its replacement exceeds quota small", time),
    }
    world.with("Pod old", &format!("status: {status}"))
}

fn first(world: &World, object: &str) -> Finding {
    world.why(object).findings.remove(0)
}

#[test]
fn single_replica_with_a_budget_is_offered_a_restart_at_any_level() {
    for object in ["", "node/a", "pdb/web", "deployment/web", "pod/old"] {
        assert_eq!(blocked().problem(object, "allows no eviction"), RESTART, "{object}");
    }
    assert!(first(&blocked(), "node/a").remedy.contains("`barque drain a`"));
    let old = first(&blocked().at_level(3), "node/a");
    assert!(old.command.as_deref() == Some(RESTART) && !old.remedy.contains("barque drain"), "{old:?}");
}

#[test]
fn drain_is_offered_where_a_restart_would_do_more_or_harm() {
    for change in [
        "spec: {replicas: 2}",
        "spec: {paused: true}",
        "spec: {strategy: {rollingUpdate: {maxUnavailable: 1}}}",
        // It was rolled back.
        "status: {conditions: [{type: Progressing, status: 'False'}]}",
    ] {
        let finding = first(&blocked().with("Deployment web", change), "pdb/web");
        assert_eq!(finding.command.as_deref(), Some("barque drain a"), "{change}");
    }
}

#[test]
fn neither_is_offered_if_the_replacement_could_not_start_first() {
    let claim = "spec: {volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]}";
    for (world, words) in [
        (blocked().with("Deployment web", "spec: {strategy: {type: Recreate}}"), "has the strategy Recreate"),
        (blocked().with("Pod old", claim), "only one node at a time can use its claim data"),
        (blocked().with("PodDisruptionBudget web", "status: {desiredHealthy: 2}"), "It needs 2 ready pods"),
    ] {
        assert_eq!(world.problem("node/a", words), "");
        assert_eq!(first(&world, "node/a").command.as_deref(), Some("kubectl edit -n default poddisruptionbudget/web"));
    }
}

#[test]
fn edit_of_the_budget_is_not_the_command_if_room_for_a_move_would_do() {
    for (world, words) in [
        (blocked().without_room(), "it fits on no other node"),
        (blocked().refusing("ReplicaSet web-1", "exceeded quota: small"), "would be refused: exceeded quota: small"),
        (marked(&blocked(), rollout_model::Cause::Drain, Some(Failure::Refused), 5), "It needs 1 ready pod, and"),
    ] {
        world.problem("node/a", words);
        assert_eq!(first(&world, "node/a").command, None, "{words}");
    }
}

#[test]
fn budget_of_a_workload_that_has_opted_in_is_a_problem_only_without_room() {
    let world = blocked().with("Namespace default", "metadata: {annotations: {barque.io/eviction: move}}");
    world.healthy(&["node/a", "pdb/web", "deployment/web"]);
    world.without_room().problem("node/a", "it fits on no other node");
    world.at_level(3).problem("node/a", "allows no eviction");
}

#[test]
fn budget_is_told_of_moves_before_any_drain() {
    let finding = first(&blocked().with("Node a", "spec: {unschedulable: false}"), "pdb/web");
    assert!(finding.remedy.contains("kubectl annotate -n default deployment/web barque.io/eviction=move"));
}

#[test]
fn move_in_progress_is_no_problem() {
    let world = marked(&blocked(), rollout_model::Cause::Drain, None, 5);
    world.healthy(&["pdb/web"]);
    for object in ["node/a", "deployment/web", "pod/old"] {
        world.notice(object, "Deployment default/web is moving off a");
    }
    let rolling = world.with("ReplicaSet web-2", "spec: {replicas: 1}").owned("ReplicaSet web-2", "Deployment web");
    rolling.notice("node/a", "its pod serves until its rollout ends");
    world.with("PodDisruptionBudget web", "status: {desiredHealthy: 2}").problem("", "allows no eviction");
}

#[test]
fn running_drain_is_not_told_to_start_one() {
    let findings = marked(&blocked(), rollout_model::Cause::Drain, None, 5).why("node/a").findings;
    assert_eq!(findings[0].cause, Cause::Moving, "{findings:?}");
    let cordoned = findings.iter().find(|finding| finding.cause == Cause::Cordoned).unwrap();
    assert!(cordoned.remedy.starts_with("Wait for the moves.") && cordoned.command.is_none(), "{cordoned:?}");
    assert!(findings.iter().all(|finding| !finding.remedy.contains("barque drain")), "{findings:?}");
}

#[test]
fn failed_move_names_its_cause() {
    let failed = |world: &World, cause, seconds| marked(world, cause, Some(Failure::Refused), seconds);
    let world = failed(&blocked(), rollout_model::Cause::Drain, 5);
    assert_eq!(world.problem("", "its pod could not move: its replacement exceeds quota small"), "");
    assert!(first(&world, "node/a").remedy.starts_with("Give the quota room"));

    let open = blocked().with("Node a", "spec: {unschedulable: false}");
    failed(&open, rollout_model::Cause::Rebalancing, 5).notice("deployment/web", "could not move off a");
    let later = failed(&open, rollout_model::Cause::Rebalancing, 3_000).why("deployment/web");
    assert!(later.findings.iter().all(|finding| finding.cause != Cause::MoveFailed));
}

#[test]
fn crash_of_a_replacement_is_not_blamed_on_the_node() {
    for (failure, detail, remedy) in [
        (
            Failure::Crashes,
            "its replacement crashes: container main keeps restarting",
            "New pods of this Deployment fail.",
        ),
        (
            Failure::CannotStart,
            "its replacement cannot start container main: ErrImagePull",
            "Let the pod start on other nodes",
        ),
    ] {
        let request = Move { cause: rollout_model::Cause::Drain, target: None };
        let mut status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        request.fail(&mut status, failure, detail, ago(5).parse().unwrap());
        let findings = blocked().with("Pod old", &format!("status: {status}")).why("node/a").findings;
        for cause in [Cause::BudgetBlocks, Cause::MoveFailed] {
            let finding = findings.iter().find(|finding| finding.cause == cause).unwrap();
            assert!(finding.remedy.starts_with(remedy), "{finding:?}");
        }
    }
}

#[test]
fn pod_that_waits_for_its_only_node_is_not_told_to_add_one() {
    let conflict = Obstacle::Volume("node(s) didn't match PersistentVolume's node affinity".to_owned());
    for (other, remedy) in [(conflict, "its data is there"), (Obstacle::NodeSelector, "select other nodes too")] {
        let world = World::new().pending("", [Obstacle::Cordoned, other]);
        assert_eq!(world.problem("pod/p", "The only node for Pod default/p is cordoned"), "kubectl uncordon a");
        assert!(first(&world, "pod/p").remedy.contains(remedy));
    }
}

#[test]
fn pod_whose_volume_is_being_moved_is_not_told_to_uncordon_its_node() {
    let conflict = Obstacle::Volume("node(s) didn't match PersistentVolume's node affinity".to_owned());
    let volume = "metadata: {annotations: {volumes.barque/moves-to: b}}, spec: {csi: {driver: volumes.barque}}";
    let world = World::new()
        .with("PersistentVolume disk", volume)
        .with("PersistentVolumeClaim data", "spec: {volumeName: disk}, status: {phase: Bound}")
        .pending("volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]", [Obstacle::Cordoned, conflict]);
    world.problem("pod/p", "waits for the volume of claim data");
    assert_eq!(first(&world, "pod/p").command.unwrap(), "kubectl events --for pvc/data -n default");
}

#[test]
fn pod_without_room_elsewhere_is_first_told_to_uncordon_its_node() {
    let shortage = InsufficientResource { resource: "cpu".to_owned(), requested: 2, used: 1, capacity: 2 };
    let world = World::new().pending("", [Obstacle::Cordoned, Obstacle::Insufficient(shortage)]);
    assert!(first(&world, "pod/p").remedy.starts_with("Uncordon a when its maintenance is done."));
}

#[test]
fn drained_node_is_told_the_next_steps() {
    let world = World::new().with("Node a", "spec: {unschedulable: true}");
    assert!(first(&world, "node/a").remedy.contains("barque rebalance"));
    let occupied = world.pod("p", "").owned("Pod p", "ReplicaSet r");
    assert!(first(&occupied, "node/a").remedy.contains("`barque drain a`"));
}

/// The cordoned node `a` at a step of a round of reboots.
fn rebooting(step: &str, halt: &Value) -> World {
    let time = ago(60);
    let operation = json!({
        "id": "o", "cluster": "c", "kind": "reboot", "startedAt": time, "since": time, "phase": "roll", "halt": halt,
        "machines": [{"node": "a", "step": step}],
    });
    let kind = Kind::undeclared("barque", "v1", "Maintenance", "maintenances", false);
    let record =
        Object::new(&kind, &json!({"metadata": {"name": "operation", "uid": "u"}, "spec": operation})).unwrap();
    World::new().with("Node a", "spec: {unschedulable: true}").with_record(operation_key(), record)
}

#[test]
fn node_of_a_rolling_reboot_names_the_operation_instead_of_its_cordon() {
    let halt = |machine: &str| json!({"reason": "Budget secret/db allows no eviction.", "machine": machine});
    let halted = rebooting("queued", &halt("a"));
    for object in ["node/a", ""] {
        halted.problem(object, "A rolling reboot has halted at");
    }
    assert_eq!(first(&halted, "node/a").command.as_deref(), Some("barque maintenance status"));
    assert!(!format!("{:?}", halted.why("node/a")).contains("secret/db"));

    let causes = |world: World| world.why("node/a").findings.iter().map(|finding| finding.cause).collect::<Vec<_>>();
    assert_eq!(causes(rebooting("queued", &halt("b"))), [Cause::Cordoned]);
    let draining = rebooting("draining", &Value::Null);
    let own_cordon = "metadata: {annotations: {barque.io/cordoned-by-maintenance: o}}";
    assert_eq!(causes(draining.with("Node a", own_cordon)), [Cause::Maintenance]);
    assert_eq!(causes(draining), [Cause::Cordoned, Cause::Maintenance]);
}

#[test]
fn empty_dir_of_an_earlier_ingress_controller_is_removed_by_its_update() {
    let pod = "Pod kube-system/barque-ingress-status-1-a";
    let world = World::new().with("Node a", "spec: {unschedulable: true}").pod(&pod["Pod ".len()..], "");
    let world = world.owned(pod, "ReplicaSet r").with(pod, "spec: {volumes: [{name: tmp, emptyDir: {}}]}");
    assert_eq!(first(&world, "node/a").command.as_deref(), Some("barque ingress enable"));
}
