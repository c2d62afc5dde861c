//! Findings about the copies of volumes.

use crate::admin::status::finding::Finding;
use crate::admin::status::finding::Severity::{Critical, Info, Warning};
use crate::admin::status::observation::Observation;

const SEE_LIST: &str = "`barque volume list` shows the cause and the remedy.";
const PROTECT: &str = "Run `barque backup enable`, or `kubectl annotate pvc NAME volumes.barque/replicas=2`.";

pub fn find(seen: &Observation) -> Vec<Finding> {
    let Some(volumes) = &seen.cluster.volumes else { return Vec::new() };
    let protect = protection(seen);
    let kinds = [
        (&volumes.unavailable, Critical, "volume-unavailable", "No usable copy is left of", SEE_LIST),
        (&volumes.degraded, Warning, "volume-degraded", "Only one current copy is left of", SEE_LIST),
        (
            &volumes.unprotected,
            Info,
            "volume-unprotected",
            "There is only one copy, and no backup, of",
            protect.as_str(),
        ),
    ];
    let found = kinds.into_iter().filter_map(|(claims, severity, code, text, remedy)| {
        Some(severity.finding(code, format!("{text} {}.", claims.text()?), remedy))
    });
    found.collect()
}

/// The remedy for claims without a backup.
fn protection(seen: &Observation) -> String {
    let Some(store) = seen.cluster.backup_store.as_ref().filter(|store| store.enabled) else {
        return PROTECT.to_owned();
    };
    match store.first_backups.text() {
        Some(names) => format!("The first backup of {names} is running: `barque backup list` shows the progress."),
        None => {
            "Run `barque backup now pvc/NAME -n NAMESPACE`, or see in `barque backup list` why there is none.".into()
        }
    }
}
