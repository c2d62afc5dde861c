//! The section `log`, which all configuration files have.

use serde::{Deserialize, Serialize};

/// The section `log` of a configuration file.
#[derive(Debug, Clone, Default, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct LogFile {
    /// Log level; see the section on logging for the values. Defaults to `info`.
    pub level: Option<String>,
    /// Log format: `text` or `json`. Defaults to `text`.
    pub format: Option<String>,
}
