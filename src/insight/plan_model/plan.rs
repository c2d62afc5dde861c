//! The request and the answer of `barque plan`, as JSON and as text.

use explain::text::{counted, paragraph, printable};
use explain::{Cause, Finding, ObjectRef};
use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::drain::Drain;

/// The path to which a [`Request`] is posted.
pub const PATH: &str = "/barque/v1/plan";
/// How many nodes the text lists; `-o json` has all.
const NODES_SHOWN: usize = 20;

/// A file of manifests.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct File {
    /// Its name, for messages.
    pub name: String,
    /// YAML or JSON.
    pub text: String,
}

/// The program that sends manifests to the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Tool {
    /// `kubectl apply`.
    Kubectl,
    /// `helm upgrade --install --create-namespace`.
    Helm,
}

/// Manifests, and how they are applied.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Apply {
    /// The manifests.
    pub files: Vec<File>,
    /// The namespace of those that name none; for kubectl, others must name the same.
    pub namespace: Option<String>,
    /// The same without that demand.
    pub default_namespace: Option<String>,
    /// `None` to tell it from the files.
    pub tool: Option<Tool>,
    /// The tool's `--server-side`; `None` for its default.
    pub server_side: Option<bool>,
    /// The tool's `--force-conflicts`.
    #[serde(default)]
    pub force_conflicts: bool,
}

/// How the dashboard's editor writes a whole object. The plan and the real write share it, and so send equal requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verb {
    /// Creates an object, and fails if its name is taken.
    Create,
    /// Replaces an object.
    Update,
    /// Replaces an object by a JSON patch, for callers who have the permissions of `kubectl rollout undo`.
    Patch,
}

impl Verb {
    /// The query of the request.
    pub const QUERY: &str = "fieldManager=barque-dashboard&fieldValidation=Strict";

    /// The method of the request.
    pub fn method(self) -> Method {
        match self {
            Self::Create => Method::POST,
            Self::Update => Method::PUT,
            Self::Patch => Method::PATCH,
        }
    }

    /// The body of the request.
    pub fn body(self, object: Value) -> Value {
        match self {
            Self::Create | Self::Update => object,
            Self::Patch => json!([{"op": "replace", "path": "", "value": object}]),
        }
    }
}

/// What is to be planned.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "change", rename_all = "lowercase", rename_all_fields = "camelCase")]
pub enum Request {
    /// Manifests.
    Apply(Apply),
    /// Whole objects, without the merge of `kubectl apply`. Masters up to release 0.4.0 refuse this request.
    Write {
        /// How the objects are written.
        verb: Verb,
        /// The objects, with their namespaces.
        objects: Vec<Value>,
    },
    /// `barque drain`. Masters up to release 0.4.0 simulate `kubectl drain`.
    Drain {
        /// The node.
        node: String,
    },
    /// The sudden death of machines.
    Lose {
        /// Their nodes.
        nodes: Vec<String>,
        /// The masters that are down already, which a follower would not know.
        #[serde(default)]
        dead_masters: Vec<String>,
    },
}

/// What happens to an object of the manifests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    /// It is new.
    Create,
    /// It differs.
    Change,
    /// It is as declared.
    Keep,
    /// The API refuses it.
    Refuse,
}

/// One object of the manifests.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ObjectChange {
    /// Its name.
    pub object: ObjectRef,
    /// Its file and line.
    pub source: String,
    /// What happens to it.
    pub action: Action,
    /// The lines that differ.
    pub diff: Vec<String>,
    /// The API's refusal or warnings.
    pub messages: Vec<String>,
}

/// Pods of one owner on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// Their topmost owner, or the pod itself; `None` for pods that the caller may not read.
    pub owner: Option<ObjectRef>,
    /// How many start.
    pub start: usize,
    /// How many stop.
    pub stop: usize,
}

/// The pods that start and stop on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeChange {
    /// Its name; empty where the caller may read neither the node nor the pods.
    pub node: String,
    /// By owner.
    pub pods: Vec<Group>,
}

/// A workload that ends with fewer ready pods than it wants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortfall {
    /// The workload, or a pod without one.
    pub workload: ObjectRef,
    /// Its ready pods in the end.
    pub ready: usize,
    /// How many it wants.
    pub wanted: usize,
}

/// Something that the files lack, and that a hook or an operator could provide. The plan assumes that it does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Dependency {
    /// The object that is missing or incomplete.
    pub object: ObjectRef,
    /// The workload that could provide it; `None` if the caller may not read that, or if it is Helm itself.
    pub creator: Option<ObjectRef>,
    /// What is missing, who could provide it, and why the plan thinks so.
    pub summary: String,
}

/// The answer; the stable form of `barque plan -o json`. Clients read causes as strings.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan<C = Cause> {
    /// The revision that was copied.
    pub revision: u64,
    /// Whether everything would go through, given the dependencies.
    pub ok: bool,
    /// The verdict in one sentence.
    pub summary: String,
    /// The objects of the manifests.
    pub objects: Vec<ObjectChange>,
    /// The nodes whose pods change.
    pub nodes: Vec<NodeChange>,
    /// How many more pods than now are on nodes at one time.
    pub peak: usize,
    /// The workloads that lack pods in the end.
    pub shortfalls: Vec<Shortfall>,
    /// What would hang, as `barque why` would say it afterwards.
    pub findings: Vec<Finding<C>>,
    /// Other reasons why it would not go through.
    pub obstacles: Vec<String>,
    /// Further results, and what the plan assumes.
    pub notes: Vec<String>,
    /// The tool that was simulated; `None` for nodes, and from masters up to release 0.3.0.
    pub tool: Option<Tool>,
    /// What the success depends on.
    #[serde(default)]
    pub dependencies: Vec<Dependency>,
    /// What `barque why` would report afterwards, although the change completes.
    #[serde(default = "Vec::new")]
    pub warnings: Vec<Finding<C>>,
    /// The objects that a Helm upgrade deletes.
    #[serde(default)]
    pub deletions: Vec<ObjectRef>,
    /// The effects of a drain on the workloads; `None` for other changes, and from masters up to release 0.4.0.
    #[serde(default)]
    pub drain: Option<Drain>,
}

