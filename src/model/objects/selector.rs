//! Label selectors and field selectors of lists, watches and controllers.
//!
//! Syntax and error messages follow upstream's `apimachinery/pkg/labels` and `pkg/fields`. Matching reads keys and
//! indexed metadata, never an object's bytes.

mod fields;
mod index;
mod labels;

pub use fields::Fields;
pub use index::Selectors;
pub use labels::Labels;

/// Length of a selector in bytes: long enough for any client, short enough to parse at once.
const TEXT_MAX: usize = 64 * 1024;
/// How many requirements a selector may have.
const REQUIREMENTS_MAX: usize = 1024;
