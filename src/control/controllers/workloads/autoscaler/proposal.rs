//! The number of replicas that one metric proposes. Follows upstream's `replica_calculator.go`.

use std::collections::HashMap;

use jiff::{SignedDuration, Timestamp};
use objects::quantity::Quantity;
use serde_json::{Value, json};

use super::replicas::{INITIALIZATION, Replica};
use super::spec::{Goal, Metric, Source, Spec};
use crate::pods::Phase;

/// A pod whose readiness last changed within this time after its start has never been ready. Upstream's default.
const INITIAL_READINESS: SignedDuration = SignedDuration::from_secs(30);

/// The value of a metric for one pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sample {
    pub milli: i64,
    /// The end of its window.
    pub at: Timestamp,
    pub window: SignedDuration,
}

/// The values of a metric, in thousandths; none is negative.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Reading {
    /// By pod name.
    PerPod(HashMap<String, Sample>),
    Total(i64),
}

/// The result for one metric.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Proposal {
    pub replicas: i64,
    /// The `current` of the metric's status.
    pub shown: Value,
    /// Whether some running pods had no sample.
    pub is_partial: bool,
}

/// Why a metric proposes nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Failure {
    pub message: String,
    /// Whether only the samples of pods are missing, as they are at first on a new leader.
    pub lacks_samples: bool,
    /// Whether the cause is a pod that only shares the target's labels.
    pub is_foreign: bool,
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self { message, lacks_samples: false, is_foreign: false }
    }
}

/// The target of an autoscaler at one moment.
pub(super) struct Workload<'a> {
    pub spec: &'a Spec,
    /// `spec.replicas` of its Scale.
    pub current: i64,
    /// `status.replicas` of its Scale.
    pub existing: i64,
    pub pods: &'a [Replica],
    pub now: Timestamp,
}

/// The sums over some pods.
#[derive(Clone, Copy, Default)]
struct Sums {
    pods: i64,
    usage: i128,
    requests: i128,
}

impl Sums {
    fn plus(self, other: Self) -> Self {
        Self { pods: self.pods + other.pods, usage: self.usage + other.usage, requests: self.requests + other.requests }
    }

    fn average(self) -> i64 {
        i64::try_from(self.usage / i128::from(self.pods.max(1))).unwrap_or(i64::MAX)
    }

    /// Usage in whole percent of the requests.
    fn utilization(self) -> i32 {
        i32::try_from(self.usage * 100 / self.requests.max(1)).unwrap_or(i32::MAX)
    }

    fn ratio(self, goal: Goal) -> f64 {
        match goal {
            Goal::Utilization(percent) => f64::from(self.utilization()) / percent as f64,
            Goal::Average(value) | Goal::Total(value) => self.average() as f64 / value as f64,
        }
    }

    /// The same pods, so busy that they are no reason to scale down.
    fn busy(self, goal: Goal) -> Self {
        let usage = match goal {
            Goal::Utilization(percent) => self.requests.saturating_mul(percent.max(100).into()) / 100,
            Goal::Average(value) | Goal::Total(value) => i128::from(value) * i128::from(self.pods),
        };
        Self { usage, ..self }
    }
}

/// Rounds up to a number of replicas that a Scale can hold.
fn whole(replicas: f64) -> i64 {
    i64::from(replicas.ceil() as i32)
}

fn text(milli: i64) -> String {
    Quantity::from_milli(milli).to_string()
}

