//! Revocations, and the part of them that agents enforce.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::certificate::Certificate;
use crate::record::{Record, digest};

/// The revocation of one certificate, or of all credentials that a user has got so far.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Revocation {
    /// Whose credentials.
    pub user: String,
    /// The serial number, if only one certificate is revoked.
    pub serial: Option<String>,
    /// When it was made.
    pub at: Timestamp,
    /// Who made it.
    pub by: String,
    /// Whether a node has left in an orderly way, and is not distrusted.
    pub is_departure: bool,
    /// When the last credential that it covers has expired.
    pub expires: Timestamp,
}

impl Revocation {
    /// How the names of the records of nodes begin.
    pub const NODE_PREFIX: &str = "node.";

    /// The name of the record for a user, or for one certificate of that user.
    pub fn name_of(user: &str, serial: Option<&str>) -> String {
        let prefix = if user.starts_with("system:node:") { Self::NODE_PREFIX } else { "user." };
        match serial {
            Some(serial) => [prefix, "serial-", serial].concat(),
            None => [prefix, &digest(user)].concat(),
        }
    }

    /// Whether a revocation of a user covers a credential with this time of issue. Those times are whole seconds.
    pub fn covers(&self, issued: Timestamp) -> bool {
        issued <= self.at
    }
}

impl Record for Revocation {
    const RESOURCE: &'static str = "revocations.barque";

    fn name(&self) -> String {
        Self::name_of(&self.user, self.serial.as_deref())
    }

    fn user(&self) -> Option<&str> {
        Some(&self.user)
    }

    fn expires(&self) -> Option<Timestamp> {
        Some(self.expires)
    }
}

/// The masters and nodes that may no longer call agents.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberRevocations {
    /// A hash of the rest, which heartbeats carry; empty if nothing is revoked.
    pub version: String,
    /// The user names of removed masters.
    masters: BTreeSet<String>,
    /// The times of revocation, by user name.
    nodes: BTreeMap<String, Timestamp>,
    serials: BTreeSet<String>,
}

impl MemberRevocations {
    /// The field of heartbeats with the version, and of their responses with a newer list.
    pub const HEARTBEAT_FIELD: &str = "revocations";

    /// From the user names of removed masters, and the revocations of nodes.
    pub fn new(masters: BTreeSet<String>, nodes: impl IntoIterator<Item = Revocation>) -> Self {
        let mut list = Self { masters, ..Self::default() };
        for Revocation { user, serial, at, .. } in nodes {
            match serial {
                Some(serial) => list.serials.extend([serial]),
                None => list.nodes.extend([(user, at)]),
            }
        }
        if list != Self::default() {
            list.version = digest(&serde_json::json!(list).to_string());
        }
        list
    }

    /// Whether a certificate is revoked.
    pub fn covers(&self, Certificate { serial, user, issued, .. }: &Certificate) -> bool {
        self.masters.contains(user)
            || self.serials.contains(serial)
            || self.nodes.get(user).is_some_and(|at| issued <= at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_list_covers_removed_masters_older_certificates_and_serial_numbers() {
        let at = Timestamp::from_millisecond(100_500).unwrap();
        let revocation = |user: &str, serial: Option<&str>| Revocation {
            user: user.into(),
            serial: serial.map(Into::into),
            at,
            ..Revocation::default()
        };
        let nodes = [revocation("system:node:a", None), revocation("system:node:b", Some("4b"))];
        let list = MemberRevocations::new(["master:7".to_owned()].into(), nodes.clone());
        for (user, serial, second, is_revoked) in [
            ("master:7", "41", 200, true),
            ("master:8", "41", 1, false),
            ("system:node:a", "41", 100, true),
            ("system:node:a", "41", 101, false),
            ("system:node:b", "41", 1, false),
            ("system:node:b", "4b", 200, true),
        ] {
            let issued = Timestamp::from_second(second).unwrap();
            let certificate = Certificate { user: user.into(), serial: serial.into(), issued, ..Default::default() };
            assert_eq!(list.covers(&certificate), is_revoked, "{certificate:?}");
        }
        assert_ne!(list.version, MemberRevocations::new(BTreeSet::new(), nodes).version);
        assert_eq!(MemberRevocations::new(BTreeSet::new(), []), MemberRevocations::default());
    }
}
