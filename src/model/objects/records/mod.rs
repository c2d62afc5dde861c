//! Barque's own records in the state, which are not Kubernetes kinds.

pub mod api_address;
pub mod authorities;
pub mod level;
pub mod memory;
pub mod removed_masters;
pub mod saved_keys;
