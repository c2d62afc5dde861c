//! Seeds. Each scope has its own: `7` is a seed of the log, and `c7` one of the control plane.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use crate::outcome::Path;
use crate::plan::{self, Plan};

/// What the masters of a run consist of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Scope {
    /// The replicated log.
    Log,
    /// Also registry, scheduler and controllers.
    Control,
}

impl Scope {
    /// The rare paths that a search must reach.
    pub fn paths(self) -> impl Iterator<Item = Path> {
        Path::ALL.iter().copied().filter(move |path| path.is_of_control_plane() == (self == Self::Control))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seed {
    pub scope: Scope,
    pub number: u64,
}

impl Seed {
    pub fn plan(self) -> Plan {
        match self.scope {
            Scope::Log => plan::generate(self.number),
            Scope::Control => plan::generate_with_nodes(self.number),
        }
    }
}

impl fmt::Display for Seed {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}{}", if self.scope == Scope::Control { "c" } else { "" }, self.number)
    }
}

impl FromStr for Seed {
    type Err = ParseIntError;

    fn from_str(word: &str) -> Result<Self, ParseIntError> {
        let (scope, number) = word.strip_prefix('c').map_or((Scope::Log, word), |number| (Scope::Control, number));
        Ok(Self { scope, number: number.parse()? })
    }
}
