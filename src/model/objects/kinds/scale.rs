//! Scales: the objects that `/scale` takes and returns. They are never stored, so the kind is not in `ALL`.

use super::declaration::Declaration;
use crate::columns::{AGE, Column, NAME};

pub(crate) static SCALE: Declaration = Declaration {
    columns: &[
        NAME,
        Column::integer("Desired", "How many replicas are wanted.").number("spec.replicas"),
        Column::integer("Available", "How many there are.").number("status.replicas"),
        AGE,
    ],
    ..Declaration::plain("autoscaling", "v1", "Scale", "scales")
};
