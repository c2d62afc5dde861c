//! Whether a machine can take part in an operation, by its own report. Each error is a clause about the machine.

use crate::observation::Answer;
use crate::orders::{Allowed, Report};
use crate::package::Package;
use crate::text;

pub const TOO_OLD: &str = "it runs release 0.4.0 or an earlier one, which has to be upgraded by hand once";
pub const UP_TO_DATE: &str = "it runs this release already";
pub const NOT_REQUIRED: &str = "it does not ask for a reboot";
pub const SILENT: &str = "it does not answer";

/// Returns the report of a machine that carries out orders, and allows those that are `needed`.
pub fn check(answer: &Answer, needed: Allowed) -> Result<&Report, String> {
    let report = match answer {
        Answer::Report(report) => report,
        Answer::TooOld => return Err(TOO_OLD.to_owned()),
        Answer::Silent => return Err(SILENT.to_owned()),
    };
    if let Some(reason) = &report.unmanaged {
        return Err(format!("Barque cannot restart it: {}", text::clause(reason)));
    }
    if report.allowed >= needed {
        return Ok(report);
    }
    let refusal = match needed {
        Allowed::All => "its configuration allows no uploaded programs: set `maintenance` to `all` there",
        _ => "its configuration allows no restarts: set `maintenance` to `restart` or `all` there",
    };
    Err(refusal.to_owned())
}

/// Returns the package for a machine that accepts uploaded programs.
pub fn package_for<'a>(answer: &Answer, packages: &'a [Package]) -> Result<&'a Package, String> {
    let report = check(answer, Allowed::All)?;
    let Some(format) = report.format else {
        return Err("Barque was not installed there from a package or a tarball".to_owned());
    };
    let fits = |package: &&Package| package.format == format && package.architecture == report.architecture;
    let missing = || format!("it needs the {format} for {}, which was not given", text::clause(&report.architecture));
    packages.iter().find(fits).ok_or_else(missing)
}
