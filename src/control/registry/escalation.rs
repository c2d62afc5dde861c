//! Privilege escalation: a role or binding may grant only permissions that its writer has. Other kinds pass.

use objects::Status;
use rbac::RbacKind;
use rbac::escalation::{self, RbacWrite};
use serde_json::Value;

use crate::{Target, Writer};

/// Checks a write; `old` is the stored object, for an update.
///
/// # Errors
/// 403 when the role grants more than the writer has, 404 when a binding refers to a role that does not exist and that
/// the writer may not bind in any case.
pub fn check(writer: &dyn Writer, target: &Target, old: Option<&Value>, new: &Value) -> Result<(), Status> {
    let Some(kind) = RbacKind::of_resource(&target.kind.stored().resource()) else { return Ok(()) };
    let Some(index) = writer.roles() else { return Ok(()) };
    let caller = writer.caller();
    let user = rbac::User { name: &caller.user, groups: &caller.groups };
    let name = target.name.as_deref().unwrap_or("");
    let write = RbacWrite { kind, namespace: &target.namespace, name, old, new };
    // Only roles can grant `bind` and `escalate`, not the node authorizer.
    escalation::check(&index, &user, &write, |wanted| index.authorize(&user, wanted).is_allowed())
}
