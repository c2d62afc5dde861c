//! The behaviour of custom resources: one version of a CustomResourceDefinition.
//!
//! The crate `crd` implements [`CustomKind`]. The [`Kind`] of a custom resource uses it where the
//! kinds of this crate use their declaration (`kinds`) and the field table ([`fields`](crate::fields)).

use std::sync::Arc;

use jiff::Timestamp;
use serde_json::Value;

use crate::canonical::Warning;
use crate::merge_schema::MergeSchema;
use crate::{Cause, Kind, Status};

/// One served version of a CustomResourceDefinition.
pub trait CustomKind: Send + Sync {
    /// Decodes a body; unknown fields are removed and named in the warnings.
    ///
    /// # Errors
    /// 400 for a body that is no object of this kind and version.
    fn decode(&self, value: Value) -> Result<(Value, Vec<Warning>), Status>;

    /// Sets defaults. Idempotent.
    fn set_defaults(&self, value: &mut Value);

    /// Prepares a new object: removes what only the server writes.
    fn prepare_create(&self, value: &mut Value);

    /// Converts a stored object of any version to this one: removes fields that the version does not have, and sets
    /// defaults. Idempotent.
    fn convert_stored(&self, value: &mut Value);

    /// The `apiVersion` of stored objects.
    fn storage_version(&self) -> &str;

    /// The other versions of the definition, served or not. Admission rules may name any of them.
    fn other_versions(&self) -> Vec<Arc<Kind>>;

    /// The conversion webhook; `None` where versions differ in their name only.
    fn conversion_webhook(&self) -> Option<&ConversionWebhook>;

    /// Validates a new object after defaulting.
    fn validate_create(&self, value: &Value) -> Vec<Cause>;

    /// Validates an update. Both objects are of this version.
    fn validate_update(&self, old: &Value, new: &Value) -> Vec<Cause>;

    /// How server-side apply merges objects of this version.
    fn merge_schema(&self) -> &MergeSchema;

    /// The printed columns, each as in `columnDefinitions` of a Table.
    fn columns(&self) -> Vec<Value>;

    /// The cells of an object's row, one for each column. Ages are counted until `now`.
    fn cells(&self, object: &Value, now: Timestamp) -> Vec<Value>;

    /// The replicas that `/scale` shows.
    ///
    /// # Errors
    /// A message when a field has another type than a number, or there is no `/scale`.
    fn scale(&self, object: &Value) -> Result<Replicas, String>;

    /// Sets the wanted number of replicas.
    ///
    /// # Errors
    /// As [`Self::scale`].
    fn set_scale(&self, object: &mut Value, replicas: i64) -> Result<(), String>;

    /// The path of the wanted number of replicas; empty without `/scale`.
    fn replicas_path(&self) -> Vec<&str>;

    /// Name of the OpenAPI schema, as `com.example.stable.v1.CronTab`.
    fn openapi_name(&self) -> String;

    /// The OpenAPI schema. It may refer to `io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta`.
    fn openapi_schema(&self) -> Value;

    /// The warning that callers get, where the version is deprecated.
    fn deprecation_warning(&self) -> Option<&str>;

    /// Name and uid of the definition. A new object is created on the condition that the definition still exists.
    fn definition(&self) -> (&str, &str);

    /// Whether the definition is being deleted, and with it its objects.
    fn is_terminating(&self) -> bool;
}

/// The conversion webhook of a definition.
#[derive(Debug, Clone, PartialEq)]
pub struct ConversionWebhook {
    /// `spec.conversion.webhook` of the definition.
    pub webhook: Value,
    /// The definition's generation: an object that was converted under another one may be converted differently now.
    pub generation: i64,
}

/// The replicas of an object, as its scale shows them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Replicas {
    /// Wanted replicas; `None` when the object does not say, which a Scale shows as 0 and a write has to set.
    pub wanted: Option<i64>,
    /// Current replicas.
    pub found: i64,
    /// The label selector of the pods, in the form of a query.
    pub selector: String,
}
