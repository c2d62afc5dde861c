//! Role-based access control: what roles allow, to whom bindings give them, and who may write them.
//!
//! Everything here is a pure function of its arguments or of an [`Index`] that the caller keeps up to date: no async,
//! no clock, no I/O. RBAC only ever adds permissions. A request that no rule allows is not refused here: another
//! authorizer may still allow it.

pub mod aggregation;
pub mod bootstrap;
pub mod cover;
pub mod error;
pub mod escalation;
pub mod index;
pub mod kind;
pub mod reconcile;
pub mod request;
pub mod review;
pub mod rule;
pub mod subject;

#[cfg(test)]
mod property_tests;

pub use error::Error;
pub use index::{Decision, Grant, Index, Resolved};
pub use kind::{GROUP, RbacKind};
pub use request::{Attributes, Target, User};
pub use rule::Rule;
pub use subject::{RoleRef, Subject};

/// The group of users to whom escalation checks do not apply.
pub const GROUP_MASTERS: &str = "system:masters";
