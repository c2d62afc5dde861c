//! Moves of local volumes: ends the pods that use one when its node is ready for that, and gives it to the other node once that
//! has all data. The scheduler begins moves, for it promises the room (`scheduler/grants/moves.rs`).

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use objects::{Key, Resource};
use placement::claims::{MOVE_TO, MoveState};
use registry::{Draft, value_of};
use state::{Event, EventKind, State, Stored};

use super::{CLAIMS, VOLUMES};
use crate::framework::indexes::Indexes;
use crate::framework::relations::{Relation, claims_of, reserved_for};
use crate::framework::runner::{Controller, Requeue, keys_of};
use crate::framework::writes::background;
use crate::{Context, Error, EventText};

const COMPONENT: &str = "volume-move-controller";

/// What the move of a volume needs next.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    /// Nothing, or only its node.
    Nothing,
    /// It stays where it is, for this reason.
    End(String),
    /// Its pods have to end.
    Stop,
    /// It belongs to the other node.
    Give(String),
}

/// Decides about the move of a volume. `wanted` is the node that its claim names, `exists` says whether a node does.
fn decide(volume: &PersistentVolume, wanted: Option<&str>, exists: impl Fn(&str) -> bool) -> Step {
    let Some((to, state)) = placement::claims::move_of(volume) else { return Step::Nothing };
    let own = placement::claims::local_node(volume);
    match state {
        // All data are there, and pods may have been told so.
        MoveState::Copied if exists(to) => Step::Give(to.to_owned()),
        _ if !exists(to) => Step::End(format!("{to} has left the cluster")),
        _ if wanted.is_some() && wanted == own => {
            Step::End("its claim requests the node that it is already on".to_owned())
        }
        MoveState::Stopping => Step::Stop,
        MoveState::Copying | MoveState::Copied => Step::Nothing,
    }
}

/// The controller.
pub(crate) struct VolumeMoves {
    context: Context,
    indexes: Arc<Indexes>,
}

impl VolumeMoves {
    pub fn new(context: Context, indexes: Arc<Indexes>) -> Self {
        Self { context, indexes }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        let Some(stored) = state.get(key) else { return Ok(Requeue::Never) };
        let volume = stored.typed::<PersistentVolume>()?;
        let claim = reserved_for(&volume).and_then(|key| state.get(&key));
        let metadata = claim.map(|claim| value_of(claim)).transpose()?;
        let wanted = metadata.as_ref().and_then(|claim| claim["metadata"]["annotations"][MOVE_TO].as_str());
        let others = claim.map(|claim| companions(&claim.key, &state, &self.indexes)).unwrap_or_default();
        // Once one of them has arrived, all follow it. The claim's wish then brings them back together.
        let to = placement::claims::move_of(&volume).map(|(to, _)| to);
        let is_too_late = to.is_some_and(|to| others.iter().any(|other| has_arrived(other, to)));
        let step =
            decide(&volume, wanted.filter(|_| !is_too_late), |node| state.get(&Key::new("nodes", "", node)).is_some());
        let mut draft = Draft::new();
        let told = match step {
            Step::Nothing => return Ok(Requeue::Never),
            Step::End(reason) => {
                for moving in others.into_iter().filter(|other| is_moving(other)).chain([stored]) {
                    draft.allow_split();
                    draft.edit(moving, placement::claims::end_move)?;
                }
                EventText::new(true, "VolumeMoveEnded", format!("The volume stays on its node: {reason}"))
            }
            Step::Stop => {
                let Some(claim) = claim else { return Ok(Requeue::Never) };
                return self.stop_pods(claim, &state).await;
            }
            Step::Give(to) => {
                // The data of a volume have one node, which clients cannot change: that is why nothing validates this write.
                draft.edit_immutable(stored, |volume| placement::claims::give_to(volume, &to))?;
                if let Some(claim) = claim.filter(|_| wanted == Some(to.as_str())) {
                    draft.edit(claim, |value| {
                        if let Some(annotations) = value["metadata"]["annotations"].as_object_mut() {
                            annotations.remove(MOVE_TO);
                        }
                    })?;
                }
                EventText::new(false, "VolumeMoved", format!("The volume was moved to {to}"))
            }
        };
        draft.commit(&self.context.store).await?;
        if let Some(claim) = claim {
            self.context.record(COMPONENT, claim, told);
        }
        Ok(Requeue::Never)
    }

