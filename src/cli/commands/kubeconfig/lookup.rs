//! Finds the kubeconfig for a command, and makes a client of it. Every command that calls the API begins here.
//!
//! The order is kubectl's (`--kubeconfig`, `$KUBECONFIG`, `~/.kube/config`), with two more defaults:
//!
//! - `.barque/kubeconfig` belongs to a *local cluster*, which `barque up` runs on one machine;
//! - `/etc/barque/kubeconfig` belongs to the cluster in which this machine is a master or a node.
//!
//! The files that a command loads are called its *places*.

use std::ffi::OsStr;
use std::fs::File;
use std::path::{Path, PathBuf};

use base::platform::Platform;
use client::{Client, Kubeconfig, TokenSource};
use identity::CaBundle;

use super::{kubectl_file, renewal};
use crate::{Error, paths};

/// The kubeconfig that `barque up` writes, below the current directory.
const LOCAL_CLUSTER_FILE: &str = ".barque/kubeconfig";

/// Returns the files to load: that of `--kubeconfig`, else all that `$KUBECONFIG` names, else the first default that exists.
pub fn places(flag: Option<PathBuf>) -> Vec<PathBuf> {
    places_of(flag, std::env::var_os("KUBECONFIG").as_deref(), default_paths)
}

/// As [`places`], for a command that cannot be undone. Fails if no file is named, and the defaults may be of two clusters.
pub fn certain_places(flag: Option<PathBuf>) -> Result<Vec<PathBuf>, Error> {
    let named = named_paths(flag);
    if !named.is_empty() {
        return Ok(named);
    }

    let existing: Vec<PathBuf> = default_paths().into_iter().filter(|path| path.exists()).collect();
    // A local cluster is always a cluster of its own. Two other files are for one cluster if they trust the same CAs.
    if let [first, second, ..] = existing.as_slice()
        && (first == Path::new(LOCAL_CLUSTER_FILE) || trusted_cas(first) != trusted_cas(second))
    {
        return Err(Error::Usage(format!(
            "found both {} and {}: select a cluster with --kubeconfig",
            first.display(),
            second.display()
        )));
    }
    Ok(places(None))
}

/// Returns the files that the flag or `$KUBECONFIG` names; none if neither is set.
fn named_paths(flag: Option<PathBuf>) -> Vec<PathBuf> {
    let no_defaults = Vec::new;
    places_of(flag, std::env::var_os("KUBECONFIG").as_deref(), no_defaults)
}

fn trusted_cas(path: &Path) -> Option<CaBundle> {
    Some(Kubeconfig::load(path).ok()?.trust)
}

/// Returns the files to try if none is named, in order.
fn default_paths() -> Vec<PathBuf> {
    let local_cluster = PathBuf::from(LOCAL_CLUSTER_FILE);
    let kubectl = kubectl_file().unwrap_or_default();
    let this_machine = PathBuf::from(paths::KUBECONFIG);
    // Only root can read the machine's file. On Windows, any user could create one at that path.
    if Platform::CURRENT != Platform::Linux || File::open(&this_machine).is_err() {
        vec![local_cluster, kubectl]
    } else if Path::new(paths::MASTER_CONFIG).exists() {
        vec![local_cluster, this_machine, kubectl]
    } else {
        // Without a master, the machine's file has only a node's few permissions, and kubectl's may have more.
        vec![local_cluster, kubectl, this_machine]
    }
}

/// Returns the places to name to a person at a workstation who has no kubeconfig: kubectl's file instead of a local cluster's.
pub fn places_on_workstation(missing: Vec<PathBuf>) -> Vec<PathBuf> {
    match kubectl_file() {
        Some(kubectl) if missing == [Path::new(LOCAL_CLUSTER_FILE)] && !kubectl.exists() => vec![kubectl],
        _ => missing,
    }
}

/// As [`places`], with the value of `$KUBECONFIG` and the defaults as parameters. If no default exists, the first is
/// returned, so that an error can name it.
pub fn places_of(
    flag: Option<PathBuf>,
    variable: Option<&OsStr>,
    defaults: impl FnOnce() -> Vec<PathBuf>,
) -> Vec<PathBuf> {
    if let Some(path) = flag {
        return vec![path];
    }
    if let Some(variable) = variable {
        let named: Vec<PathBuf> = std::env::split_paths(variable).filter(|path| !path.as_os_str().is_empty()).collect();
        if !named.is_empty() {
            return named;
        }
    }
    let defaults = defaults();
    let chosen = defaults.iter().find(|path| path.exists()).or(defaults.first());
    Vec::from_iter(chosen.cloned())
}

/// Loads the files as one kubeconfig. Returns a client with its credential, and the CAs that it trusts.
pub fn administrator(places: &[PathBuf]) -> Result<(Client, CaBundle), Error> {
    let file = Kubeconfig::load_merged(places)?;
    check_dates(&file, places)?;
    check_is_safe_to_use(&file, places)?;
    Ok((file.client(file.endpoints()?)?, file.trust))
}

/// Fails if a local cluster's kubeconfig would run a program or read a token file, unless `$KUBECONFIG` names it. Such a
/// file is found in the current directory, and may have come with somebody else's repository.
fn check_is_safe_to_use(file: &Kubeconfig, places: &[PathBuf]) -> Result<(), Error> {
    if !matches!(file.token, Some(TokenSource::File(_) | TokenSource::Plugin(_))) {
        return Ok(());
    }
    let trusted = named_paths(None);
    match places.iter().find(|path| path.ends_with(LOCAL_CLUSTER_FILE) && !trusted.contains(path)) {
        Some(path) => {
            let path = path.display();
            Err(Error::Usage(format!("{path} has exec or tokenFile: if you trust it, set KUBECONFIG={path}")))
        }
        None => Ok(()),
    }
}

/// Fails with advice if the kubeconfig's certificate has expired or is not valid yet. Without this check, a master
/// would close the connection and give no reason.
pub fn check_dates(file: &Kubeconfig, places: &[PathBuf]) -> Result<(), Error> {
    let Some(credential) = &file.credential else { return Ok(()) };
    let Err(reason) = credential.check_dates(base::clock::now()) else { return Ok(()) };

    let mut remedy = renewal::remedy(credential, &file.servers);
    if matches!(reason, identity::Error::NotYetValid { .. }) {
        remedy = format!("check the clock; if it is correct, {remedy}");
    }
    let paths: Vec<String> = places.iter().map(|path| path.display().to_string()).collect();
    Err(Error::Dates { kubeconfig: paths.join(", "), reason, remedy: remedy.into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kubeconfig_lookup_order_matches_kubectl() {
        let folder = tempfile::tempdir().unwrap();
        let defaults = [folder.path().join(LOCAL_CLUSTER_FILE), folder.path().join("config")];
        let first = defaults[0].display().to_string();
        let places = |flag: Option<&str>, variable: Option<&str>| -> Vec<String> {
            let found = places_of(flag.map(PathBuf::from), variable.map(OsStr::new), || defaults.to_vec());
            found.into_iter().map(|path| path.display().to_string()).collect()
        };
        assert_eq!(places(None, None), [first.as_str()]);
        assert_eq!(places(None, Some("")), [first.as_str()]);
        assert_eq!(places(None, Some("a::/b/c")), ["a", "/b/c"]);
        assert_eq!(places(Some("x:y"), Some("a:b")), ["x:y"], "the flag names one file");
        std::fs::write(&defaults[1], "").unwrap();
        assert_eq!(places(None, None), [defaults[1].display().to_string()], "the first default that exists");
    }
}
