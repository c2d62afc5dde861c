//! The requests to the API that a proposal stands for at present.

use client::{Call, Client};
use dashboard::Target;
use dashboard::editor::{self, Edit, Proposal, Revisions};
use explain::ObjectRef;
use http::header::WARNING;
use objects::{Resource, kind};
use plan_model::Verb;
use serde_json::{Value, json};

use super::refusal::{Conflict, Refusal};
use super::text::{self, Document};
use crate::api;

/// The write of one whole object.
pub struct Write {
    pub name: ObjectRef,
    /// The line of the text at which the object begins.
    pub line: Option<usize>,
    /// The present object; `None` for a new one.
    pub live: Option<Value>,
    /// The object to write. It has the resource version of `live`.
    pub object: Value,
    path: String,
}

/// The creation of several objects, or the change of one.
pub struct Writes {
    pub verb: Verb,
    pub all: Vec<Write>,
    /// The diff of what others have changed since the editor was opened. The writes keep those changes.
    pub concurrent: Vec<String>,
}

impl Writes {
    /// Reads the present objects, and computes the writes.
    ///
    /// # Errors
    /// A fault of the text, a conflict, or a failed read.
    pub async fn of(client: &Client, proposal: &Proposal) -> Result<Self, Refusal> {
        match proposal {
            Proposal::Edit { target, base, text } => edit(client, target, base, text).await,
            Proposal::Create { namespace, text } => create(client, namespace.trim(), text).await,
            Proposal::Rollback { target, revision } => roll_back(client, target, *revision).await,
        }
    }

    /// Identifies the objects before and after the writes. A new status does not change it.
    pub fn digest(&self) -> String {
        let mut parts = Vec::new();
        for write in &self.all {
            let before = write.live.as_ref().map(|live| (&live["metadata"]["uid"], editor::editable(live)));
            parts.push(json!([write.path, before, editor::editable(&write.object)]));
        }
        access_model::digest(&json!(parts).to_string())
    }
}

impl Write {
    fn change(target: &Target, live: Value, object: Value) -> Self {
        Self { name: name_of(target, &live), line: None, live: Some(live), object, path: api::path(target) }
    }

    /// Returns the object as it is stored, and the API's warnings.
    ///
    /// # Errors
    /// 409 if the object has changed since it was read, and whatever else the API refuses.
    pub async fn send(
        &self,
        client: &Client,
        verb: Verb,
        is_dry_run: bool,
    ) -> Result<(Value, Vec<String>), client::Error> {
        let dry_run = if is_dry_run { "&dryRun=All" } else { "" };
        let media_type = if verb == Verb::Patch { "application/json-patch+json" } else { "application/json" };
        let call = Call::new(verb.method(), format!("{}?{}{dry_run}", self.path, Verb::QUERY));
        let call = call.body(media_type, verb.body(self.object.clone()).to_string());
        let response = client.request(if is_dry_run { call.repeatable() } else { call }).await?;
        let written = response.json(&format!("{} {}", verb.method(), self.path))?;
        let warnings = response.headers.get_all(WARNING).iter().map(|header| warning_text(header.as_bytes()));
        Ok((written, warnings.collect()))
    }
}

/// The text of a header such as `299 - "text"`.
fn warning_text(header: &[u8]) -> String {
    let header = String::from_utf8_lossy(header);
    let quoted = header.trim_start_matches("299 - ");
    serde_json::from_str(quoted).unwrap_or_else(|_| quoted.to_owned())
}

fn name_of(target: &Target, object: &Value) -> ObjectRef {
    ObjectRef {
        kind: object["kind"].as_str().unwrap_or_default().to_owned(),
        resource: Resource::new(&target.group, &target.plural).to_string(),
        namespace: target.namespace.clone(),
        name: target.name.clone(),
    }
}

