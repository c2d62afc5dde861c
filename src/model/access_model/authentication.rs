//! The issuers whose ID tokens the cluster accepts.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::record::{Record, digest};

/// The cluster's settings for OIDC. Without this record it is off.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Authentication {
    /// An AuthenticationConfiguration.
    pub configuration: Value,
}

impl Authentication {
    /// The name of the only record.
    pub const NAME: &str = "cluster";

    /// The entries of `jwt`, with the URLs of their issuers.
    pub fn issuers(&self) -> impl Iterator<Item = (&str, &Value)> {
        let entries = self.configuration["jwt"].as_array().into_iter().flatten();
        entries.filter_map(|entry| Some((entry["issuer"]["url"].as_str()?, entry)))
    }

    /// The entry of an issuer.
    pub fn issuer(&self, url: &str) -> Option<&Value> {
        self.issuers().find_map(|(own, entry)| (own == url).then_some(entry))
    }
}

impl Record for Authentication {
    const RESOURCE: &'static str = "authentications.barque";

    fn name(&self) -> String {
        Self::NAME.to_owned()
    }
}

/// What an issuer last published. It is in the state so that it survives restarts during the provider's outage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct IssuerDocuments {
    /// The issuer's URL.
    pub issuer: String,
    /// The fields of its discovery document that masters use.
    pub discovery: Value,
    /// Its JSON Web Key Set.
    pub keys: String,
}

impl Record for IssuerDocuments {
    const RESOURCE: &'static str = "issuers.barque";

    fn name(&self) -> String {
        digest(&self.issuer)
    }
}

/// What revocation needs to know of a valid ID token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdToken {
    /// The user name that it maps to.
    pub user: String,
    /// Its `iss`.
    pub issuer: String,
    /// Its `iat`; 1970 without one.
    pub issued: Timestamp,
    /// Its `exp`.
    pub expires: Timestamp,
}
