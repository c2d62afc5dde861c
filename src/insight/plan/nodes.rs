//! Finds the nodes that a request names, and simulates the loss of their machines.

use explain::images::Absence;
use explain::text::{counted, names};
use explain::{Inspector, resolve};
use objects::{Key, Status};
use plan_model::Plan;
use state::{State, Stored, Term};

use crate::agents::place;
use crate::world::{Unrestricted, World};

/// The times after a loss at which the cluster is looked at: past the short default toleration, and past the long one.
const SOON_SECONDS: i64 = 60;
const LATER_SECONDS: i64 = 540;

/// The keys of nodes, for a caller who may know all that is on them.
pub(crate) fn find(world: &World<'_>, nodes: &[String]) -> Result<Vec<Key>, Status> {
    let view = Inspector::new(world.basis.state, &[], world.basis.access, &Unrestricted, base::clock::now());
    if !view.may_list("nodes", "") || !view.may_list("pods", "") {
        let message = "a plan for a node needs the right to list all nodes and pods: ask an administrator for it";
        return Err(Status::new(403, "Forbidden", message));
    }
    let key =
        |name: &String| Ok(resolve(&view, &format!("node/{}", name.trim_start_matches("node/")), None)?.key.clone());
    let mut keys = nodes.iter().map(key).collect::<Result<Vec<Key>, Status>>()?;
    keys.sort();
    keys.dedup();
    Ok(keys)
}

/// Whether a pod's agent has promised to stop it when it loses the masters.
fn has_lease(state: &State, pod: &Stored) -> bool {
    let lease =
        state.get(&Key::new("leases.coordination.k8s.io", "kube-node-lease", pod.meta().field("spec.nodeName")));
    lease.and_then(|lease| lease.to_value().ok()).is_some_and(|lease| {
        let promised = lease["metadata"]["annotations"][placement::failover::PODS].as_str();
        promised.is_some_and(|uids| uids.split(',').any(|uid| *uid == *pod.meta().uid))
    })
}

pub(crate) async fn lose(
    world: &mut World<'_>,
    nodes: &[String],
    dead_masters: &[String],
    plan: &mut Plan,
) -> Result<(), Status> {
    let nodes = find(world, nodes)?;
    let (voters, is_lost) = (&world.basis.voters, |name: &str| nodes.iter().any(|node| *node.name == *name));
    let left = voters.iter().filter(|voter| !dead_masters.contains(voter) && !is_lost(voter)).count();
    let quorum =
        format!("{left} of {} are left, and {} are needed", counted(voters.len(), "master"), voters.len() / 2 + 1);
    if voters.iter().any(|voter| is_lost(voter)) {
        if left <= voters.len() / 2 {
            plan.obstacles.push(format!("The quorum is lost, so no pod is replaced: {quorum}."));
            return Ok(());
        }
        plan.notes.push(format!("The quorum holds: {quorum}."));
    }
    world.forecast_images(nodes.iter().map(|node| node.name.to_string()).collect(), Absence::Lost);
    let is_held = world.controllers.lose(&nodes).await.map_err(Status::internal)?;
    if is_held {
        plan.obstacles.push("So many nodes fail at once that evictions are held, and no pod is replaced.".to_owned());
    }
    let placed = |state: &State| state.list(&"pods".into()).filter(|pod| place(pod).is_some()).count();
    world.controllers.skip(SOON_SECONDS);
    let state = world.state();
    let pods = nodes.iter().flat_map(|node| state.find(&"pods".into(), "", Term::node(&node.name)));
    let leased: Vec<&Stored> = pods.map(AsRef::as_ref).filter(|pod| !is_held && has_lease(&state, pod)).collect();
    world.remove_pods(&leased).await?;
    world.settle().await?;
    let soon = placed(&world.state());
    world.controllers.skip(LATER_SECONDS);
    world.settle().await?;
    let late = placed(&world.state()).saturating_sub(soon);
    plan.notes
        .extend((late > 0).then(|| format!("Tolerations delay the start of {} by minutes.", counted(late, "pod"))));

    let view = Inspector::new(world.basis.state, &[], &Unrestricted, &Unrestricted, base::clock::now());
    let pods = nodes.iter().flat_map(|node| view.find(Term::node(&node.name)));
    let is_of_set = |pod: &Stored| pod.meta().controller().is_some_and(|owner| &*owner.kind == "StatefulSet");
    if pods.clone().any(|pod| is_of_set(pod) && !has_lease(&state, pod)) {
        plan.notes
            .push("A StatefulSet waits until its node is back or deleted, unless it has a failover lease.".to_owned());
    }
    let mut affected = explain::volumes::all(&state);
    affected.retain(|copies| copies.nodes.iter().any(|node| is_lost(node)));
    let claims: Vec<String> = affected.iter().filter(|it| it.current.is_empty()).map(|it| it.name()).collect();
    let surviving = affected.len() - claims.len();
    plan.notes.extend(
        (surviving > 0).then(|| format!("One current copy is left of {}.", counted(surviving, "replicated volume"))),
    );
    if !claims.is_empty() {
        let is_visible = world.basis.access.allows("list", &Key::new("persistentvolumes", "", ""), "");
        let which = if is_visible { format!(": {}", names(&claims)) } else { String::new() };
        plan.obstacles.push(format!("No other node has the data of {}{which}.", counted(claims.len(), "claim")));
    }
    Ok(())
}
