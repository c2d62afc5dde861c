//! Calls to admission webhooks: mutating ones one after another, then validating ones concurrently.
//!
//! `::admission::webhooks` matches webhooks and interprets their responses. This file sends the requests, and converts
//! objects into the version that a webhook wants and back. As upstream's
//! `plugin/webhook/{mutating,validating}/dispatcher.go`. No lock is held meanwhile: the preconditions of the
//! transaction detect changes since the object was read.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use ::admission::webhooks::{self, Configuration, Invocation, Webhook, WebhookRequest};
use ::admission::{Operation, Request};
use futures::future::{BoxFuture, join_all};
use objects::{Kind, Status, canonical, defaulting, kind, patch};
use serde_json::{Value, json};
use tokio::time::Instant;
use tracing::warn;

use crate::Registry;

/// Fields of metadata that only the server writes; changes of webhooks are undone.
const SERVER_FIELDS: [&str; 9] = [
    "name",
    "namespace",
    "uid",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "generation",
    "managedFields",
    "selfLink",
];

/// The webhook calls of one request.
pub struct WebhookCalls<'a> {
    /// Reaches webhooks and converts objects.
    pub registry: &'a Registry,
    /// Whether webhooks are called at all for this writer and kind.
    pub enabled: bool,
    /// The request, with its objects in the stored version.
    pub request: Request<'a>,
    /// The kind in the path of the request.
    pub kind: &'a Arc<Kind>,
    /// The protobuf message of its object, for a subresource with its own kind.
    pub message: Option<&'static str>,
    /// The resource version of the updated or deleted object; empty for none.
    pub revision: String,
    /// When the request has to be answered.
    pub deadline: Instant,
    /// Warnings and annotations of webhooks.
    pub notes: Mutex<Notes>,
}

/// What webhooks return besides their verdicts.
#[derive(Debug, Default)]
pub struct Notes {
    /// For the client.
    pub warnings: Vec<String>,
    /// For the audit log.
    pub annotations: Vec<(String, String)>,
}

/// Webhooks that are called again, because the object was changed after their call (`reinvocationPolicy`).
#[derive(Default)]
struct Rounds {
    /// Those that have seen all changes so far.
    current: BTreeSet<(String, String)>,
    /// Those that have not.
    due: BTreeSet<(String, String)>,
    /// The object after the first round; `None` during that.
    after_first: Option<Value>,
}

impl Rounds {
    fn object_changed(&mut self) {
        self.due.append(&mut self.current);
    }
}

