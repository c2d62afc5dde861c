//! Which image a container gets: the real `resolve` and `after_start`, with a registry that moves tags, and comes and goes.
//!
//! The checks compare with what the registry and the administrator have done, not with the records.

use std::collections::{BTreeMap, BTreeSet};

use image_model::resolve::{Choice, Demand, Logins, resolve};
use image_model::starts::after_start;
use image_model::{Access, Digest, Image, Import, Origin, Owner, Reference, Usage};
use jiff::Timestamp;
use objects::Key;
use rand::RngExt;
use rand::rngs::SmallRng;

use super::{Bug, Checked};

pub(super) const ARCHITECTURE: &str = "amd64";
const LOGINS: [&str; 3] = ["ann", "bob", "eve"];

pub(super) fn image(content: &str) -> Image {
    Image { digest: Digest::of(content.as_bytes()), architecture: ARCHITECTURE.to_owned(), size_bytes: 0 }
}

#[derive(Debug, Default)]
pub(super) struct Starts {
    pub is_registry_down: bool,
    /// The image of each tag in the registry, with the only login that it accepts for a private one.
    tags: BTreeMap<Reference, (Image, Option<&'static str>)>,
    /// The logins that the registry has accepted for each private image.
    accepted: BTreeMap<Digest, BTreeSet<String>>,
    usages: BTreeMap<Key, Usage>,
    /// Starts whose reports have not arrived.
    reports: Vec<Usage>,
}

impl Starts {
    /// Moves a tag to a new image.
    pub fn push(&mut self, name: &Reference, random: &mut SmallRng) {
        let image = image(&random.random::<u64>().to_string());
        let login = LOGINS.get(random.random_range(0..=LOGINS.len())).copied();
        if login.is_some() {
            self.accepted.insert(image.digest.clone(), BTreeSet::new());
        }
        self.tags.insert(name.clone(), (image, login));
    }

    /// Lets any one of the reports arrive.
    pub fn deliver_report(&mut self, random: &mut SmallRng) {
        if self.reports.is_empty() {
            return;
        }
        let started = self.reports.swap_remove(random.random_range(0..self.reports.len()));
        let key = started.key();
        let usage = match self.usages.get(&key) {
            Some(recorded) => after_start(recorded, started),
            None => started,
        };
        self.usages.insert(key, usage);
    }

    /// Starts a container of a random pod.
    pub fn start(&mut self, attempt: &Attempt<'_>, random: &mut SmallRng) -> Checked {
        let namespace = ["red", "blue"][random.random_range(0..2)];
        let uid = random.random_range(0..3).to_string();
        let owner = Owner {
            api_version: "apps/v1".to_owned(),
            kind: "ReplicaSet".to_owned(),
            name: uid.clone(),
            uid,
            revision: String::new(),
        };
        let mut logins: Vec<String> = LOGINS.map(str::to_owned).into();
        logins.retain(|_| random.random_bool(0.5));
        let demand = Demand {
            namespace,
            owner: &owner,
            reference: attempt.name,
            architecture: ARCHITECTURE,
            always_pulls: random.random_bool(0.5),
            logins: Logins::Known(&logins),
        };
        let started = match resolve(&demand, attempt.import, self.usages.values()) {
            Choice::Imported(image) => Some(image),
            Choice::LastRun(usage) if self.is_registry_down => Some(usage.image),
            _ if self.is_registry_down => None,
            _ => self.pull(&demand, &logins, attempt),
        };
        let Some(Image { digest, .. }) = started else { return Ok(()) };
        if attempt.committed.is_some_and(|committed| *committed != digest) {
            return Err(format!("stale-image: a container of {} got {}", attempt.name, digest.short()));
        }
        if self.accepted.get(&digest).is_some_and(|accepted| !logins.iter().any(|login| accepted.contains(login))) {
            return Err(format!("private-image: a pod with the logins {logins:?} got {}", digest.short()));
        }
        Ok(())
    }

    fn pull(&mut self, demand: &Demand<'_>, logins: &[String], attempt: &Attempt<'_>) -> Option<Image> {
        let (image, required) = self.tags.get(demand.reference)?.clone();
        let mut access = Access::Public;
        if let Some(required) = required {
            let login = logins.iter().find(|login| *login == required)?;
            self.accepted.entry(image.digest.clone()).or_default().insert(login.clone());
            let reported =
                if attempt.bug == Some(Bug::UntriedLoginIsRecorded) { logins } else { std::slice::from_ref(login) };
            access = Access::Logins(reported.iter().cloned().collect());
        }
        self.reports.push(Usage {
            namespace: demand.namespace.to_owned(),
            owner: demand.owner.clone(),
            reference: demand.reference.clone(),
            image: image.clone(),
            origin: Origin::Registry { manifest: None, access },
            time: attempt.time,
        });
        Some(image)
    }
}

/// The start of a container.
pub(super) struct Attempt<'a> {
    pub name: &'a Reference,
    /// The import that the master reads.
    pub import: Option<&'a Import>,
    /// The image that the administrator has last imported under the name.
    pub committed: Option<&'a Digest>,
    pub time: Timestamp,
    pub bug: Option<Bug>,
}
