//! Collects the findings of one report of `barque why`, by a depth-first walk from an object to its dependents and to
//! what they need: from a Deployment to its pods, for example, and from those to their claims.
//!
//! A *finding* is one explanation for the user. Its severity is `Problem` if something does not work, and `Notice` if
//! the state is intended, temporary, or the consequence of a problem.
//!
//! [`causes::diagnose`] returns the `Diagnosis` of one object: the object's own findings, and in `next` the objects to
//! visit next. The walk visits each object once, merges equal findings, and records which objects each finding affects.
//!
//! An object gets up to three rounds of checks:
//!
//! | Round                     | Runs for                                 | Looks for                           |
//! |---------------------------|------------------------------------------|-------------------------------------|
//! | `causes::diagnose`        | every object                             | the usual faults                    |
//! | `causes::scrutinize`      | the object that the user has named       | faults that are often harmless      |
//! | `causes::examine_closely` | that object, if it has shown no problem  | faults that are costly to find      |

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};

use objects::{CompactSort, Key, log_text};
use state::Stored;

use crate::causes::{self, Diagnosis};
use crate::finding::{Cause, Finding, Severity};
use crate::inspector::{Inspector, Purpose};
use crate::outages::unexplained;
use crate::report::Report;
use crate::summaries::PodHealth;
use crate::text::{printable, shortened};

/// The longest chain of dependents that is followed.
const DEPTH_MAX: usize = 8;
/// The most findings in a report.
const FINDINGS_MAX: usize = 100;
/// The most affected objects that a finding lists.
const AFFECTED_MAX: usize = 20;
/// The most characters of one text. Findings quote the programs that users run, whose messages can be of any length.
const TEXT_MAX: usize = 800;

/// An index into [`Walk::findings`].
type FindingId = usize;

/// A finding, and what the walk has learned about it.
struct Collected<'a> {
    finding: Finding,
    /// The objects that have the finding, or that lead to an object that has it.
    affected: BTreeSet<&'a Key>,
    /// Whether only `Walk::add_costly_checks` found this finding. It is then more specific than other
    /// findings with the same cause, and is listed before them.
    is_from_costly_check: bool,
}

/// The way in which a pod of a ReplicaSet or Job fails. Pods with equal symptoms have the same findings.
#[derive(PartialEq, Eq, Hash)]
struct Symptom<'a> {
    owner_uid: &'a str,
    is_scheduled: bool,
    /// The pod's node, if the reason for its state depends on the node.
    node: Option<&'a str>,
    /// The pod's state in one word, such as `CrashLoopBackOff`.
    state: Box<str>,
    /// A fingerprint of the states of the pod's containers.
    containers: Box<str>,
}

/// The state of one walk.
pub(crate) struct Walk<'v, 'a> {
    view: &'v Inspector<'a>,
    /// Whether the user has named one object (`Purpose::Object`), or asks about a whole namespace or the cluster.
    purpose: Purpose,
    /// Whether the named object's harmless faults are left out, so that none is taken for the cause of an outage.
    pub omits_harmless: bool,
    findings: Vec<Collected<'a>>,
    /// Each finding by its cause and its summary, which is how equal findings are recognized.
    by_summary: HashMap<(Cause, String), FindingId>,
    /// The findings of each visited object, including those of the objects that it leads to.
    visited: HashMap<&'a Key, Vec<FindingId>>,
    /// The findings of the first pod with each symptom. Its siblings reuse them, and are not parsed.
    by_symptom: HashMap<Symptom<'a>, Vec<FindingId>>,
}

impl<'v, 'a> Walk<'v, 'a> {
    pub fn new(view: &'v Inspector<'a>, purpose: Purpose) -> Self {
        Self {
            view,
            purpose,
            omits_harmless: false,
            findings: Vec::new(),
            by_summary: HashMap::new(),
            visited: HashMap::new(),
            by_symptom: HashMap::new(),
        }
    }

    /// Visits the object that the user has named. If that shows no problem, also makes the costly checks.
    pub fn examine(&mut self, object: &'a Stored) -> Vec<FindingId> {
        let mut found = self.visit(object, 0);
        if !self.has_problem(&found) {
            self.add_costly_checks(object, &mut found);
            self.add_outage(object, &mut found);
        }
        found
    }

