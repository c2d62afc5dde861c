//! Credentials and their revocations in the state.

pub mod inventory;
pub mod records;
mod validity;

#[cfg(test)]
mod tests;

pub use validity::{Proof, SESSION_ENDED, authentication, dashboard, member_revocations, revocation_of};
