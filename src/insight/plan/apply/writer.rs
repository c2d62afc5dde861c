//! Sends single objects to the copy's API, and records in the plan what happens to them.

use base::percent::encode;
use explain::ObjectRef;
use explain::diff::{self, LAST_APPLIED};
use explain::summaries::Workload;
use explain::text::{printable, shortened};
use http::Method;
use messages::api_errors::ApplyConflict;
use objects::{Kind, Status};
use plan_model::{Action, ObjectChange, Plan, Tool};
use registry::Draft;
use serde_json::{Value, json};
use state::Term;

use super::manifests::{CRD, MESSAGE_MAX, Manifest};
use super::merge::merge;
use crate::stand_ins::StandIns;
use crate::world::World;

/// Kinds besides workloads whose controllers affect what happens to the next object.
const FOUNDATIONS: [&str; 4] = ["Namespace", CRD, "ResourceQuota", "Pod"];

/// An action with its diff and the API's warnings, or the refusal.
pub(super) type Outcome = Result<(Action, Vec<String>, Vec<String>), Status>;

pub(super) struct Writer<'w, 'a> {
    pub world: &'w mut World<'a>,
    pub plan: &'w mut Plan,
    pub stand_ins: StandIns,
    pub tool: Tool,
    /// That of objects that name none.
    pub namespace: String,
    pub is_server_side: bool,
    pub forces_conflicts: bool,
}

pub(super) fn collection(kind: &Kind, name: &ObjectRef) -> String {
    let root = if kind.group.is_empty() { "api" } else { "apis" };
    let scope = if kind.namespaced { format!("/namespaces/{}", encode(&name.namespace)) } else { String::new() };
    format!("/{root}/{}{scope}/{}", kind.api_version(), kind.plural)
}

pub(super) fn path(kind: &Kind, name: &ObjectRef) -> String {
    format!("{}/{}", collection(kind, name), encode(&name.name))
}

/// The refusal of an object whose kind the cluster lacks. `remedy` continues the sentence.
pub(super) fn unknown_kind(manifest: &Manifest, remedy: &str) -> Status {
    let (kind, version) = (manifest.text("/kind"), manifest.text("/apiVersion"));
    Status::bad_request(format!("the cluster has no kind {kind} in {version}{remedy}"))
}

impl Writer<'_, '_> {
    fn options(&self) -> &'static str {
        match (self.tool, self.is_server_side) {
            (Tool::Kubectl, false) => "fieldManager=kubectl-client-side-apply&fieldValidation=Strict",
            (Tool::Kubectl, true) => "fieldManager=kubectl&fieldValidation=Strict",
            (Tool::Helm, false) => "fieldManager=helm&fieldValidation=Warn",
            (Tool::Helm, true) => "fieldManager=helm&fieldValidation=Strict",
        }
    }

    /// The object as the copy has it.
    pub async fn get(&self, kind: &Kind, name: &ObjectRef) -> Result<Option<Value>, Status> {
        match self.world.api.send(Method::GET, &path(kind, name), &Value::Null).await {
            Err(status) if status.code == 404 => Ok(None),
            answer => Ok(Some(answer?.0)),
        }
    }

    /// Changes the `live` object, or creates one. A generated name is written to `name`.
    pub async fn write(&self, kind: &Kind, name: &mut ObjectRef, live: Option<Value>, mut manifest: Value) -> Outcome {
        if let Some(metadata) = manifest["metadata"].as_object_mut().filter(|_| !kind.namespaced) {
            metadata.remove("namespace");
        }
        let target = format!("{}?{}", path(kind, name), self.options());
        let (method, target, body) = match &live {
            _ if self.is_server_side && manifest["metadata"]["name"].is_null() => {
                return Err(Status::bad_request("server-side apply cannot use generateName: give it a name"));
            }
            _ if self.is_server_side => (Method::PATCH, format!("{target}&force={}", self.forces_conflicts), manifest),
            None => (Method::POST, format!("{}?{}", collection(kind, name), self.options()), manifest),
            Some(live) => {
                let merged = merge(kind, live, &manifest)?;
                let [old, new] = [live, &merged].map(|object| &object["metadata"]["annotations"][LAST_APPLIED]);
                // Neither tool sends an empty patch, so no webhook can refuse it.
                if old == new && diff::between(live, &merged).is_empty() {
                    return Ok((Action::Keep, Vec::new(), Vec::new()));
                }
                (Method::PATCH, target, json!([{"op": "replace", "path": "", "value": merged}]))
            }
        };
        let (written, warnings) = self.world.api.send(method, &target, &body).await?;
        let Some(live) = live else {
            name.name = written["metadata"]["name"].as_str().unwrap_or_default().to_owned();
            return Ok((Action::Create, Vec::new(), warnings));
        };
        let diff = if live == written { Vec::new() } else { diff::between(&live, &written) };
        Ok((if diff.is_empty() { Action::Keep } else { Action::Change }, diff, warnings))
    }

    /// Deletes an object if it exists, and its dependents in place of the garbage collector.
    pub async fn delete(&mut self, kind: &Kind, name: &ObjectRef) -> Result<(), Status> {
        let state = self.world.state();
        let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background"});
        match self.world.api.send(Method::DELETE, &path(kind, name), &options).await {
            Err(status) if status.code == 404 => return Ok(()),
            answer => answer?,
        };
        self.world.deleted.insert(name.key());
        let mut owners = Vec::from_iter(state.get(&name.key()));
        while let Some(owner) = owners.pop() {
            for dependent in state.find_all(Term::Owner(&owner.meta().uid)) {
                if dependent.meta().owners.len() == 1 && self.world.deleted.insert(dependent.key.clone()) {
                    let mut draft = Draft::new();
                    draft.forget(dependent);
                    self.world.commit(draft).await?;
                    owners.push(dependent);
                }
            }
        }
        Ok(())
    }

    /// Adds an object to the plan. As in a real cluster, its pods get their nodes before the next object arrives.
    pub async fn record(&mut self, manifest: &Manifest, object: ObjectRef, outcome: Outcome) -> Result<(), Status> {
        let (action, diff, mut messages) =
            outcome.unwrap_or_else(|status| (Action::Refuse, Vec::new(), vec![status.message]));
        if action == Action::Refuse && messages.iter().any(|message| ApplyConflict::parse(message).is_some()) {
            messages
                .push("Remove these fields from the manifest, or take them over with --force-conflicts.".to_owned());
        }
        let messages = messages.iter().map(|message| printable(&shortened(message, MESSAGE_MAX))).collect();
        let has_effects = FOUNDATIONS.contains(&&*object.kind) || Workload::RESOURCES.contains(&&*object.resource);
        self.plan.objects.push(ObjectChange { object, source: manifest.source.clone(), action, diff, messages });
        if has_effects && action != Action::Keep { self.world.schedule().await } else { Ok(()) }
    }

    /// Runs the copy until nothing changes, with stand-ins for what hooks and operators could create.
    pub async fn settle(&mut self) -> Result<(), Status> {
        loop {
            self.world.unblock_pods();
            Box::pin(self.world.settle()).await?;
            if self.world.is_over() || !Box::pin(self.stand_ins.provide(self.world, self.plan)).await? {
                return Ok(());
            }
        }
    }

    /// Whether the tool would have given up, or the simulation has to.
    pub fn has_failed(&mut self) -> bool {
        let is_refused = self.plan.objects.iter().any(|one| one.action == Action::Refuse);
        is_refused || !self.plan.obstacles.is_empty() || self.world.is_over()
    }
}
