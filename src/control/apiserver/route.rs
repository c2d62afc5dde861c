//! Routes: what a path stands for. Only canonical paths do: no dots, no encoded slashes, no empty segments.

use std::sync::Arc;

use maintenance_model::api as maintenance;
use network_model::{pod_encryption, policies};
use objects::{Kind, Status};
use registry::Target;

use crate::describe::discovery;
use crate::http::query::{free_name, path_segment};
use crate::outbound::aggregation::Delegate;

/// What a path stands for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Route {
    /// `/livez`, `/readyz`, `/healthz`.
    Health(Health),
    /// `/version`.
    Version,
    /// `/metrics`.
    Metrics,
    /// `/barque/v1/…`.
    Barque(BarqueApi),
    /// Those of them that manage credentials.
    Access(AccessApi),
    /// The paths that are about images.
    Images(ImageApi),
    /// The paths that are about reboots and upgrades.
    Maintenance(MaintenanceApi),
    /// The file of a package for an upgrade.
    Package,
    /// OpenID discovery of the issuer of service account tokens.
    OpenId(OpenId),
    /// Discovery and OpenAPI.
    Document,
    /// A kind that is answered and never stored: group, plural and namespace (may be empty).
    Review(&'static str, &'static str, String),
    /// A group that an APIService can assign to another server.
    Delegated(Delegate),
    /// Objects of a kind.
    Resource(Target),
}

/// A health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    /// Whether the process runs.
    Live,
    /// Whether clients may be sent here.
    Ready,
}

/// A document of OpenID discovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenId {
    /// The issuer, and the path of its keys.
    Configuration,
    /// The public keys.
    Keys,
}

/// An endpoint that manages credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessApi {
    /// Who has access.
    Inventory,
    /// Revocation.
    Revocations,
    /// The readmission of revoked users.
    Readmissions,
    /// The settings for OIDC.
    Authentication,
    /// Logins, which need no credential.
    Login,
    /// The caller's session.
    Session,
    /// The settings of the dashboard at a URL.
    Dashboard,
    /// One-time links to it.
    Links,
}

/// An endpoint of [`image_model::api`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ImageApi {
    /// The list, the commit and the removal of imports.
    Imports,
    /// The nodes for an upload.
    UploadPlan,
    /// An archive for those nodes.
    Upload,
    /// An agent's question before it starts a container.
    Resolve,
    /// What an agent has and runs.
    Report,
    /// Whether an agent may send an image to another.
    Authorize,
    /// An archive from the backup store.
    FromBackup,
}

/// An endpoint of [`maintenance_model::api`] that takes and answers JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MaintenanceApi {
    /// The present or last operation, and the schedule.
    Status,
    /// The start of a round of reboots.
    Reboot,
    /// The schedule of reboots.
    Schedule,
    /// The start of an upgrade.
    Upgrade,
    /// A change of an operation of this kind.
    Control(maintenance::Kind),
    /// The calling node's order.
    Order,
    /// The leader's ask for this master's report.
    MasterReport,
}

/// One of Barque's own endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BarqueApi {
    /// The cluster as `barque status` shows it.
    Status,
    /// The request of a node or master to join.
    Join,
    /// The heartbeat of a node agent.
    Heartbeat,
    /// The usage report of a node agent.
    Usage,
    /// A node agent's question whether its cached ConfigMaps and Secrets are unchanged.
    ConfigCheck,
    /// The keys that seal Secrets.
    EncryptionKeys,
    /// The level of the cluster.
    Level,
    /// The replacement of all keys that masters hold.
    KeyReplacement,
    /// The removal of a master.
    MasterRemoval,
    /// The floating address of the API.
    ApiAddress,
    /// The public names of the API.
    ApiNames,
    /// The settings of notifications.
    Notifications,
    /// The switch for encryption of pod traffic.
    NetworkEncryption,
    /// The commands and the progress of rebalancing.
    Rebalancing,
    /// The NetworkPolicies of a node.
    Policies,
    /// The backups on a master.
    Backups,
    /// The backup store, its runs and its files.
    BackupStore,
    /// The messages of nodes about their replicas.
    Replicas,
    /// The promotion of a replica that may lack writes.
    ReplicaPromotion,
    /// The questions of `barque why`.
    Why,
    /// Those of `barque plan`.
    Plan,
    /// Those of `barque history`.
    History,
    /// Those of `barque undelete`, which itself creates objects as any client does.
    Undelete,
    /// The pages of the dashboard.
    Page,
}

