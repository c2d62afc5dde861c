//! Checks and installs a package with the tool that has installed the present release.

mod dpkg;
mod rpm;
mod tarball;

use std::time::Duration;

use maintenance_model::machine::failure;
use maintenance_model::orders::Failure;
use maintenance_model::package::{Format, Package};
use package_archive::Inspected;

use crate::files::{self, PACKAGE};
use crate::system::{LINES_MAX, System, last_lines, reason_of};

/// The deadline of one run of dpkg, rpm or tar.
const DEADLINE: Duration = Duration::from_secs(600);

/// The result of an installation that has not failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Installation {
    Done,
    /// Nothing was changed, because another process holds the lock of this tool.
    Locked(&'static str),
}

/// Fails if an administrator has pinned the installed release. dpkg and rpm themselves would ignore that.
pub(crate) async fn check_not_held(system: &dyn System, format: Format) -> Result<(), String> {
    match format {
        Format::Deb => dpkg::check_not_held(system).await,
        Format::Rpm => rpm::check_not_held(system),
        Format::Tarball => Ok(()),
    }
}

/// Fails if the installation of a staged package would lack disk space or dependencies.
pub(crate) async fn check_installable(system: &dyn System, file: &str, inspected: &Inspected) -> Result<(), String> {
    check_space(system, inspected.package.format, inspected.unpacked_bytes)?;
    match inspected.package.format {
        Format::Deb => dpkg::check_dependencies(system, &inspected.dependencies).await,
        Format::Rpm => rpm::check(system, file).await,
        Format::Tarball => Ok(()),
    }
}

/// Installs a staged package. This can be repeated after an interruption, and restarts nothing.
pub(crate) async fn install(system: &dyn System, package: &Package) -> Result<Installation, Failure> {
    check_not_held(system, package.format).await.map_err(failure)?;
    // The program is nearly all of a package.
    let program_bytes = system.path(&files::staged_program(package)).metadata().map_or(0, |found| found.len());
    check_space(system, package.format, program_bytes).map_err(failure)?;
    let file = format!("{}/{PACKAGE}", files::staged_dir(package));
    match package.format {
        Format::Deb => run_tool(system, "dpkg", &["--force-confold", "--install", &file], dpkg::LOCKED).await,
        Format::Rpm => {
            let installation = run_tool(system, "rpm", &[&rpm::UPGRADE[..], &[&file]].concat(), rpm::LOCKED).await?;
            // Unlike dpkg, rpm does not sync the files that it writes.
            system.run(&["sync", "--file-system", "/usr/bin"], DEADLINE).await.map_err(failure)?;
            Ok(installation)
        }
        Format::Tarball => tarball::install(system, &file).await.map(|()| Installation::Done).map_err(failure),
    }
}

fn check_space(system: &dyn System, format: Format, bytes: u64) -> Result<(), String> {
    match format {
        Format::Deb | Format::Rpm => files::check_space(system, "/usr/bin", bytes),
        // It is unpacked, and then copied.
        Format::Tarball => files::check_space(system, "/usr/local/bin", bytes.saturating_mul(2)),
    }
}

/// Runs dpkg or rpm. `locked` is part of the tool's message about its lock.
async fn run_tool(
    system: &dyn System,
    tool: &'static str,
    args: &[&str],
    locked: &str,
) -> Result<Installation, Failure> {
    let output = system.output(&[&[tool], args].concat(), DEADLINE).await.map_err(failure)?;
    if output.is_success() {
        return Ok(Installation::Done);
    }
    if output.stderr.contains(locked) {
        return Ok(Installation::Locked(tool));
    }
    Err(Failure {
        message: format!("{tool} failed to install the package: {}", reason_of(&output)),
        log: last_lines(&format!("{}\n{}", output.stdout, output.stderr), LINES_MAX),
    })
}
