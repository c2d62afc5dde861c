//! The spec of a HorizontalPodAutoscaler, as decisions read it.

use std::time::Duration;

use k8s_openapi::api::autoscaling::v2::{
    CrossVersionObjectReference, HPAScalingRules, HorizontalPodAutoscalerSpec, MetricIdentifier, MetricSpec,
    MetricTarget,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as QuantityText;
use objects::quantity::Quantity;
use serde_json::{Value, json};

/// The interval of upstream's evaluations, to which its limits without `behavior` refer.
pub(super) const ROUND: Duration = Duration::from_secs(15);
const DEFAULT_TOLERANCE: f64 = 0.1;
const DEFAULT_DOWN_WINDOW: Duration = Duration::from_secs(300);

/// A spec with all defaults.
#[derive(Debug)]
pub(super) struct Spec {
    pub min: i64,
    pub max: i64,
    pub metrics: Vec<Metric>,
    pub up: Rules,
    pub down: Rules,
}

/// How replicas may change in one direction.
#[derive(Debug)]
pub(super) struct Rules {
    pub tolerance: f64,
    /// The stabilization window.
    pub window: Duration,
    pub select: Select,
    /// Each with its period. Without any there is no limit.
    pub policies: Vec<(Step, Duration)>,
}

/// Which policy applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Select {
    LargestChange,
    SmallestChange,
    Disabled,
}

/// The largest change within a period.
#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    Pods(i64),
    Percent(i64),
    /// To twice as many replicas, or to four: the limit without `behavior`.
    Double,
}

/// One entry of `spec.metrics`.
#[derive(Debug)]
pub(super) struct Metric {
    pub source: Source,
    /// `None` for a target that only earlier releases accepted.
    pub goal: Option<Goal>,
}

/// What is measured.
#[derive(Debug)]
pub(super) enum Source {
    /// CPU or memory of each pod, or of one of its containers.
    Resource {
        name: String,
        container: Option<String>,
    },
    Pods(MetricIdentifier),
    Object(MetricIdentifier, CrossVersionObjectReference),
    External(MetricIdentifier),
}

/// The target of a metric; always positive. Values are in thousandths.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    /// Percent of the requests.
    Utilization(i64),
    /// A value for each pod.
    Average(i64),
    Total(i64),
}

impl Spec {
    pub fn of(spec: &HorizontalPodAutoscalerSpec) -> Self {
        let behavior = spec.behavior.as_ref();
        let up = behavior.and_then(|behavior| behavior.scale_up.as_ref());
        let down = behavior.and_then(|behavior| behavior.scale_down.as_ref());
        Self {
            min: spec.min_replicas.unwrap_or(1).into(),
            max: spec.max_replicas.into(),
            metrics: spec.metrics.iter().flatten().filter_map(Metric::of).collect(),
            up: Rules::of(up, Duration::ZERO, vec![(Step::Double, ROUND)]),
            down: Rules::of(down, DEFAULT_DOWN_WINDOW, Vec::new()),
        }
    }

    /// Whether a ratio of usage to target is too close to one to act on.
    pub fn tolerates(&self, ratio: f64) -> bool {
        (1.0 - self.down.tolerance..=1.0 + self.up.tolerance).contains(&ratio)
    }
}

impl Rules {
    fn of(given: Option<&HPAScalingRules>, window: Duration, policies: Vec<(Step, Duration)>) -> Self {
        let defaults = Self { tolerance: DEFAULT_TOLERANCE, window, select: Select::LargestChange, policies };
        let Some(given) = given else { return defaults };
        let seconds = |number: i32| Duration::from_secs(u64::try_from(number).unwrap_or(0));
        let policies = given.policies.iter().flatten().map(|policy| {
            let value = i64::from(policy.value);
            let step = if policy.type_ == "Pods" { Step::Pods(value) } else { Step::Percent(value) };
            (step, seconds(policy.period_seconds))
        });
        Self {
            tolerance: quantity(given.tolerance.as_ref()).map_or(defaults.tolerance, |amount| amount.to_f64().max(0.0)),
            window: given.stabilization_window_seconds.map_or(defaults.window, seconds),
            select: match given.select_policy.as_deref() {
                Some("Min") => Select::SmallestChange,
                Some("Disabled") => Select::Disabled,
                _ => Select::LargestChange,
            },
            policies: policies.collect(),
        }
    }
}

