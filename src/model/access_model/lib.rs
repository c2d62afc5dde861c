//! Who has access to a cluster: the records of credentials and their revocations, and the messages about them. Pure.

pub mod api;
mod authentication;
mod certificate;
mod record;
mod revocation;

pub use authentication::{Authentication, IdToken, IssuerDocuments};
pub use certificate::{Certificate, KnownCertificate};
pub use record::{Record, digest};
pub use revocation::{MemberRevocations, Revocation};