/// Finds the kind of a group, version and plural.
pub type FindKind<'a> = dyn Fn(&str, &str, &str) -> Option<Arc<Kind>> + 'a;

/// Parses a path; `find` looks up the kind.
///
/// # Errors
/// 400 for malformed encodings, 404 for paths that name nothing.
pub fn parse(path: &str, find: &FindKind<'_>) -> Result<Route, Status> {
    match path {
        "/livez" | "/healthz" => return Ok(Route::Health(Health::Live)),
        "/readyz" => return Ok(Route::Health(Health::Ready)),
        "/version" | "/version/" => return Ok(Route::Version),
        "/metrics" => return Ok(Route::Metrics),
        "/.well-known/openid-configuration" => return Ok(Route::OpenId(OpenId::Configuration)),
        "/openid/v1/jwks" => return Ok(Route::OpenId(OpenId::Keys)),
        "/barque/v1/status" => return Ok(Route::Barque(BarqueApi::Status)),
        "/barque/v1/join" => return Ok(Route::Barque(BarqueApi::Join)),
        "/barque/v1/heartbeat" => return Ok(Route::Barque(BarqueApi::Heartbeat)),
        "/barque/v1/usage" => return Ok(Route::Barque(BarqueApi::Usage)),
        objects::config_check::PATH => return Ok(Route::Barque(BarqueApi::ConfigCheck)),
        policies::feed::PATH => return Ok(Route::Barque(BarqueApi::Policies)),
        "/barque/v1/keys" => return Ok(Route::Barque(BarqueApi::EncryptionKeys)),
        "/barque/v1/keys/replace" => return Ok(Route::Barque(BarqueApi::KeyReplacement)),
        "/barque/v1/level" => return Ok(Route::Barque(BarqueApi::Level)),
        "/barque/v1/api-address" => return Ok(Route::Barque(BarqueApi::ApiAddress)),
        objects::records::api_names::PATH => return Ok(Route::Barque(BarqueApi::ApiNames)),
        "/barque/v1/notifications" => return Ok(Route::Barque(BarqueApi::Notifications)),
        pod_encryption::PATH => return Ok(Route::Barque(BarqueApi::NetworkEncryption)),
        rollout_model::rebalancing::PATH => return Ok(Route::Barque(BarqueApi::Rebalancing)),
        "/barque/v1/backups" => return Ok(Route::Barque(BarqueApi::Backups)),
        backup_model::api::STORE | backup_model::api::RUNS | backup_model::api::FILES => {
            return Ok(Route::Barque(BarqueApi::BackupStore));
        }
        replica_model::api::EXCHANGE => return Ok(Route::Barque(BarqueApi::Replicas)),
        replica_model::api::PROMOTE => return Ok(Route::Barque(BarqueApi::ReplicaPromotion)),
        image_model::api::IMAGES => return Ok(Route::Images(ImageApi::Imports)),
        image_model::api::UPLOAD_PLAN => return Ok(Route::Images(ImageApi::UploadPlan)),
        image_model::api::UPLOAD => return Ok(Route::Images(ImageApi::Upload)),
        image_model::api::RESOLVE => return Ok(Route::Images(ImageApi::Resolve)),
        image_model::api::REPORT => return Ok(Route::Images(ImageApi::Report)),
        image_model::api::AUTHORIZE => return Ok(Route::Images(ImageApi::Authorize)),
        image_model::api::FROM_BACKUP => return Ok(Route::Images(ImageApi::FromBackup)),
        maintenance::STATUS => return Ok(Route::Maintenance(MaintenanceApi::Status)),
        maintenance::REBOOT => return Ok(Route::Maintenance(MaintenanceApi::Reboot)),
        maintenance::SCHEDULE => return Ok(Route::Maintenance(MaintenanceApi::Schedule)),
        maintenance::REBOOT_CONTROL => {
            return Ok(Route::Maintenance(MaintenanceApi::Control(maintenance::Kind::Reboot)));
        }
        maintenance::UPGRADE => return Ok(Route::Maintenance(MaintenanceApi::Upgrade)),
        maintenance::UPGRADE_CONTROL => {
            return Ok(Route::Maintenance(MaintenanceApi::Control(maintenance::Kind::Upgrade)));
        }
        maintenance::ORDER => return Ok(Route::Maintenance(MaintenanceApi::Order)),
        maintenance::MASTER_REPORT => return Ok(Route::Maintenance(MaintenanceApi::MasterReport)),
        _ if path.starts_with(maintenance::PACKAGES) => return Ok(Route::Package),
        access_model::api::ACCESS => return Ok(Route::Access(AccessApi::Inventory)),
        access_model::api::REVOCATIONS => return Ok(Route::Access(AccessApi::Revocations)),
        access_model::api::AUTHENTICATION => return Ok(Route::Access(AccessApi::Authentication)),
        access_model::reauthentication::READMISSIONS => return Ok(Route::Access(AccessApi::Readmissions)),
        access_model::login::LOGIN => return Ok(Route::Access(AccessApi::Login)),
        access_model::login::SESSION => return Ok(Route::Access(AccessApi::Session)),
        access_model::dashboard::SETTINGS => return Ok(Route::Access(AccessApi::Dashboard)),
        access_model::dashboard::LINKS => return Ok(Route::Access(AccessApi::Links)),
        "/barque/v1/why" => return Ok(Route::Barque(BarqueApi::Why)),
        "/barque/v1/plan" => return Ok(Route::Barque(BarqueApi::Plan)),
        "/barque/v1/history" => return Ok(Route::Barque(BarqueApi::History)),
        "/barque/v1/undelete" => return Ok(Route::Barque(BarqueApi::Undelete)),
        "/barque/ui/page" => return Ok(Route::Barque(BarqueApi::Page)),
        "/barque/v1/masters/remove" => return Ok(Route::Barque(BarqueApi::MasterRemoval)),
        "/api" | "/api/" | "/apis" | "/apis/" => return Ok(Route::Document),
        _ if path == "/openapi/v3" || path.starts_with("/openapi/v3/") || path == "/openapi/v2" => {
            return Ok(Route::Document);
        }
        _ => {}
    }
    let encoded: Vec<&str> = path.strip_prefix('/').ok_or_else(Status::no_such_path)?.split('/').collect();
    let free_name_at = match encoded.as_slice() {
        ["apis", "certificates.k8s.io", _, "clustertrustbundles", _]
        | ["apis", "rbac.authorization.k8s.io", _, _, _]
        | ["apis", "rbac.authorization.k8s.io", _, "namespaces", _, _, _] => Some(encoded.len() - 1),
        _ => None,
    };
    let decode =
        |(at, text): (usize, &&str)| if Some(at) == free_name_at { free_name(text) } else { path_segment(text) };
    let segments: Vec<String> = encoded.iter().enumerate().map(decode).collect::<Result<_, _>>()?;
    let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
    // Discovery answers with a trailing slash too, objects do not.
    let (group, version, rest) = match segments.as_slice() {
        ["apis", _] | ["apis", _, ""] => return Ok(Route::Document),
        ["api", version, rest @ ..] => ("", *version, rest),
        ["apis", group, version, rest @ ..] => (*group, *version, rest),
        _ => return Err(Status::no_such_path()),
    };
    if matches!(rest, [] | [""]) {
        return Ok(Route::Document);
    }
    if rest.contains(&"") {
        return Err(Status::no_such_path());
    }
    if let ("", "v1", ["namespaces", namespace, "bindings"]) = (group, version, rest) {
        // The deprecated path for `pods/NAME/binding`: the name of the pod is in the body.
        let kind = find(group, version, "pods").ok_or_else(Status::no_such_path)?;
        let (namespace, subresource) = ((*namespace).to_owned(), Some("binding".to_owned()));
        return Ok(Route::Resource(Target { kind, namespace, name: None, subresource }));
    }
    let asked = match rest {
        [plural] => Some(("", *plural)),
        ["namespaces", namespace, plural] => Some((*namespace, *plural)),
        _ => None,
    };
    if let Some((namespace, plural)) = asked
        && version == "v1"
        && discovery::is_namespaced_review(plural) != namespace.is_empty()
        && let Some((group, plural, _)) =
            discovery::REVIEWS.iter().find(|(of, name, _)| *of == group && *name == plural)
    {
        return Ok(Route::Review(group, plural, namespace.to_owned()));
    }
    resource(group, version, rest, find).map(Route::Resource)
}

