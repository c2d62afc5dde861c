//! The requests about reboots and upgrades, whose paths and bodies [`maintenance_model::api`] defines.
//!
//! This module authorizes the caller before it reads a body, and annotates the audit log. The master answers, through the
//! trait [`Maintenance`].

mod access;
pub mod packages;

use http::Method;
use maintenance_model::api::{self, Control, Kind, RebootRequest, ScheduleRequest, Started, UpgradeRequest};
use maintenance_model::package::{self, Package};
use objects::Status;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::api::RequestClass;
use crate::context::{RequestContext, for_log};
use crate::errors;
use crate::http::body::{self, Incoming};
use crate::http::reply::{self, Response};
use crate::maintenance::Maintenance;
use crate::route::MaintenanceApi;

/// The largest request of a user, which may name thousands of machines.
const REQUEST_BYTES_MAX: usize = 256 << 10;
const ASK_BYTES_MAX: usize = 4 << 10;
/// A release has three formats for each of two architectures.
const PACKAGES_MAX: usize = 6;

/// The keys of annotations in the audit log.
const AUDIT_DIGESTS: &str = "maintenance.barque/digests";
const AUDIT_RELEASE: &str = "maintenance.barque/release";
const AUDIT_OPERATION: &str = "maintenance.barque/operation";
/// The request as it was understood. The default policy logs no bodies.
const AUDIT_REQUEST: &str = "maintenance.barque/request";

/// Authorizes and answers a request, except one for a package.
///
/// # Errors
/// 400 for its body, 403 without the permission, 405 for other methods, 429, and the errors of [`Maintenance`].
pub async fn answer(context: &RequestContext, which: MaintenanceApi, body: Incoming) -> Result<Response, Status> {
    match (which, &context.method) {
        (MaintenanceApi::Status, &Method::GET) => status(context).await,
        (MaintenanceApi::Reboot, &Method::POST) => reboot(context, body).await,
        (MaintenanceApi::Schedule, &Method::POST) => schedule(context, body).await,
        (MaintenanceApi::Upgrade, &Method::POST) => upgrade(context, body).await,
        (MaintenanceApi::Control(kind), &Method::POST) => control(context, kind, body).await,
        (MaintenanceApi::Order, &Method::GET) => order(context).await,
        (MaintenanceApi::MasterReport, &Method::POST) => report(context, body).await,
        _ => Err(errors::method_not_allowed()),
    }
}

async fn status(context: &RequestContext) -> Result<Response, Status> {
    access::authorize_status(context).await?;
    let _permit = context.acquire(RequestClass::Read).await?;
    Ok(reply_status(context, maintenance(context)?.status().await?))
}

async fn reboot(context: &RequestContext, body: Incoming) -> Result<Response, Status> {
    access::authorize_reboot(context).await?;
    let _permit = context.acquire(RequestClass::Write).await?;
    let request: RebootRequest = read_request(context, body).await?;
    context.annotate(AUDIT_REQUEST, json!(request).to_string());
    Ok(reply_started(context, &maintenance(context)?.reboot(user(context), request).await?))
}

async fn schedule(context: &RequestContext, body: Incoming) -> Result<Response, Status> {
    access::authorize_reboot(context).await?;
    let _permit = context.acquire(RequestClass::Write).await?;
    let request: ScheduleRequest = read_request(context, body).await?;
    context.annotate(AUDIT_REQUEST, json!(request).to_string());
    Ok(reply_status(context, maintenance(context)?.schedule(user(context), request).await?))
}

async fn upgrade(context: &RequestContext, body: Incoming) -> Result<Response, Status> {
    access::authorize_upgrade(context).await?;
    let _permit = context.acquire(RequestClass::Write).await?;
    let request: UpgradeRequest = read_request(context, body).await?;
    check_packages(&request.packages)?;
    context.annotate(AUDIT_REQUEST, json!(request).to_string());
    if let Some(first) = request.packages.first() {
        let digests: Vec<&str> = request.packages.iter().map(|package| package.sha256.as_str()).collect();
        context.annotate(AUDIT_DIGESTS, digests.join(","));
        context.annotate(AUDIT_RELEASE, first.version.as_str());
    }
    Ok(reply_started(context, &maintenance(context)?.upgrade(user(context), request).await?))
}

