//! Credentials and their revocations in the state.

pub mod inventory;
pub mod records;
mod validity;

pub use validity::{Proof, authentication, member_revocations, revocation_of};
