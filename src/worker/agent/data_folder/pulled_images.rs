//! Who may use the images on this node: an image that was pulled with a login is only for pods that have the same one.
//!
//! Otherwise a pod could name another team's private image that lies on its node, and get it without any login. Images
//! that nobody pulled since this record exists, such as those loaded by hand, are for all, as upstream
//! (`pkg/kubelet/images/pullmanager`).

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The most logins that are kept for an image. Pods with others pull it again, which costs a request.
const LOGINS_MAX: usize = 64;

/// The images that this node has pulled, by id.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct PulledImages(BTreeMap<String, PulledBy>);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct PulledBy {
    /// Whether it was pulled without a login.
    anyone: bool,
    /// Digests of the logins with which it was pulled.
    logins: BTreeSet<String>,
}

/// A pull with credentials whose image is not recorded yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PrivatePull {
    pub reference: String,
    /// The id of the image that had this name before.
    pub before: Option<String>,
}

impl PulledImages {
    /// Whether a pod needs a login for an image that is on this node.
    pub fn is_private(&self, id: &str) -> bool {
        self.0.get(id).is_some_and(|pulled| !pulled.anyone)
    }

    /// Whether a private image was pulled with one of these logins.
    pub fn was_pulled_with(&self, id: &str, logins: impl IntoIterator<Item = String>) -> bool {
        self.0.get(id).is_some_and(|pulled| logins.into_iter().any(|login| pulled.logins.contains(&login)))
    }

    /// Records a pull.
    pub fn record(&mut self, id: &str, login: Option<String>) {
        let pulled = self.0.entry(id.to_owned()).or_default();
        match login {
            None => *pulled = PulledBy { anyone: true, logins: BTreeSet::new() },
            Some(_) if pulled.anyone => {}
            Some(login) => {
                if pulled.logins.len() >= LOGINS_MAX {
                    pulled.logins.pop_first();
                }
                pulled.logins.insert(login);
            }
        }
    }

    /// Forgets the images that are not on this node.
    pub fn retain(&mut self, is_present: impl Fn(&str) -> bool) {
        self.0.retain(|id, _| is_present(id));
    }

    /// The ids of all images.
    pub fn ids(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_image_is_usable_only_with_credentials_that_pulled_it() {
        let mut images = PulledImages::default();
        let with = |login: &str| [login.to_owned()];
        assert!(!images.is_private("loaded by hand"));
        images.record("private", Some("a".into()));
        assert!(images.is_private("private"));
        assert!(images.was_pulled_with("private", with("a")) && !images.was_pulled_with("private", with("b")));
        images.record("private", Some("b".into()));
        assert!(images.was_pulled_with("private", with("b")));
        let saved = serde_json::to_string(&images).unwrap();
        assert_eq!(serde_json::from_str::<PulledImages>(&saved).unwrap(), images);
        images.record("private", None);
        assert!(!images.is_private("private"), "it has become public");
        images.retain(|_| false);
        assert_eq!(images.ids().count(), 0);
    }

    #[test]
    fn credentials_recorded_per_image_are_capped() {
        let mut images = PulledImages::default();
        for at in 0..1_000 {
            images.record("i", Some(at.to_string()));
        }
        assert!(images.0["i"].logins.len() <= LOGINS_MAX);
    }
}
