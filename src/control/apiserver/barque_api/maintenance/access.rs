//! Who may do what about reboots and upgrades.
//!
//! - An uploaded package runs as root on every machine. So uploads, upgrades and their controls are for *full
//!   administrators*, who have all verbs on all resources. No rule for a path allows them.
//! - Reboots, their schedule and their controls need the verb `post` on the path [`REBOOT`].
//! - The status needs what `barque status` needs, or the permission to reboot.
//! - A node reads its own order, and the package that it is ordered to stage. No role gives it more.
//! - Only a master asks another master for its report, because an ask can begin an order.

use identity::names;
use maintenance_model::api::{self, REBOOT};
use maintenance_model::orders::Task;
use objects::Status;

use crate::access::attributes::{Attributes, Decision};
use crate::context::RequestContext;
use crate::maintenance::Maintenance;

/// The path of `barque status`, which every user of `barque kubeconfig` may read.
const CLUSTER_STATUS: &str = "/barque/v1/status";
/// What replaces a text that the caller may not read.
const HIDDEN: &str = "the details are shown to users who may reboot machines or list all pods";

fn everything() -> Attributes<'static> {
    Attributes::new("*", rbac::Target::Resource { group: "*", resource: "*", subresource: "", namespace: "", name: "" })
}

fn reboots() -> Attributes<'static> {
    Attributes::path("post", REBOOT)
}

fn all_pods() -> Attributes<'static> {
    let pods = rbac::Target::Resource { group: "", resource: "pods", subresource: "", namespace: "", name: "" };
    Attributes::new("list", pods)
}

/// Requires a full administrator.
pub async fn authorize_upgrade(context: &RequestContext) -> Result<(), Status> {
    let remedy = "A package runs as root on every machine, so upgrades need an administrator's kubeconfig, or the \
                  ClusterRole cluster-admin in a ClusterRoleBinding";
    authorize_user(context, &everything(), remedy).await
}

/// Requires the permission to reboot. A full administrator has it even without a rule for paths.
pub async fn authorize_reboot(context: &RequestContext) -> Result<(), Status> {
    let wanted = if allows(context, &everything()) { everything() } else { reboots() };
    let remedy = format!(
        "To reboot machines, use an administrator's kubeconfig, or ask for a ClusterRole with the verb \"post\" on the \
         nonResourceURL {REBOOT:?}"
    );
    authorize_user(context, &wanted, &remedy).await
}

/// Requires the permission to read the status.
pub async fn authorize_status(context: &RequestContext) -> Result<(), Status> {
    if may_reboot(context) {
        return authorize_reboot(context).await;
    }
    let remedy = "The status of reboots and upgrades needs the same permission as `barque status`";
    authorize_user(context, &Attributes::path("get", CLUSTER_STATUS), remedy).await
}

/// Requires a node's own certificate, and returns the node.
pub fn authorize_node(context: &RequestContext) -> Result<&str, Status> {
    let node = own_node(context).ok_or_else(|| forbid(context, "only the agent of a node has an order"))?;
    permit(context, "a node reads its own order");
    Ok(node)
}

/// Requires a master's own certificate. An administrator may impersonate a master, and is refused too.
pub fn authorize_master(context: &RequestContext) -> Result<(), Status> {
    if context.caller.master().is_none() || context.impersonated_by.is_some() {
        return Err(forbid(context, "only masters may ask for a report: see `barque maintenance status`"));
    }
    permit(context, "a master asks for a report");
    Ok(())
}

/// Requires a node that is ordered to stage this package, or a full administrator, which every master is.
pub async fn authorize_download(
    context: &RequestContext,
    maintenance: &dyn Maintenance,
    sha256: &str,
) -> Result<(), Status> {
    let Some(node) = own_node(context) else { return authorize_upgrade(context).await };
    match maintenance.order_of_node(node).await?.map(|order| order.task) {
        Some(Task::Stage { package, .. }) if package.sha256 == sha256 => {
            permit(context, "the node is ordered to stage this package");
            Ok(())
        }
        _ => Err(forbid(context, "a node may only download the package that it is ordered to stage")),
    }
}

/// Removes from a status what the caller may not read.
pub fn restrict(context: &RequestContext, status: &mut api::Status) {
    if allows(context, &everything()) {
        return;
    }
    // The log of a master or an agent can name anything in the cluster.
    if let Some(operation) = &mut status.operation {
        operation.log.clear();
    }
    if may_reboot(context) || allows(context, &all_pods()) {
        return;
    }

    // Reasons name the pods, budgets and claims of all namespaces.
    hide(&mut status.schedule_problem);
    if let Some(operation) = &mut status.operation {
        hide(&mut operation.reason);
        operation.next = None;
        operation.started_by = None;
        for machine in &mut operation.machines {
            machine.note = None;
        }
    }
}

fn hide(text: &mut Option<String>) {
    if let Some(text) = text {
        HIDDEN.clone_into(text);
    }
}

/// Asks the authorizers, unless the credential is a node's: a binding for a large group must not extend to nodes.
async fn authorize_user(context: &RequestContext, wanted: &Attributes<'_>, remedy: &str) -> Result<(), Status> {
    let is_from_node = context.impersonated_by.as_deref().and_then(names::node_of_user).is_some();
    if is_from_node || context.caller.node().is_some() {
        return Err(forbid(
            context,
            "a node may only read its own order and package: use an administrator's kubeconfig",
        ));
    }
    context.authorize(wanted).await.map_err(|mut status| {
        if status.code == 403 {
            status.message = format!("{}. {remedy}", status.message);
        }
        status
    })
}

/// The node whose own certificate has made the request.
fn own_node(context: &RequestContext) -> Option<&str> {
    if context.impersonated_by.is_some() { None } else { context.caller.node() }
}

fn may_reboot(context: &RequestContext) -> bool {
    allows(context, &everything()) || allows(context, &reboots())
}

/// Whether the caller has a permission. The audit log does not get this decision.
fn allows(context: &RequestContext, wanted: &Attributes<'_>) -> bool {
    matches!(context.api.authorizer.decide_now(&context.caller, wanted), Decision::Allow(_))
}

/// Gives the audit log a decision that no authorizer has made.
fn permit(context: &RequestContext, reason: &str) {
    context.audit.record_decision(&Decision::Allow(reason.to_owned()));
}

/// As [`permit`], and returns the 403.
fn forbid(context: &RequestContext, reason: &str) -> Status {
    context.audit.record_decision(&Decision::Deny(reason.to_owned()));
    let user = &context.caller.user;
    let verb = context.method.as_str().to_ascii_lowercase();
    let path = context.uri.path();
    Status::new(403, "Forbidden", format!("forbidden: User {user:?} cannot {verb} path {path:?}: {reason}"))
}