/// The descriptions of packages come from the client, and become names of files on every machine.
fn check_packages(packages: &[Package]) -> Result<(), Status> {
    if packages.len() > PACKAGES_MAX {
        let message = format!("an upgrade takes at most {PACKAGES_MAX} packages: one for each format and architecture");
        return Err(Status::bad_request(message));
    }
    for package in packages {
        let is_valid = package::is_sha256(&package.sha256)
            && package::is_version(&package.version)
            && matches!(package.architecture.as_str(), "amd64" | "arm64")
            && package.bytes <= package::BYTES_MAX;
        if !is_valid {
            let message =
                "a package has an invalid digest, version, architecture or size: use the answer to its upload";
            return Err(Status::bad_request(message));
        }
    }
    Ok(())
}

/// `kind` is that of the path. The kind of an operation never changes, and a control changes only the operation that it
/// names, so the check holds even if another operation starts meanwhile.
async fn control(context: &RequestContext, kind: Kind, body: Incoming) -> Result<Response, Status> {
    match kind {
        Kind::Reboot => access::authorize_reboot(context).await?,
        Kind::Upgrade => access::authorize_upgrade(context).await?,
    }
    let _permit = context.acquire(RequestClass::Write).await?;
    let control: Control = read_request(context, body).await?;
    let id = for_log(&control.operation);
    context.annotate(AUDIT_OPERATION, id.as_str());
    context.annotate(AUDIT_REQUEST, json!(control).to_string());

    let maintenance = maintenance(context)?;
    let present = maintenance.status().await?.operation;
    let Some(operation) = present.filter(|operation| operation.id == control.operation) else {
        let message = format!("{id:?} is not the present operation: see `barque maintenance status`");
        return Err(Status::new(409, "Conflict", message));
    };
    if operation.kind != kind {
        let (name, path) = match operation.kind {
            Kind::Reboot => ("a reboot", api::REBOOT_CONTROL),
            Kind::Upgrade => ("an upgrade, which only a full administrator may change", api::UPGRADE_CONTROL),
        };
        return Err(Status::new(409, "Conflict", format!("operation {id} is {name}: send the request to {path}")));
    }
    Ok(reply_status(context, maintenance.control(user(context), control).await?))
}

async fn order(context: &RequestContext) -> Result<Response, Status> {
    let node = access::authorize_node(context)?;
    let _permit = context.acquire(RequestClass::Read).await?;
    Ok(reply::value(200, &json!(maintenance(context)?.order_of_node(node).await?)))
}

/// Takes no permit and waits for no quorum: an overloaded or isolated master must still take the order to return.
async fn report(context: &RequestContext, body: Incoming) -> Result<Response, Status> {
    access::authorize_master(context)?;
    let ask = parse(&body::read(body, ASK_BYTES_MAX).await?)?;
    Ok(reply::value(200, &json!(maintenance(context)?.report(ask).await?)))
}

fn maintenance(context: &RequestContext) -> Result<&dyn Maintenance, Status> {
    // The API server of a plan has a copy of the state, but the real master.
    if context.api.registry.is_simulated() {
        return Err(Status::no_such_path());
    }
    context.api.cluster.maintenance().ok_or_else(Status::no_such_path)
}

fn user(context: &RequestContext) -> String {
    match &context.impersonated_by {
        Some(real_user) => format!("{} impersonated by {}", for_log(&context.caller.user), for_log(real_user)),
        None => for_log(&context.caller.user),
    }
}

async fn read_request<T: DeserializeOwned>(context: &RequestContext, body: Incoming) -> Result<T, Status> {
    parse(&context.read_body(body, REQUEST_BYTES_MAX).await?)
}

fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Status> {
    serde_json::from_slice(bytes).map_err(|error| Status::bad_request(format!("invalid request body: {error}")))
}

fn reply_status(context: &RequestContext, mut status: api::Status) -> Response {
    access::restrict(context, &mut status);
    reply::value(200, &json!(status))
}

fn reply_started(context: &RequestContext, started: &Started) -> Response {
    if let Some(id) = &started.operation {
        context.annotate(AUDIT_OPERATION, id.as_str());
    }
    reply::value(200, &json!(started))
}
