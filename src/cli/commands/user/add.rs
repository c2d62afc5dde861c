//! `barque user add` and `barque user renew`: the checks that precede a new kubeconfig.
//!
//! `add` must not hand an existing user's name to another person by mistake. `renew` is routine, and may run in a script,
//! so it must not give access back to a user whose credentials were revoked.
//!
//! A `Grant` is a ClusterRole with the namespaces in which it applies. The *inventory* is a master's list of all known
//! credentials and revocations. `Issuer` is the administrator's connection, which has the certificate signed and writes
//! the kubeconfig. `quorum::guard` runs a request, and gives up early if the masters have no Raft quorum.

use access_model::Revocation;
use access_model::api::{Inventory, Kind};
use explain::text::{counted, printable};
use jiff::Timestamp;

use super::issue::{Issuer, RoleChange};
use super::roles::{self, Grant, UserBindings};
use crate::Error;
use crate::access::inventory::{self, revocation_of};
use crate::access::request;
use crate::admin::quorum;
use crate::args::{UserAddArgs, UserRenewArgs};

/// `barque user add`.
pub async fn add(args: UserAddArgs) -> Result<(), Error> {
    let issuer = Issuer::connect(args.issue)?;
    let client = &issuer.client;
    let user = &args.user;
    let grant = Grant { role: args.role, namespaces: args.namespace };
    quorum::guard(client, roles::check_exists(client, &grant)).await?;

    let bindings = quorum::guard(client, UserBindings::read(client, user)).await?;
    // Without the inventory, as before an upgrade is finished, only the bindings show that a user exists.
    let inventory = inventory::fetch_if_available(client).await?.unwrap_or_default();
    if !args.replace {
        check_is_new(user, bindings.grant(), &inventory)?;
    }

    // Adding a revoked user lets that user back in. `renew` recognizes this by a time of adding (`added_at`) that is
    // after the revocation, so the earlier time is cleared here, and `issue` sets a new one.
    let revocation = revocation_of(user, &inventory);
    if revocation.is_some_and(|revocation| is_revoked_since_added(revocation, bindings.added_at)) {
        quorum::guard(client, roles::reset_added_at(client, user)).await?;
    }
    // Writes the kubeconfig, and replaces the user's role bindings with those for `grant`.
    issuer.issue(user, &grant, RoleChange::Replace).await?;

    if let Some(revocation) = revocation {
        eprintln!("User {user} {}. The credentials from before then stay revoked.", describe(revocation));
    }
    Ok(())
}

/// `barque user renew`.
pub async fn renew(args: UserRenewArgs) -> Result<(), Error> {
    let issuer = Issuer::connect(args.issue)?;
    let client = &issuer.client;
    let user = &args.user;

    let bindings = quorum::guard(client, UserBindings::read(client, user)).await?;
    let Some(grant) = bindings.grant() else {
        return Err(Error::Access(format!(
            "user {user} has no role from `barque user add`, so there is nothing to renew. Check the name with \
             `barque user list`"
        )));
    };

    match inventory::fetch(client).await {
        Ok(inventory) => check_is_not_revoked(user, &grant, bindings.added_at, &inventory)?,
        // A cluster that is too old for the inventory has no revocations either. Any other failure may hide one.
        Err(error) if inventory::needs_upgrade(&error) => {}
        Err(error) => return Err(error),
    }

    quorum::guard(client, roles::check_exists(client, &grant)).await?;
    issuer.issue(user, &grant, RoleChange::Keep).await
}

/// Fails if the name has a role from an earlier `add`, or valid credentials.
fn check_is_new(user: &str, grant: Option<Grant>, inventory: &Inventory) -> Result<(), Error> {
    if let Some(grant) = grant {
        return Err(Error::Access(format!(
            "user {user} exists, with the role {grant}. To replace the role, add --replace. For a new kubeconfig with the \
             same role, run `barque user renew {user}`"
        )));
    }
    let valid = inventory.credentials.iter().filter(|credential| credential.user == user).count();
    if valid > 0 {
        return Err(Error::Access(format!(
            "user {user} exists, with {} that would get this role too. If that is the same person, add --replace; \
             otherwise choose another name",
            counted(valid, "valid credential")
        )));
    }
    Ok(())
}

