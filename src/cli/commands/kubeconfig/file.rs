//! Builds, replaces and removes a kubeconfig that Barque writes as a whole, unlike a shared `~/.kube/config`. An
//! example is the file that `barque up` writes for its *local cluster*, which runs on one machine.
//!
//! Users and other tools still edit such files. Added fields are therefore kept, and a file with somebody else's credentials
//! is copied before it is replaced.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use client::Kubeconfig;
use client::kubeconfig::Server;
use identity::{Authority, Credential};
use serde_json::Value;

use super::merge::Document;
use crate::Error;
use crate::files::remove_if_present;

/// The prefix of the name of an administrator's user entry. The cluster's short ID follows.
const USER_PREFIX: &str = "barque-admin-";
/// The length of a cluster's short ID: enough to tell the clusters of one person apart.
const SHORT_ID_CHARS: usize = 8;

/// Returns a cluster's short ID. The names of entries contain it, because kubectl keeps only one entry of each name when
/// it merges files.
pub fn short(cluster_id: &str) -> String {
    cluster_id.chars().take(SHORT_ID_CHARS).collect()
}

/// Builds an administrator's kubeconfig. The first server is that of the current context.
pub fn assemble(
    servers: Vec<Server>,
    cluster_id: &str,
    authority: &Authority,
    credential: Credential,
) -> Result<Kubeconfig, Error> {
    Ok(Kubeconfig {
        current: servers.first().map(|server| server.name.clone()).unwrap_or_default(),
        servers,
        user: format!("{USER_PREFIX}{}", short(cluster_id)),
        // The CAs that sign the servers' certificates.
        trust: authority.serving()?,
        credential: Some(credential),
        token: None,
        proxy_urls: Default::default(),
    })
}

/// Writes a kubeconfig. If the existing file is for the same cluster, its entries keep their names, because scripts may
/// use those. The entries also keep the fields that the user has added.
pub fn replace(path: &Path, mut new: Kubeconfig) -> Result<(), Error> {
    // Two files are for the same cluster if they trust the same CAs.
    let of_same_cluster = Kubeconfig::load(path).ok().filter(|old| old.trust == new.trust);
    let Some(old) = of_same_cluster else {
        // The file is missing, invalid or another cluster's, so nothing is taken from it.
        back_up_foreign_credentials(path, |user| user == new.user)?;
        return Ok(new.save(path)?);
    };

    // The file is this cluster's, so its user entry is ours under any name.
    back_up_foreign_credentials(path, |_| true)?;
    // A server's `name` is that of its context, and `cluster` is the name of its cluster entry.
    for server in &mut new.servers {
        if let Some(old_server) = old.servers.iter().find(|old_server| old_server.name == server.name) {
            server.cluster.clone_from(&old_server.cluster);
        }
    }
    new.user = old.user;
    write_keeping_added_fields(path, &new.to_yaml())
}

/// Replaces a kubeconfig by `yaml`, but keeps the fields that the user has added to its entries.
pub fn write_keeping_added_fields(path: &Path, yaml: &str) -> Result<(), Error> {
    // A file that is missing or invalid has no fields to keep.
    let old_text = crate::text_file::decode(&std::fs::read(path).unwrap_or_default()).unwrap_or_default();
    let old = Document::parse(&old_text).unwrap_or_default();
    let new = Document::parse(yaml).unwrap_or_default();
    let mut merged = new.clone();
    merged.keep_added_fields(&old);
    // If no field was added, `yaml` is written exactly as it was given.
    let text = if merged == new { yaml.to_owned() } else { merged.to_yaml() };
    Ok(identity::files::write_private(path, text.as_bytes())?)
}

/// Deletes the kubeconfig of a local cluster.
pub fn remove(path: &Path) -> Result<(), Error> {
    back_up_foreign_credentials(path, |user| user.starts_with(USER_PREFIX))?;
    remove_if_present(path)
}

/// Copies the file to `PATH.before-N`, unless it is missing or empty, or has only a user entry of Barque's. Tools add their
/// credentials to whichever file `$KUBECONFIG` names. `is_our_user` judges the name of a user entry.
fn back_up_foreign_credentials(path: &Path, is_our_user: impl Fn(&str) -> bool) -> Result<(), Error> {
    let content = match std::fs::read(path) {
        Ok(content) => content,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(Error::file("read", path)(error)),
    };
    if content.is_empty() || has_only_our_user(&content, is_our_user) {
        return Ok(());
    }
    let backup = unused_backup_path(path);
    identity::files::write_private(&backup, &content)?;
    eprintln!("  ! {} contained other credentials and was saved as {}", path.display(), backup.display());
    Ok(())
}

