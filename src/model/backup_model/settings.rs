//! Where the store is, its key, and the settings that the cluster keeps about it.

use std::fmt;
use std::path::PathBuf;

use objects::{Key, Object};
use ring::hmac;
use serde::{Deserialize, Serialize};
use serde_json::json;
use url::Url;

use crate::credentials::Credentials;
use crate::{Owner, Ownership, Retention, Secret, Subject, Withdrawal};

/// The resource of [`Settings`].
pub const SETTINGS: &str = "backupstores.barque";

/// The address of a store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "camelCase")]
pub enum Location {
    /// A prefix in an S3 bucket.
    S3 {
        /// The server's URL.
        endpoint: String,
        /// The region for signatures.
        region: String,
        /// The bucket's name.
        bucket: String,
        /// The prefix, without slashes at its ends; may be empty.
        prefix: String,
    },
    /// A directory that every master has mounted.
    Directory {
        /// Its absolute path.
        path: PathBuf,
    },
    /// No store. A cluster without one needs [`Settings`] all the same once it restores from the store of another.
    Absent,
}

impl Location {
    /// Parses `s3://BUCKET/PREFIX` or an absolute path.
    ///
    /// # Errors
    /// With the flag to correct.
    pub fn parse(text: &str, endpoint: Option<&str>, region: Option<&str>) -> Result<Self, String> {
        let Some((_, rest)) = text.split_once("://").filter(|(scheme, _)| scheme.eq_ignore_ascii_case("s3")) else {
            return match text.strip_prefix("file://").unwrap_or(text) {
                path if !path.starts_with('/') => {
                    Err(format!("invalid store {text:?}: use s3://BUCKET/PREFIX, or the absolute path of a directory"))
                }
                _ if endpoint.or(region).is_some() => Err("--endpoint and --region apply only to s3:// stores".into()),
                path => Ok(Self::Directory { path: path.into() }),
            };
        };
        let rest = rest.trim_end_matches('/');
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
        if rest.split('/').any(|part| part.trim_matches('.').is_empty() || !part.chars().all(is_allowed)) {
            return Err(format!(
                "invalid store {text:?}: bucket and prefix may have letters, digits, '-', '_' and '.'"
            ));
        }
        let example = "a URL such as https://s3.eu-central-1.amazonaws.com, without a bucket or a password";
        let is_server = |url: &Url| {
            matches!(url.scheme(), "http" | "https") && url.as_str() == url.origin().ascii_serialization() + "/"
        };
        let url = endpoint.and_then(|endpoint| Url::parse(endpoint).ok()).filter(is_server);
        let url = url.ok_or_else(|| format!("--endpoint must be {example}"))?;
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        Ok(Self::S3 {
            endpoint: url.origin().ascii_serialization(),
            region: region.or(region_in_name(&url)).unwrap_or("us-east-1").to_owned(),
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
        })
    }

    /// Uses the region of a credentials file, unless the endpoint's name has one: the default region of a profile
    /// need not be that of the bucket.
    pub fn suggest_region(&mut self, suggested: String) {
        let Self::S3 { endpoint, region, .. } = self else { return };
        let url = Url::parse(endpoint).ok();
        let named = url.as_ref().and_then(region_in_name);
        if !named.is_some_and(looks_like_region) {
            *region = suggested;
        }
    }
}

/// The region in a name such as `s3.eu-central-1.amazonaws.com`.
fn region_in_name(endpoint: &Url) -> Option<&str> {
    match endpoint.host_str()?.split('.').collect::<Vec<_>>()[..] {
        ["s3", region, _, _] if region.contains('-') => Some(region),
        _ => None,
    }
}

/// Whether a part of a host name is like `eu-central-1`, `fr-par` or `us-east`, and unlike `my-company`.
fn looks_like_region(name: &str) -> bool {
    let has_direction = ["north", "south", "east", "west", "central"].iter().any(|direction| name.contains(direction));
    let is_abbreviated = name.split('-').all(|part| part.len() <= 3);
    has_direction || is_abbreviated || name.ends_with(|last: char| last.is_ascii_digit())
}

impl fmt::Display for Location {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::S3 { endpoint, bucket, prefix, .. } => write!(formatter, "s3://{bucket}/{prefix} at {endpoint}"),
            Self::Directory { path } => path.display().fmt(formatter),
            Self::Absent => Ok(()),
        }
    }
}

/// A store, and what is needed to connect to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destination {
    /// Its address.
    pub location: Location,
    /// For S3.
    pub credentials: Option<Credentials>,
    /// The CA certificates of its server (PEM), in place of the machine's.
    pub ca: Option<String>,
}

/// The key from which the password of each repository is derived.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupKey(Secret);

impl BackupKey {
    /// A key of these random bytes.
    pub fn new(random: [u8; 32]) -> Self {
        Self(Secret(hex(&random)))
    }

