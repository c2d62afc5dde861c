//! A local cluster of separate processes: `barque up` and `barque down`.

pub(crate) mod down;
pub(crate) mod layout;
pub(crate) mod location;
pub(crate) mod process;
pub(crate) mod purge;
pub(crate) mod relocation;
pub(crate) mod status;
pub(crate) mod supervisor;
pub(crate) mod up;
