//! The values of metrics: from the leader's usage table, or from the resource, custom and external metrics APIs.

use std::collections::HashMap;

use base::percent::encode;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::autoscaling::v2::MetricIdentifier;
use objects::quantity::Quantity;
use objects::selector::Labels;
use objects::time;
use serde_json::{Value, json};
use state::State;
use store::usage::{ContainerUsage, UsageTable};

use super::proposal::{Reading, Sample};
use super::replicas::Replica;
use super::spec::Source;
use crate::workloads::scale::servers::Server;

/// Older values of a metrics API are not used. Cloud providers publish some metrics five minutes late.
const AGE_MAX: SignedDuration = SignedDuration::from_secs(600);

/// The server that has the values of a source; `None` for the usage table.
///
/// # Errors
/// What to install, or that the resource is not measured.
pub(super) fn server_of(state: &State, source: &Source) -> Result<Option<Server>, String> {
    let (group, versions) = match source {
        Source::Resource { name, .. } if name == "cpu" || name == "memory" => {
            return Ok(Server::find(state, "metrics.k8s.io", &["v1beta1", "v1"]));
        }
        Source::Resource { name, .. } => return Err(format!("the resource {name} is not measured; use cpu or memory")),
        Source::Pods(_) | Source::Object(..) => ("custom.metrics.k8s.io", &["v1beta2", "v1beta1"][..]),
        Source::External(_) => ("external.metrics.k8s.io", &["v1beta1"][..]),
    };
    let absent = || format!("no APIService serves {group}; install an adapter, such as prometheus-adapter or KEDA");
    Server::find(state, group, versions).map(Some).ok_or_else(absent)
}

/// The samples of a resource in the usage table.
pub(super) fn from_table(table: &UsageTable, source: &Source, namespace: &str, pods: &[Replica]) -> Reading {
    let Source::Resource { name, container } = source else { return Reading::PerPod(HashMap::new()) };
    let sample = |pod: &Replica| {
        let usage = table.pod(namespace, &pod.info.name).filter(|usage| usage.uid == pod.info.uid)?;
        let chosen = usage.containers.iter().filter(|one| container.as_ref().is_none_or(|name| one.name == *name));
        let amount = |one: &ContainerUsage| if name == "cpu" { one.cpu_nanocores } else { one.memory_bytes };
        let sum = chosen.map(amount).reduce(u64::saturating_add)?;
        // No container runs without memory: its node cannot measure it.
        let milli =
            if name == "cpu" { sum.div_ceil(1_000_000) } else { sum.checked_mul(1000).filter(|sum| *sum > 0)? };
        let window = SignedDuration::from_millis(i64::try_from(usage.window_ms).ok()?);
        let at = Timestamp::from_millisecond(usage.timestamp_ms).ok()?;
        Some((pod.info.name.clone(), Sample { milli: i64::try_from(milli).ok()?, at, window }))
    };
    Reading::PerPod(pods.iter().filter_map(sample).collect())
}

/// The path of a source's values, below the group and version of its server. `resource_of` gives the resource, as
/// `ingresses.networking.k8s.io`, of an `apiVersion` and a kind.
///
/// # Errors
/// For an invalid selector of the metric.
pub(super) fn path(
    source: &Source,
    namespace: &str,
    pods: &Labels,
    resource_of: impl Fn(&str, &str) -> String,
) -> Result<String, String> {
    let series = |metric: &MetricIdentifier| match &metric.selector {
        Some(selector) => Labels::from_value(&json!(selector))
            .map(|labels| labels.to_text())
            .map_err(|error| format!("the selector of the metric is invalid: {}", error.message)),
        None => Ok(String::new()),
    };
    let (path, objects, series) = match source {
        Source::Resource { .. } => ("pods".to_owned(), pods.to_text(), String::new()),
        Source::Pods(metric) => (format!("pods/*/{}", encode(&metric.name)), pods.to_text(), series(metric)?),
        Source::Object(metric, object) => {
            let resource = resource_of(object.api_version.as_deref().unwrap_or(""), &object.kind);
            // Always the autoscaler's own namespace, whatever the name.
            let described = if resource == "namespaces" {
                "metrics".to_owned()
            } else {
                format!("{}/{}", encode(&resource), encode(&object.name))
            };
            (format!("{described}/{}", encode(&metric.name)), String::new(), series(metric)?)
        }
        Source::External(metric) => (encode(&metric.name), series(metric)?, String::new()),
    };
    let given =
        [("labelSelector", objects), ("metricLabelSelector", series)].into_iter().filter(|one| !one.1.is_empty());
    let query: Vec<String> = given.map(|(name, text)| format!("{name}={}", encode(&text))).collect();
    Ok(format!("/namespaces/{namespace}/{path}{}{}", if query.is_empty() { "" } else { "?" }, query.join("&")))
}