async fn edit(client: &Client, target: &Target, base: &str, text: &str) -> Result<Writes, Refusal> {
    let documents = text::parse(text)?;
    if let Some(second) = documents.get(1) {
        return Err(Refusal::in_document(second.line, "an edit changes one object; use Create for further ones"));
    }
    text::check_size("The object", base.len())?;
    let base = objects::json::parse(base.as_bytes())
        .map_err(|error| Refusal::invalid(format!("Failed to decode the edited object: {error}. Open it again.")))?;
    text::check_values("The object", vec![&base])?;
    let live = match api::get(client, target).await {
        Err(error) if error.is_not_found() => {
            let name = &target.name;
            return Err(Refusal::invalid(format!(
                "{name} was deleted meanwhile. To bring it back, copy the text into Create."
            )));
        }
        outcome => outcome?,
    };
    let edit = Edit::new(&base, &documents[0].object, &live).map_err(Refusal::invalid)?;
    if !edit.conflicts.is_empty() {
        return Err(Refusal::Conflict(Box::new(Conflict {
            object: name_of(target, &live),
            fields: edit.conflicts,
            concurrent: edit.concurrent,
            present: editor::editable(&live),
            merged: editor::editable(&edit.object),
        })));
    }
    Ok(Writes { verb: Verb::Update, all: vec![Write::change(target, live, edit.object)], concurrent: edit.concurrent })
}

async fn roll_back(client: &Client, target: &Target, revision: Option<i64>) -> Result<Writes, Refusal> {
    let workload = api::get(client, target).await?;
    if workload["metadata"]["uid"] != target.uid.as_str() {
        return Err(Refusal::rollback(target, "it was deleted and created again, with other revisions"));
    }
    let candidates = api::revisions(client, target, &workload).await?;
    let object = Revisions::new(&workload, &candidates).roll_back(revision);
    let object = object.map_err(|reason| Refusal::rollback(target, &reason))?;
    Ok(Writes { verb: Verb::Patch, all: vec![Write::change(target, workload, object)], concurrent: Vec::new() })
}

async fn create(client: &Client, default_namespace: &str, text: &str) -> Result<Writes, Refusal> {
    let mut all = Vec::new();
    for Document { line, object } in text::parse(text)? {
        let mut object = editor::creatable(&object).map_err(|reason| Refusal::in_document(line, &reason))?;
        let field = |pointer: &str| object.pointer(pointer).and_then(Value::as_str).unwrap_or_default().to_owned();
        let api_version = field("/apiVersion");
        let kind = field("/kind");
        let Some((plural, is_namespaced)) = discover(client, &api_version, &kind).await? else {
            let reason = format!(
                "the cluster has no kind {kind} in {api_version}; correct it, or first create its CustomResourceDefinition by itself"
            );
            return Err(Refusal::in_document(line, &reason));
        };
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version.as_str()));
        let mut target = Target {
            group: group.to_owned(),
            version: version.to_owned(),
            plural,
            namespace: field("/metadata/namespace"),
            name: field("/metadata/name"),
            uid: String::new(),
        };
        if target.name.is_empty() {
            target.name = field("/metadata/generateName");
        }
        if !is_namespaced {
            target.namespace.clear();
        } else if target.namespace.is_empty() && default_namespace.is_empty() {
            return Err(Refusal::in_document(line, "it has no namespace; enter one above the text"));
        } else if target.namespace.is_empty() {
            default_namespace.clone_into(&mut target.namespace);
        }
        if let Some(metadata) = object["metadata"].as_object_mut() {
            // A namespace that YAML reads as a number is left for the API to refuse.
            let has_other_type = metadata.get("namespace").is_some_and(|value| !(value.is_string() || value.is_null()));
            if !is_namespaced {
                metadata.remove("namespace");
            } else if !has_other_type {
                metadata.insert("namespace".to_owned(), json!(target.namespace));
            }
        }
        let path = api::collection(&target, &target.plural);
        all.push(Write { name: name_of(&target, &object), line: Some(line), live: None, object, path });
    }
    Ok(Writes { verb: Verb::Create, all, concurrent: Vec::new() })
}

/// The plural of a kind, and whether it is namespaced. `None` if the cluster does not serve it.
async fn discover(client: &Client, api_version: &str, kind: &str) -> Result<Option<(String, bool)>, client::Error> {
    if let Some(built_in) = kind::by_kind(api_version, kind) {
        return Ok(Some((built_in.plural.clone(), built_in.namespaced)));
    }
    let Some((group, version)) = api_version.split_once('/') else { return Ok(None) };
    let path = format!("/apis/{}/{}", base::percent::encode(group), base::percent::encode(version));
    let list = match client.get(&path).await {
        Err(error) if error.is_not_found() => return Ok(None),
        outcome => outcome?,
    };
    for resource in list["resources"].as_array().into_iter().flatten() {
        let plural = resource["name"].as_str().unwrap_or_default();
        if resource["kind"] == kind && !plural.contains('/') {
            return Ok(Some((plural.to_owned(), resource["namespaced"] == true)));
        }
    }
    Ok(None)
}
