//! `/eviction`: deletes a pod or starts its move, unless a disruption budget or a replicated volume refuses.

use objects::Status;
use objects::lifecycle::DeleteOptions;
use registry::{Target, Writer, admission, annotation_warnings, eviction};
use rollout_model::annotations::{EVICTION, Eviction};
use serde_json::{Value, json};

use crate::context::RequestContext;
use crate::http::body;
use crate::http::reply::{self, Response};
use crate::verbs::write_options;

const MESSAGE: &str = "k8s.io.api.policy.v1.Eviction";

/// Answers an Eviction.
///
/// # Errors
/// 404 when there is no such pod, 409 when its preconditions do not hold, 400 and 422 for invalid evictions, 429 while
/// the pod moves or when a disruption budget or a replicated volume does not allow it now, 500 when several budgets select the pod.
pub async fn evict(context: &RequestContext, target: &Target, bytes: &[u8]) -> Result<Response, Status> {
    let dry_run = write_options::dry_run(&context.query, "CreateOptions")?;
    let decode = |version: &str| body::of_kind(&context.headers, bytes, MESSAGE, version, "Eviction");
    // Upstream also takes the beta version, which has the same fields.
    let mut review = decode("policy/v1").or_else(|error| decode("policy/v1beta1").map_err(|_| error))?;
    review["apiVersion"] = json!("policy/v1");
    let name = target.name.as_deref().unwrap_or("");
    let given = review["metadata"]["name"].as_str().unwrap_or("");
    if !given.is_empty() && given != name {
        return Err(Status::bad_request("name in URL does not match name in Eviction object"));
    }
    let dry_run = dry_run || DeleteOptions::from_value(&review["deleteOptions"])?.dry_run;
    admit_and_evict(context, target, review, dry_run).await?;
    let done = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201});
    Ok(reply::value(201, &done))
}

/// Passes an Eviction through admission, which may change it, and carries it out.
///
/// # Errors
/// As [`evict`].
pub async fn admit_and_evict(
    writer: &dyn Writer,
    target: &Target,
    mut review: Value,
    dry_run: bool,
) -> Result<(), Status> {
    admission::create_subresource(writer, target, MESSAGE, &mut review, dry_run).await?;
    let mut options = DeleteOptions::from_value(&review["deleteOptions"])?;
    options.dry_run |= dry_run;
    let asked = review["metadata"]["annotations"][EVICTION].as_str().and_then(Eviction::parse);
    writer.add_warnings(annotation_warnings(&writer.registry().store.current(), "Eviction", &review));
    eviction::evict_or_move(writer, target, &options, asked).await
}
