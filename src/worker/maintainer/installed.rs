//! The installed release: the one that a restart without a trial runs.

use std::os::unix::fs::MetadataExt;

use maintenance_model::package::{Format, is_version};

use crate::system::{QUICK, System};
use crate::{Role, trial_units};

/// Where systemd looks for a unit, in its order, without the directory of a trial's units.
const UNIT_DIRECTORIES: [&str; 4] =
    ["/etc/systemd/system", "/usr/local/lib/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system"];

/// The installed program.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Installed {
    pub release: Option<String>,
    pub format: Option<Format>,
    /// The inode and change time of the file that the other fields describe.
    file: Option<(u64, i64, i64)>,
}

impl Installed {
    /// Examines the installed program, unless it is the same file as last time.
    pub async fn refresh(&mut self, system: &dyn System, role: Role) {
        let program = program(system, role).unwrap_or_default();
        let found = system.path(&program).metadata().ok().filter(std::fs::Metadata::is_file);
        let file = found.map(|found| (found.ino(), found.ctime(), found.ctime_nsec()));
        if file.is_none() {
            *self = Self::default();
        } else if file != self.file || self.release.is_none() {
            *self =
                Self { release: release_of(system, &program).await, format: format_of(system, &program).await, file };
        }
    }
}

/// The program that the installed unit of a role starts.
pub(crate) fn program(system: &dyn System, role: Role) -> Result<String, String> {
    for directory in UNIT_DIRECTORIES {
        if let Some(program) = trial_units::program_of(&system.text(&format!("{directory}/{}", role.unit()))) {
            return Ok(program.to_owned());
        }
    }
    Err(format!("{} is not installed: install the package again", role.unit()))
}

/// The release of a program, which prints `barque 0.6.0 (commit ...)`.
async fn release_of(system: &dyn System, program: &str) -> Option<String> {
    let line = system.run(&[program, "--version"], QUICK).await.ok()?;
    line.split_whitespace().nth(1).filter(|word| is_version(word)).map(str::to_owned)
}

async fn format_of(system: &dyn System, program: &str) -> Option<Format> {
    match program {
        "/usr/local/bin/barque" => Some(Format::Tarball),
        "/usr/bin/barque" if system.path("/var/lib/dpkg/info/barque.list").exists() => Some(Format::Deb),
        "/usr/bin/barque" => system.run(&["rpm", "--query", "barque"], QUICK).await.ok().map(|_| Format::Rpm),
        _ => None,
    }
}
