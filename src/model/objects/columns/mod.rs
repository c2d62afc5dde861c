//! Printed columns: the table that `kubectl get` shows.
//!
//! Names, order, priorities and texts of cells follow upstream's printers (`pkg/printers/internalversion`). The
//! declaration of each kind (`kinds`) lists its columns. The API server makes a `meta.k8s.io` Table of them.

mod duration;
mod table;

use jiff::Timestamp;
use serde_json::{Value, json};

pub use duration::human_duration;
pub(crate) use duration::since;
pub use table::{cells, columns, row_conditions};

use crate::values::{at, count, number, text, text_or};

/// One column of a kind's table.
#[derive(Debug, Clone, Copy)]
pub struct Column {
    /// Heading, as `Ready`.
    pub name: &'static str,
    /// OpenAPI type of the cells: `string`, `integer`, `date`.
    pub ty: &'static str,
    /// OpenAPI format; `name` marks the column that names the object, empty is none.
    pub format: &'static str,
    /// Description of the column.
    pub description: &'static str,
    /// 0 for columns that are always shown, 1 for those of wide output.
    pub priority: i32,
    cell: Cell,
}

/// The content of a cell. Fields are named by dotted paths.
#[derive(Debug, Clone, Copy)]
enum Cell {
    /// The kind computes all cells together.
    None,
    /// A text, and the one that is shown where it is absent.
    Text(&'static str, &'static str),
    /// A number; 0 when absent.
    Number(&'static str),
    /// `true` or `false` as text.
    Flag(&'static str),
    /// How many elements a list or a map has.
    Count(&'static str),
    /// The time since a point in time.
    Since(&'static str),
    /// A computed value.
    Made(fn(&Value, Timestamp) -> Value),
}

impl Column {
    const fn new(name: &'static str, ty: &'static str, description: &'static str) -> Self {
        Self { name, ty, format: "", description, priority: 0, cell: Cell::None }
    }

    pub(crate) const fn text(name: &'static str, description: &'static str) -> Self {
        Self::new(name, "string", description)
    }

    pub(crate) const fn integer(name: &'static str, description: &'static str) -> Self {
        Self::new(name, "integer", description)
    }

    pub(crate) const fn boolean(name: &'static str, description: &'static str) -> Self {
        Self::new(name, "boolean", description)
    }

    pub(crate) const fn wide(name: &'static str, description: &'static str) -> Self {
        Self { priority: 1, ..Self::text(name, description) }
    }

    /// The same column, shown in wide output only.
    pub(crate) const fn widened(self) -> Self {
        Self { priority: 1, ..self }
    }

    pub(crate) const fn showing(self, path: &'static str) -> Self {
        self.showing_or(path, "")
    }

    pub(crate) const fn showing_or(self, path: &'static str, none: &'static str) -> Self {
        Self { cell: Cell::Text(path, none), ..self }
    }

    pub(crate) const fn number(self, path: &'static str) -> Self {
        Self { cell: Cell::Number(path), ..self }
    }

    pub(crate) const fn flag(self, path: &'static str) -> Self {
        Self { cell: Cell::Flag(path), ..self }
    }

    pub(crate) const fn counting(self, path: &'static str) -> Self {
        Self { cell: Cell::Count(path), ..self }
    }

    pub(crate) const fn since(self, path: &'static str) -> Self {
        Self { cell: Cell::Since(path), ..self }
    }

    pub(crate) const fn made(self, cell: fn(&Value, Timestamp) -> Value) -> Self {
        Self { cell: Cell::Made(cell), ..self }
    }

    /// As `columnDefinitions` of a Table has it.
    pub fn definition(&self) -> Value {
        json!({
            "name": self.name, "type": self.ty, "format": self.format, "description": self.description,
            "priority": self.priority,
        })
    }

    fn cell(&self, object: &Value, now: Timestamp) -> Value {
        match self.cell {
            Cell::None => Value::Null,
            Cell::Text(path, none) => json!(text_or(at(object, path), none)),
            Cell::Number(path) => json!(number(at(object, path))),
            Cell::Flag(path) => json!((at(object, path) == true).to_string()),
            Cell::Count(path) => json!(count(at(object, path))),
            Cell::Since(path) => json!(since(at(object, path), now)),
            Cell::Made(made) => made(object, now),
        }
    }
}

/// The name of the object.
pub const NAME: Column = Column {
    format: "name",
    ..Column::text("Name", "Name of the object, unique among its kind in its namespace.").showing("metadata.name")
};
pub(crate) const AGE: Column =
    Column::text("Age", "Time since the object was created.").since("metadata.creationTimestamp");
/// For kinds that have no printer of their own upstream.
pub(crate) const CREATED_AT: Column = Column::new("Created At", "date", "When the object was created.")
    .made(|object, _| object["metadata"]["creationTimestamp"].clone());
pub(crate) const CONTAINERS: Column = Column::wide("Containers", "Names of each container in the template.");
pub(crate) const IMAGES: Column = Column::wide("Images", "Images referenced by each container in the template.");

/// Labels, or a map that selects by them, on one line: `a=1,b=2`.
pub(crate) fn labels(map: &Value) -> String {
    let pairs: Vec<String> =
        map.as_object().into_iter().flatten().map(|(key, value)| format!("{key}={}", text(value))).collect();
    if pairs.is_empty() { "<none>".into() } else { pairs.join(",") }
}

/// The first few of many, and how many more there are.
pub(crate) fn first(all: &[String], most: usize) -> String {
    match all {
        [] => "<none>".into(),
        all if all.len() > most => format!("{} + {} more...", all[..most].join(","), all.len() - most),
        all => all.join(","),
    }
}

/// A number, a text, or a quantity as people read it.
pub(crate) fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests;
