//! Fetches and searches the *inventory*: a master's list of all known credentials, roles and revocations.

use access_model::Revocation;
use access_model::api::{ACCESS, Inventory};
use client::Client;

use super::request;
use crate::Error;

/// Fetches the inventory.
pub async fn fetch(client: &Client) -> Result<Inventory, Error> {
    request::get(client, ACCESS).await
}

/// Returns whether [`fetch`] has failed because the master or the cluster is too old to have an inventory.
/// The messages for both cases tell the user to finish the upgrade, and are recognized by that advice.
pub fn needs_upgrade(error: &Error) -> bool {
    matches!(error, Error::Access(reason) if reason.contains("`barque upgrade finish`"))
}

/// Fetches the inventory for a command that also works without it, such as a revocation. Returns `None` if the master
/// refuses, as when the cluster is too old or the caller may not read the inventory.
pub async fn fetch_if_available(client: &Client) -> Result<Option<Inventory>, Error> {
    match fetch(client).await {
        Ok(inventory) => Ok(Some(inventory)),
        // Both arms are refusals by the master. An error has a `code` if the master has answered with an HTTP status.
        Err(Error::Access(_)) => Ok(None),
        Err(Error::Client(error)) if error.code().is_some() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the revocation of all credentials of a user. Unlike that of one certificate, it has no serial number.
pub fn revocation_of<'a>(user: &str, inventory: &'a Inventory) -> Option<&'a Revocation> {
    inventory.revocations.iter().find(|revocation| revocation.user == user && revocation.serial.is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_answer_is_not_taken_for_a_cluster_without_revocations() {
        let failure = |reason: &str| Error::Access(reason.into());
        assert!(needs_upgrade(&failure(request::TOO_OLD)));
        assert!(!needs_upgrade(&failure("the master's answer is invalid: upgrade barque")));
    }
}
