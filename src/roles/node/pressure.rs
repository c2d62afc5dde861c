//! The checks of the sections `eviction` and `imageCleanup` of a node's configuration.

use std::collections::BTreeMap;
use std::time::Duration;

use agent::{Amount, EvictionOptions, ImageCleanupOptions, Signal};
use configuration::{AmountFile, EvictionFile, ImageCleanupFile};

use crate::Error;

/// The options of eviction. Thresholds above the capacity of this machine are left to the agent, which reports them.
pub(crate) fn eviction(file: &EvictionFile) -> Result<EvictionOptions, Error> {
    let defaults = EvictionOptions::default();
    let mut soft = BTreeMap::new();
    for (name, amount) in &file.soft {
        let (signal, amount) = threshold("soft", name, amount)?;
        let delay = file.soft_delay_seconds.get(name).ok_or_else(|| {
            Error::invalid(format!("eviction.soft: {name} has no delay: add it to eviction.softDelaySeconds"))
        })?;
        soft.insert(signal, (amount, seconds(*delay)));
    }
    if let Some(name) = file.soft_delay_seconds.keys().find(|name| !file.soft.contains_key(*name)) {
        return Err(Error::invalid(format!(
            "eviction.softDelaySeconds: {name} has no soft threshold: add it to eviction.soft"
        )));
    }
    let section = |key: &str, amounts: &BTreeMap<String, AmountFile>| {
        amounts.iter().map(|(name, amount)| threshold(key, name, amount)).collect::<Result<BTreeMap<_, _>, Error>>()
    };
    Ok(EvictionOptions {
        hard: section("hard", &file.hard)?,
        soft,
        min_reclaim: section("minReclaim", &file.min_reclaim)?,
        pod_grace_max: file.pod_grace_seconds_max.map_or(defaults.pod_grace_max, seconds),
        transition: file.transition_seconds.map_or(defaults.transition, seconds),
    })
}

/// The options of the removal of images.
pub(crate) fn image_cleanup(file: &ImageCleanupFile) -> Result<ImageCleanupOptions, Error> {
    let defaults = ImageCleanupOptions::default();
    let high_percent = file.high_percent.unwrap_or(defaults.high_percent);
    let low_percent = file.low_percent.unwrap_or(defaults.low_percent.min(high_percent));
    if high_percent > 100 || low_percent > high_percent {
        return Err(Error::invalid(format!(
            "imageCleanup: lowPercent is {low_percent} and highPercent is {high_percent}: lowPercent must be at most \
             highPercent, and highPercent at most 100"
        )));
    }
    let min_age = file.min_age_seconds.map_or(defaults.min_age, seconds);
    Ok(ImageCleanupOptions { high_percent, low_percent, min_age })
}

fn threshold(section: &str, name: &str, amount: &AmountFile) -> Result<(Signal, Amount), Error> {
    let invalid = |reason: String| Error::invalid(format!("eviction.{section}: {name}: {reason}"));
    Ok((name.parse().map_err(invalid)?, amount.to_string().parse().map_err(invalid)?))
}

fn seconds(seconds: u32) -> Duration {
    Duration::from_secs(seconds.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    #[test]
    fn eviction_thresholds_are_parsed_and_errors_suggest_a_fix() {
        let file = json!({"hard": {"pid.available": 0}, "soft": {"nodefs.available": "15%"},
            "softDelaySeconds": {"nodefs.available": 60}, "minReclaim": {"memory.available": "1Ki"}});
        let expected = EvictionOptions {
            hard: [(Signal::Pids, Amount::Absolute(0))].into(),
            soft: [(Signal::NodeFs, (Amount::BasisPoints(1500), seconds(60)))].into(),
            min_reclaim: [(Signal::Memory, Amount::Absolute(1024))].into(),
            ..EvictionOptions::default()
        };
        assert_eq!(eviction(&from_value(file).unwrap()).unwrap(), expected);
        for (file, words) in [
            (json!({"hard": {"memory": "1Gi"}}), "eviction.hard: memory: unknown signal: use one of memory.available"),
            (json!({"hard": {"memory.available": "100%"}}), "100% can never be free"),
            (json!({"minReclaim": {"memory.available": "lots"}}), "such as 500Mi"),
            (json!({"hard": {"pid.available": -1}}), "invalid amount"),
            (json!({"soft": {"memory.available": "1Gi"}}), "add it to eviction.softDelaySeconds"),
            (json!({"softDelaySeconds": {"memory.available": 5}}), "add it to eviction.soft"),
        ] {
            let refusal = eviction(&from_value(file).unwrap()).unwrap_err().to_string();
            assert!(refusal.contains(words), "{refusal}");
        }
    }

    #[test]
    fn image_gc_low_threshold_cannot_exceed_the_high_threshold() {
        for (file, expected) in [
            (json!({}), Some((85, 80))),
            (json!({"highPercent": 70}), Some((70, 70))),
            (json!({"lowPercent": 90}), None),
            (json!({"highPercent": 101}), None),
        ] {
            let found = image_cleanup(&from_value(file).unwrap()).ok();
            assert_eq!(found.map(|it| (it.high_percent, it.low_percent)), expected);
        }
    }
}