fn resource(group: &str, version: &str, rest: &[&str], find: &FindKind<'_>) -> Result<Target, Status> {
    let (namespace, rest) = match rest {
        // Below a namespace are its objects, and its own two subresources.
        ["namespaces", namespace, plural, ..] if !matches!(*plural, "status" | "finalize") => (*namespace, &rest[2..]),
        _ => ("", rest),
    };
    let (plural, name, subresource) = match rest {
        [plural] => (*plural, None, None),
        [plural, name] => (*plural, Some(*name), None),
        [plural, name, subresource] => (*plural, Some(*name), Some(*subresource)),
        _ => return Err(Status::no_such_path()),
    };
    let kind = find(group, version, plural).ok_or_else(Status::no_such_path)?;
    // Cluster-scoped kinds have no namespace in their path; single objects of the others have exactly one.
    let fits = if kind.namespaced { name.is_none() || !namespace.is_empty() } else { namespace.is_empty() };
    if !fits {
        return Err(Status::no_such_path());
    }
    Ok(Target {
        kind,
        namespace: namespace.to_owned(),
        name: name.map(str::to_owned),
        subresource: subresource.map(str::to_owned),
    })
}

/// Splits the path of a proxied request into the part up to `/proxy`, which names the target, and the rest, which is
/// for the server; any other path has no rest.
pub fn split_proxied(path: &str) -> (&str, &str) {
    let below = path.strip_prefix("/api/v1/").unwrap_or("");
    let rest = match below.splitn(6, '/').collect::<Vec<_>>().as_slice() {
        ["namespaces", _, "pods" | "services", _, "proxy", rest] => Some(rest.len()),
        ["nodes", _, "proxy", _, ..] => below.splitn(4, '/').nth(3).map(str::len),
        _ => None,
    };
    rest.map_or((path, ""), |length| path.split_at(path.len() - length - 1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::query::SEGMENT_BYTES_MAX;

    fn parse(path: &str) -> Result<Route, Status> {
        super::parse(path, &|group, version, plural| objects::kind::by_plural(group, version, plural).cloned())
    }

    #[test]
    fn non_canonical_paths_match_no_route() {
        for path in [
            "",
            "/",
            "api/v1",
            "/api/v1/pods/",
            "/api/v1//pods",
            "/api/v1/namespaces/a/../b/pods",
            "/api/v1/namespaces/%2e%2e/pods",
            "/api/v1/namespaces/a%2fb/pods",
            "/api/v1/namespaces/a%2Fb",
            "/api/v1/namespaces/a%5cb",
            "/api/v1/namespaces/a%00",
            "/api/v1/namespaces/a/pods/b/log/c",
            "/api/v1/pods/a",
            "/api/v1/bindings",
            "/api/v1/namespaces/a/bindings/b",
            "/api/v1/namespaces/a/nodes",
            "/api/v1/namespaces/a/nodes/n",
            "/apis/apps/v2/deployments",
            "/api/v2/pods",
            "/barque/v1/other",
            "/openapi",
            "/livez/",
            "/api/v1/namespaces/a//pods",
            "/apis/authorization.k8s.io/v2/subjectaccessreviews",
            "/apis/authorization.k8s.io/v1/localsubjectaccessreviews",
            "/apis/authorization.k8s.io/v1/namespaces/a/subjectaccessreviews",
            "/API/v1/pods",
            "/api/V1/pods",
            "/api/v1/Pods",
            "/apis/Apps/v1/deployments",
            &format!("/api/v1/namespaces/{}", "a".repeat(SEGMENT_BYTES_MAX + 1)),
        ] {
            assert_eq!(parse(path).map_err(|status| status.code), Err(404), "{path}");
        }
        for path in ["/api/v1/namespaces/%", "/api/v1/namespaces/%zz", "/api/v1/namespaces/%ff"] {
            assert_eq!(parse(path).map_err(|status| status.code), Err(400), "{path}");
        }
    }

    #[test]
    fn each_kind_is_routed_only_in_its_own_scope() {
        for kind in objects::kind::all() {
            let root = if kind.group.is_empty() { "api" } else { "apis" };
            let named = |scope: &str| {
                let path = format!("/{root}/{}/{scope}{}/x", kind.api_version(), kind.plural);
                ["", "/status"].map(|rest| parse(&format!("{path}{rest}")).is_ok())
            };
            let (inside, outside) = (named("namespaces/a/"), named(""));
            assert_eq!((inside, outside), ([kind.namespaced; 2], [!kind.namespaced; 2]), "{}", kind.plural);
        }
    }

    #[test]
    fn paths_are_parsed_into_resource_routes() {
        let rows = [
            ("/api/v1/pods", "pods", "", None, None),
            ("/api/v1/namespaces", "namespaces", "", None, None),
            ("/api/v1/namespaces/a", "namespaces", "", Some("a"), None),
            ("/api/v1/namespaces/a/status", "namespaces", "", Some("a"), Some("status")),
            ("/api/v1/namespaces/a/finalize", "namespaces", "", Some("a"), Some("finalize")),
            ("/api/v1/namespaces/a/pods", "pods", "a", None, None),
            ("/api/v1/namespaces/a/bindings", "pods", "a", None, Some("binding")),
            ("/api/v1/namespaces/a/pods/b%3Ac", "pods", "a", Some("b:c"), None),
            ("/apis/apps/v1/namespaces/a/deployments/b/scale", "deployments", "a", Some("b"), Some("scale")),
            ("/api/v1/nodes/n/status", "nodes", "", Some("n"), Some("status")),
        ];
        for (path, plural, namespace, name, subresource) in rows {
            let Ok(Route::Resource(target)) = parse(path) else { panic!("{path}") };
            let found =
                (&*target.kind.plural, &*target.namespace, target.name.as_deref(), target.subresource.as_deref());
            assert_eq!(found, (plural, namespace, name, subresource), "{path}");
        }
        for path in
            ["/api", "/api/", "/apis", "/apis/apps", "/apis/apps/", "/apis/apps/v1", "/api/v1/", "/openapi/v3/api/v1"]
        {
            assert_eq!(parse(path), Ok(Route::Document), "{path}");
        }
    }

    #[test]
    fn route_parsing_stops_at_the_proxy_subresource() {
        let rows = [
            ("/api/v1/namespaces/d/pods/p/proxy", "/api/v1/namespaces/d/pods/p/proxy", ""),
            ("/api/v1/namespaces/d/pods/p/proxy/", "/api/v1/namespaces/d/pods/p/proxy", "/"),
            ("/api/v1/namespaces/d/pods/p/proxy/a//b", "/api/v1/namespaces/d/pods/p/proxy", "/a//b"),
            ("/api/v1/namespaces/d/services/s/proxy/a/b", "/api/v1/namespaces/d/services/s/proxy", "/a/b"),
            ("/api/v1/nodes/n/proxy", "/api/v1/nodes/n/proxy", ""),
            ("/api/v1/nodes/n/proxy/", "/api/v1/nodes/n/proxy", "/"),
            ("/api/v1/nodes/n/proxy/a/b/c/d/", "/api/v1/nodes/n/proxy", "/a/b/c/d/"),
            ("/api/v1/namespaces/d/pods/p/exec/a", "/api/v1/namespaces/d/pods/p/exec/a", ""),
            ("/api/v1/namespaces/d/secrets/p/proxy/a", "/api/v1/namespaces/d/secrets/p/proxy/a", ""),
            ("/apis/v1/namespaces/d/pods/p/proxy/a", "/apis/v1/namespaces/d/pods/p/proxy/a", ""),
        ];
        for (path, before, rest) in rows {
            assert_eq!(split_proxied(path), (before, rest), "{path}");
        }
    }
}
