//! Edits `~/.kube/config` of root and of the user who ran `sudo`.
//!
//! A user's home directory is not trusted: its files are accessed with that user's permissions, so a symbolic link there
//! cannot make root read or write anything else.

use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use nix::unistd::{Gid, Uid, User, setfsgid, setfsuid};

use crate::Error;
use crate::kubeconfig::merge::Document;

/// The largest kubeconfig that is edited.
const BYTES_MAX: u64 = 16 << 20;

/// An account whose kubeconfig is edited.
#[derive(Debug, Clone)]
pub struct Account {
    pub uid: Uid,
    gid: Gid,
    home: PathBuf,
}

/// Root, and the user who ran `sudo`.
pub fn accounts() -> Vec<Account> {
    let account = |user: User| Account { uid: user.uid, gid: user.gid, home: user.dir };
    // `sudo -E` keeps the user's HOME.
    let own_home = std::env::home_dir().filter(|home| fs::metadata(home).is_ok_and(|found| found.uid() == 0));
    let root = match own_home {
        Some(home) => Some(Account { uid: Uid::from_raw(0), gid: Gid::from_raw(0), home }),
        None => User::from_uid(Uid::from_raw(0)).ok().flatten().map(account),
    };
    let invoking = std::env::var("SUDO_USER").ok().and_then(|name| User::from_name(&name).ok().flatten());
    root.into_iter().chain(invoking.filter(|user| !user.uid.is_root()).map(account)).collect()
}

/// Edits a kubeconfig of the user who runs the command. The first time, its text is saved as `NAME.before-barque`.
pub fn edit_own<T>(path: &Path, change: impl FnOnce(&mut Document) -> T) -> Result<T, Error> {
    let path = &path.canonicalize().or_else(|_| std::path::absolute(path)).map_err(Error::file("read", path))?;
    let invalid = |reason| Error::Parse { path: path.clone(), reason };
    let bytes = match fs::metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        Ok(found) if !found.is_file() || found.len() > BYTES_MAX => {
            return Err(invalid("it is not a kubeconfig".into()));
        }
        _ => fs::read(path).map_err(Error::file("read", path))?,
    };
    let before = crate::text_file::decode(&bytes).and_then(|text| Document::parse(&text)).map_err(invalid)?;
    let (mut after, copy) = (before.clone(), path.with_added_extension("before-barque"));
    let outcome = change(&mut after);
    if after != before {
        if !before.is_empty() && !copy.exists() {
            identity::files::write_private(&copy, &bytes)?;
        }
        identity::files::write_private(path, after.to_yaml().as_bytes())?;
    }
    Ok(outcome)
}

impl Account {
    /// The path of its kubeconfig.
    pub fn path(&self) -> PathBuf {
        self.home.join(".kube/config")
    }

