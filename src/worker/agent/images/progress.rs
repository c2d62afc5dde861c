//! The progress of an image's pull, as one sentence.

use runtime::PullProgress;
use std::collections::HashMap;

/// The most layers of an image that are counted: container engines take no more than 127.
const LAYERS_MAX: usize = 256;

/// What has come of each layer, and its size, in bytes.
#[derive(Debug, Default)]
pub(crate) struct PullMeter {
    layers: HashMap<String, (u64, u64)>,
}

impl PullMeter {
    /// Counts a report.
    pub fn add(&mut self, report: PullProgress) {
        let (Some(layer), Some(current)) = (report.layer, report.current_bytes) else { return };
        // Layers are unpacked after they have come, which counts from zero again.
        if report.status != "Downloading" || self.layers.len() >= LAYERS_MAX && !self.layers.contains_key(&layer) {
            return;
        }
        let known = self.layers.entry(layer).or_default();
        *known = (known.0.max(current), known.1.max(report.total_bytes.unwrap_or(0)).max(current));
    }

    /// As `120 of 400 MiB`; `None` while nothing is known.
    pub fn text(&self) -> Option<String> {
        let mib = |of: fn(&(u64, u64)) -> u64| self.layers.values().map(of).sum::<u64>() >> 20;
        (!self.layers.is_empty()).then(|| format!("{} of {} MiB", mib(|it| it.0), mib(|it| it.1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pull_progress_sums_the_downloaded_bytes_of_all_layers() {
        let mut meter = PullMeter::default();
        assert_eq!(meter.text(), None);
        let report = |layer: &str, status: &str, current: u64| PullProgress {
            layer: Some(layer.into()),
            status: status.into(),
            current_bytes: Some(current << 20),
            total_bytes: Some(100 << 20),
        };
        meter.add(report("a", "Downloading", 10));
        meter.add(report("b", "Downloading", 100));
        meter.add(report("a", "Downloading", 20));
        meter.add(report("b", "Extracting", 1));
        assert_eq!(meter.text().unwrap(), "120 of 200 MiB");
    }
}
