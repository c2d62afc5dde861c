//! How full the volumes of claims are.
//!
//! An agent measures the volumes of its running pods. A page uses the reports that its master has, and notes the nodes
//! that it needs. The master asks those afterwards, so a page never waits for a node, and the next refresh has the answer.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use explain::Inspector;
use explain::summaries::claims_of;
use maud::{Html, html};
use serde::Deserialize;
use serde_json::Value;
use state::Stored;

use crate::usage::Metric;
use crate::widgets::meter;

/// The figures of a volume in an agent's `/stats/summary`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Volume {
    pvc_ref: Option<ClaimRef>,
    used_bytes: Option<u64>,
    available_bytes: Option<u64>,
    inodes: u64,
    inodes_free: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
struct ClaimRef {
    name: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodStats {
    pod_ref: PodRef,
    #[serde(default)]
    volume: Vec<Volume>,
}

#[derive(Debug, Deserialize)]
struct PodRef {
    uid: String,
}

/// The volumes of claims on one node, by the uid of the pod that mounts them. So a figure is never shown for a later
/// claim of the same name.
#[derive(Debug)]
pub struct NodeVolumes(HashMap<String, Vec<Volume>>);

impl NodeVolumes {
    /// Reads an agent's `/stats/summary`.
    ///
    /// # Errors
    /// If its list of pods is missing or malformed.
    pub fn from_summary(summary: &Value) -> Result<Self, serde_json::Error> {
        let mut by_pod = HashMap::new();
        for mut pod in Vec::<PodStats>::deserialize(&summary["pods"])? {
            pod.volume.retain(|volume| volume.pvc_ref.is_some());
            if !pod.volume.is_empty() {
                by_pod.insert(pod.pod_ref.uid, pod.volume);
            }
        }
        Ok(Self(by_pod))
    }

    fn space(&self, pod: &Stored, claim: &str) -> Option<Space> {
        let is_wanted = |volume: &&Volume| volume.pvc_ref.as_ref().is_some_and(|own| own.name == claim);
        let volume = self.0.get(&*pod.meta().uid)?.iter().find(is_wanted)?;
        Some(Space {
            used: i64::try_from(volume.used_bytes?).ok()?,
            free: i64::try_from(volume.available_bytes?).ok()?,
            // Some file systems report no inodes at all.
            is_short_of_inodes: volume.inodes_free < volume.inodes / 10,
        })
    }
}

/// The reports that one page may use.
#[derive(Debug, Default)]
pub struct VolumeReports {
    by_node: HashMap<String, Option<Arc<NodeVolumes>>>,
    wanted: RefCell<BTreeSet<String>>,
}

impl VolumeReports {
    /// Takes the last answer of each node that was asked; `None` stands for a failure.
    pub fn new(by_node: HashMap<String, Option<Arc<NodeVolumes>>>) -> Self {
        Self { by_node, wanted: RefCell::default() }
    }

    /// The nodes whose reports the page has looked for.
    pub fn into_wanted(self) -> BTreeSet<String> {
        self.wanted.into_inner()
    }
}

/// The bytes in a volume, and those that can still be written. A volume that shares a disk may have less free space
/// than its size suggests.
struct Space {
    used: i64,
    free: i64,
    is_short_of_inodes: bool,
}

/// Finds the usage of claims for one caller. It lists the pods of each namespace once.
pub(crate) struct ClaimUsage<'v, 'a> {
    view: &'v Inspector<'a>,
    reports: &'v VolumeReports,
    /// By namespace and claim, a running pod that mounts the claim.
    pods: HashMap<String, HashMap<String, &'a Stored>>,
}

impl<'v, 'a> ClaimUsage<'v, 'a> {
    pub fn new(view: &'v Inspector<'a>, reports: &'v VolumeReports) -> Self {
        Self { view, reports, pods: HashMap::new() }
    }

    /// The space of a claim's volume, or the reason why it is unknown.
    fn space(&mut self, namespace: &str, claim: &str) -> Result<Space, &'static str> {
        let view = self.view;
        if !view.may_list("pods", namespace) || !view.may_list("pods.metrics.k8s.io", namespace) {
            return Err("you may not list pods and their metrics");
        }
        let pods = self.pods.entry(namespace.to_owned()).or_insert_with(|| running_pods_by_claim(view, namespace));
        let pod = *pods.get(claim).ok_or("no running pod mounts it")?;
        let node = pod.meta().field("spec.nodeName");
        self.reports.wanted.borrow_mut().insert(node.to_owned());
        match self.reports.by_node.get(node) {
            None => Err("waiting for its node"),
            Some(None) => Err("its node does not answer"),
            Some(Some(volumes)) => volumes.space(pod, claim).ok_or("its node has not measured it"),
        }
    }

    /// How full a claim is, as text and a bar.
    pub fn render(&mut self, namespace: &str, claim: &str) -> Html {
        let Space { used, free, is_short_of_inodes } = match self.space(namespace, claim) {
            Ok(space) => space,
            Err(reason) => return html! { span.muted { "Unknown: " (reason) } },
        };
        let whole = used.saturating_add(free);
        let percent = if free == 0 { 100.0 } else { (used as f64 * 100.0 / whole as f64).floor() };
        html! {
            (format!("{percent}%")) " · "
            span.muted { (Metric::Memory.amount(used)) " used · " (Metric::Memory.amount(free)) " free" }
            (meter(Some(used), None, whole))
            @if is_short_of_inodes { span.muted { "Over 90% of its inodes are used." } }
        }
    }
}

fn running_pods_by_claim<'a>(view: &Inspector<'a>, namespace: &str) -> HashMap<String, &'a Stored> {
    let mut by_claim = HashMap::new();
    for pod in view.scan("pods", namespace).filter(|pod| pod.meta().field("status.phase") == "Running") {
        for claim in &claims_of(pod).0 {
            by_claim.entry(claim.clone()).or_insert(pod);
        }
    }
    by_claim
}
