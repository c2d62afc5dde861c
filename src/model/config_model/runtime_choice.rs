//! The value of `--runtime`, and of `runtime` in a node's configuration file.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// The container runtime.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RuntimeChoice {
    /// Docker if it is reachable, otherwise simulated
    Auto,
    /// Docker
    Docker,
    /// Simulated: no containers are run
    Sim,
}
