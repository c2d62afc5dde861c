//! A finding: one root cause, with its evidence and its remedy.
//!
//! The modules in `causes/` start a finding with [`Cause::problem`] or [`Cause::notice`], and add to it with the builder
//! methods of [`Finding`].

use std::fmt;

use objects::Key;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::text::quoted;

/// The kind of a root cause. Its name is stable, and `docs/reference/causes.md` lists it. Findings are shown in this
/// order, so causes come before what they lead to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    ControlPlane,
    NodeNotReady,
    NodePressure,
    NoPodRange,
    NoRouter,
    NoRoute,
    ApiServiceUnavailable,
    WebhookUnavailable,
    WebhookDenied,
    PolicyDenied,
    ClusterFull,
    Quota,
    LimitRange,
    PodSecurity,
    PodRefused,
    SchedulingGate,
    OtherScheduler,
    ClaimMissing,
    ClassMissing,
    ClaimUnbound,
    VolumeOnDeadNode,
    VolumeInUse,
    NoDiskSpace,
    VolumeUnavailable,
    MountFailed,
    VolumeResize,
    VolumeDegraded,
    NoNodes,
    NoRoom,
    MoveFailed,
    Moving,
    DrainRefused,
    Cordoned,
    Maintenance,
    Taint,
    NodeSelector,
    HostPort,
    Affinity,
    Spread,
    Preempted,
    OutdatedPod,
    RolledBack,
    ConfigMissing,
    Permission,
    ImagePull,
    DeviceUnavailable,
    StartFailed,
    OutOfMemory,
    Evicted,
    ProbeKills,
    ContainerExits,
    ReadinessGate,
    NotReady,
    Waiting,
    StaleConfig,
    BudgetBlocks,
    ServiceMissing,
    IngressClass,
    IngressRule,
    Certificate,
    SelectorMatchesNothing,
    SelectorTooWide,
    TargetPort,
    Loopback,
    NetworkPolicy,
    PoliciesNotEnforced,
    PortInUse,
    NoAddress,
    NoEndpoints,
    TrafficPolicy,
    Finalizer,
    ClaimInUse,
    NoController,
    Dependents,
    NamespaceContent,
    GracePeriod,
    AutoscalerInactive,
    Dependency,
    LoggedError,
    Misconfigured,
    JobBlocks,
    Schedule,
    Paused,
    Suspended,
    Deadline,
    JobFailed,
    LowerOrdinal,
    Down,
    Unknown,
    AutoscalerLimit,
    ScaledToZero,
    Starting,
    Recreated,
}

impl Cause {
    /// Starts a finding about something that does not work.
    ///
    /// The summary is one sentence. Findings with equal summaries are merged, so it should not name a single replica.
    pub(crate) fn problem(self, summary: impl Into<String>) -> Finding {
        Finding {
            cause: self,
            severity: Severity::Problem,
            summary: summary.into(),
            evidence: Vec::new(),
            log: Vec::new(),
            remedy: String::new(),
            command: None,
            command_fixes: false,
            affected: Vec::new(),
            affected_count: 0,
            tag: None,
            blamed: Vec::new(),
        }
    }

    /// Starts a finding about something that is intended, or that ends without intervention.
    pub(crate) fn notice(self, summary: impl Into<String>) -> Finding {
        self.problem(summary).into_notice()
    }

    /// Whether this cause may merely follow from a problem of another object, as a failed Job follows from its
    /// crashing pod.
    pub(crate) fn is_consequence(self) -> bool {
        matches!(
            self,
            Self::Dependency
                | Self::JobBlocks
                | Self::Deadline
                | Self::JobFailed
                | Self::LowerOrdinal
                | Self::Dependents
                | Self::NamespaceContent
        )
    }
}

/// Whether a finding needs attention.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Something does not work.
    Problem,
    /// Intended, passing, or a consequence of a problem. Shown only for a named object.
    Notice,
}

/// One root cause; the stable form of `barque why -o json`. Clients use `String` for `C`, since a later release may
/// send causes that they do not know.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Finding<C = Cause> {
    pub cause: C,
    pub severity: Severity,
    /// The cause in one sentence.
    pub summary: String,
    /// The facts that support the summary.
    pub evidence: Vec<String>,
    /// The last lines of the container's log.
    pub log: Vec<String>,
    /// The advice to the user; empty if there is nothing to do.
    pub remedy: String,
    /// A command that applies the remedy, or is the next step.
    pub command: Option<String>,
    /// Whether the command applies the fix exactly as it is printed.
    #[serde(default)]
    pub command_fixes: bool,
    /// The affected objects, pods last. The list is cut off if there are many.
    pub affected: Vec<ObjectRef>,
    /// The number of affected objects, including those that were cut off.
    pub affected_count: usize,
    /// Used only while a report is made, and not sent to the client.
    #[serde(skip)]
    pub(crate) tag: Option<Tag>,
    /// The things that a pod's finding names as part of the cause. If the user asks about one of them, such as a
    /// ConfigMap, this selects the pod's findings that concern it. It is not sent to the client.
    #[serde(skip)]
    pub(crate) blamed: Vec<Blamed>,
}