fn has_only_our_user(content: &[u8], is_our_user: impl Fn(&str) -> bool) -> bool {
    let text = crate::text_file::decode(content).unwrap_or_default();
    let file: Value = serde_saphyr::from_str(&text).unwrap_or_default();
    let Some(user) = file["users"][0]["name"].as_str() else { return false };
    let has_second_user = !file["users"][1].is_null();
    // Release 0.1.0 named its user `admin`. Other tools do too, so the cluster's name must match as well.
    let is_from_release_0_1_0 = user == "admin" && file["clusters"][0]["name"] == "barque";
    !has_second_user && (is_from_release_0_1_0 || is_our_user(user))
}

fn unused_backup_path(path: &Path) -> PathBuf {
    let mut candidates = (1..=u32::MAX).map(|number| path.with_added_extension(format!("before-{number}")));
    candidates.find(|candidate| !candidate.exists()).unwrap_or_else(|| path.with_added_extension("before"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rewriting_a_kubeconfig_keeps_entry_names_and_backs_up_foreign_content() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("kubeconfig");
        let authority = Authority::generate("0123456789").unwrap();
        let made = |authority: &Authority| {
            let servers = [("barque", "a:1"), ("master-1", "a:2")].map(|(name, address)| Server {
                name: name.to_owned(),
                cluster: format!("{name}-{}", short("0123456789")),
                address: address.parse().unwrap(),
                tls_server_name: None,
            });
            assemble(servers.to_vec(), "0123456789", authority, authority.administrator("admin").unwrap()).unwrap()
        };
        let names = || {
            let file = Kubeconfig::load(&path).unwrap();
            let entries = file.servers.iter().map(|server| format!("{} {}", server.name, server.cluster));
            (file.current.clone(), entries.collect::<Vec<_>>().join(", "), file.user.clone())
        };
        let new = ("barque", "barque barque-01234567, master-1 master-1-01234567", "barque-admin-01234567");
        let new = (new.0.to_owned(), new.1.to_owned(), new.2.to_owned());
        replace(&path, made(&authority)).unwrap();
        assert_eq!(names(), new);
        // As an older release wrote it.
        let old = Kubeconfig::load(&path).unwrap().to_yaml().replace("barque-admin-01234567", "admin");
        std::fs::write(&path, old.replace("-01234567", "")).unwrap();
        replace(&path, made(&authority)).unwrap();
        assert_eq!(names(), ("barque".into(), "barque barque, master-1 master-1".into(), "admin".into()));
        let edited = std::fs::read_to_string(&path).unwrap().replace("a:1\n", "a:1\n    proxy-url: http://p:1\n");
        // As PowerShell saves it.
        let utf16: Vec<u8> = format!("\u{feff}{edited}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(&path, utf16).unwrap();
        replace(&path, made(&authority)).unwrap();
        assert_eq!(Kubeconfig::load(&path).unwrap().proxy_urls["barque"].expose(), "http://p:1");
        // The names in another cluster's file are not kept.
        replace(&path, made(&Authority::generate("another").unwrap())).unwrap();
        assert_eq!(names(), new);
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1, "nothing had to be saved");
        // Another tool has added its user.
        let merged = std::fs::read_to_string(&path).unwrap() + "- name: cloud\n  user: {token: secret}\n";
        std::fs::write(&path, &merged).unwrap();
        replace(&path, made(&authority)).unwrap();
        std::fs::write(&path, "not a kubeconfig").unwrap();
        remove(&path).unwrap();
        let saved =
            ["before-1", "before-2"].map(|end| std::fs::read_to_string(path.with_added_extension(end)).unwrap());
        assert_eq!(saved, [merged, "not a kubeconfig".to_owned()]);
        let foreign = "clusters:\n- name: cloud\nusers:\n- name: admin\n  user: {token: secret}\n";
        std::fs::write(&path, foreign).unwrap();
        replace(&path, made(&authority)).unwrap();
        assert_eq!(std::fs::read_to_string(path.with_added_extension("before-3")).unwrap(), foreign);
    }
}
