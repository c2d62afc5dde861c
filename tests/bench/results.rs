//! Measurements as data: one JSON file per benchmark, saved after every measurement, so that separate and interrupted
//! invocations add up to one report.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use harness::Error;
use harness::load::PERCENTILES;
use serde::{Deserialize, Serialize};

use crate::api::failed;
use crate::options::System;

/// The benchmarks that save results.
const BENCHMARKS: [&str; 8] =
    ["requests", "scheduling", "decision", "preemption", "operations", "scale", "cluster", "rollout"];

/// What was measured.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key {
    pub benchmark: String,
    pub case: String,
    /// Clients, pods or nodes, depending on the benchmark.
    pub size: usize,
    pub system: System,
}

impl Key {
    pub fn new(benchmark: &str, case: &str, size: usize, system: System) -> Self {
        Self { benchmark: benchmark.to_owned(), case: case.to_owned(), size, system }
    }
}

/// The values of each metric, one per run.
pub type Metrics = BTreeMap<String, Vec<f64>>;

/// All results.
pub type Data = BTreeMap<Key, Metrics>;

/// The results in a directory.
pub struct Results {
    pub folder: PathBuf,
    pub data: Data,
    /// The keys that this invocation has measured.
    pub measured: BTreeSet<Key>,
    append: bool,
}

impl Results {
    /// Reads earlier results. New runs replace those of the same key, unless `append` is set.
    pub fn open(folder: &Path, append: bool) -> Result<Self, Error> {
        std::fs::create_dir_all(folder).map_err(Error::system(format!("create {}", folder.display())))?;
        let mut data = Data::new();
        for benchmark in BENCHMARKS {
            let path = folder.join(format!("{benchmark}.json"));
            let text = match std::fs::read_to_string(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                text => text.map_err(Error::system(format!("read {}", path.display())))?,
            };
            let invalid = |error| Error::Aborted(format!("failed to parse {}: {error}", path.display()));
            data.extend(serde_json::from_str::<Vec<(Key, Metrics)>>(&text).map_err(invalid)?);
        }
        Ok(Self { folder: folder.to_owned(), data, measured: BTreeSet::new(), append })
    }

    /// Prints and saves the metrics of one run.
    pub fn record(&mut self, key: Key, metrics: &[(impl AsRef<str>, f64)]) -> Result<(), Error> {
        let shown: Vec<String> =
            metrics.iter().map(|(name, value)| format!("{}={}", name.as_ref(), number(*value))).collect();
        println!("= {} {} {} {}: {}", key.benchmark, key.case, key.size, key.system.name(), shown.join(" "));
        if self.measured.insert(key.clone()) && !self.append {
            self.data.remove(&key);
        }
        let saved = self.data.entry(key.clone()).or_default();
        // JSON has no infinity or NaN.
        for (name, value) in metrics.iter().filter(|(_, value)| value.is_finite()) {
            saved.entry(name.as_ref().to_owned()).or_default().push((value * 1_000.0).round() / 1_000.0);
        }
        let entries = self.data.iter().filter(|(other, _)| other.benchmark == key.benchmark);
        let lines = entries.map(|entry| serde_json::to_string(&entry)).collect::<Result<Vec<_>, _>>();
        let lines = lines.map_err(failed("serialize the results"))?;
        self.write(&format!("{}.json", key.benchmark), &format!("[\n{}\n]\n", lines.join(",\n")))
    }

    /// Writes a file in the directory.
    pub fn write(&self, name: &str, text: &str) -> Result<(), Error> {
        let path = self.folder.join(name);
        std::fs::write(&path, text).map_err(Error::system(format!("write {}", path.display())))
    }
}

/// The name of a latency percentile's metric.
pub fn percentile_name(percentile: f64) -> String {
    format!("p{percentile}")
}

/// A latency distribution as metrics, in milliseconds.
pub fn latencies(distribution: &[f64; PERCENTILES.len()]) -> impl Iterator<Item = (String, f64)> + use<> {
    PERCENTILES.map(percentile_name).into_iter().zip(*distribution)
}

/// The value of a metric over all runs: the median, except for counts of faults, where it is the worst run.
pub fn summary(metrics: &Metrics, name: &str) -> Option<f64> {
    let mut values = metrics.get(name)?.clone();
    values.sort_by(f64::total_cmp);
    let last = values.len().checked_sub(1)?;
    if matches!(name, "failed" | "not_ready" | "elections") {
        return Some(values[last]);
    }
    Some(f64::midpoint(values[last / 2], values[values.len() / 2]))
}

/// A number with about three significant digits and thousands separators.
pub fn number(value: f64) -> String {
    let sign = if value < 0.0 { "-" } else { "" };
    let value = value.abs();
    if value < 100.0 {
        let text = format!("{value:.*}", if value < 10.0 { 2 } else { 1 });
        return format!("{sign}{}", text.trim_end_matches('0').trim_end_matches('.'));
    }
    let mut text = format!("{value:.0}");
    for at in (1..text.len()).rev().skip(2).step_by(3) {
        text.insert(at, ',');
    }
    format!("{sign}{text}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_rounded_and_grouped() {
        let shown = [0.0, 0.256, 5.0, 10.0, 19.96, 100.0, 999.6, 50_000.0, 1_234_567.0, -2.5].map(number);
        assert_eq!(shown, ["0", "0.26", "5", "10", "20", "100", "1,000", "50,000", "1,234,567", "-2.5"]);
    }

    #[test]
    fn runs_are_summarized_by_their_median_and_faults_by_the_worst() {
        let metrics = Metrics::from([
            ("odd".to_owned(), vec![9.0, 1.0, 2.0]),
            ("even".to_owned(), vec![4.0, 1.0]),
            ("elections".to_owned(), vec![0.0, 1.0, 0.0]),
        ]);
        let summaries = ["odd", "even", "elections", "absent"].map(|name| summary(&metrics, name));
        assert_eq!(summaries, [Some(2.0), Some(2.5), Some(1.0), None]);
    }

    #[test]
    fn rerun_replaces_or_appends_only_to_the_results_it_measured() {
        let folder = tempfile::tempdir().unwrap();
        let key = |system| Key::new("scheduling", "plain", 5_000, system);
        let invoke = |append: bool, runs: &[(System, f64)]| {
            let mut results = Results::open(folder.path(), append).unwrap();
            for (system, rate) in runs {
                results.record(key(*system), &[("rate", *rate)]).unwrap();
            }
        };
        invoke(false, &[(System::Barque, 1.0), (System::Kubernetes, 2.0)]);
        invoke(false, &[(System::Barque, 3.0), (System::Barque, 4.0)]);
        invoke(true, &[(System::Barque, 5.0)]);
        let data = Results::open(folder.path(), false).unwrap().data;
        assert_eq!(data[&key(System::Barque)]["rate"], [3.0, 4.0, 5.0]);
        assert_eq!(data[&key(System::Kubernetes)]["rate"], [2.0]);
    }
}
