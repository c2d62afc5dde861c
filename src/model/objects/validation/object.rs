//! Validation of an object when it is created, updated, or written through a subresource.

use serde_json::Value;

use super::{Faults, metadata, tolerated};
use crate::kinds::pod::{self, resize};
use crate::values::at;
use crate::{Cause, Kind};

/// The result of a validation.
#[derive(Debug)]
pub struct Findings {
    /// Reasons to refuse the object.
    pub errors: Vec<Cause>,
    /// Warnings about errors that only upstream refuses.
    pub warnings: Vec<String>,
}

impl From<Vec<Cause>> for Findings {
    fn from(errors: Vec<Cause>) -> Self {
        Self { errors, warnings: Vec::new() }
    }
}

impl Faults {
    pub(super) fn into_findings(self) -> Findings {
        Findings { errors: self.causes, warnings: self.tolerated.iter().map(tolerated).collect() }
    }
}

/// The errors of [`check_create`].
pub fn create(kind: &Kind, value: &Value) -> Vec<Cause> {
    check_create(kind, value).errors
}

/// The errors of [`check_update`].
pub fn update(kind: &Kind, old: &Value, new: &Value) -> Vec<Cause> {
    check_update(kind, old, new).errors
}

/// Validates a new object.
pub fn check_create(kind: &Kind, value: &Value) -> Findings {
    if let Some(custom) = &kind.custom {
        return custom.validate_create(value).into();
    }
    let mut faults = Faults::default();
    metadata::create(&mut faults, kind, &value["metadata"]);
    if let Some(validate) = kind.declared.validate {
        validate(&mut faults, value);
    }
    if let Some(check) = kind.declared.tolerated {
        faults.tolerate(|faults| check(faults, None, value));
    }
    faults.into_findings()
}

/// Validates an update of `old` to `new`, after [`lifecycle::prepare_update`](crate::lifecycle::prepare_update). For
/// updates of an object and of its status; not for `/binding`, nor for `/ephemeralcontainers` and `/resize`, which have
/// [`ephemeral_containers`] and [`resize()`].
pub fn check_update(kind: &Kind, old: &Value, new: &Value) -> Findings {
    if let Some(custom) = &kind.custom {
        return custom.validate_update(old, new).into();
    }
    let mut faults = Faults::default();
    let without_spec = kind.declared.validate_without_spec.filter(|_| old["spec"] == new["spec"]);
    faults.brought_in(old, new, |faults, new| {
        metadata::update(faults, kind, &old["metadata"], &new["metadata"]);
        match (without_spec.or(kind.declared.validate_update), kind.declared.validate) {
            (Some(validate), _) => validate(faults, old, new),
            (None, Some(validate)) => validate(faults, new),
            (None, None) => {}
        }
        if let Some(check) = kind.declared.tolerated {
            faults.tolerate(|faults| check(faults, Some(old), new));
        }
        for path in kind.declared.immutable {
            faults.immutable(path, at(old, path), at(new, path));
        }
    });
    faults.into_findings()
}

/// Adds the findings of the rules that hold only for writes through the version `kind`. The objects are in the stored
/// version.
pub fn check_version(findings: &mut Findings, kind: &Kind, old: Option<&Value>, new: &Value) {
    let Some(validate) = kind.declared.validate_version else { return };
    let mut faults = Faults::default();
    validate(&mut faults, old, new);
    let found = faults.into_findings();
    findings.errors.extend(found.errors);
    findings.warnings.extend(found.warnings);
}

/// Upstream's warnings about an accepted object; `old` is the object that it replaces.
pub fn warnings(kind: &Kind, old: Option<&Value>, new: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(warn) = kind.declared.warn {
        warn(&mut warnings, old, new);
    }
    warnings
}

/// Validates an update of a pod's ephemeral containers, which can only be added.
pub fn ephemeral_containers(old: &Value, new: &Value) -> Vec<Cause> {
    let mut faults = Faults::default();
    pod::validation::ephemeral_containers(&mut faults, old, new);
    faults.causes
}

/// Validates an update of the resources of a pod's containers through `/resize`.
pub fn resize(old: &Value, new: &Value) -> Vec<Cause> {
    let mut faults = Faults::default();
    resize::validate(&mut faults, old, new);
    faults.causes
}