/// Fails if all credentials of the user were revoked, and no administrator has let the user back in since.
fn check_is_not_revoked(
    user: &str,
    grant: &Grant,
    added_at: Option<Timestamp>,
    inventory: &Inventory,
) -> Result<(), Error> {
    let Some(revocation) = revocation_of(user, inventory) else { return Ok(()) };
    // The inventory has only valid certificates, so these are newer than the revocation.
    let mut certificates = inventory.credentials.iter().filter(|credential| credential.kind == Kind::Certificate);
    let has_newer_certificate = certificates.any(|certificate| certificate.user == user);
    if has_newer_certificate || !is_revoked_since_added(revocation, added_at) {
        return Ok(());
    }
    Err(Error::Access(format!(
        "user {user} {}, and is not renewed. To give the access back, run `barque user add {user} {} --replace`",
        describe(revocation),
        grant.flags()
    )))
}

/// Whether the revocation came after the last `add`. An unknown time of that `add` counts as before the revocation.
fn is_revoked_since_added(revocation: &Revocation, added_at: Option<Timestamp>) -> bool {
    added_at.is_none_or(|added_at| revocation.covers(added_at))
}

fn describe(revocation: &Revocation) -> String {
    format!("was revoked by {} on {} UTC", printable(&revocation.by), request::minute(revocation.at))
}

#[cfg(test)]
mod tests {
    use access_model::api::Credential;

    use super::*;

    fn grant() -> Grant {
        Grant { role: "edit".into(), namespaces: vec!["shop".into(), "blog".into()] }
    }

    fn second(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn name_with_a_role_or_a_valid_credential_is_not_new() {
        let credentials = vec![Credential::new("alice", Kind::Certificate, "1")];
        let inventory = Inventory { credentials, ..Inventory::default() };
        let refusal = |user, grant| check_is_new(user, grant, &inventory).unwrap_err().to_string();
        assert!(refusal("bob", Some(grant())).contains("`barque user renew bob`"));
        assert!(refusal("alice", None).contains("1 valid credential that would get this role"));
        assert!(check_is_new("bob", None, &inventory).is_ok());
    }

    #[test]
    fn revoked_user_is_renewed_only_after_a_later_add_or_certificate() {
        let revocation = Revocation { user: "alice".into(), at: second(100), ..Revocation::default() };
        let mut inventory = Inventory { revocations: vec![revocation], ..Inventory::default() };
        let check = |added_at, inventory: &Inventory| check_is_not_revoked("alice", &grant(), added_at, inventory);

        for added_at in [None, Some(second(99)), Some(second(100))] {
            let refusal = check(added_at, &inventory).unwrap_err().to_string();
            assert!(
                refusal.contains("`barque user add alice --role edit --namespace shop,blog --replace`"),
                "{refusal}"
            );
        }
        assert!(check(Some(second(101)), &inventory).is_ok(), "added again, and expired since");

        inventory.credentials.push(Credential::new("alice", Kind::Session, "1"));
        assert!(check(Some(second(99)), &inventory).is_err(), "no administrator has issued a session");
        inventory.credentials.push(Credential::new("alice", Kind::Certificate, "2"));
        assert!(check(Some(second(99)), &inventory).is_ok());
    }

    #[test]
    fn revocation_of_one_certificate_does_not_stop_a_renewal() {
        let revocation = Revocation { user: "alice".into(), serial: Some("4b".into()), ..Revocation::default() };
        let inventory = Inventory { revocations: vec![revocation], ..Inventory::default() };
        assert!(check_is_not_revoked("alice", &grant(), None, &inventory).is_ok());
    }
}
