//! The options of a write in its query.

use http::header::USER_AGENT;
use objects::{Status, lifecycle, managed_fields};

use crate::context::RequestContext;
use crate::errors::invalid_option;
use crate::http::query::Query;
use registry::{FieldValidation, WriteOptions};

/// Reads the options; `name` is that of upstream's type, as `CreateOptions`.
///
/// # Errors
/// 422 for values that do not exist.
pub fn parse(context: &RequestContext, name: &str) -> Result<WriteOptions, Status> {
    let unsupported = |field: &str, given: &str, supported: &str| {
        let message = format!("Unsupported value: {given:?}: supported values: {supported}");
        invalid_option(name, field, "FieldValueNotSupported", message)
    };
    let validation = match context.query.get("fieldValidation") {
        None | Some("Warn") => FieldValidation::Warn,
        Some("Ignore") => FieldValidation::Ignore,
        Some("Strict") => FieldValidation::Strict,
        Some(other) => return Err(unsupported("fieldValidation", other, "\"Ignore\", \"Strict\", \"Warn\"")),
    };
    let given = context.query.get("fieldManager");
    if let Some(cause) = given.and_then(|manager| managed_fields::validate_manager("fieldManager", manager)) {
        return Err(invalid_option(name, &cause.field, &cause.reason, cause.message));
    }
    let agent = context.headers.get(USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or("");
    let manager = match given {
        Some(manager) => manager.to_owned(),
        // Decided here, so that it also holds for agents of earlier releases.
        None if context.caller.node().is_some() && agent.starts_with("barque/") => {
            managed_fields::Manager::KUBELET.name.to_owned()
        }
        None => Some(managed_fields::manager_from_user_agent(agent))
            .filter(|name| !name.is_empty())
            .unwrap_or("unknown".into()),
    };
    Ok(WriteOptions { dry_run: dry_run(&context.query, name)?, manager, manager_named: given.is_some(), validation })
}

/// Whether `dryRun=All` is asked for.
///
/// # Errors
/// 422 for any other value.
pub fn dry_run(query: &Query, options: &str) -> Result<bool, Status> {
    lifecycle::DeleteOptions::read_dry_run(query.all("dryRun"), options)
}
