//! The checks before rpm installs a package.

use crate::system::System;

/// Also goes back to an older release, and repeats an installation that was interrupted.
pub(super) const UPGRADE: [&str; 3] = ["--upgrade", "--oldpackage", "--replacepkgs"];

/// Part of rpm's message about its lock.
pub(super) const LOCKED: &str = "transaction lock";

/// Reads the version locks of dnf 4 and dnf 5.
pub(super) fn check_not_held(system: &dyn System) -> Result<(), String> {
    let list = system.text("/etc/dnf/plugins/versionlock.list");
    let table = system.text("/etc/dnf/versionlock.toml");
    let is_listed = list.lines().any(|line| {
        line.strip_prefix("barque-").is_some_and(|version| version.starts_with(|first: char| first.is_ascii_digit()))
    });
    if is_listed || table.lines().any(|line| line.trim() == r#"name = "barque""#) {
        return Err("the package barque is on hold: run `dnf versionlock delete barque` on the machine".to_owned());
    }
    Ok(())
}

/// Lets rpm check dependencies and conflicts, without a change.
pub(super) async fn check(system: &dyn System, file: &str) -> Result<(), String> {
    let args = [&UPGRADE[..], &["--test", file]].concat();
    super::run_tool(system, "rpm", &args, LOCKED).await.map(drop).map_err(|failure| failure.message)
}
