//! What dpkg has to be asked before it installs a package: it ignores a hold, and finds a missing dependency only after it
//! has replaced the files.

use package_archive::{Dependency, Requirement};

use crate::system::{QUICK, System};

/// Part of dpkg's messages about its frontend lock and its database lock. Debian 12's dpkg continues with
/// "another process", and Debian 13's with the holder's program.
pub(super) const LOCKED: &str = " locked by ";

/// A line for each package that dpkg knows.
const LIST_FORMAT: &str = "--showformat=${db:Status-Status}\\t${Package}\\t${Version}\\t${Provides}\\n";

pub(super) async fn check_not_held(system: &dyn System) -> Result<(), String> {
    let wanted = system.run(&["dpkg-query", "--show", "--showformat=${db:Status-Want}", "barque"], QUICK).await?;
    if wanted.trim() == "hold" {
        return Err("the package barque is on hold: run `apt-mark unhold barque` on the machine".to_owned());
    }
    Ok(())
}

pub(super) async fn check_dependencies(system: &dyn System, dependencies: &[Dependency]) -> Result<(), String> {
    let listing = system.run(&["dpkg-query", "--show", LIST_FORMAT], QUICK).await?;
    let mut missing = Vec::new();
    for dependency in dependencies {
        let mut is_met = false;
        for requirement in &dependency.alternatives {
            is_met = is_met || meets(system, &listing, requirement).await?;
        }
        if !is_met {
            missing.push(dependency.to_string());
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    Err(format!("the package depends on {}: install that on the machine with apt", missing.join(", ")))
}

async fn meets(system: &dyn System, listing: &str, requirement: &Requirement) -> Result<bool, String> {
    // A name may have an architecture, as in `python3:any`.
    let name = requirement.name.split(':').next().unwrap_or_default();
    for installed in installed_versions(listing, name) {
        let Some((operator, version)) = &requirement.version else { return Ok(true) };
        let Some(installed) = installed else { continue };
        let command = ["dpkg", "--compare-versions", "--", installed, operator, version];
        if system.output(&command, QUICK).await?.is_success() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The versions in which a name is installed or provided. A provided name may have none.
fn installed_versions<'a>(listing: &'a str, name: &str) -> Vec<Option<&'a str>> {
    let mut versions = Vec::new();
    for line in listing.lines() {
        let [status, package, version, provides] = line.split('\t').collect::<Vec<_>>()[..] else { continue };
        if !matches!(status, "installed" | "triggers-pending" | "triggers-awaited") {
            continue;
        }
        if package == name {
            versions.push(Some(version));
        }
        for provided in provides.split(',').map(str::trim) {
            match provided.split_once(" (= ") {
                Some((provided, version)) if provided == name => versions.push(version.strip_suffix(')')),
                None if provided == name => versions.push(None),
                _ => {}
            }
        }
    }
    versions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn installed_and_provided_names_count_and_removed_ones_do_not() {
        let listing =
            "installed\tlibc6\t2.41-1\t\ninstalled\tmawk\t1.3\tawk, old (= 1:2)\nconfig-files\tnftables\t1.1\t\n";
        assert_eq!(installed_versions(listing, "libc6"), [Some("2.41-1")]);
        assert_eq!(installed_versions(listing, "awk"), [None]);
        assert_eq!(installed_versions(listing, "old"), [Some("1:2")]);
        assert!(installed_versions(listing, "nftables").is_empty());
    }
}
