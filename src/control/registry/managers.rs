//! The field managers of the control plane. Their names, operations and subresources are upstream's, because tools such
//! as Argo CD ignore fields by manager.

use objects::Kind;
use objects::managed_fields::Manager;

/// Objects that upstream's API server creates and maintains, by kind and name; without names, all of the kind.
const OF_API_SERVER: &[(&str, &[&str])] = &[
    ("APIService", &[]),
    ("ClusterRole", &[]),
    ("ClusterRoleBinding", &[]),
    ("ConfigMap", &["extension-apiserver-authentication"]),
    ("CustomResourceDefinition", &[]),
    ("EndpointSlice", &["kubernetes"]),
    ("Endpoints", &["kubernetes"]),
    ("Namespace", &[]),
    ("PriorityClass", &[]),
    ("Role", &[]),
    ("RoleBinding", &[]),
    ("Service", &["kubernetes"]),
    ("ServiceCIDR", &[]),
];

/// The manager of an object that a controller creates.
pub(crate) fn of_creation(kind: &Kind, name: &str) -> Manager<'static> {
    let matches = |(known, names): &(&str, &[&str])| kind.kind == *known && (names.is_empty() || names.contains(&name));
    if kind.group == "snapshot.storage.k8s.io" {
        Manager::updating("snapshot-controller")
    } else if !kind.message.is_empty() && OF_API_SERVER.iter().any(matches) {
        Manager::API_SERVER
    } else {
        Manager::CONTROLLERS
    }
}

/// The managers of a controller's edit: of all but the status, and of the status.
pub(crate) fn of_edit(kind: &Kind, name: &str) -> [Manager<'static>; 2] {
    let applying_status = |name| [Manager::CONTROLLERS, Manager::applying(name).through("status")];
    match kind.resource().as_str() {
        // The annotation with the revision is written with the status.
        "deployments.apps" => [Manager::CONTROLLERS.through("status"); 2],
        "namespaces" => with_status(Manager::CONTROLLERS),
        "servicecidrs.networking.k8s.io" => applying_status("service-cidr-controller"),
        "validatingadmissionpolicies.admissionregistration.k8s.io" => {
            applying_status("validatingadmissionpolicy-status")
        }
        _ => with_status(of_creation(kind, name)),
    }
}

/// A manager, and the same one for the status: through `/status`, unless it names a subresource.
pub(crate) fn with_status(manager: Manager<'_>) -> [Manager<'_>; 2] {
    [manager, manager.through(manager.subresource.unwrap_or("status"))]
}
