//! The answer to `barque revoke`.

use std::time::Duration;

use access_model::api::{Revoke, Revoked, Target};
use access_model::{Certificate, KnownCertificate, Revocation, Session};
use identity::lifetimes::LEAF_LIFE;
use identity::names;
use jiff::Timestamp;
use objects::Status;
use registry::access::{Proof, inventory, records, revocation_of};
use state::{Change, State};

use super::request::{authorize_path, commit, conflict, latest};
use crate::context::{RequestContext, for_log};

const NAME_BYTES_MAX: usize = 1024;
/// The shortest beginning of an ID that selects a credential.
const ID_DIGITS_MIN: usize = 8;
/// How long a revocation outlasts the certificates that it covers, for clocks that are behind.
const MARGIN: Duration = Duration::from_hours(48);

/// A target, as found in the state.
enum Found {
    User(String),
    Certificate(Certificate),
    Session(std::sync::Arc<Session>),
}

impl Found {
    fn user(&self) -> &str {
        match self {
            Self::User(user) | Self::Certificate(Certificate { user, .. }) => user,
            Self::Session(session) => &session.user,
        }
    }

    fn id(&self) -> Option<&str> {
        match self {
            Self::User(_) => None,
            Self::Certificate(certificate) => Some(&certificate.serial),
            Self::Session(session) => Some(&session.id),
        }
    }

    fn covers(&self, proof: &Proof) -> bool {
        self.user() == proof.user() && self.id().is_none_or(|id| proof.depends_on(id))
    }
}

pub async fn revoke(context: &RequestContext, request: Revoke) -> Result<Revoked, Status> {
    let (Revoke { target, force, is_departure }, api, caller) = (request, &context.api, &context.caller);
    // For `barque leave`.
    if caller.node().is_none() || target != Target::User(caller.user.clone()) {
        authorize_path(context).await?;
    }
    let (state, issuers) = (latest(api).await?, api.cluster.client_issuers());
    // A node must not turn its revocation into a departure through a master that lags.
    context.check_credential()?;
    let found = find(&state, target, &issuers)?;
    let (user, id, now) = (found.user().to_owned(), found.id(), base::clock::now());
    if id.is_none() {
        check_revocable(&user)?;
    }
    if !force && context.proof.as_ref().is_some_and(|proof| found.covers(proof)) {
        return Err(conflict(
            "this would revoke your own credential: add --force. Root on a master can issue another with `barque \
             kubeconfig --install`",
        ));
    }
    let mut credentials = inventory::credentials(&state, Some(&user), &issuers, now);
    credentials.retain(|credential| id.is_none_or(|id| credential.id == id));
    // Certificates that were signed by hand may live longer than ours.
    let known = records::of_user::<KnownCertificate>(&state, &user);
    let last_expiry = known.iter().map(|known| known.certificate.expires).fold(now + LEAF_LIFE, Ord::max);
    let revocation = |at, last_expiry: Timestamp| Revocation {
        user: user.clone(),
        serial: id.map(str::to_owned),
        at,
        by: context.impersonated_by.as_ref().unwrap_or(&caller.user).clone(),
        is_departure,
        expires: last_expiry.checked_add(MARGIN).unwrap_or(last_expiry),
    };
    let change = match &found {
        Found::User(_) => {
            let mut next = revocation(now, last_expiry);
            if let Some(former) = revocation_of(&state, &user) {
                let log_time = Timestamp::from_millisecond(state.time_ms().cast_signed()).unwrap_or_default();
                next.at = time_of_repeat(former.at, now, log_time);
                next.expires = next.expires.max(former.expires);
            }
            records::put(&next)?
        }
        Found::Certificate(certificate) => {
            // If this clock is ahead, the certificate may still have all of its life.
            let latest = now.checked_add(certificate.expires.duration_since(certificate.issued)).unwrap_or(now);
            records::put(&revocation(now, certificate.expires.max(latest)))?
        }
        Found::Session(session) => Change::Delete { key: records::key::<Session>(&session.id) },
    };
    let unchanged = is_departure.then(|| records::unchanged::<Revocation>(&state, &Revocation::name_of(&user, None)));
    context.annotate("access.barque/revoked", for_log(&format!("{user} {}", id.unwrap_or("(all credentials)"))));
    commit(api, &caller.user, unchanged.into_iter().collect(), vec![change]).await?;
    tracing::info!(user = for_log(&user), id, by = caller.user, "revoked credentials");
    if id.is_none() {
        // Times of issue are whole seconds. A replacement that is issued after this response must be valid.
        let left = (now.as_second() + 1) * 1000 - base::clock::millis();
        tokio::time::sleep(Duration::from_millis(left.clamp(0, 1000).unsigned_abs())).await;
    }
    Ok(Revoked { user, credentials })
}

/// The time of a user's next revocation. It is later than the `former`, unless both this clock and the log's time, which
/// never jumps, say that the former is in the future.
fn time_of_repeat(former: Timestamp, now: Timestamp, log_time: Timestamp) -> Timestamp {
    let present = now.max(log_time);
    if objects::time::is_ahead(former, present) { present } else { now.max(former + Duration::from_millis(1)) }
}

fn find(state: &State, target: Target, issuers: &[String]) -> Result<Found, Status> {
    let is_hex = |text: &str| text.len() <= 64 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
    let id = match target {
        Target::User(user) => return Ok(Found::User(user)),
        Target::Certificate(certificate) if issuers.contains(&certificate.issuer) && is_hex(&certificate.serial) => {
            return Ok(Found::Certificate(certificate));
        }
        Target::Certificate(Certificate { issuer, .. }) => {
            let issuer = for_log(&issuer);
            return Err(conflict(format!("this cluster does not accept the certificate, which {issuer:?} has issued")));
        }
        Target::Id(id) => id.replace(':', "").to_ascii_lowercase(),
    };
    if id.len() < ID_DIGITS_MIN || !is_hex(&id) {
        return Err(Status::bad_request(format!("an ID has at least {ID_DIGITS_MIN} hex digits: see `barque access`")));
    }
    let certificates = records::list::<KnownCertificate>(state, &id).into_iter();
    let sessions = records::list(state, &id).into_iter().map(Found::Session);
    let mut matches = certificates.map(|known| Found::Certificate(known.certificate.clone())).chain(sessions);
    match (matches.next(), matches.next()) {
        (Some(found), None) => Ok(found),
        (None, _) => Err(Status::new(404, "NotFound", format!("no credential has the ID {id}: see `barque access`"))),
        _ => Err(conflict(format!("several IDs begin with {id}: `barque access -o json` shows them in full"))),
    }
}

/// Refuses the users whose access ends in other ways.
fn check_revocable(user: &str) -> Result<(), Status> {
    let reason = match user {
        _ if user.is_empty() || user.len() > NAME_BYTES_MAX => "a user name has 1 to 1,024 bytes",
        _ if names::master_of_user(user).is_some() => "a master is revoked by `barque master remove`",
        _ if names::service_account_of_user(user).is_some() => "delete the service account to revoke its tokens",
        _ if user.starts_with("system:bootstrap:") => "delete the Secret of a bootstrap token to revoke it",
        _ => return Ok(()),
    };
    Err(Status::bad_request(reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeat_corrects_a_revocation_from_the_future_but_not_under_a_clock_that_is_behind() {
        let day = |number: i64| Timestamp::from_second(number * 86_400).unwrap();
        assert_eq!(time_of_repeat(day(10), day(20), day(15)), day(20));
        assert_eq!(time_of_repeat(day(900), day(20), day(20)), day(20));
        assert!(time_of_repeat(day(10), day(1), day(20)) > day(10));
    }
}
