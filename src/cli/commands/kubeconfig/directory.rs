//! Finds `~/.kube` where kubectl finds it, so that both programs use the same kubeconfig.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use base::platform::Platform;

const DIRECTORY: &str = ".kube";
const FILE: &str = "config";

/// Returns `~/.kube`, which need not exist.
pub fn kube_directory() -> Option<PathBuf> {
    let home = match Platform::CURRENT {
        Platform::Linux | Platform::MacOs => std::env::home_dir(),
        Platform::Windows => home_on_windows(|name| std::env::var_os(name)),
    };
    Some(home?.join(DIRECTORY))
}

/// Returns `~/.kube/config`, which need not exist.
pub fn kubectl_file() -> Option<PathBuf> {
    Some(kube_directory()?.join(FILE))
}

/// Chooses among the three candidates for a home directory, by the rules of client-go's `homedir.HomeDir`.
fn home_on_windows(variable: impl Fn(&str) -> Option<OsString>) -> Option<PathBuf> {
    let set = |name: &str| variable(name).filter(|value| !value.is_empty());
    let home = set("HOME").map(PathBuf::from);
    let profile = set("USERPROFILE").map(PathBuf::from);
    // In a company, this one is often on a file server.
    let home_drive = set("HOMEDRIVE").zip(set("HOMEPATH")).map(|(mut drive, path)| {
        drive.push(path);
        PathBuf::from(drive)
    });

    let has_kubeconfig = |directory: &&PathBuf| directory.join(DIRECTORY).join(FILE).exists();
    if let Some(found) = [&home, &home_drive, &profile].into_iter().flatten().find(has_kubeconfig) {
        return Some(found.clone());
    }
    // For a new kubeconfig, the profile comes before the home drive.
    let candidates: Vec<PathBuf> = [home, profile, home_drive].into_iter().flatten().collect();
    let writable = candidates.iter().find(|path| is_writable_directory(path));
    let existing = || candidates.iter().find(|path| path.exists());
    writable.or_else(existing).or(candidates.first()).cloned()
}

fn is_writable_directory(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| metadata.is_dir() && !metadata.permissions().readonly())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn home_on_windows_is_chosen_as_kubectl_chooses_it() {
        let root = tempfile::tempdir().unwrap();
        let [home, drive, profile] = ["home", "drive", "profile"].map(|name| root.path().join(name));
        let chosen = || {
            home_on_windows(|name| match name {
                "HOME" => Some(home.clone().into()),
                "HOMEDRIVE" => Some(root.path().into()),
                "HOMEPATH" => Some("/drive".into()),
                "USERPROFILE" => Some(profile.clone().into()),
                _ => None,
            })
            .unwrap()
        };
        assert_eq!(chosen(), home, "the first that is set");
        fs::write(&profile, "").unwrap();
        assert_eq!(chosen(), profile, "the first that exists");
        fs::create_dir(&drive).unwrap();
        assert_eq!(chosen(), drive, "the first writable directory");
        fs::remove_file(&profile).unwrap();
        for directory in [&profile, &home] {
            fs::create_dir(directory).unwrap();
            assert_eq!(chosen(), *directory, "without a kubeconfig, the home drive comes last");
        }
        for directory in [&profile, &drive, &home] {
            fs::create_dir(directory.join(DIRECTORY)).unwrap();
            fs::write(directory.join(DIRECTORY).join(FILE), "").unwrap();
            assert_eq!(chosen(), *directory, "among those with a kubeconfig, the profile comes last");
        }
    }

    #[test]
    fn empty_variables_and_a_drive_without_a_path_name_no_home() {
        let variable = |name: &str| Some(OsString::from(if name == "HOMEDRIVE" { "C:" } else { "" }));
        assert_eq!(home_on_windows(variable), None);
    }
}
