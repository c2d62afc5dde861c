//! Stand-ins for what hooks and operators create. With them the simulation goes on, and finds what else would fail.

mod gaps;

use std::collections::BTreeSet;

use explain::text::{names, printable};
use explain::{Inspector, Lookup, ObjectRef};
use objects::{Key, Object, Status, kind};
use plan_model::{Dependency, Plan};
use registry::Draft;
use serde_json::{Value, json};
use state::{State, Stored};

use self::gaps::Gap;
use crate::creators::{Actor, Creator, Creators, roles};
use crate::world::{Unrestricted, World, unrestricted};

pub(crate) struct StandIns {
    /// The objects of the files.
    declared: BTreeSet<Key>,
    /// The hooks that have run.
    hooks: Vec<Actor>,
    /// The objects that are stand-ins, or have got keys.
    provided: BTreeSet<Key>,
}

impl StandIns {
    pub fn new(declared: BTreeSet<Key>) -> Self {
        Self { declared, hooks: Vec::new(), provided: BTreeSet::new() }
    }

    pub fn is_declared(&self, key: &Key) -> bool {
        self.declared.contains(key)
    }

    /// Keeps the running pod of a hook as a creator for the objects that come after it.
    pub fn remember_hook(&mut self, state: &State, pod: &Stored) {
        let Some(hook) = Actor::of_pod(&unrestricted(state), pod, &roles(state)) else { return };
        // Its ConfigMaps may be deleted with it.
        hook.words(state);
        self.hooks.retain(|known| known.workload != hook.workload);
        self.hooks.push(hook);
    }

    /// Reads all roles and one pod of each workload, so it is only for changes that lack something.
    fn search<T>(&self, world: &World<'_>, search: impl FnOnce(&Creators<'_>) -> T) -> T {
        let (state, kinds) = (world.state(), world.custom_kinds());
        let view = Inspector::new(&state, &kinds, world.basis.access, &Unrestricted, base::clock::now());
        let mut actors = self.hooks.clone();
        actors.extend(Actor::all(&unrestricted(&state), &roles(&state)));
        search(&Creators {
            state: &state,
            view: &view,
            start: world.basis.state.revision(),
            declared: &self.declared,
            actors,
        })
    }

    /// Writes what is missing and has a creator, and adds it to the plan's dependencies. Returns whether there was any.
    pub async fn provide(&mut self, world: &World<'_>, plan: &mut Plan) -> Result<bool, Status> {
        let (state, start) = (world.state(), world.basis.state.revision());
        let (mut gaps, mut claims) = (gaps::objects(&state, start), gaps::volumes(&state, start));
        // A hook cannot count on an object that Helm creates later.
        gaps.retain(|key, _| !self.declared.contains(key) || state.get(key).is_some());
        claims.retain(|(claim, _)| !self.provided.contains(&volume_key(claim)));
        if gaps.is_empty() && claims.is_empty() {
            return Ok(false);
        }
        let mut objects = Vec::new();
        self.search(world, |creators| {
            for (key, gap) in &gaps {
                let live = state.get(key).and_then(|stored| stored.to_value().ok());
                if !self.provided.contains(key) && !is_built_in(key, live.as_ref(), gap) {
                    let Some(creator) = creators.of_object(key, &gap.user) else { continue };
                    let keys = || format!("lacks {}", names(&Vec::from_iter(&gap.keys)));
                    let lack = if live.is_some() { keys() } else { "does not exist".to_owned() };
                    plan.dependencies.push(dependency(creators, creators.view.name(key), &lack, creator));
                }
                objects.push((key.clone(), content(gap)));
            }
            for (claim, provisioner) in &claims {
                let Some(creator) = creators.of_volume(provisioner) else { continue };
                plan.dependencies.push(dependency(creators, creators.view.name(&claim.key), "needs a volume", creator));
                objects.push((volume_key(claim), volume(claim, provisioner)));
            }
        });
        for (key, object) in objects {
            world.commit(draft(&state, &key, object)?).await?;
            self.provided.insert(key);
        }
        Ok(world.state().revision() != state.revision())
    }

    /// Adds the Services to the dependencies that could get their pods at run time. Others must not lose theirs.
    pub fn note_services(&self, world: &World<'_>, plan: &mut Plan) {
        let state = world.state();
        let services = gaps::selectors(&state, world.basis.state.revision());
        if services.is_empty() {
            return;
        }
        self.search(world, |creators| {
            for (service, selector) in services {
                let (name, creator) =
                    (creators.view.name(&service.key), creators.of_pods(&service.key.namespace, &selector));
                if let Some(creator) = creator {
                    plan.dependencies.push(dependency(creators, name, "needs a pod with its labels", creator));
                } else if gaps::has_pods(world.basis.state, &service.key) {
                    plan.obstacles.push(format!("{name} loses its pods: its selector matches none afterwards."));
                }
            }
        });
    }

    /// Adds an object of an unknown kind to the dependencies, if a workload could create its CRD. Returns whether one could.
    pub fn note_kind(&self, world: &World<'_>, plan: &mut Plan, object: &ObjectRef) -> bool {
        let found = self.search(world, |all| Some(dependency(all, object.clone(), "needs a CRD", all.of_kind()?)));
        let is_found = found.is_some();
        plan.dependencies.extend(found);
        is_found
    }
}

