//! The last log lines of a revision that was rolled back, which outlive its pods.
//!
//! They are in a record that the API does not serve, one for each Deployment. The record is cluster-scoped and in the
//! group `barque`, so that neither the journal nor the backup of a namespace has it. Readers must check that their
//! caller may get the `log` of each pod.

use jiff::Timestamp;
use objects::{Key, Kind, Object, log_text};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The resource of the records.
pub const RESOURCE: &str = "rollbacklogs.barque";
/// The most pods whose lines are kept.
pub const PODS_MAX: usize = 3;
/// The most bytes that are kept of one pod.
const BYTES_MAX: usize = 4096;
/// The most characters that are kept of one line.
const LINE_MAX: usize = 500;

/// The lines of a Deployment's last failed revision.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KeptLogs {
    pub replica_set_uid: String,
    pub revision: i64,
    pub pods: Vec<PodLog>,
}

/// The last lines of one container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodLog {
    pub pod: String,
    pub container: String,
    pub lines: Vec<String>,
}

#[derive(Deserialize)]
struct Record {
    spec: KeptLogs,
}

impl KeptLogs {
    /// The key of a Deployment's record.
    pub fn key(deployment: &Key) -> Key {
        Key::new(RESOURCE, "", &format!("{}/{}", deployment.namespace, deployment.name))
    }

    /// The key of the Deployment that a record belongs to.
    pub fn deployment_of(record: &Key) -> Option<Key> {
        let (namespace, name) = record.name.split_once('/')?;
        Some(Key::new("deployments.apps", namespace, name))
    }

    /// Decodes a record; `None` if it is damaged.
    pub fn read(record: &Object) -> Option<Self> {
        serde_json::from_slice::<Record>(&record.bytes()).ok().map(|record| record.spec)
    }

    /// Encodes the record of a Deployment.
    ///
    /// # Errors
    /// When the record is no valid object, which it always is.
    pub fn record(&self, deployment: &Key, now: Timestamp) -> Result<Object, objects::Error> {
        let kind = Kind::undeclared("barque", "v1", "RollbackLog", "rollbacklogs", false);
        let metadata = json!({
            "name": &*Self::key(deployment).name,
            "uid": format!("logs-{}", self.replica_set_uid),
            "creationTimestamp": objects::time::format(now),
        });
        Object::new(
            &kind,
            &json!({"apiVersion": "barque/v1", "kind": "RollbackLog", "metadata": metadata, "spec": self}),
        )
    }
}

impl PodLog {
    /// Keeps the end of a container's output as plain text, within the limits.
    pub fn new(pod: &str, container: &str, output: &str) -> Self {
        let mut lines = Vec::new();
        let mut bytes = 0;
        for line in log_text::plain(output).lines().rev() {
            let line: String = line.chars().take(LINE_MAX).collect();
            bytes += line.len() + 1;
            if bytes > BYTES_MAX {
                break;
            }
            lines.push(line);
        }
        lines.reverse();
        Self { pod: pod.to_owned(), container: container.to_owned(), lines }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_output_keeps_its_end_as_plain_text() {
        let output = format!("{}{}\n\x1b[31mfatal\x1b[0m\n", "early\n".repeat(5000), "é".repeat(9000));
        let lines = PodLog::new("p", "c", &output).lines;
        assert!(lines.iter().map(|line| line.len() + 1).sum::<usize>() <= BYTES_MAX);
        assert_eq!(lines[lines.len() - 3..], ["early".to_owned(), "é".repeat(LINE_MAX), "fatal".to_owned()]);
    }

    #[test]
    fn record_round_trips_and_names_its_deployment() {
        let deployment = Key::new("deployments.apps", "shop", "web.v2");
        let logs = KeptLogs { replica_set_uid: "u".into(), revision: 2, pods: vec![PodLog::new("p", "c", "a\nb")] };
        let record = logs.record(&deployment, Timestamp::UNIX_EPOCH).unwrap();
        assert_eq!(KeptLogs::read(&record), Some(logs));
        assert_eq!(KeptLogs::deployment_of(&KeptLogs::key(&deployment)), Some(deployment));
    }
}
