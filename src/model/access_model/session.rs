//! Sessions. A session's token is random; the state has only its hash.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::record::{Record, digest};

const TOKEN_PREFIX: &str = "barque.session.";

/// The identity of a person as it was at login.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Session {
    /// The hash of its token. It is public.
    pub id: String,
    /// The user name.
    pub user: String,
    /// The user's UID.
    pub uid: Option<String>,
    /// The user's groups.
    pub groups: Vec<String>,
    /// The user's further attributes.
    pub extra: BTreeMap<String, Vec<String>>,
    /// How it began.
    pub source: Source,
    /// The client's address at that time.
    pub from: Option<IpAddr>,
    /// When it began.
    pub issued: Timestamp,
    /// When it ends.
    pub expires: Timestamp,
}

/// How a session began.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Source {
    /// By a login at the provider.
    Login {
        /// [`Login::generation`](crate::Login::generation) at that time.
        generation: String,
        /// The hash of the code, which no other session may have.
        code: String,
    },
}

impl Session {
    /// The default lifetime.
    pub const LIFETIME: Duration = Duration::from_hours(12);

    /// A new token, and the ID of its session.
    pub fn new_token(random: [u8; 32]) -> (String, String) {
        let token = [TOKEN_PREFIX, &URL_SAFE_NO_PAD.encode(random)].concat();
        let id = digest(&token);
        (token, id)
    }

    /// The ID of a token's session; `None` for other kinds of tokens.
    pub fn id_of(token: &str) -> Option<String> {
        token.starts_with(TOKEN_PREFIX).then(|| digest(token))
    }
}

impl Record for Session {
    const RESOURCE: &'static str = "sessions.barque";

    fn name(&self) -> String {
        self.id.clone()
    }

    fn user(&self) -> Option<&str> {
        Some(&self.user)
    }

    fn expires(&self) -> Option<Timestamp> {
        Some(self.expires)
    }
}
