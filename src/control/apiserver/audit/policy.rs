//! Audit policy: which requests are logged, and how much of each.
//!
//! As upstream's `k8s.io/apiserver/pkg/audit/policy/checker.go` and `pkg/apis/audit/validation/validation.go`. Pure.

use rbac::{Attributes, Target, User};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::audit::Error;

/// How much of a request is logged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub enum Level {
    /// Nothing.
    None,
    /// User, resource, time and status.
    Metadata,
    /// The body of the request as well.
    Request,
    /// The body of the response as well.
    RequestResponse,
}

/// A stage of a request; each may be logged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum Stage {
    /// The request has been received, and not been handled yet.
    RequestReceived,
    /// A long response has begun, as that of a watch.
    ResponseStarted,
    /// The response is complete.
    ResponseComplete,
    /// The request's handler has panicked.
    Panic,
}

impl Stage {
    fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// A list of rules. The first that matches a request applies; a request that matches none is not logged.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Policy {
    api_version: String,
    kind: String,
    /// Upstream's files may have it; it has no effect.
    #[serde(default, rename = "metadata")]
    _metadata: Option<IgnoredAny>,
    rules: Vec<Rule>,
    #[serde(default)]
    omit_stages: Vec<Stage>,
    #[serde(default)]
    omit_managed_fields: bool,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Rule {
    level: Level,
    #[serde(default)]
    users: Vec<String>,
    #[serde(default)]
    user_groups: Vec<String>,
    #[serde(default)]
    verbs: Vec<String>,
    #[serde(default)]
    resources: Vec<GroupResources>,
    #[serde(default)]
    namespaces: Vec<String>,
    #[serde(default, rename = "nonResourceURLs")]
    non_resource_urls: Vec<String>,
    #[serde(default)]
    omit_stages: Vec<Stage>,
    omit_managed_fields: Option<bool>,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct GroupResources {
    #[serde(default)]
    group: String,
    #[serde(default)]
    resources: Vec<String>,
    #[serde(default)]
    resource_names: Vec<String>,
}

/// How one request is logged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestAuditConfig {
    /// How much is logged.
    pub level: Level,
    /// Whether `managedFields` of objects are left out.
    pub omit_managed_fields: bool,
    /// A set of [`Stage::bit`].
    omit_stages: u8,
}

impl RequestAuditConfig {
    /// Whether this stage is logged.
    pub fn includes(&self, stage: Stage) -> bool {
        self.level > Level::None && self.omit_stages & stage.bit() == 0
    }
}

impl Default for Policy {
    /// Every request but the frequent ones of the cluster's own components, at the level Metadata, one line each.
    /// `config/audit-policy.yaml` says the same and explains it.
    fn default() -> Self {
        serde_json::from_str(include_str!("default.json"))
            .expect("the default policy is part of the program, and tested")
    }
}

impl Policy {
    /// Validates a policy.
    ///
    /// # Errors
    /// [`Error::Policy`] that names the first invalid field, in upstream's words.
    pub fn check(self) -> Result<Self, Error> {
        let fault = |why: String| Err(Error::Policy(why));
        if self.api_version != "audit.k8s.io/v1" || self.kind != "Policy" {
            let (version, kind) = (&self.api_version, &self.kind);
            return fault(format!(
                "apiVersion {version:?} and kind {kind:?} are not \"audit.k8s.io/v1\" and \"Policy\""
            ));
        }
        if self.rules.is_empty() {
            return fault("rules: at least one rule is required".into());
        }
        for (index, rule) in self.rules.iter().enumerate() {
            if let Some(why) = rule.fault() {
                return fault(format!("rules[{index}].{why}"));
            }
        }
        Ok(self)
    }