impl Workload<'_> {
    /// The proposal of a metric.
    ///
    /// # Errors
    /// What is missing, and what to do about it.
    pub fn propose(&self, metric: &Metric, reading: &Reading) -> Result<Proposal, Failure> {
        let goal = metric.goal.ok_or_else(|| "the metric has no positive target value; set one".to_owned())?;
        match (reading, goal) {
            (Reading::PerPod(samples), _) => self.by_pods(metric, goal, samples),
            (Reading::Total(total), Goal::Average(each)) => Ok(self.by_share(*total, each)),
            (Reading::Total(total), Goal::Total(target) | Goal::Utilization(target)) => self.by_total(*total, target),
        }
    }

    /// The pods that count: neither terminated nor being deleted.
    fn active(&self) -> Result<Vec<&Replica>, Failure> {
        let active: Vec<&Replica> = self.pods.iter().filter(|pod| pod.info.is_active()).collect();
        if active.is_empty() {
            return Err("the target has no pods; see its events with kubectl describe".to_owned().into());
        }
        Ok(active)
    }

    fn by_pods(&self, metric: &Metric, goal: Goal, samples: &HashMap<String, Sample>) -> Result<Proposal, Failure> {
        let (resource, container) = match &metric.source {
            Source::Resource { name, container } => (name.as_str(), container.as_deref()),
            _ => ("", None),
        };
        let (active, is_relative) = (self.active()?, matches!(goal, Goal::Utilization(_)));
        if let Some(name) = container
            && !active.iter().any(|pod| pod.details.containers.iter().any(|one| one.0 == name))
        {
            return Err(active[0].lacks(name).into());
        }
        let [mut measured, mut unready, mut missing] = [Sums::default(); 3];
        for pod in active {
            let failure = |message| Failure { message, lacks_samples: false, is_foreign: pod.is_foreign };
            let requests = if is_relative { pod.request(resource, container).map_err(failure)?.into() } else { 0 };
            let idle = Sums { pods: 1, usage: 0, requests };
            match samples.get(&pod.info.name) {
                _ if pod.info.phase == Phase::Pending => unready = unready.plus(idle),
                None => missing = missing.plus(idle),
                Some(sample) if resource == "cpu" && self.is_initializing(pod, sample) => unready = unready.plus(idle),
                Some(sample) => measured = measured.plus(Sums { usage: sample.milli.into(), ..idle }),
            }
        }
        if measured.pods == 0 {
            let message = format!(
                "did not receive metrics for any ready pod ({} starting or not ready, {} without a recent sample); if \
                 this lasts, check the pods and their nodes",
                unready.pods, missing.pods
            );
            return Err(Failure { message, lacks_samples: true, is_foreign: false });
        }
        if is_relative && measured.requests <= 0 {
            return Err(format!("the requests for {resource} are zero; raise resources.requests.{resource}").into());
        }
        let ratio = measured.ratio(goal);
        // Pods without a value count as whatever speaks against the change.
        let all = if ratio > 1.0 { measured.plus(missing).plus(unready) } else { measured.plus(missing.busy(goal)) };
        let is_reversed = (all.ratio(goal) > 1.0) != (ratio > 1.0);
        let replicas = if is_reversed { self.current } else { self.resize(all.ratio(goal), all.pods) };
        let replicas = if ratio < 1.0 && missing.pods > 0 { replicas.min(self.current) } else { replicas };
        let average = measured.average();
        let average =
            if resource == "memory" { Quantity::from_bytes(average / 1000).to_string() } else { text(average) };
        let mut shown = json!({"averageValue": average});
        if is_relative {
            shown["averageUtilization"] = json!(measured.utilization());
        }
        Ok(Proposal { replicas, shown, is_partial: missing.pods > 0 })
    }

    /// Whether a CPU sample may show the start of a pod rather than its load.
    fn is_initializing(&self, pod: &Replica, sample: &Sample) -> bool {
        let Some(changed) = pod.details.readiness_changed else { return true };
        let (started, is_ready) = (pod.details.started.unwrap_or(pod.info.created), pod.info.ready_since.is_some());
        if self.now.duration_since(started).abs() < INITIALIZATION {
            !is_ready || sample.at.duration_since(changed) < sample.window
        } else {
            !is_ready && changed.duration_since(started) < INITIAL_READINESS
        }
    }

    /// For a value that the pods share.
    fn by_share(&self, total: i64, each: i64) -> Proposal {
        let needed = total as f64 / each as f64;
        // A custom resource may never report its replicas.
        let pods = if self.existing > 0 { self.existing } else { self.current };
        let without_surge = pods.min(self.current);
        let is_tolerated = without_surge > 0 && self.spec.tolerates(needed / without_surge as f64);
        let average = (total as f64 / pods.max(1) as f64).ceil() as i64;
        let replicas = if is_tolerated { without_surge } else { whole(needed) };
        Proposal { replicas, shown: json!({"averageValue": text(average)}), is_partial: false }
    }

    /// For a value that falls as ready pods are added.
    fn by_total(&self, total: i64, target: i64) -> Result<Proposal, Failure> {
        let ratio = total as f64 / target as f64;
        let replicas = if self.current == 0 {
            whole(ratio)
        } else {
            self.resize(ratio, self.active()?.iter().filter(|pod| pod.is_ready()).count() as i64)
        };
        Ok(Proposal { replicas, shown: json!({"value": text(total)}), is_partial: false })
    }

    /// The replicas that bring a ratio of usage to target, measured on `pods`, to one.
    ///
    /// A rollout runs more or fewer pods than `current`, and neither is demand: when scaling up, surplus pods do not
    /// count, and absent ones count as idle. Only the load of foreign pods can point against the ratio.
    fn resize(&self, ratio: f64, pods: i64) -> i64 {
        if self.spec.tolerates(ratio) {
            return self.current;
        }
        let foreign = self.pods.iter().filter(|pod| pod.is_foreign && pod.info.is_active()).count() as i64;
        if ratio < 1.0 {
            return whole(ratio * pods as f64).min(self.current + foreign);
        }
        let needed = ratio * pods.min(self.current + foreign) as f64;
        let is_tolerated = pods < self.current && self.spec.tolerates(needed / self.current as f64);
        if is_tolerated { self.current } else { whole(needed).max(self.current) }
    }
}
