//! Errors of definitions, schemas and paths that cannot be read.

/// Why a part of a definition or a conversion cannot be read. Validation errors are causes of a Status instead.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A value of the wrong type.
    #[error("{path}: expected {expected}, got {found}")]
    Malformed {
        /// Path of the field, as `properties[spec].maxLength`.
        path: String,
        /// The expected type, as `integer`.
        expected: &'static str,
        /// The value.
        found: String,
    },
    /// A keyword that structural schemas do not support; upstream's text.
    #[error("OpenAPIV3Schema '{0}' is not supported")]
    Keyword(&'static str),
    /// `items` that lists several schemas; upstream's text.
    #[error("OpenAPIV3Schema 'items' must be a schema, but is an array")]
    ItemsArray,
    /// A pattern that is no regular expression in Go's syntax, or too large.
    #[error("{0}")]
    Pattern(String),
    /// A schema with more levels than [`crate::schema::DEPTH_MAX`].
    #[error("the schema nests deeper than {0} levels")]
    TooDeep(usize),
    /// A schema of more than [`crate::schema::NODES_MAX`] schemas.
    #[error("the schema holds more than {0} schemas")]
    TooLarge(usize),
    /// A JSONPath outside the supported subset.
    #[error("{0}")]
    Path(String),
    /// A definition without a field that validation requires.
    #[error("the definition has no {0}")]
    Missing(&'static str),
    /// A webhook refused a conversion or returned an invalid response; upstream's text.
    #[error("{0}")]
    Conversion(String),
}
