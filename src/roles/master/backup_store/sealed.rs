//! Encryption of the store's credentials and key in the state.

use backup_model::{Recovery, Settings};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use identity::Seal;
use objects::Status;

const CONTEXT: &str = "backup-store";

/// The value of [`Settings::sealed`].
pub(crate) fn seal(seal: &Seal, recovery: &Recovery) -> Result<String, Status> {
    let plain = serde_json::to_vec(recovery).map_err(Status::internal)?;
    Ok(STANDARD.encode(seal.seal(CONTEXT, &plain).map_err(Status::internal)?))
}

/// The inverse of [`seal`].
pub(crate) fn open(seal: &Seal, settings: &Settings) -> Result<Recovery, Status> {
    let plain = STANDARD.decode(&settings.sealed).ok().and_then(|sealed| seal.open(CONTEXT, &sealed).ok());
    let recovery = plain.and_then(|plain| serde_json::from_slice(&plain).ok());
    recovery.ok_or_else(|| Status::unavailable("failed to decrypt the backup store's credentials on this master"))
}
