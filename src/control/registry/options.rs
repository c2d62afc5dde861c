//! Options of a write.

use objects::canonical::{self, Warning};
use objects::{Kind, Status};

/// What to do about unknown and repeated fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldValidation {
    /// Drop them.
    Ignore,
    /// Drop them with a warning; the default.
    Warn,
    /// Refuse the write.
    Strict,
}

/// The options of a create, update or patch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteOptions {
    /// Whether nothing is to be stored.
    pub dry_run: bool,
    /// The field manager; derived from the User-Agent when none is given.
    pub manager: String,
    /// Whether the client named the field manager.
    pub manager_named: bool,
    /// What to do about unknown fields.
    pub validation: FieldValidation,
}

impl WriteOptions {
    /// The warnings for the client about a decoded body.
    ///
    /// # Errors
    /// 400 for [`FieldValidation::Strict`].
    pub fn check(&self, kind: &Kind, warnings: &[Warning]) -> Result<Vec<String>, Status> {
        match self.validation {
            FieldValidation::Ignore => Ok(Vec::new()),
            FieldValidation::Warn => Ok(warnings.iter().map(Warning::to_string).collect()),
            FieldValidation::Strict => canonical::strict(kind, warnings).map_or(Ok(Vec::new()), Err),
        }
    }
}