fn dependency(
    creators: &Creators<'_>,
    object: ObjectRef,
    lack: &str,
    Creator { workload, link }: Creator,
) -> Dependency {
    let creator = (!matches!(creators.view.lookup(&workload), Lookup::Hidden)).then(|| creators.view.name(&workload));
    let summary = match &creator {
        Some(creator) => format!("{object} {lack}. {creator} could provide it: it has the right, and {link}."),
        None => format!("{object} {lack}. A workload that you may not read could provide it."),
    };
    Dependency { object, creator, summary: printable(&summary) }
}

/// Whether the cluster provides it, with keys and certificates that a plan does not have.
fn is_built_in(key: &Key, live: Option<&Value>, gap: &Gap) -> bool {
    let keys: &[&str] = match live {
        Some(secret) if secret["type"] == "kubernetes.io/service-account-token" => &["ca.crt", "namespace", "token"],
        _ if key.resource.as_str() == "configmaps" && &*key.name == "kube-root-ca.crt" => &["ca.crt"],
        _ => return false,
    };
    gap.keys.iter().all(|key| keys.contains(&key.as_str()))
}

fn content(gap: &Gap) -> Value {
    let mut object = json!({});
    for key in &gap.keys {
        object["data"][key] = json!("");
    }
    if !gap.ports.is_empty() {
        object["spec"] = json!({"ports": gap.ports});
    }
    object
}

fn volume_key(claim: &Stored) -> Key {
    Key::new("persistentvolumes", "", &format!("pvc-{}", claim.meta().uid))
}

/// A volume that is reserved for a claim, as a provisioner creates it.
fn volume(claim: &Stored, provisioner: &str) -> Value {
    let (object, uid) = (claim.to_value().unwrap_or_default(), &claim.meta().uid);
    let spec = &object["spec"];
    json!({"status": {"phase": "Available"}, "spec": {
        "accessModes": spec["accessModes"],
        "capacity": spec["resources"]["requests"],
        "claimRef": {"namespace": claim.key.namespace, "name": claim.key.name, "uid": uid},
        "csi": {"driver": provisioner, "volumeHandle": uid},
        "storageClassName": spec["storageClassName"],
        "volumeMode": spec["volumeMode"],
    }})
}

/// Creates a stand-in, or adds its keys to the object that exists. It bypasses admission, as it has no real content.
fn draft(state: &State, key: &Key, mut object: Value) -> Result<Draft, Status> {
    let mut draft = Draft::new();
    if let Some(stored) = state.get(key) {
        let data = object["data"].as_object().into_iter().flatten();
        let add = |live: &mut Value| data.for_each(|(name, value)| live["data"][name] = value.clone());
        draft.edit(stored, add).map_err(Status::internal)?;
        return Ok(draft);
    }
    let kind =
        kind::by_resource(&key.resource).ok_or_else(|| Status::internal(format!("{key} has no built-in kind")))?;
    let (uid, now) = (base::random::uid(), registry::now());
    object["metadata"] = json!({"namespace": key.namespace, "name": key.name, "uid": uid, "creationTimestamp": now});
    (object["apiVersion"], object["kind"]) = (json!(kind.api_version()), json!(kind.kind));
    draft.record(key.clone(), Object::new(kind, &object).map_err(Status::internal)?);
    Ok(draft)
}
