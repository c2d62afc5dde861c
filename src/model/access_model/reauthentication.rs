//! The rule that a revoked user must authenticate at the identity provider again.
//!
//! A stolen computer still has its cookie and its refresh tokens for the provider, which yield new ID tokens without a
//! password. Only the claim `auth_time` distinguishes those tokens from the owner's. So the API server refuses tokens
//! whose `auth_time` is before the revocation.
//!
//! If the provider sends no `auth_time`, the user is refused until an administrator *readmits* them with
//! `barque auth readmit`.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::authentication::IdToken;
use crate::record::{Record, digest};

/// The endpoint of `barque auth readmit`. POST takes and returns a [`Readmit`].
pub const READMISSIONS: &str = "/barque/v1/readmissions";

/// A request to accept a revoked user's ID tokens without `auth_time` again.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Readmit {
    pub user: String,
}

/// The requirement that a user authenticates again.
///
/// A [`Revocation`](crate::Revocation) of the whole user implies this requirement, which then needs no record of its
/// own. The requirement is stored only after the revocation of a single session, and after a readmission.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Reauthentication {
    pub user: String,
    /// The time of the revocation.
    pub since: Timestamp,
    /// When an administrator confirmed that the user's sessions at the provider have ended.
    pub readmitted: Option<Timestamp>,
    /// The time at which the requirement ends.
    pub expires: Timestamp,
}

impl Reauthentication {
    /// Checks that an ID token results from an authentication after the revocation.
    ///
    /// # Errors
    /// Returns a message with the cause and the remedy, for the token's holder.
    pub fn check(&self, token: &IdToken) -> Result<(), String> {
        // A readmission covers only tokens that were issued after it. Their claim `iat` has whole seconds.
        let is_readmitted = self.readmitted.is_some_and(|at| token.issued.as_second() >= at.as_second());
        let revoked = format!("credentials of {} were revoked at {:.0}", self.user, self.since);
        match token.authenticated {
            Some(authenticated) if authenticated > self.since => Ok(()),
            Some(authenticated) => Err(format!(
                "{revoked}, and the identity provider has reused an authentication of {authenticated:.0}; log out at \
                 the provider or use a private window, and log in again with your password"
            )),
            None if is_readmitted => Ok(()),
            None => Err(format!(
                "{revoked}, and the identity provider does not say when you authenticated (auth_time); an \
                 administrator must end your sessions at the provider, and then run: barque auth readmit {}",
                messages::shell::single_quoted(&self.user)
            )),
        }
    }
}

impl Record for Reauthentication {
    const RESOURCE: &'static str = "reauthentications.barque";

    fn name(&self) -> String {
        digest(&self.user)
    }

    fn expires(&self) -> Option<Timestamp> {
        Some(self.expires)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_token_needs_a_later_authentication_or_without_auth_time_a_readmission() {
        let time = |second| Timestamp::from_second(second).unwrap();
        let since = Timestamp::from_millisecond(100_500).unwrap();
        for (issued, authenticated, readmitted, refusal) in [
            (200, Some(101), None, None),
            (200, Some(100), None, Some("with your password")),
            (200, Some(100), Some(150), Some("with your password")),
            (200, None, None, Some(r#"barque auth readmit 'o'"'"'hara'"#)),
            (200, None, Some(200), None),
            (200, None, Some(201), Some("auth_time")),
        ] {
            let user = "o'hara".to_owned();
            let requirement =
                Reauthentication { user: user.clone(), since, readmitted: readmitted.map(time), expires: since };
            let token = IdToken {
                user,
                issuer: String::new(),
                issued: time(issued),
                authenticated: authenticated.map(time),
                expires: Timestamp::MAX,
            };
            match (requirement.check(&token), refusal) {
                (Ok(()), None) => {}
                (Err(reason), Some(words)) if reason.contains(words) => {}
                (outcome, _) => panic!("{token:?} after {requirement:?}: {outcome:?}"),
            }
        }
    }
}
