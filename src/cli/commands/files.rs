//! Operations on files, with the errors of commands.

use std::path::{Path, PathBuf};

use base::platform::Platform;

use crate::Error;

/// Removes a file, if it is there.
pub fn remove_if_present(path: &Path) -> Result<(), Error> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(Error::file("remove", path)(error)),
        _ => Ok(()),
    }
}

/// Warns if other users may be able to read a file with a secret that this command has written.
pub fn warn_if_exposed(path: &Path) {
    let resolve = |path: PathBuf| dunce::canonicalize(&path).unwrap_or(path);
    let profile = std::env::var_os("USERPROFILE").map(|profile| resolve(profile.into()));
    if may_be_exposed(Platform::CURRENT, &resolve(path.to_owned()), profile.as_deref()) {
        eprintln!(
            "Warning: {} is outside your user profile, so other users may be able to read its secret. Move it into \
             your profile, or restrict its folder's permissions.",
            path.display()
        );
    }
}

/// On Windows a file has the permissions of its folder, and only the user's profile is private by default.
fn may_be_exposed(platform: Platform, path: &Path, profile: Option<&Path>) -> bool {
    platform == Platform::Windows && !profile.is_some_and(|profile| path.starts_with(profile))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_is_exposed_only_on_windows_outside_the_profile() {
        let profile = Some(Path::new("C:/Users/al"));
        assert!(!may_be_exposed(Platform::Windows, Path::new("C:/Users/al/keys/a"), profile));
        assert!(may_be_exposed(Platform::Windows, Path::new("C:/Users/alice/a"), profile));
        assert!(may_be_exposed(Platform::Windows, Path::new("C:/Users/al/a"), None));
        assert!(!may_be_exposed(Platform::MacOs, Path::new("/tmp/a"), None));
    }
}