    /// How a request is logged.
    pub fn evaluate(&self, user: &User<'_>, wanted: &Attributes<'_>) -> RequestAuditConfig {
        let found = self.rules.iter().find(|rule| rule.fits(user, wanted));
        let level = found.map_or(Level::None, |rule| rule.level);
        let omitted = self.omit_stages.iter().chain(found.iter().flat_map(|rule| &rule.omit_stages));
        let omit_stages = omitted.fold(0, |bits, stage| bits | stage.bit());
        let omit_managed_fields = found.and_then(|rule| rule.omit_managed_fields).unwrap_or(self.omit_managed_fields);
        // Whatever the policy says, secrets do not belong into a log.
        let level = if is_confidential(wanted) { level.min(Level::Metadata) } else { level };
        RequestAuditConfig { level, omit_managed_fields, omit_stages }
    }
}

/// Whether the bodies of such a request may hold secrets.
pub fn is_confidential(wanted: &Attributes<'_>) -> bool {
    let Target::Resource { group, resource, subresource, .. } = wanted.target else { return false };
    match (group, resource) {
        ("", "secrets" | "configmaps") | ("authentication.k8s.io", "tokenreviews") => true,
        ("", "serviceaccounts") => subresource == "token",
        _ => false,
    }
}

impl Rule {
    fn fault(&self) -> Option<String> {
        for (index, url) in self.non_resource_urls.iter().enumerate().filter(|(_, url)| *url != "*") {
            let inner = url.strip_suffix('*').unwrap_or(url);
            if !url.starts_with('/') || inner.contains('*') {
                let why = "must begin with a '/' character, and a wildcard '*' must be its final one";
                return Some(format!("nonResourceURLs[{index}]: {url:?} {why}"));
            }
        }
        let about_objects = !(self.resources.is_empty() && self.namespaces.is_empty());
        if about_objects && !self.non_resource_urls.is_empty() {
            return Some("nonResourceURLs: rules cannot apply to both regular resources and non-resource URLs".into());
        }
        for (index, one) in self.resources.iter().enumerate() {
            if !one.group.is_empty() && !objects::validation::names::dns_subdomain(&one.group).is_empty() {
                return Some(format!("resources[{index}].group: invalid API group {:?}: omit the version", one.group));
            }
            if !one.resource_names.is_empty() && one.resources.is_empty() {
                return Some(format!(
                    "resources[{index}].resourceNames: using resourceNames requires at least one resource"
                ));
            }
        }
        None
    }