/// Something that the finding of a pod names as part of the cause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Blamed {
    /// A Service, NetworkPolicy, ConfigMap, Secret, ServiceAccount or claim.
    Object(Key),
    /// A Service that the pod may have meant by the name of a missing one.
    IntendedService(Key),
    /// One of the pod's volumes.
    Volume,
    /// The environment variable of this name. Its value refers to another variable, and that is not expanded.
    UnexpandedVariable(String),
}

impl Blamed {
    pub(crate) fn is_policy(&self) -> bool {
        matches!(self, Self::Object(key) if key.resource.as_str() == "networkpolicies.networking.k8s.io")
    }
}

/// Marks a special case within a [`Cause`], so that code which examines findings can recognize it without reading the
/// text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tag {
    /// A pending pod only waits for another pod of its workload to stop.
    WaitsForSibling,
    /// An autoscaler gets no metrics, and the reason is not known.
    NoMetrics,
}

impl Finding {
    /// Adds a fact to the evidence, unless it is empty.
    pub(crate) fn because(mut self, fact: impl Into<String>) -> Self {
        let fact = fact.into();
        if !fact.is_empty() {
            self.evidence.push(fact);
        }
        self
    }

    /// Adds several facts to the evidence.
    pub(crate) fn because_of(self, facts: impl IntoIterator<Item = String>) -> Self {
        facts.into_iter().fold(self, Self::because)
    }

    /// Appends a clause to the summary.
    pub(crate) fn adding(self, clause: Option<String>) -> Self {
        let Some(clause) = clause else { return self };
        Self { summary: format!("{}; {clause}.", self.summary.trim_end_matches('.')), ..self }
    }

    /// Sets the remedy.
    pub(crate) fn fix(self, remedy: impl Into<String>) -> Self {
        Self { remedy: remedy.into(), ..self }
    }

    /// Sets a command that is the next step, or that needs the user's input.
    pub(crate) fn run(self, command: impl Into<String>) -> Self {
        Self { command: Some(command.into()), command_fixes: false, ..self }
    }

    /// Sets a shell command that applies the fix: without placeholders, not interactive, and safe for data. `None` keeps
    /// the present command.
    pub(crate) fn repair(self, command: impl Into<Option<String>>) -> Self {
        let command: Option<String> = command.into();
        if command.is_none() {
            return self;
        }
        Self { command, command_fixes: true, ..self }
    }

    pub(crate) fn tagged(self, tag: Tag) -> Self {
        Self { tag: Some(tag), ..self }
    }

    /// Records objects that the finding names as part of the cause.
    pub(crate) fn blaming(mut self, objects: impl IntoIterator<Item = Key>) -> Self {
        self.blamed.extend(objects.into_iter().map(Blamed::Object));
        self
    }

    pub(crate) fn blames(&self, object: &Key) -> bool {
        self.blamed.iter().any(|blamed| matches!(blamed, Blamed::Object(key) if key == object))
    }

    pub(crate) fn blames_policy(&self) -> bool {
        self.blamed.iter().any(Blamed::is_policy)
    }

    /// Lowers the severity to a notice.
    pub(crate) fn into_notice(self) -> Self {
        Self { severity: Severity::Notice, ..self }
    }

    /// Lowers the severity to a notice unless `is_problem`.
    pub(crate) fn notice_unless(self, is_problem: bool) -> Self {
        if is_problem { self } else { self.into_notice() }
    }
}

/// The parsed beginning of a finding's command: `kubectl VERB [-n NAMESPACE] OBJECT`.
#[derive(Debug, PartialEq, Eq)]
pub struct KubectlCall<'a> {
    /// The subcommand, such as `edit`, `rollout undo` or `create configmap`.
    pub verb: &'a str,
    /// The value of `-n`.
    pub namespace: Option<&'a str>,
    /// `kind/NAME`, or only the name where the subcommand has the kind.
    pub object: &'a str,
}

