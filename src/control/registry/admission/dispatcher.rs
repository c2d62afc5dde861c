//! What policies and webhooks share: the request, and the conversion of its objects into the version that each of them
//! names, and back.

use std::sync::{Arc, Mutex};

use ::admission::Request;
use objects::{Kind, Status, canonical, defaulting, kind};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::Registry;

/// Dispatches one request to policies and webhooks.
pub struct Dispatcher<'a> {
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
    /// Warnings and annotations so far.
    pub notes: Mutex<Notes>,
}

/// What policies and webhooks return besides their verdicts.
#[derive(Debug, Default)]
pub struct Notes {
    /// For the client.
    pub warnings: Vec<String>,
    /// For the audit log.
    pub annotations: Vec<(String, String)>,
}

impl Dispatcher<'_> {
    /// The versions of the kind, that of the request first.
    pub fn forms(&self) -> Vec<Arc<Kind>> {
        if let Some(custom) = &self.kind.custom {
            return std::iter::once(Arc::clone(self.kind)).chain(custom.other_versions()).collect();
        }
        let (resource, version) = (self.kind.resource(), self.kind.api_version());
        let others = kind::all().iter().filter(|one| one.resource() == resource && one.api_version() != version);
        std::iter::once(self.kind).chain(others).cloned().collect()
    }

    /// The new and the old object in one of the versions.
    pub async fn shown(&self, form: &Kind, object: &Value) -> Result<(Value, Value), Status> {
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

    /// Converts a mutated object back, with defaults and without unknown fields.
    pub async fn to_stored(&self, form: &Kind, value: Value) -> Result<Value, Status> {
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
