//! Leases.
//!
//! Follows `pkg/apis/coordination/validation/validation.go`.

use serde_json::Value;

use super::declaration::Declaration;
use crate::columns::{AGE, Column, NAME};
use crate::validation::Faults;

pub(super) static LEASE: Declaration = Declaration {
    validate: Some(validate),
    columns: &[NAME, Column::text("Holder", "Who holds the lease.").showing("spec.holderIdentity"), AGE],
    requires_resource_version: true,
    creates_on_update: true,
    ..Declaration::plain("coordination.k8s.io", "v1", "Lease", "leases")
};

fn validate(faults: &mut Faults, lease: &Value) {
    let spec = &lease["spec"];
    faults.positive("spec.leaseDurationSeconds", &spec["leaseDurationSeconds"]);
    faults.not_negative("spec.leaseTransitions", &spec["leaseTransitions"]);
}
