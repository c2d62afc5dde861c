//! Simulates `barque drain`: cordons the node, and evicts its pods with the request to move them.

mod effects;
mod kubectl;
#[cfg(test)]
mod tests;

use apiserver::Sandbox;
use explain::images::Absence;
use explain::summaries::{self, Node};
use explain::text::{counted, names};
use http::Method;
use k8s_openapi::api::core::v1::Pod;
use messages::authorization::AccessDenied;
use messages::replicas::AwaitsCopy;
use objects::{Key, Status};
use plan_model::{Drain, NO_MOVES, Plan, leaves_first};
use rollout_model::Moving;
use rollout_model::annotations::{EVICTION, MOVE};
use serde_json::{Value, json};
use state::{State, Stored, Term};

use crate::agents::place;
use crate::nodes;
use crate::world::World;

/// A pod that is still on the node in the end, and the last answer to its eviction.
struct Refused<'a> {
    pod: &'a Stored,
    message: String,
}

pub(crate) async fn run(world: &mut World<'_>, node: &str, plan: &mut Plan) -> Result<(), Status> {
    let Some(node) = nodes::find(world, &[node.to_owned()])?.pop().map(|key| key.name) else { return Ok(()) };
    let before = world.basis.state;
    let on_node: Vec<&Stored> = before.find(&"pods".into(), "", Term::node(&node)).map(AsRef::as_ref).collect();
    let evicted: Vec<&Stored> = on_node.iter().copied().filter(|pod| !is_daemon(pod) && !pod.meta().deleting).collect();

    let emptied = evicted.iter().filter(|pod| has_empty_dir(pod)).count();
    if emptied > 0 {
        plan.notes.push(format!("The data in the emptyDir volumes of {} is lost.", counted(emptied, "pod")));
    }
    world.forecast_images(vec![node.to_string()], Absence::Drained);
    cordon(&*world.api, &node).await?;
    let is_first = |pod: &&Stored| pod.typed::<Pod>().is_ok_and(|pod| leaves_first(&pod));
    let (first, mut later): (Vec<&Stored>, Vec<&Stored>) = evicted.iter().copied().partition(is_first);
    later.extend(evict_all(world, &first).await?.iter().map(|refusal| refusal.pod));
    let refused = evict_all(world, &later).await?;
    plan.obstacles.extend(obstacles(&refused));

    let after = world.state();
    let outcome = effects::Outcome { before, after: &after, node: &node, refused: &refused };
    let workloads = outcome.workloads(&evicted);
    let mut warnings = warnings(before, &node);
    let returned = Vec::from_iter(outcome.returned());
    if !returned.is_empty() {
        warnings
            .push(format!("New pods of {} come to {node} despite the cordon, and stop in a reboot.", names(&returned)));
    }
    let kubectl = kubectl::differences(world.basis, &node, &on_node, &workloads).await?;
    plan.drain = Some(Drain {
        node: node.to_string(),
        workloads: effects::for_caller(world.basis, workloads),
        warnings,
        kubectl,
    });
    Ok(())
}

fn is_daemon(pod: &Stored) -> bool {
    pod.meta().controller().is_some_and(|owner| &*owner.kind == "DaemonSet")
}

/// Whether a pod has an emptyDir, and has not ended. Like kubectl, this counts one in memory too.
fn has_empty_dir(pod: &Stored) -> bool {
    let volumes = pod.decode::<Pod>().ok().and_then(|pod| pod.spec?.volumes).unwrap_or_default();
    place(pod).is_some() && volumes.iter().any(|volume| volume.empty_dir.is_some())
}

async fn cordon(api: &dyn Sandbox, node: &str) -> Result<(), Status> {
    let patch = json!([{"op": "add", "path": "/spec/unschedulable", "value": true}]);
    api.send(Method::PATCH, &format!("/api/v1/nodes/{node}"), &patch).await.map(drop)
}

/// Sends an Eviction that has these annotations. A pod that is gone counts as evicted.
async fn evict(api: &dyn Sandbox, pod: &Stored, annotations: &Value) -> Result<(), Status> {
    let Key { namespace, name, .. } = &pod.key;
    let metadata = json!({"name": name, "namespace": namespace, "annotations": annotations});
    let body = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata});
    match api.send(Method::POST, &format!("/api/v1/namespaces/{namespace}/pods/{name}/eviction"), &body).await {
        Err(status) if status.code != 404 => Err(status),
        _ => Ok(()),
    }
}

/// Evicts all pods at once, and again those that were refused, until a round changes nothing.
async fn evict_all<'a>(world: &mut World<'_>, pods: &[&'a Stored]) -> Result<Vec<Refused<'a>>, Status> {
    let ask_for_move = json!({EVICTION: MOVE});
    let mut left = pods.to_vec();
    loop {
        let revision = world.state().revision();
        let mut refused = Vec::new();
        for pod in left {
            let Err(status) = evict(&*world.api, pod, &ask_for_move).await else { continue };
            if AccessDenied::parse(&status.message).is_some_and(|denied| denied.verb == "create") {
                return Err(status);
            }
            refused.push(Refused { pod, message: status.message });
        }
        world.settle().await?;
        if refused.is_empty() || world.state().revision() == revision || world.is_over() {
            return Ok(refused);
        }
        left = refused.iter().map(|refusal| refusal.pod).collect();
    }
}

/// Sentences about the refusals that keep the drain from ending. The effects explain a move that does not end.
fn obstacles(refused: &[Refused<'_>]) -> Vec<String> {
    let mut obstacles = Vec::new();
    let mut blocked = Vec::new();
    let mut last_refusal = "";
    for Refused { pod, message } in refused {
        let name = format!("{}/{}", pod.key.namespace, pod.key.name);
        // No copy is synchronized in a plan.
        if AwaitsCopy::parse(message).is_some() {
            obstacles.push(format!("The drain waits for {name}. {message}"));
        } else if Moving::parse(message).is_none() {
            blocked.push(name);
            last_refusal = message;
        }
    }
    if !blocked.is_empty() {
        obstacles.push(format!("The drain never ends: it cannot evict {}. {last_refusal}", names(&blocked)));
    }
    obstacles
}

fn warnings(state: &State, node: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    if state.level() < state::level::MOVES {
        warnings.push(NO_MOVES.to_owned());
    }
    let mut cordoned = Vec::new();
    for other in state.list(&"nodes".into()) {
        if *other.key.name != *node && summaries::of::<Node>(other).is_cordoned() {
            cordoned.push(other.key.name.to_string());
        }
    }
    if !cordoned.is_empty() {
        warnings.push(format!("Also cordoned, and so closed to the replacements: {}.", names(&cordoned)));
    }
    warnings
}