    /// The password of a subject's repositories. The manual derives it with `openssl`, so the formula is fixed.
    pub fn password(&self, subject: &Subject) -> Secret {
        Secret(self.derive(&subject.path()))
    }

    /// One of a subject's repositories.
    pub fn repository(&self, subject: &Subject, generation: u32) -> RepositoryRef {
        RepositoryRef { subject: subject.clone(), generation, password: self.password(subject) }
    }

    /// Identifies the key, and thus its store, without revealing it.
    pub fn id(&self) -> String {
        self.derive("id")[..16].to_owned()
    }

    fn derive(&self, purpose: &str) -> String {
        hex(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, self.0.0.as_bytes()), purpose.as_bytes()).as_ref())
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A repository and its password.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RepositoryRef {
    /// Whose backups it has.
    pub subject: Subject,
    /// Its generation.
    pub generation: u32,
    /// Its password.
    pub password: Secret,
}

impl RepositoryRef {
    /// Its directory in the store.
    pub fn path(&self) -> String {
        format!("{}/{}", self.subject.path(), self.generation)
    }
}

/// The content of a recovery file: all that a restore of the whole cluster needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// The version of this file's format.
    pub format: u32,
    /// The cluster's id, without its epoch.
    pub cluster: String,
    /// The store.
    pub store: Destination,
    /// The backup key.
    pub key: BackupKey,
}

impl Recovery {
    /// The format that this release writes.
    pub const FORMAT: u32 = 1;

    /// Parses a recovery file.
    ///
    /// # Errors
    /// With a message that quotes nothing of the file.
    pub fn parse(text: &str) -> Result<Self, String> {
        let recovery: Self = serde_json::from_str(text).map_err(|error| {
            format!("it is incomplete, or not a recovery file from `barque backup enable` (line {})", error.line())
        })?;
        if recovery.format > Self::FORMAT {
            return Err("a newer release has written it: use that release".into());
        }
        Ok(recovery)
    }
}

/// What an administrator can choose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Policy {
    /// Which backups are kept.
    pub retention: Retention,
    /// For how many days the backups of a deleted claim are kept.
    pub deleted_days: u16,
    /// The days between drills; 0 for none.
    pub drill_days: u16,
}

impl Default for Policy {
    fn default() -> Self {
        Self { retention: Retention::default(), deleted_days: 30, drill_days: 7 }
    }
}

/// The store, as the replicated state has it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Settings {
    /// [`BackupKey::id`].
    pub id: String,
    /// The store's address, for people; empty for [`Location::Absent`].
    pub location: String,
    /// The [`Recovery`], encrypted with a key that only masters have (base64). As a Secret, it would give the cluster's
    /// keys to everyone who may read all Secrets.
    pub sealed: String,
    /// Whether backups are enabled. Restores work regardless.
    pub enabled: bool,
    /// Whether the server enforces create-only uploads, so that nodes may get presigned URLs.
    pub conditional_writes: bool,
    /// The number of the last owner file that this cluster, or the one that it was restored from, has written.
    pub ownership: u64,
    /// Whether a site restore has yet to take the store over, with an owner file that makes the old site withdraw.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaces_owner: bool,
    /// The cluster that has taken the store over.
    pub superseded_by: Option<String>,
    /// Why this cluster announces no floating addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withdrawal: Option<Withdrawal>,
    /// Retention and drills.
    pub policy: Policy,
}

impl views::View for Settings {}

impl Settings {
    /// Their key in the state.
    pub fn key() -> Key {
        Key::new(SETTINGS, "", "default")
    }

    /// Their object.
    ///
    /// # Errors
    /// When it cannot be encoded.
    pub fn object(&self) -> Result<Object, objects::Error> {
        crate::unserved_object("BackupStore", &Self::key(), json!({}), json!(self))
    }

    /// Whether this cluster has a store of its own.
    pub fn has_store(&self) -> bool {
        !self.location.is_empty()
    }

    /// Whether this cluster writes to the store.
    pub fn is_active(&self) -> bool {
        self.enabled && self.superseded_by.is_none()
    }

    /// Records the owner that `cluster` has found in its store, and whether a [successor](Owner::is_successor_of) is
    /// among the owners. Only the news of a lost store starts a withdrawal, so `barque site resume` lasts.
    pub fn note_owner(&mut self, cluster: &str, owner: &Owner, has_successor: bool) {
        if owner.ownership(cluster, &self.id, self.ownership) == Ownership::Own {
            self.ownership = owner.number;
            self.replaces_owner = false;
            return;
        }
        if has_successor && self.superseded_by.is_none() {
            self.withdrawal = Some(Withdrawal::Successor(owner.cluster.clone()));
        }
        self.superseded_by = Some(owner.cluster.clone());
    }
}
