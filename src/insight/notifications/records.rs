//! The two records in the replicated state, which the API does not serve: the settings, and the leader's [`Ledger`].
//!
//! The URLs are not in a Secret, which many controllers may read. They are encrypted with a [`Seal`], a key that only
//! masters have.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use identity::Seal;
use notification_model::{Channel, Format};
use objects::{Key, Kind, Object, Status};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use state::State;

use crate::schedule::Ledger;

/// A group without a dot cannot be that of a custom resource.
const RESOURCE: &str = "notifications.barque";
/// Binds the ciphertext to its purpose.
const SEAL_CONTEXT: &str = "notifications";

/// The settings from `barque notify enable`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Settings {
    /// Differs for each `barque notify enable`, so that a new receiver is told of the present problems.
    pub id: String,
    /// The id, with the epoch, of the cluster in which the command was run. A copy of that cluster has another one.
    pub cluster: String,
    pub format: Format,
    pub name: Option<String>,
    pub has_heartbeat: bool,
    /// The encrypted [`Channel`].
    sealed: String,
}

impl Settings {
    pub fn new(channel: &Channel, cluster: &str, seal: &Seal) -> Result<Self, Status> {
        Ok(Self {
            id: base::random::uid(),
            cluster: cluster.to_owned(),
            format: channel.format,
            name: channel.name.clone(),
            has_heartbeat: channel.heartbeat_url.is_some(),
            sealed: encrypt(channel, seal)?,
        })
    }

    pub fn read(state: &State) -> Option<Self> {
        read(state, &settings_key())
    }

    /// Decrypts the URLs.
    pub fn channel(&self, seal: &Seal) -> Result<Channel, String> {
        let decrypt = || {
            let plain = seal.open(SEAL_CONTEXT, &STANDARD.decode(&self.sealed).ok()?).ok()?;
            serde_json::from_slice(&plain).ok()
        };
        decrypt().ok_or_else(|| "failed to decrypt the URL; run `barque notify enable` again".to_owned())
    }
}

/// The key of the settings.
pub fn settings_key() -> Key {
    Key::new(RESOURCE, "", "settings")
}

pub fn ledger_key() -> Key {
    Key::new(RESOURCE, "", "ledger")
}

/// The leader's ledger; an empty one if the state has none of this owner.
pub fn read_ledger(state: &State, owner: &str) -> Ledger {
    let stored: Option<Ledger> = read(state, &ledger_key());
    stored.filter(|ledger| ledger.owner == owner).unwrap_or_else(|| Ledger::new(owner))
}

/// The failures in the leader's ledger.
#[derive(Clone, Default)]
pub struct Failures {
    owner: String,
    pub message: Option<String>,
    pub heartbeat: Option<String>,
}

/// The failures in the ledger of this owner. They are cached with the record, because every status has them.
pub fn failures(state: &State, owner: &str) -> Failures {
    let Some(record) = state.get(&ledger_key()) else { return Failures::default() };
    let failures = record.summary(|_| {
        let ledger: Ledger = read(state, &ledger_key()).unwrap_or_default();
        Failures { owner: ledger.owner, message: ledger.failure, heartbeat: ledger.heartbeat_failure }
    });
    if failures.owner == owner { Failures::clone(&failures) } else { Failures::default() }
}

/// The record of the settings with its URLs encrypted by `new`, for a replacement of the cluster's keys. Returns `None` if
/// there are no settings that `old` decrypts.
///
/// # Errors
/// 500 if the encryption fails.
pub fn resealed_settings(state: &State, old: &Seal, new: &Seal) -> Result<Option<Object>, Status> {
    let Some(mut settings) = Settings::read(state) else { return Ok(None) };
    let Ok(channel) = settings.channel(old) else { return Ok(None) };
    settings.sealed = encrypt(&channel, new)?;
    object(&settings_key(), &settings).map(Some)
}

/// Encodes a record.
pub fn object(key: &Key, spec: &impl Serialize) -> Result<Object, Status> {
    let kind = Kind::undeclared("barque", "v1", "Notifications", key.resource.plural(), false);
    let metadata = json!({"name": &*key.name, "uid": format!("notifications-{}", &*key.name)});
    let value = json!({"apiVersion": "barque/v1", "kind": "Notifications", "metadata": metadata, "spec": spec});
    Object::new(&kind, &value).map_err(Status::internal)
}

fn read<T: DeserializeOwned>(state: &State, key: &Key) -> Option<T> {
    let mut record = state.get(key)?.to_value().ok()?;
    serde_json::from_value(record["spec"].take()).ok()
}

fn encrypt(channel: &Channel, seal: &Seal) -> Result<String, Status> {
    let plain = serde_json::to_vec(channel).map_err(Status::internal)?;
    Ok(STANDARD.encode(seal.seal(SEAL_CONTEXT, &plain).map_err(Status::internal)?))
}
