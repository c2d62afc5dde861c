//! The administrator's DNS rules: fixed host names, name servers for zones, and rewrites. Pure.
//!
//! The administrator writes the ConfigMap [`SOURCE`]. The leader checks it with [`parse`] and copies valid content to
//! [`LAST_VALID`], which is all that nodes read.

mod mistake;
mod name;
mod parse;
mod rules;
#[cfg(test)]
mod tests;

pub use mistake::{Mistake, Mistakes};
pub use parse::parse;
pub use rules::{Match, Rules};

/// The namespace of both ConfigMaps.
pub const NAMESPACE: &str = "kube-system";
/// The ConfigMap that the administrator writes.
pub const SOURCE: &str = "cluster-dns";
/// The ConfigMap with the last valid content of [`SOURCE`].
pub const LAST_VALID: &str = "cluster-dns-last-valid";

/// The `data` of a ConfigMap.
pub type Data = std::collections::BTreeMap<String, String>;
