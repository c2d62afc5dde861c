//! Who could create what the files lack. Pure.
//!
//! A creator is a workload that runs and has the right. The right alone is not enough, or one controller with wide rights
//! would excuse every misspelt name: something must also link the workload to the missing thing.

mod actor;
mod custom;
mod search;
mod words;

pub(crate) use actor::{Actor, roles};
pub(crate) use search::{Creator, Creators, selector_is_misspelt};
pub(crate) use words::is_part_of;
