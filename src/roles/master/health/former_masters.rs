//! The API addresses that the cluster's masters had before a restore or rebuild.
//!
//! The new cluster has no other record of them. `barque status` asks there, because a former master that comes back, or
//! another restore of the same backup, accepts the same kubeconfigs.

use std::path::Path;
use std::time::Duration;

use identity::files;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

const FILE: &str = "former-masters.json";
/// How long the addresses are reported; later they are likely to belong to other machines.
const REPORTED_FOR: Duration = Duration::from_hours(24 * 30);

/// The addresses, and until when they are reported.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct FormerMasters {
    until: Timestamp,
    urls: Vec<String>,
}

impl FormerMasters {
    /// Writes the addresses into the folder of the master that the cluster continues with.
    pub fn record(dir: &Path, urls: Vec<String>, now: Timestamp) -> Result<(), identity::Error> {
        let former = Self { until: now.checked_add(REPORTED_FOR).unwrap_or(now), urls };
        files::write_private(&dir.join(FILE), &serde_json::to_vec(&former).unwrap_or_default())
    }

    /// Reads them; none if the file is missing or damaged.
    pub fn load(dir: &Path) -> Self {
        let text = files::read_private(&dir.join(FILE)).ok().flatten();
        text.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default()
    }

    /// The addresses to report at this time.
    pub fn urls(&self, now: Timestamp) -> Vec<String> {
        if now < self.until { self.urls.clone() } else { Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn former_masters_are_reported_for_a_limited_time() {
        let (dir, now) = (tempfile::tempdir().unwrap(), base::clock::now());
        assert!(FormerMasters::load(dir.path()).urls(now).is_empty());
        FormerMasters::record(dir.path(), vec!["https://a:1".into()], now).unwrap();
        let former = FormerMasters::load(dir.path());
        assert_eq!(former.urls(now), ["https://a:1"]);
        assert!(former.urls(now + REPORTED_FOR).is_empty());
    }
}