impl WebhookCalls<'_> {
    /// Calls the mutating webhooks for the object (null for a deletion), and returns whether they changed it. Then
    /// `again` runs the built-in plugins once more, and webhooks with a reinvocation policy are called a second time.
    ///
    /// # Errors
    /// The refusal of a webhook, the failure of a required one, and those of `again`.
    pub async fn mutate(
        &self,
        object: &mut Value,
        again: impl Fn(&mut Value) -> Result<(), Status> + Send,
    ) -> Result<bool, Status> {
        let configurations = self.configurations(true);
        if configurations.is_empty() {
            return Ok(false);
        }
        let mut rounds = Rounds::default();
        if !self.round(&configurations, object, &mut rounds).await? {
            return Ok(false);
        }
        rounds.after_first = Some(object.clone());
        again(object)?;
        self.round(&configurations, object, &mut rounds).await?;
        Ok(true)
    }

    async fn round(
        &self,
        configurations: &[Arc<Configuration>],
        object: &mut Value,
        rounds: &mut Rounds,
    ) -> Result<bool, Status> {
        let forms = self.forms();
        let asked = WebhookRequest { request: &self.request, forms: &forms };
        if rounds.after_first.as_ref().is_some_and(|before| before != object) {
            rounds.object_changed();
        }
        let mut changed = false;
        for hook in configurations.iter().flat_map(|one| &one.webhooks) {
            let (configuration, name) = hook.id();
            let id = (configuration.to_owned(), name.to_owned());
            // Only webhooks of the first round are called in the second.
            if rounds.after_first.is_some() && !rounds.due.contains(&id) {
                continue;
            }
            let Some(form) = hook.matching_form(&asked, object) else { continue };
            let (shown, old) = self.shown(&forms[form], object).await?;
            let question = Invocation { request: &asked, form, object: &shown, old: &old };
            if !hook.conditions_match(&question)? {
                continue;
            }
            let patch = self.call(hook, &question).await?;
            if self.change(hook, &forms[form], &shown, &patch, object).await? {
                changed = true;
                rounds.object_changed();
            }
            if hook.reinvoked {
                rounds.current.insert(id);
            }
        }
        Ok(changed)
    }

    /// Calls the validating webhooks for the object; null for a deletion.
    ///
    /// # Errors
    /// The first refusal, or failure of a required webhook.
    pub async fn validate(&self, object: &Value) -> Result<(), Status> {
        let configurations = self.configurations(false);
        if configurations.is_empty() {
            return Ok(());
        }
        let forms = self.forms();
        let asked = WebhookRequest { request: &self.request, forms: &forms };
        let mut shown: Vec<Option<(Value, Value)>> = vec![None; forms.len()];
        let mut chosen: Vec<(&Webhook, usize)> = Vec::new();
        for hook in configurations.iter().flat_map(|one| &one.webhooks) {
            let Some(form) = hook.matching_form(&asked, object) else { continue };
            let (object, old) = match &mut shown[form] {
                Some(known) => known,
                none => none.insert(self.shown(&forms[form], object).await?),
            };
            if hook.conditions_match(&Invocation { request: &asked, form, object, old })? {
                chosen.push((hook, form));
            }
        }
        let questions = chosen.iter().filter_map(|(hook, form)| {
            let (object, old) = shown[*form].as_ref()?;
            Some((*hook, Invocation { request: &asked, form: *form, object, old }))
        });
        let questions: Vec<(&Webhook, Invocation<'_>)> = questions.collect();
        let mut calls: Vec<BoxFuture<'_, Result<Vec<u8>, Status>>> = Vec::with_capacity(questions.len());
        for (hook, question) in &questions {
            calls.push(Box::pin(self.call(hook, question)));
        }
        join_all(calls).await.into_iter().find_map(Result::err).map_or(Ok(()), Err)
    }

    fn configurations(&self, mutating: bool) -> Vec<Arc<Configuration>> {
        if self.enabled && webhooks::apply_to(self.request.kind) {
            webhooks::configurations(self.registry.original.as_ref().unwrap_or(self.request.state), mutating)
        } else {
            Vec::new()
        }
    }

    /// The versions of the kind that are served, that of the request first.
    fn forms(&self) -> Vec<Arc<Kind>> {
        let custom;
        let all = if self.kind.custom.is_some() {
            custom = self.registry.custom_kinds.current();
            custom.all()
        } else {
            kind::all()
        };
        let (resource, version) = (self.kind.resource(), self.kind.api_version());
        let others = all.iter().filter(|one| one.resource() == resource && one.api_version() != version);
        std::iter::once(self.kind).chain(others).cloned().collect()
    }

    /// The new and the old object in one of the versions.
    async fn shown(&self, form: &Kind, object: &Value) -> Result<(Value, Value), Status> {
        let old = self.request.old.unwrap_or(&Value::Null);
        Ok((self.shown_as(form, object).await?, self.shown_as(form, old).await?))
    }

    async fn shown_as(&self, form: &Kind, value: &Value) -> Result<Value, Status> {
        let mut shown = value.clone();
        if value.is_null() || self.message.is_some() {
            return Ok(shown);
        }
        if !self.revision.is_empty() {
            shown["metadata"]["resourceVersion"] = json!(self.revision);
        }
        if form.custom.is_some() {
            return self.registry.conversions.value(form, shown, self.deadline).await;
        }
        form.from_stored(&mut shown);
        Ok(shown)
    }

    /// Calls one webhook, and returns its patch; empty for none.
    async fn call(&self, hook: &Webhook, question: &Invocation<'_>) -> Result<Vec<u8>, Status> {
        if let (true, Some(refusal)) = (self.request.dry_run, hook.dry_run_error()) {
            return Err(refusal);
        }
        let uid = base::random::uid();
        let (review, deadline) = (hook.review(question, &uid), self.deadline.min(Instant::now() + hook.timeout));
        let limit = self.registry.options.object_bytes_max;
        let answer = self.registry.extensions.call_webhook(&hook.client, &review, limit, deadline).await;
        let verdict = answer.map_err(|why| format!("failed to call webhook: {why}"));
        let why = match verdict.and_then(|answer| hook.read_response(&uid, &answer)) {
            Ok(verdict) => {
                let mut notes = self.notes.lock().unwrap_or_else(PoisonError::into_inner);
                notes.warnings.extend(verdict.warnings);
                notes.annotations.extend(verdict.annotations);
                return verdict.denied.map_or(Ok(verdict.patch), Err);
            }
            Err(why) => why,
        };
        let (configuration, name) = hook.id();
        self.registry.failed_webhooks.line(|left_out| {
            warn!(
                configuration,
                webhook = name,
                why,
                ignored = hook.ignores_failures,
                left_out,
                "admission webhook failed"
            );
        });
        if !hook.ignores_failures {
            return Err(hook.call_error(why));
        }
        if Instant::now() >= self.deadline {
            return Err(Status::timeout("request did not complete within requested timeout"));
        }
        Ok(Vec::new())
    }

    /// Applies a webhook's patch to the object that it got, and converts the result back into the stored version, with
    /// defaults and without unknown fields. Returns whether the object changed.
    async fn change(
        &self,
        hook: &Webhook,
        form: &Kind,
        shown: &Value,
        patch: &[u8],
        object: &mut Value,
    ) -> Result<bool, Status> {
        if patch.is_empty() || serde_json::from_slice::<Vec<Value>>(patch).is_ok_and(|list| list.is_empty()) {
            return Ok(false);
        }
        // As upstream: any error in a patch is an internal one.
        let internal = |status: Status| Status::internal(status.message);
        if shown.is_null() || self.request.operation == Operation::Connect {
            let why = "attempted to modify the object, which is not supported for this operation";
            return Err(Status::internal(format!("admission webhook {:?} {why}", hook.name)));
        }
        let patched = patch::json(shown, patch).map_err(internal)?;
        let mut new = self.to_stored(form, patched).await.map_err(internal)?;
        if let (None, Some(metadata)) = (self.message, new["metadata"].as_object_mut()) {
            metadata.remove("resourceVersion");
            for key in SERVER_FIELDS {
                match &object["metadata"][key] {
                    Value::Null => drop(metadata.remove(key)),
                    kept => drop(metadata.insert(key.into(), kept.clone())),
                }
            }
        }
        let most = self.registry.options.object_bytes_max;
        if new.to_string().len() > most {
            let why = format!("made the object larger than {most} bytes");
            return Err(Status::internal(format!("admission webhook {:?} {why}", hook.name)));
        }
        let changed = new != *object;
        *object = new;
        Ok(changed)
    }

    async fn to_stored(&self, form: &Kind, value: Value) -> Result<Value, Status> {
        if let Some(message) = self.message {
            canonical::check_message(message, &value)?;
            return Ok(value);
        }
        let kind = self.request.kind;
        // A custom resource is checked by the schema of the requested version.
        let (form, value) = if kind.custom.is_some() {
            (kind, self.registry.conversions.value(kind, value, self.deadline).await?)
        } else {
            (form, value)
        };
        let (mut value, _) = canonical::decode_value(form, value)?;
        defaulting::apply(form, &mut value);
        form.to_stored(&mut value);
        canonical::canonicalize(kind, &mut value)?;
        Ok(value)
    }
}