impl Default for Plan {
    fn default() -> Self {
        let (revision, ok, summary, objects, nodes, peak, shortfalls, findings, obstacles, notes) = Default::default();
        let (tool, dependencies, warnings, deletions) = Default::default();
        Self {
            revision,
            ok,
            summary,
            objects,
            nodes,
            peak,
            shortfalls,
            findings,
            obstacles,
            notes,
            tool,
            dependencies,
            warnings,
            deletions,
            drain: None,
        }
    }
}

impl<C> Plan<C> {
    /// The text for terminals.
    pub fn render(&self) -> String {
        let section = |title: &str, lines: String| (!lines.is_empty()).then(|| format!("{title}\n{lines}"));
        let shortfall = |one: &Shortfall| {
            paragraph("  ", &format!("{}: {} of {} ready", one.workload, one.ready, counted(one.wanted, "pod")))
        };
        let obstacles = self.obstacles.iter().map(|text| paragraph("  ", text));
        let mut blocks = vec![Some(format!("{}\n", printable(&self.summary)))];
        blocks.push(section("Objects", self.objects()));
        blocks.extend(self.drain.iter().flat_map(Drain::blocks).map(Some));
        blocks.push(section("Pods", self.pods()));
        blocks
            .push(section("Would not finish", obstacles.chain(self.unexplained_shortfalls().map(shortfall)).collect()));
        blocks.extend(self.findings.iter().map(|finding| Some(explain::render_finding(finding))));
        let dependencies = self.dependencies.iter().map(|one| paragraph("  ? ", &one.summary));
        blocks.push(section("Depends on a hook or an operator", dependencies.collect()));
        blocks.push(section("Warnings", self.warnings.iter().map(|one| paragraph("  - ", &one.summary)).collect()));
        let differences = self.drain.iter().flat_map(|drain| &drain.kubectl);
        blocks.push(section("With kubectl drain", differences.map(|text| paragraph("  - ", text)).collect()));
        let revision = format!("Nothing was written. The plan is for revision {}.", self.revision);
        blocks
            .push(section("Notes", self.notes.iter().chain([&revision]).map(|note| paragraph("  - ", note)).collect()));
        blocks.into_iter().flatten().collect::<Vec<_>>().join("\n")
    }

    /// The shortfalls other than those of workloads that are known to wait for the drained node.
    pub fn unexplained_shortfalls(&self) -> impl Iterator<Item = &Shortfall> {
        self.shortfalls.iter().filter(|shortfall| {
            let mut drained = self.drain.iter().flat_map(|drain| &drain.workloads);
            !drained.any(|one| one.waits_for_node && one.workload == shortfall.workload)
        })
    }

    fn objects(&self) -> String {
        let (kept, others): (Vec<_>, Vec<_>) =
            self.objects.iter().partition(|one| one.action == Action::Keep && one.messages.is_empty());
        let mut out = String::new();
        for ObjectChange { object, source, action, diff, messages } in others {
            let line = match action {
                Action::Create => format!("+ {object}"),
                Action::Change => format!("~ {object}"),
                Action::Keep => format!("= {object}"),
                Action::Refuse => format!("! {object} is refused ({source})"),
            };
            out += &format!("  {}\n", printable(&line));
            out.extend(messages.iter().map(|message| paragraph("      ", message)));
            out.extend(diff.iter().map(|line| format!("      {}\n", printable(line))));
        }
        out.extend(self.deletions.iter().map(|object| format!("  - {}\n", printable(&object.to_string()))));
        if kept.is_empty() { out } else { format!("{out}  = {} unchanged\n", counted(kept.len(), "object")) }
    }

    fn pods(&self) -> String {
        let shown = || self.nodes.iter().take(NODES_SHOWN);
        let width = shown().map(|one| one.node.chars().count()).chain(["(other)".len()]).max().unwrap_or(0);
        let count = |sign: char, count: usize| if count == 0 { String::new() } else { format!("{sign}{count}") };
        let mut out = String::new();
        for NodeChange { node, pods } in shown() {
            for (index, Group { owner, start, stop }) in pods.iter().enumerate() {
                let node = if index > 0 {
                    ""
                } else if node.is_empty() {
                    "(other)"
                } else {
                    node
                };
                let owner =
                    owner.as_ref().map_or_else(|| "pods that you may not read".to_owned(), ObjectRef::to_string);
                out += &printable(&format!(
                    "  {node:<width$} {:>5} {:>5}  {owner}",
                    count('+', *start),
                    count('-', *stop)
                ));
                out.push('\n');
            }
        }
        if self.nodes.len() > NODES_SHOWN {
            out += &format!("  and on {} (see -o json)\n", counted(self.nodes.len() - NODES_SHOWN, "more node"));
        }
        out
    }
}