    /// Appends to `found` that a workload is down, unless a problem among them explains that.
    fn add_outage(&mut self, object: &'a Stored, found: &mut Vec<FindingId>) {
        if !self.has_problem(found)
            && let Some(finding) = unexplained::finding(self.view, object)
        {
            let id = self.add(finding);
            self.mark_affected(object, &[id]);
            found.push(id);
        }
    }

    /// Makes the costly checks of an object, and appends to `found` the findings that it lacks.
    fn add_costly_checks(&mut self, object: &'a Stored, found: &mut Vec<FindingId>) {
        for id in self.follow(object, causes::examine_closely(self.view, object), 0) {
            if !found.contains(&id) {
                self.findings[id].is_from_costly_check = true;
                found.push(id);
            }
        }
    }

    pub fn has_visited(&self, object: &Stored) -> bool {
        self.visited.contains_key(&object.key)
    }

    /// Collects and returns the findings of an object and of all that it depends on.
    pub fn visit(&mut self, object: &'a Stored, depth: usize) -> Vec<FindingId> {
        if let Some(found) = self.visited.get(&object.key) {
            return found.clone();
        }
        if depth > DEPTH_MAX {
            return Vec::new();
        }
        // Owner references can form a cycle, so the object counts as visited from here on.
        self.visited.insert(&object.key, Vec::new());

        let found = match self.symptom(object) {
            Some(symptom) => self.diagnose_once_per_symptom(object, symptom, depth),
            None => self.diagnose(object, depth),
        };
        self.mark_affected(object, &found);
        self.visited.insert(&object.key, found.clone());
        found
    }

    /// Records that these findings affect an object.
    fn mark_affected(&mut self, object: &'a Stored, found: &[FindingId]) {
        // Users know their Deployment, so its ReplicaSets are not listed as affected.
        if object.key.resource.as_str() == "replicasets.apps" && object.meta().controller().is_some() {
            return;
        }
        for id in found {
            self.findings[*id].affected.insert(&object.key);
        }
    }

    /// Diagnoses a pod, unless a sibling with the same symptom has been diagnosed.
    fn diagnose_once_per_symptom(&mut self, pod: &'a Stored, symptom: Symptom<'a>, depth: usize) -> Vec<FindingId> {
        if let Some(found) = self.by_symptom.get(&symptom) {
            return found.clone();
        }
        let found = self.diagnose(pod, depth);
        // Most notices depend on the age of the single pod, so siblings must not reuse them. Problems, and the few
        // notices that hold for all pods of a controller, can be reused.
        let has_shared_notice = found.iter().any(|id| causes::holds_for_siblings(&self.findings[*id].finding));
        if self.has_problem(&found) || has_shared_notice {
            self.by_symptom.insert(symptom, found.clone());
        }
        found
    }

    fn diagnose(&mut self, object: &'a Stored, depth: usize) -> Vec<FindingId> {
        let mut diagnosis = causes::diagnose(self.view, object, self.purpose);
        let is_named_by_user = depth == 0 && self.purpose == Purpose::Object;
        if is_named_by_user {
            // These faults are reported only for the named object, because many working objects have them without harm.
            let mut additional = causes::scrutinize(self.view, object);
            if self.omits_harmless {
                additional.findings.retain(|finding| finding.severity == Severity::Problem);
            }
            diagnosis.findings.extend(additional.findings);
            diagnosis.next.extend(additional.next);
        }
        let mut found = self.follow(object, diagnosis, depth);
        // For the named object, the costly checks come first.
        if !is_named_by_user {
            self.add_outage(object, &mut found);
        }
        found
    }

    /// Visits the objects that a diagnosis leads to, and then adds the diagnosis' own findings.
    fn follow(&mut self, object: &'a Stored, diagnosis: Diagnosis<'a>, depth: usize) -> Vec<FindingId> {
        let mut from_dependents = BTreeSet::new();
        for next in diagnosis.next {
            // A replaced pod only waits for its dead node to confirm its end, while its workload is complete again.
            // Such a pod matters only if it holds up the deletion of `object`.
            if object.meta().deleting || !causes::is_replaced_pod(self.view, next) {
                from_dependents.extend(self.visit(next, depth + 1));
            }
        }

        let mut found = Vec::from_iter(from_dependents);
        let dependents_have_problem = self.has_problem(&found);
        for mut finding in diagnosis.findings {
            // A finding such as "the Job has failed" only follows from the problem of a dependent, such as its pod.
            if dependents_have_problem && finding.cause.is_consequence() {
                finding.severity = Severity::Notice;
            }
            found.push(self.add(finding));
        }
        found
    }

