//! Edits `~/.kube/config` of root and of the user who ran `sudo`, for `barque kubeconfig --install`, which runs as root.
//!
//! A user's home directory is not trusted: its files are accessed with that user's permissions, so a symbolic link there
//! cannot make root read or write anything else.

use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use commands::kubeconfig::home::{BACKUP_EXTENSION, may_be_kubeconfig};
use commands::kubeconfig::merge::Document;
use nix::unistd::{Gid, Uid, User, setfsgid, setfsuid};

use crate::Error;

/// An account of this machine whose `~/.kube/config` root edits.
#[derive(Debug, Clone)]
pub struct Account {
    pub uid: Uid,
    gid: Gid,
    home: PathBuf,
}

impl From<User> for Account {
    fn from(user: User) -> Self {
        Self { uid: user.uid, gid: user.gid, home: user.dir }
    }
}

/// Returns the accounts of root and, if there is one, of the user who ran `sudo`.
pub fn accounts() -> Vec<Account> {
    root_account().into_iter().chain(sudo_account()).collect()
}

fn root_account() -> Option<Account> {
    // HOME counts only if it belongs to root, because `sudo -E` keeps the user's.
    if let Some(home) = std::env::home_dir()
        && fs::metadata(&home).is_ok_and(|metadata| metadata.uid() == 0)
    {
        return Some(Account { uid: Uid::from_raw(0), gid: Gid::from_raw(0), home });
    }
    User::from_uid(Uid::from_raw(0)).ok()?.map(Account::from)
}

fn sudo_account() -> Option<Account> {
    let name = std::env::var("SUDO_USER").ok()?;
    let user = User::from_name(&name).ok()??;
    if user.uid.is_root() { None } else { Some(user.into()) }
}

impl Account {
    /// Returns the path of the account's kubeconfig.
    pub fn path(&self) -> PathBuf {
        self.home.join(".kube/config")
    }

    /// Applies `change` to the account's kubeconfig, with the account's permissions, and returns its result.
    ///
    /// `id` is the short ID of the cluster whose entries are added or removed. A file that has none of them yet is first
    /// saved as `config.before-barque`. A file that has no entries left is deleted.
    pub fn edit<T: Send>(&self, id: &str, change: impl FnOnce(&mut Document) -> T + Send) -> Result<T, Error> {
        // File system IDs belong to one thread, so a thread of its own leaves the rest of the process as root.
        let edit_as_user = || {
            self.assume_file_permissions()?;
            self.edit_file(id, change)
        };
        match std::thread::scope(|scope| scope.spawn(edit_as_user).join()) {
            Ok(outcome) => outcome,
            Err(panic) => std::panic::resume_unwind(panic),
        }
    }

    /// Makes this thread access files as the account.
    fn assume_file_permissions(&self) -> Result<(), Error> {
        setfsgid(self.gid);
        setfsuid(self.uid);
        // The call reports no failure, but returns the previous ID. So a second call shows whether the first has worked.
        if setfsuid(self.uid) != self.uid {
            return Err(self.error("failed to act as its owner"));
        }
        Ok(())
    }

    fn edit_file<T>(&self, id: &str, change: impl FnOnce(&mut Document) -> T) -> Result<T, Error> {
        let link = self.path();
        // A link into the user's dotfiles stays a link.
        let (path, text) = match link.canonicalize() {
            Ok(path) => (path.clone(), self.read(&path)?),
            Err(error) if error.kind() == ErrorKind::NotFound => (link.clone(), String::new()),
            Err(error) => return Err(Error::file("read", &link)(error)),
        };
        let before = Document::parse(&text).map_err(|reason| self.error(&reason))?;

        let mut after = before.clone();
        let outcome = change(&mut after);
        // A file without entries for this cluster is left alone, even if `change` has added empty sections to it.
        let concerns_cluster = before.has(id) || after.has(id);
        if after == before || !concerns_cluster {
            return Ok(outcome);
        }
        // The target of a link is rewritten instead of deleted, so that the link does not dangle.
        if after.is_empty() && !link.is_symlink() {
            fs::remove_file(&path).map_err(Error::file("remove", &path))?;
            return Ok(outcome);
        }

        self.prepare_directory_of(&path)?;
        // The file has only other clusters so far, so this is the text from before the first edit.
        if !before.is_empty() && !before.has(id) {
            identity::files::write_private(&path.with_added_extension(BACKUP_EXTENSION), text.as_bytes())?;
        }
        identity::files::write_private(&path, after.to_yaml().as_bytes())?;
        Ok(outcome)
    }

    /// Creates the file's directory if it is missing. Fails if the directory belongs to another user.
    fn prepare_directory_of(&self, path: &Path) -> Result<(), Error> {
        let dir = path.parent().unwrap_or(&self.home);
        if !dir.exists() {
            DirBuilder::new().mode(0o700).create(dir).map_err(Error::file("create", dir))?;
        }
        self.check_owner(dir)?;
        Ok(())
    }

    fn read(&self, path: &Path) -> Result<String, Error> {
        let metadata = self.check_owner(path)?;
        if !may_be_kubeconfig(&metadata) {
            return Err(self.error("it is not a kubeconfig"));
        }
        fs::read_to_string(path).map_err(Error::file("read", path))
    }

    /// Returns the file's metadata, or fails if the file does not belong to the account. Permissions alone would not
    /// prove that, because the thread still has root's supplementary groups.
    fn check_owner(&self, path: &Path) -> Result<fs::Metadata, Error> {
        let metadata = fs::metadata(path).map_err(Error::file("read", path))?;
        if metadata.uid() != self.uid.as_raw() {
            return Err(self.error(&format!("{} belongs to another user", path.display())));
        }
        Ok(metadata)
    }

    fn error(&self, reason: &str) -> Error {
        Error::Machine(format!("failed to update {}: {reason}", self.path().display()))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, chown, symlink};

    use commands::kubeconfig::merge::Entries;

    use super::*;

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
        let servers = vec!["https://a:1".into()];
        let user = serde_json::json!({"token": "t"});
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
        let target = account.home.join("dotfile");
        let text = "# mine\nusers: [{name: cloud}]\n";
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