/// Reads the response of a metrics API. A pod whose value is stale or absurd has no sample.
///
/// # Errors
/// When no value is usable, or a part of a total is not.
pub(super) fn from_response(source: &Source, response: &Value, now: Timestamp) -> Result<Reading, String> {
    let items = response["items"].as_array().filter(|items| !items.is_empty());
    let items =
        items.ok_or("the metrics API returned no values; check the metric's name and selector, and its server")?;
    let value = |item: &Value| {
        let at = measured_at(item, now)?;
        Ok::<_, String>(Sample { milli: milli(&item["value"])?, at, window: SignedDuration::ZERO })
    };
    match source {
        Source::Resource { name, container } => {
            per_pod(items, "metadata", |item| pod_usage(item, name, container.as_deref(), now))
        }
        Source::Pods(_) => per_pod(items, "describedObject", value),
        Source::Object(..) if items.len() > 1 => {
            Err(format!("the metrics API returned {} values for one object; narrow the metric's selector", items.len()))
        }
        Source::Object(..) | Source::External(_) => {
            let add =
                |sum: i64, item: &Value| sum.checked_add(value(item)?.milli).ok_or_else(|| absurd(&item["value"]));
            items.iter().try_fold(0, add).map(Reading::Total)
        }
    }
}

/// The samples of the items that have one, by the name in their field `about`.
fn per_pod(items: &[Value], about: &str, read: impl Fn(&Value) -> Result<Sample, String>) -> Result<Reading, String> {
    let (mut samples, mut fault) = (HashMap::new(), None);
    for item in items {
        match read(item) {
            Ok(sample) => samples.extend(item[about]["name"].as_str().map(|name| (name.to_owned(), sample))),
            Err(why) => fault = Some(why),
        }
    }
    match fault {
        Some(why) if samples.is_empty() => Err(why),
        _ => Ok(Reading::PerPod(samples)),
    }
}

/// The sample in a PodMetrics.
fn pod_usage(item: &Value, resource: &str, container: Option<&str>, now: Timestamp) -> Result<Sample, String> {
    let containers = item["containers"].as_array().into_iter().flatten();
    let chosen = containers.filter(|one| container.is_none_or(|name| one["name"] == name));
    let amounts: Vec<i64> = chosen.map(|one| milli(&one["usage"][resource])).collect::<Result<_, _>>()?;
    let absent = || {
        format!(
            "the metrics API has no usage of {}",
            container.map_or("any container".into(), |name| format!("container {name}"))
        )
    };
    let milli = amounts.into_iter().reduce(i64::saturating_add).ok_or_else(absent)?;
    let window = item["window"].as_str().and_then(|text| time::parse_duration(text).ok()).unwrap_or_default();
    Ok(Sample { milli, at: measured_at(item, now)?, window })
}

/// The timestamp of an item. Some adapters set none.
fn measured_at(item: &Value, now: Timestamp) -> Result<Timestamp, String> {
    let at = item["timestamp"].as_str().and_then(|text| time::parse(text).ok()).filter(|at| at.as_second() > 0);
    match at {
        Some(at) if now.duration_since(at) > AGE_MAX => Err(format!(
            "the metrics API returned a stale value, measured at {}; check its server and that server's source",
            time::format(at)
        )),
        _ => Ok(at.unwrap_or(now)),
    }
}

/// A quantity in thousandths. Adapters turn NaN and infinity into the extremes of an integer.
fn milli(amount: &Value) -> Result<i64, String> {
    let parsed = Some(amount).filter(|amount| !amount.is_null()).and_then(|amount| Quantity::from_value(amount).ok());
    parsed.map(Quantity::to_milli).filter(|milli| (0..i64::MAX).contains(milli)).ok_or_else(|| absurd(amount))
}

fn absurd(amount: &Value) -> String {
    let shown: String = amount.to_string().chars().take(40).collect();
    format!("the metrics API returned {shown}, which is negative, too large or not a number; check the metric's query")
}
