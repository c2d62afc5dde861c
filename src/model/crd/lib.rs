//! Custom resources: validation of CustomResourceDefinitions, and of the objects that they define.
//!
//! Everything here is a pure function of its arguments. [`definition`] validates definitions and decides their status;
//! a [`Schema`] prunes, defaults and validates objects; [`object`] combines these steps for writes and reads. Rules and
//! texts are those of upstream's `apiextensions-apiserver`; each module names the file that its rules come from.

pub mod columns;
pub mod conversion;
pub mod definition;
mod error;
mod faults;
mod field_path;
mod format;
mod json;
pub mod jsonpath;
pub mod object;
pub mod openapi;
mod ownership;
mod pattern;
pub mod rules;
pub mod scale;
pub mod schema;
pub mod selectable;
pub mod served;

pub use definition::Definition;
pub use error::Error;
pub use rules::RuleCompiler;
pub use schema::Schema;

#[cfg(test)]
mod property_tests;
