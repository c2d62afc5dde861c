//! The flag `-o`, and tables.

use std::io::Write;
use std::path::Path;

use clap::ValueEnum;
use explain::text::printable_json;
use serde::Serialize;
use serde_json::json;

use crate::Error;

/// Output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Human-readable text
    Text,
    /// JSON with stable keys
    Json,
}

/// Prints an answer. A reader that has gone, as `head` does, is no error.
pub fn show(output: Output, answer: &impl Serialize, text: impl FnOnce() -> String) {
    let text = match output {
        Output::Json => printable_json(&json!(answer)),
        Output::Text => text(),
    };
    let _ = std::io::stdout().write_all(text.as_bytes());
}

/// Prints all of it; a reader that has gone away is an error, not a panic.
pub fn print_out(bytes: &[u8]) -> Result<(), Error> {
    let mut out = std::io::stdout().lock();
    out.write_all(bytes).and_then(|()| out.flush()).map_err(Error::file("write to", Path::new("standard output")))
}

/// A table whose columns are as wide as their cells.
pub(crate) fn aligned<const N: usize>(columns: [&str; N], mut rows: Vec<[String; N]>) -> String {
    rows.insert(0, columns.map(str::to_uppercase));
    let widths: [usize; N] = std::array::from_fn(|at| rows.iter().map(|row| row[at].len()).max().unwrap_or(0));
    let padded =
        |row: &[String; N]| row.iter().zip(widths).map(|(cell, width)| format!("{cell:<width$}  ")).collect::<String>();
    rows.iter().map(|row| padded(row).trim_end().to_owned() + "\n").collect()
}