fn quantity(text: Option<&QuantityText>) -> Option<Quantity> {
    text?.0.parse().ok()
}

impl Metric {
    /// `None` without the source that its type names, which validation refuses.
    fn of(metric: &MetricSpec) -> Option<Self> {
        let (source, target) = match metric.type_.as_str() {
            "Resource" => {
                let given = metric.resource.as_ref()?;
                (Source::Resource { name: given.name.clone(), container: None }, &given.target)
            }
            "ContainerResource" => {
                let given = metric.container_resource.as_ref()?;
                (Source::Resource { name: given.name.clone(), container: Some(given.container.clone()) }, &given.target)
            }
            "Pods" => metric.pods.as_ref().map(|given| (Source::Pods(given.metric.clone()), &given.target))?,
            "Object" => {
                let given = metric.object.as_ref()?;
                (Source::Object(given.metric.clone(), given.described_object.clone()), &given.target)
            }
            _ => metric.external.as_ref().map(|given| (Source::External(given.metric.clone()), &given.target))?,
        };
        Some(Self { goal: Goal::of(&source, target), source })
    }

    /// Whether it is measured on the target's pods, so that it has no value without them.
    pub fn is_per_pod(&self) -> bool {
        matches!(self.source, Source::Resource { .. } | Source::Pods(_))
    }

    /// Its `type`, and the field for that type.
    fn names(&self) -> (&'static str, &'static str) {
        match &self.source {
            Source::Resource { container: None, .. } => ("Resource", "resource"),
            Source::Resource { .. } => ("ContainerResource", "containerResource"),
            Source::Pods(_) => ("Pods", "pods"),
            Source::Object(..) => ("Object", "object"),
            Source::External(_) => ("External", "external"),
        }
    }

    /// The reason of the condition and the event about its failure.
    pub fn failure_reason(&self) -> String {
        format!("FailedGet{}Metric", self.names().0)
    }

    /// Its name in conditions and events.
    pub fn description(&self) -> String {
        match &self.source {
            Source::Resource { name, container } => {
                let scope = if container.is_some() { "container resource" } else { "resource" };
                let is_relative = matches!(self.goal, Some(Goal::Utilization(_)));
                format!("{name} {scope}{}", if is_relative { " utilization (percentage of request)" } else { "" })
            }
            Source::Pods(metric) => format!("pods metric {}", metric.name),
            Source::Object(metric, object) => format!("{} metric {}", object.kind, metric.name),
            Source::External(metric) => format!("external metric {}", metric.name),
        }
    }

    /// Its entry in `status.currentMetrics`.
    pub fn status(&self, current: &Value) -> Value {
        let mut source = match &self.source {
            Source::Resource { name, container: None } => json!({"name": name}),
            Source::Resource { name, container } => json!({"name": name, "container": container}),
            Source::Pods(metric) | Source::External(metric) => json!({"metric": metric}),
            Source::Object(metric, object) => json!({"metric": metric, "describedObject": object}),
        };
        source["current"] = current.clone();
        let (kind, field) = self.names();
        json!({"type": kind, field: source})
    }
}

impl Goal {
    /// As upstream, the fields that are set decide; `type` only does where two may be set.
    fn of(source: &Source, target: &MetricTarget) -> Option<Self> {
        let positive = |text| quantity(text).map(Quantity::to_milli).filter(|milli| *milli > 0);
        let average = positive(target.average_value.as_ref()).map(Self::Average);
        let total = positive(target.value.as_ref()).map(Self::Total);
        let percent = target.average_utilization.filter(|percent| *percent > 0);
        match source {
            Source::Resource { .. } => average.or(percent.map(|percent| Self::Utilization(percent.into()))),
            Source::Pods(_) => average,
            Source::Object(..) if target.type_ == "Value" => total.or(average),
            Source::Object(..) | Source::External(_) => average.or(total),
        }
    }
}