    fn fits(&self, user: &User<'_>, wanted: &Attributes<'_>) -> bool {
        let any = |list: &[String], fits: &dyn Fn(&str) -> bool| list.is_empty() || list.iter().any(|one| fits(one));
        if !any(&self.users, &|name| name == user.name)
            || !any(&self.user_groups, &|group| user.is_in(group))
            || !any(&self.verbs, &|verb| verb == wanted.verb)
        {
            return false;
        }
        match wanted.target {
            Target::Path(path) if self.resources.is_empty() && self.namespaces.is_empty() => {
                any(&self.non_resource_urls, &|url| is_below(path, url))
            }
            Target::Path(_) => false,
            Target::Resource { group, resource, subresource, namespace, name } => {
                let named = |one: &GroupResources| {
                    one.group == group
                        && any(&one.resources, &|wanted| is_resource(wanted, resource, subresource))
                        && any(&one.resource_names, &|wanted| wanted == name)
                };
                self.non_resource_urls.is_empty()
                    && any(&self.namespaces, &|one| one == namespace)
                    && (self.resources.is_empty() || self.resources.iter().any(named))
            }
        }
    }
}

/// `/a` is that path, `/a*` everything that begins so, `*` everything.
fn is_below(path: &str, url: &str) -> bool {
    url == path || url.strip_suffix('*').is_some_and(|head| path.starts_with(head))
}

/// `pods`, `pods/log`, `pods/*` (its subresources), `*/status`, `*`.
fn is_resource(wanted: &str, resource: &str, subresource: &str) -> bool {
    match wanted.split_once('/') {
        None => wanted == "*" || (wanted == resource && subresource.is_empty()),
        // Upstream includes the resource itself for this one, too.
        Some((head, "*")) => head == resource,
        Some((head, tail)) => tail == subresource && (head == "*" || head == resource),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn policy(rules: Value) -> Policy {
        let policy = json!({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitStages": ["RequestReceived"], "rules": rules});
        serde_json::from_value::<Policy>(policy).unwrap().check().unwrap()
    }

    fn resource<'a>(verb: &'a str, full: &'a str, namespace: &'a str, name: &'a str) -> Attributes<'a> {
        let (group, full) = full.split_once(':').unwrap_or(("", full));
        let (resource, subresource) = full.split_once('/').unwrap_or((full, ""));
        Attributes { verb, target: Target::Resource { group, resource, subresource, namespace, name } }
    }

    #[test]
    fn first_matching_rule_applies() {
        let groups = ["dev".to_owned(), "all".to_owned()];
        let user = User { name: "u", groups: &groups };
        let path = |path: &'static str| Attributes { verb: "get", target: Target::Path(path) };
        let rows = [
            (json!([{"level": "Request"}]), resource("get", "pods", "n", "p"), Level::Request),
            (json!([{"level": "Request"}]), path("/metrics"), Level::Request),
            (json!([{"level": "Request", "users": ["v"]}]), resource("get", "pods", "n", "p"), Level::None),
            (
                json!([{"level": "Request", "users": ["v"]}, {"level": "Metadata", "userGroups": ["x", "dev"]}]),
                resource("get", "pods", "n", "p"),
                Level::Metadata,
            ),
            (
                json!([{"level": "None", "verbs": ["get"]}, {"level": "Metadata"}]),
                resource("list", "pods", "n", ""),
                Level::Metadata,
            ),
            (json!([{"level": "Request", "namespaces": ["m"]}]), resource("get", "pods", "n", "p"), Level::None),
            (json!([{"level": "Request", "namespaces": [""]}]), resource("get", "nodes", "", "n1"), Level::Request),
            (json!([{"level": "Request", "namespaces": ["n"]}]), path("/n"), Level::None),
            (
                json!([{"level": "Request", "resources": [{"group": ""}]}]),
                resource("get", "pods/log", "n", "p"),
                Level::Request,
            ),
            (
                json!([{"level": "Request", "resources": [{"group": "", "resources": ["pods"]}]}]),
                resource("get", "pods/log", "n", "p"),
                Level::None,
            ),
            (
                json!([{"level": "Request", "resources": [{"group": "", "resources": ["pods/log"]}]}]),
                resource("get", "pods/log", "n", "p"),
                Level::Request,
            ),
            (
                json!([{"level": "Request", "resources": [{"group": "", "resources": ["*/log"]}]}]),
                resource("get", "pods/log", "n", "p"),
                Level::Request,
            ),
            (
                json!([{"level": "Request", "resources": [{"group": "", "resources": ["pods/*"]}]}]),
                resource("get", "pods/log", "n", "p"),
                Level::Request,
            ),
            (
                json!([{"level": "Request", "resources": [{"group": "apps", "resources": ["*"]}]}]),
                resource("get", "pods", "n", "p"),
                Level::None,
            ),
            (
                json!([{"level": "Request", "resources": [{"group": "apps", "resources": ["*"]}]}]),
                resource("get", "apps:deployments/scale", "n", "p"),
                Level::Request,
            ),
            (
                json!([{"level": "Request", "resources": [{"resources": ["pods"], "resourceNames": ["q"]}]}]),
                resource("get", "pods", "n", "p"),
                Level::None,
            ),
            (
                json!([{"level": "Request", "nonResourceURLs": ["/metrics", "/api*"]}]),
                path("/apis/apps"),
                Level::Request,
            ),
            (json!([{"level": "Request", "nonResourceURLs": ["/metrics"]}]), path("/metrics/x"), Level::None),
            (json!([{"level": "Request", "nonResourceURLs": ["*"]}]), resource("get", "pods", "n", "p"), Level::None),
        ];
        for (rules, wanted, level) in rows {
            assert_eq!(policy(rules.clone()).evaluate(&user, &wanted).level, level, "{rules} {wanted:?}");
        }
    }

    #[test]
    fn secret_bodies_are_never_audited() {
        let all = policy(json!([{"level": "RequestResponse", "omitManagedFields": true, "omitStages": ["Panic"]}]));
        let user = User { name: "u", groups: &[] };
        for (full, level) in [
            ("secrets", Level::Metadata),
            ("configmaps", Level::Metadata),
            ("serviceaccounts/token", Level::Metadata),
            ("authentication.k8s.io:tokenreviews", Level::Metadata),
            ("serviceaccounts", Level::RequestResponse),
            ("example.com:secrets", Level::RequestResponse),
        ] {
            for verb in ["create", "get", "patch", "list", "watch", "deletecollection"] {
                let config = all.evaluate(&user, &resource(verb, full, "n", ""));
                assert_eq!(config.level, level, "{verb} {full}");
                assert!(config.omit_managed_fields && config.includes(Stage::ResponseComplete));
                assert!(!config.includes(Stage::RequestReceived) && !config.includes(Stage::Panic));
            }
        }
    }

    #[test]
    fn invalid_audit_policies_are_rejected() {
        let read = |value: Value| match serde_json::from_value::<Policy>(value) {
            Ok(policy) => policy.check().map(drop).map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        let rules = |rule: Value| json!({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [rule]});
        let rows = [
            (json!({"apiVersion": "audit.k8s.io/v1beta1", "kind": "Policy", "rules": []}), "apiVersion"),
            (json!({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": []}), "rules: at least one rule"),
            (rules(json!({})), "level"),
            (rules(json!({"level": "All"})), "unknown variant `All`"),
            (rules(json!({"level": "None", "verb": ["get"]})), "unknown field `verb`"),
            (rules(json!({"level": "None", "omitStages": ["Later"]})), "unknown variant `Later`"),
            (
                rules(json!({"level": "None", "nonResourceURLs": ["metrics"]})),
                "rules[0].nonResourceURLs[0]: \"metrics\" must begin",
            ),
            (rules(json!({"level": "None", "nonResourceURLs": ["/a*b"]})), "rules[0].nonResourceURLs[0]"),
            (
                rules(json!({"level": "None", "nonResourceURLs": ["/a"], "namespaces": ["n"]})),
                "rules cannot apply to both",
            ),
            (rules(json!({"level": "None", "resources": [{"group": "apps/v1"}]})), "rules[0].resources[0].group"),
            (
                rules(json!({"level": "None", "resources": [{"resourceNames": ["a"]}]})),
                "requires at least one resource",
            ),
        ];
        for (value, words) in rows {
            let refused = read(value.clone()).unwrap_err();
            assert!(refused.contains(words), "{value}: {refused}");
        }
    }

    #[test]
    fn default_policy_audits_users_and_skips_heartbeats() {
        let policy = Policy::default().check().unwrap();
        let nodes = ["system:nodes".to_owned()];
        let (node, person) = (User { name: "system:node:n1", groups: &nodes }, User { name: "u", groups: &[] });
        let path = |verb: &'static str, path: &'static str| Attributes { verb, target: Target::Path(path) };
        for (user, wanted, level) in [
            (person, resource("get", "pods", "n", "p"), Level::Metadata),
            (person, resource("create", "secrets", "n", ""), Level::Metadata),
            (person, path("get", "/none"), Level::Metadata),
            (person, path("get", "/readyz"), Level::None),
            (person, path("get", "/apis/apps/v1"), Level::None),
            (person, path("post", "/barque/v1/join"), Level::Metadata),
            (node, path("post", "/barque/v1/heartbeat"), Level::None),
            (node, path("post", "/barque/v1/usage"), Level::None),
            (node, path("post", "/barque/v1/config-check"), Level::None),
            (node, resource("patch", "pods/status", "n", "p"), Level::None),
            (node, resource("get", "secrets", "n", "s"), Level::Metadata),
            (node, resource("create", "events", "n", ""), Level::None),
        ] {
            let config = policy.evaluate(&user, &wanted);
            assert_eq!(config.level, level, "{user:?} {wanted:?}");
            assert!(!config.includes(Stage::RequestReceived), "one line each");
        }
    }
}