impl<'a> KubectlCall<'a> {
    /// Parses the command of a finding. Returns `None` if it is not a call of kubectl for one object.
    pub fn parse(command: &'a str) -> Option<Self> {
        let arguments = command.strip_prefix("kubectl ")?;

        // A " -n " after the object is no flag, but part of a quoted argument, as in `patch node/a -p '… -n …'`. The
        // text before it then contains the slash of the object.
        if let Some((verb, after_flag)) = arguments.split_once(" -n ")
            && !verb.contains('/')
        {
            let (namespace, after_namespace) = after_flag.split_once(' ')?;
            return Some(Self { verb, namespace: Some(namespace), object: first_word(after_namespace) });
        }

        // Without a namespace, the object is the first word that contains a slash.
        let (before_slash, _) = arguments.split_once('/')?;
        let (verb, _) = before_slash.rsplit_once(' ')?;
        let after_verb = &arguments[verb.len() + 1..];
        Some(Self { verb, namespace: None, object: first_word(after_verb) })
    }
}

/// Returns the first word of shell arguments, without its quotes.
fn first_word(arguments: &str) -> &str {
    arguments.split(' ').next().unwrap_or_default().trim_matches('\'')
}

/// An object, as findings name it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ObjectRef {
    /// Such as `Deployment`.
    pub kind: String,
    /// Such as `deployments.apps`.
    pub resource: String,
    /// Empty for cluster-scoped kinds.
    pub namespace: String,
    pub name: String,
}

impl ObjectRef {
    /// Names an object of a built-in kind.
    pub fn built_in(key: &Key) -> Self {
        let resource = key.resource.to_string();
        let kind = objects::kind::by_resource(&key.resource).map_or_else(|| resource.clone(), |kind| kind.kind.clone());
        Self { kind, resource, namespace: key.namespace.to_string(), name: key.name.to_string() }
    }

    /// Returns the object's key in the state.
    pub fn key(&self) -> Key {
        Key::new(self.resource.as_str(), &self.namespace, &self.name)
    }

    /// `-n NAMESPACE kind/NAME`, quoted for a shell where a name needs it.
    pub fn arguments(&self) -> String {
        let is_built_in = objects::kind::by_resource(&self.resource.as_str().into()).is_some();
        let kind = if is_built_in { self.kind.to_lowercase() } else { self.resource.clone() };
        let object = quoted(&format!("{kind}/{}", self.name));
        if self.namespace.is_empty() { object } else { format!("-n {} {object}", self.namespace) }
    }

    /// `kubectl VERB -n NAMESPACE kind/NAME`.
    pub(crate) fn kubectl(&self, verb: &str) -> String {
        format!("kubectl {verb} {}", self.arguments())
    }

    /// `kubectl patch` with a JSON patch if `patch` is an array, else with a strategic merge patch.
    pub(crate) fn patch(&self, patch: &Value) -> String {
        let flag = if patch.is_array() { " --type=json" } else { "" };
        format!("{}{flag} -p {}", self.kubectl("patch"), quoted(&patch.to_string()))
    }
}

impl fmt::Display for ObjectRef {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, namespace, name, .. } = self;
        if namespace.is_empty() { write!(out, "{kind} {name}") } else { write!(out, "{kind} {namespace}/{name}") }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn kubectl_commands_are_parsed_back_into_verb_and_object() {
        let object = |kind: &str, resource: &str, namespace: &str| ObjectRef {
            kind: kind.to_owned(),
            resource: resource.to_owned(),
            namespace: namespace.to_owned(),
            name: "web".to_owned(),
        };
        let deployment = object("Deployment", "deployments.apps", "shop");
        let node = object("Node", "nodes", "");
        for (command, verb, namespace, name) in [
            (deployment.kubectl("edit"), "edit", Some("shop"), "deployment/web"),
            (deployment.kubectl("rollout undo"), "rollout undo", Some("shop"), "deployment/web"),
            (node.patch(&json!({"note": "a -n b/c"})), "patch", None, "node/web"),
            (object("Tea", "teas.example.com", "").kubectl("edit"), "edit", None, "teas.example.com/web"),
            ("kubectl create configmap -n shop web --from-literal=A=B".into(), "create configmap", Some("shop"), "web"),
        ] {
            assert_eq!(KubectlCall::parse(&command), Some(KubectlCall { verb, namespace, object: name }));
        }
        assert_eq!(KubectlCall::parse("kubectl get nodes"), None);
        assert_eq!(KubectlCall::parse("barque why deployment/web"), None);
    }
}