    /// Returns the symptom of an unready pod of a ReplicaSet or Job. Other objects have none, and nor do pods that are
    /// being deleted or whose node is down.
    fn symptom(&self, object: &'a Stored) -> Option<Symptom<'a>> {
        if object.key.resource.as_str() != "pods" || object.meta().deleting {
            return None;
        }
        let owner = object.meta().controller()?;
        let health = PodHealth::of(object);
        if health.is_ready || !matches!(&*owner.kind, "ReplicaSet" | "Job") {
            return None;
        }
        let node = object.meta().field("spec.nodeName");
        // The test passes if the node is Ready, or if the pod has no node.
        if !causes::is_ready_or_none(self.view, node) {
            return None;
        }

        let depends_on_node = matches!(&*health.state, "ContainerCreating" | "DeviceUnavailable" | "Evicted");
        Some(Symptom {
            owner_uid: &owner.uid,
            is_scheduled: !node.is_empty(),
            node: depends_on_node.then_some(node),
            state: health.state.clone(),
            containers: health.symptom.clone(),
        })
    }

    fn has_problem(&self, found: &[FindingId]) -> bool {
        found.iter().any(|id| self.findings[*id].finding.severity == Severity::Problem)
    }

    /// Adds a finding, or merges it with a known one of the same cause and summary. A problem replaces a notice.
    pub fn add(&mut self, finding: Finding) -> FindingId {
        let identity = (finding.cause, finding.summary.clone());
        if let Some(&id) = self.by_summary.get(&identity) {
            let known = &mut self.findings[id].finding;
            if finding.severity == Severity::Problem && known.severity == Severity::Notice {
                *known = finding;
            }
            return id;
        }
        let id = self.findings.len();
        self.by_summary.insert(identity, id);
        self.findings.push(Collected { finding, affected: BTreeSet::new(), is_from_costly_check: false });
        id
    }

    /// Makes a report of the findings that are at least as severe as `least_severe`. The caller sets its summary.
    pub fn into_report(self, least_severe: Severity) -> Report {
        let view = self.view;
        let mut findings = self.findings;
        // `Severity` is ordered from the most severe.
        findings.retain(|collected| collected.finding.severity <= least_severe);
        // Among findings of one severity and cause, the specific ones come first, then those that affect more objects.
        findings.compact_sort_by_key(|Collected { finding, affected, is_from_costly_check }| {
            (finding.severity, finding.cause, !*is_from_costly_check, Reverse(affected.len()))
        });

        let omitted = findings.len().saturating_sub(FINDINGS_MAX);
        findings.truncate(FINDINGS_MAX);
        Report {
            revision: view.revision(),
            object: None,
            summary: String::new(),
            findings: findings.into_iter().map(|collected| collected.finish(view)).collect(),
            omitted,
            unchecked: Vec::new(),
            checks: Vec::new(),
        }
    }
}

impl Collected<'_> {
    /// Returns the finding with its affected objects, and with texts that are safe to show.
    fn finish(self, view: &Inspector<'_>) -> Finding {
        let finding = self.finding;
        let mut affected = Vec::from_iter(self.affected);
        // The list is cut to `AFFECTED_MAX`. Pods go last, so that their workloads stay in it.
        affected.compact_sort_by_key(|key| key.resource.as_str() == "pods");
        Finding {
            summary: sanitize(&finding.summary),
            evidence: finding.evidence.iter().map(|fact| sanitize(fact)).collect(),
            log: finding.log.iter().map(|line| sanitize(line)).collect(),
            remedy: sanitize(&finding.remedy),
            command: finding.command.as_deref().map(printable),
            affected: affected.iter().take(AFFECTED_MAX).map(|key| view.name(key)).collect(),
            affected_count: affected.len(),
            // `blamed` lists what a pod's finding names as part of the cause, such as a ConfigMap. It only serves to
            // select the findings that concern such an object, and is not sent to the client.
            blamed: Vec::new(),
            ..finding
        }
    }
}

/// Makes a text one line of limited length. It may quote logs, termination messages, or the output of probes and hooks.
pub(crate) fn sanitize(text: &str) -> String {
    shortened(&log_text::one_line(text), TEXT_MAX)
}
