//! Identities in a cluster: certificate authorities and the certificates that they issue, TLS configurations, join
//! tokens, the keys that sign tokens of service accounts, those that encrypt Secrets, and the caller behind a
//! certificate or a token.
//!
//! Not here: what a caller may do (that is authorization, in the API server), HTTP, and the renewal of certificates
//! (callers ask [`Credential::needs_renewal`] and issue again).

pub mod authority;
pub mod bootstrap;
pub mod ca_bundle;
pub mod caller;
pub mod client_certificate;
pub mod credential;
mod cryptography;
pub mod data_keys;
pub mod epoch;
mod error;
pub mod files;
pub mod front_proxy;
pub mod generation;
pub mod handshake;
mod issuing;
pub mod lifetimes;
pub mod names;
pub mod node_labels;
pub mod reload;
mod revocable;
pub mod sealing;
pub mod self_signed;
pub mod service_account;
pub mod signers;
pub mod signing;
pub mod signing_request;
mod system_authorities;
pub mod tls;
pub mod token;
mod trust;
mod verified_tokens;
mod verify;

pub use authority::Authority;
pub use bootstrap::BootstrapToken;
pub use ca_bundle::CaBundle;
pub use caller::{Caller, UserInfo};
pub use credential::{Credential, KeyRequest};
pub use data_keys::DataKeys;
pub use epoch::Epoch;
pub use error::Error;
pub use generation::{AuthorityBundle, Generation};
pub use reload::ReloadableCert;
pub use revocable::Revocable;
pub use sealing::Seal;
pub use signing::KeyRing;
pub use signing_request::SigningRequest;
pub use token::{JoinRole, JoinToken, JoinTokenRecord};
pub use trust::{ReloadableTrust, Trust};

#[cfg(test)]
mod tests;
