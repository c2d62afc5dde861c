//! `barque upgrade apply`: checks the packages on this computer, and starts the upgrade.

use std::path::PathBuf;

use backup_model::text::size;
use explain::text::printable;

use super::start::{self, Work};
use super::upload::PackageFile;
use crate::Error;
use crate::args::UpgradeApplyArgs;

/// Runs the command.
pub async fn run(args: UpgradeApplyArgs) -> Result<(), Error> {
    let mut files = Vec::new();
    for path in args.packages {
        let file = inspect(path).await?;
        let package = &file.package;
        let content = format!("{} of release {} for {}", package.format, package.version, package.architecture);
        eprintln!("{}", printable(&format!("{}: {content}, {}", file.name(), size(package.bytes))));
        files.push(file);
    }
    start::run(Work::Upgrade { files }, args.start).await
}

async fn inspect(path: PathBuf) -> Result<PackageFile, Error> {
    let file = path.clone();
    let reason = match base::spawn_blocking(move || package_archive::inspect(&file)).await {
        Ok(Ok(inspected)) => return Ok(PackageFile { path, package: inspected.package }),
        Ok(Err(error)) => error.to_string(),
        Err(panic) => panic.to_string(),
    };
    Err(Error::Upgrade(printable(&format!("cannot upgrade with {}: {reason}", path.display()))))
}