    /// Edits the kubeconfig, and deletes it if no entry is left. The text of a file that has no entries of the cluster `id` yet
    /// is saved as `config.before-barque`, because comments are lost.
    pub fn edit<T: Send>(&self, id: &str, change: impl FnOnce(&mut Document) -> T + Send) -> Result<T, Error> {
        // These ids are the thread's own, and end with it.
        let as_user = || {
            setfsgid(self.gid);
            setfsuid(self.uid);
            // The call reports no failure, but returns the previous id.
            if setfsuid(self.uid) != self.uid {
                return Err(self.refusal("failed to act as its owner"));
            }
            self.edit_file(id, change)
        };
        std::thread::scope(|scope| scope.spawn(as_user).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    fn edit_file<T>(&self, id: &str, change: impl FnOnce(&mut Document) -> T) -> Result<T, Error> {
        let link = self.path();
        // A link into the user's dotfiles stays a link.
        let (path, text) = match link.canonicalize() {
            Ok(path) => (path.clone(), self.read(&path)?),
            Err(error) if error.kind() == ErrorKind::NotFound => (link.clone(), String::new()),
            Err(error) => return Err(Error::file("read", &link)(error)),
        };
        let before = Document::parse(&text).map_err(|reason| self.refusal(&reason))?;
        let mut after = before.clone();
        let outcome = change(&mut after);
        if after == before || !before.has(id) && !after.has(id) {
            return Ok(outcome);
        }
        if after.is_empty() && !link.is_symlink() {
            return fs::remove_file(&path).map(|()| outcome).map_err(Error::file("remove", &path));
        }
        let dir = path.parent().unwrap_or(&self.home);
        if !dir.exists() {
            DirBuilder::new().mode(0o700).create(dir).map_err(Error::file("create", dir))?;
        }
        self.check_owner(dir)?;
        if !before.is_empty() && !before.has(id) {
            identity::files::write_private(&path.with_added_extension("before-barque"), text.as_bytes())?;
        }
        identity::files::write_private(&path, after.to_yaml().as_bytes())?;
        Ok(outcome)
    }

    fn read(&self, path: &Path) -> Result<String, Error> {
        let found = self.check_owner(path)?;
        if !found.is_file() || found.len() > BYTES_MAX {
            return Err(self.refusal("it is not a kubeconfig"));
        }
        fs::read_to_string(path).map_err(Error::file("read", path))
    }

    /// The thread still has root's supplementary groups, so permission alone is not enough.
    fn check_owner(&self, path: &Path) -> Result<fs::Metadata, Error> {
        let found = fs::metadata(path).map_err(Error::file("read", path))?;
        if found.uid() != self.uid.as_raw() {
            return Err(self.refusal(&format!("{} belongs to another user", path.display())));
        }
        Ok(found)
    }

    fn refusal(&self, reason: &str) -> Error {
        Error::Machine(format!("failed to update {}: {reason}", self.path().display()))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, chown, symlink};

    use super::*;
    use crate::kubeconfig::merge::Entries;

    /// The account of `nobody` when the test runs as root, otherwise the test's own.
    fn account(dir: &Path) -> Account {
        let (uid, gid) = match Uid::effective() {
            uid if uid.is_root() => (Uid::from_raw(65_534), Gid::from_raw(65_534)),
            uid => (uid, Gid::effective()),
        };
        let home = dir.join("home");
        fs::set_permissions(dir, fs::Permissions::from_mode(0o755)).unwrap();
        fs::create_dir(&home).unwrap();
        chown(&home, Some(uid.as_raw()), Some(gid.as_raw())).unwrap();
        Account { uid, gid, home }
    }

    fn add(account: &Account) -> Result<(), Error> {
        let (servers, user) = (vec!["https://a:1".into()], serde_json::json!({"token": "t"}));
        let entries = Entries { id: "1".into(), servers, authority: "LS0t".into(), user };
        account.edit("1", |document| drop(document.add(&entries)))
    }

    #[test]
    fn kubeconfig_is_private_and_is_removed_with_its_last_entry() {
        let dir = tempfile::tempdir().unwrap();
        let account = account(dir.path());
        account.edit("1", |document| document.remove("1")).unwrap();
        assert!(!account.home.join(".kube").exists());
        add(&account).unwrap();
        for (path, mode) in [(account.path(), 0o600), (account.home.join(".kube"), 0o700)] {
            let found = fs::metadata(path).unwrap();
            assert_eq!((found.uid(), found.mode() & 0o777), (account.uid.as_raw(), mode));
        }
        account.edit("1", |document| document.remove("1")).unwrap();
        assert!(!account.path().exists());
    }

    #[test]
    fn symlink_is_followed_only_to_the_users_own_kubeconfig() {
        let dir = tempfile::tempdir().unwrap();
        let account = account(dir.path());
        add(&account).unwrap();
        let (target, text) = (account.home.join("dotfile"), "# mine\nusers: [{name: cloud}]\n");
        fs::remove_file(account.path()).unwrap();
        symlink(&target, account.path()).unwrap();
        fs::write(&target, text).unwrap();
        if Uid::effective().is_root() {
            assert!(add(&account).unwrap_err().to_string().contains("belongs to another user"));
            assert_eq!(fs::read_to_string(&target).unwrap(), text);
        }
        chown(&target, Some(account.uid.as_raw()), None).unwrap();
        add(&account).unwrap();
        assert!(account.path().is_symlink() && fs::read_to_string(&target).unwrap().contains("name: cloud"));
        assert_eq!(fs::read_to_string(account.home.join("dotfile.before-barque")).unwrap(), text);
        fs::write(&target, "a: [").unwrap();
        assert!(add(&account).is_err());
        assert_eq!(fs::read_to_string(&target).unwrap(), "a: [");
    }
}
