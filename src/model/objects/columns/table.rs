//! The printed columns of a kind, and the cells of one object.

use jiff::Timestamp;
use serde_json::Value;

use super::Column;
use crate::Kind;

/// The printed columns of a built-in kind; a custom resource's are in
/// [`CustomKind::columns`](crate::CustomKind::columns). Kinds without a printer upstream have name and creation time.
pub fn columns(kind: &Kind) -> &'static [Column] {
    kind.declared.columns
}

/// The cells of one object, one for each of [`columns`]. Ages are counted until `now`.
pub fn cells(kind: &Kind, object: &Value, now: Timestamp) -> Vec<Value> {
    match kind.declared.cells {
        _ if kind.custom.is_some() => kind.custom.as_ref().map_or_else(Vec::new, |custom| custom.cells(object, now)),
        Some(cells) => cells(object, now),
        None => kind.declared.columns.iter().map(|column| column.cell(object, now)).collect(),
    }
}

/// The `conditions` of an object's row: clients hide rows of kind `Completed` where they list what is running.
pub fn row_conditions(kind: &Kind, object: &Value) -> Vec<Value> {
    kind.declared.row_conditions.map_or_else(Vec::new, |conditions| conditions(object))
}