    /// Deletes the pods that use a claim. One that nobody would recreate is left to its owner.
    async fn stop_pods(&self, claim: &Arc<Stored>, state: &State) -> Result<Requeue, Error> {
        let mut draft = Draft::new();
        let users = self.indexes.find(state, &Relation::UsesClaim(claim.key.clone()));
        for pod in users.into_iter().filter(|pod| !pod.meta().deleting && !pod.meta().field("spec.nodeName").is_empty())
        {
            if pod.meta().owners.iter().any(|owner| owner.controller) {
                draft.allow_split();
                draft.delete(pod, &background(), base::clock::now())?;
            } else {
                let name = &pod.key.name;
                let message =
                    format!("The volume moves once pod {name} is deleted: no controller would recreate that pod");
                self.context.record(COMPONENT, claim, EventText::new(true, "VolumeMoveWaits", message));
            }
        }
        draft.commit(&self.context.store).await?;
        Ok(Requeue::Never)
    }
}

/// The other volumes of the pods that name a claim: local ones have to be on one node.
fn companions<'a>(claim: &Key, state: &'a State, indexes: &Indexes) -> Vec<&'a Arc<Stored>> {
    let pods = indexes.find(state, &Relation::UsesClaim(claim.clone()));
    let names: BTreeSet<String> = pods.into_iter().flat_map(|pod| claims_of(pod)).map(|used| used.name).collect();
    let volume = |name: &String| {
        let other = state.get(&Key::new(CLAIMS, &claim.namespace, name))?.typed::<PersistentVolumeClaim>().ok()?;
        state.get(&Key::new(VOLUMES, "", placement::claims::bound_volume(&other)?))
    };
    names.iter().filter(|name| ***name != *claim.name).filter_map(volume).collect()
}

/// Whether a node has all data of a volume.
fn has_arrived(stored: &Stored, node: &str) -> bool {
    stored.typed::<PersistentVolume>().is_ok_and(|volume| {
        placement::claims::local_node(&volume) == Some(node)
            || placement::claims::move_of(&volume) == Some((node, MoveState::Copied))
    })
}

/// The volume of a claim, if it is being moved.
fn volume_of(claim: &Arc<Stored>, state: &State) -> Option<Key> {
    let claim = claim.typed::<PersistentVolumeClaim>().ok()?;
    let key = Key::new(VOLUMES, "", placement::claims::bound_volume(&claim)?);
    state.get(&key).is_some_and(is_moving).then_some(key)
}

fn is_moving(stored: &Arc<Stored>) -> bool {
    stored.typed::<PersistentVolume>().is_ok_and(|volume| placement::claims::move_of(&volume).is_some())
}

impl Controller for VolumeMoves {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn resources(&self) -> Vec<Resource> {
        vec![VOLUMES.into(), CLAIMS.into(), "pods".into(), "nodes".into()]
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        keys_of(self.indexes.find(state, &Relation::Moving))
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        let key = event.key();
        match key.resource.as_str() {
            VOLUMES if is_moving(&event.current) => vec![key.clone()],
            VOLUMES => Vec::new(),
            CLAIMS => volume_of(&event.current, state).into_iter().collect(),
            "pods" if event.current.meta().field("spec.nodeName").is_empty() => Vec::new(),
            "pods" => {
                let claims =
                    claims_of(&event.current).into_iter().map(|claim| Key::new(CLAIMS, &key.namespace, &claim.name));
                claims.filter_map(|claim| volume_of(state.get(&claim)?, state)).collect()
            }
            _ if event.kind == EventKind::Deleted => self.all_keys(state),
            _ => Vec::new(),
        }
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn volume_move_continues_until_it_completes_or_is_cancelled() {
        for (state, wanted, exists, expected) in [
            (None, None, true, Step::Nothing),
            (Some("Copying"), Some("n2"), true, Step::Nothing),
            (Some("Copying"), None, true, Step::Nothing),
            (Some("Copying"), Some("n1"), true, Step::End("its claim requests the node that it is already on".into())),
            (Some("Stopping"), Some("n2"), true, Step::Stop),
            (Some("Stopping"), Some("n2"), false, Step::End("n2 has left the cluster".into())),
            (Some("Copied"), Some("n1"), true, Step::Give("n2".into())),
        ] {
            let mut volume = json!({"metadata": {"name": "v", "labels": {"volumes.barque/node": "n1"}},
                "spec": {"csi": {"driver": "volumes.barque", "volumeHandle": "v"}}});
            if let Some(state) = state {
                volume["metadata"]["annotations"] =
                    json!({"volumes.barque/moves-to": "n2", "volumes.barque/move-state": state});
            }
            let volume = serde_json::from_value(volume).unwrap();
            assert_eq!(decide(&volume, wanted, |_| exists), expected, "{state:?} {wanted:?}");
        }
    }
}
