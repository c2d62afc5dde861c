//! Changes addresses in the text of a kubeconfig, for `barque kubeconfig --update`.
//!
//! Parsing the file and writing it again would lose its comments and layout. So each edit is a replacement in the text, and
//! is accepted only if the result parses to what was intended.

use std::path::Path;

use client::Address;
use identity::files;
use serde_json::Value;

use super::plan::Change;
use crate::{Error, text_file};

/// The arguments of the credential plugin that `barque login` writes into a kubeconfig. It has a list of servers of its own.
pub struct LoginPlugin<'a> {
    /// The URLs, separated by commas.
    pub servers: &'a str,
    /// Tells this cluster's plugin from that of another cluster in the file.
    pub ca_hash: &'a str,
}

/// Applies all changes to the file, or none.
pub fn rewrite(path: &Path, changes: &[Change<'_>], login: Option<LoginPlugin<'_>>) -> Result<(), Error> {
    // A symbolic link stays a link.
    let path = dunce::canonicalize(path).map_err(Error::file("find", path))?;
    let bytes = std::fs::read(&path).map_err(Error::file("read", &path))?;
    let mut text = text_file::decode(&bytes).map_err(|reason| Error::Parse { path: path.clone(), reason })?;
    let unchanged = |reason: &str| Error::Usage(format!("{} is unchanged: {reason}", path.display()));

    for Change { entry, to } in changes {
        let cluster = &entry.cluster;
        let from = &entry.address;
        text = replace_server(&text, cluster, from, to).ok_or_else(|| {
            unchanged(&format!(
                "failed to replace {from} in cluster entry {cluster} only; run `kubectl config set-cluster {cluster} \
                 --server={to}`"
            ))
        })?;
    }
    if let Some(login) = login {
        text = add_login_servers(&text, &login, changes.iter().map(|change| change.to))
            .ok_or_else(|| unchanged("failed to update the servers of its login; run `barque login` again"))?;
    }
    write_keeping_owner(&path, &text)
}

/// Replaces a file, and keeps its owner and mode, so that its users can still read it after root has changed it.
fn write_keeping_owner(path: &Path, text: &str) -> Result<(), Error> {
    let before = std::fs::metadata(path).map_err(Error::file("read", path))?;
    files::write_private(path, text.as_bytes())?;
    crate::files::warn_if_exposed(path);
    base::platform::copy_access(&before, path).map_err(Error::file("preserve the owner and mode of", path))
}

fn parse(text: &str) -> Option<Value> {
    serde_saphyr::from_str(text).ok()
}

/// Returns the text with another URL in the cluster entry `name`, or `None` if no replacement changes only that entry.
/// Other entries and comments may have the same URL, so each occurrence is tried in turn.
fn replace_server(text: &str, name: &str, from: &Address, to: &Address) -> Option<String> {
    let mut intended = parse(text)?;
    let entries = intended.get_mut("clusters")?.as_array_mut()?;
    let entry = entries.iter_mut().find(|entry| entry["name"] == name)?;
    *entry.pointer_mut("/cluster/server")? = to.to_string().into();

    let mut offset = 0;
    for piece in text.split_inclusive(ends_word) {
        let word = piece.trim_end_matches(ends_word);
        if word.parse::<Address>().is_ok_and(|address| address == *from) {
            let candidate = splice(text, offset, word.len(), &to.to_string());
            if parse(&candidate).as_ref() == Some(&intended) {
                return Some(candidate);
            }
        }
        offset += piece.len();
    }
    None
}

/// Whether a character ends a URL in YAML or JSON.
fn ends_word(character: char) -> bool {
    character.is_whitespace() || "\"',{}".contains(character)
}

/// Returns the text with `replacement` in place of `length` bytes at `offset`.
fn splice(text: &str, offset: usize, length: usize, replacement: &str) -> String {
    [&text[..offset], replacement, &text[offset + length..]].concat()
}

/// Returns the text with the `added` servers put in front of the plugin's list of servers, or `None` if that list
/// cannot be found. For example, adding `b` turns `a` into `b,a`.
fn add_login_servers<'a>(
    text: &str,
    login: &LoginPlugin<'_>,
    added: impl Iterator<Item = &'a Address>,
) -> Option<String> {
    let mut servers = login.servers.to_owned();
    for server in added.map(Address::to_string) {
        if !servers.split(',').any(|known| known == server) {
            servers = format!("{server},{servers}");
        }
    }

    let intended = LoginPlugin { servers: &servers, ca_hash: login.ca_hash };
    for (offset, old_list) in text.match_indices(login.servers) {
        let candidate = splice(text, offset, old_list.len(), &servers);
        if parse(&candidate).is_some_and(|file| has_plugin(&file, &intended)) {
            return Some(candidate);
        }
    }
    None
}

/// Whether a user entry of the parsed file has a credential plugin with these arguments.
fn has_plugin(file: &Value, plugin: &LoginPlugin<'_>) -> bool {
    let Some(users) = file["users"].as_array() else { return false };
    let mut argument_lists = users.iter().filter_map(|entry| entry["user"]["exec"]["args"].as_array());
    argument_lists.any(|args| args.contains(&plugin.servers.into()) && args.contains(&plugin.ca_hash.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn update_tells_the_login_plugin_of_new_masters() {
        let yaml = |servers: &str| {
            let user = |servers: &str, ca: &str| {
                format!("- user: {{exec: {{args: [login, '{servers}', --ca-hash, {ca}]}}}}\n")
            };
            format!("users:\n{}{}", user("https://a:1", "other"), user(servers, "own"))
        };
        let added: [Address; 3] = ["b:1", "a:1", "b:1"].map(|address| address.parse().unwrap());
        let login = LoginPlugin { servers: "https://a:1", ca_hash: "own" };
        let updated = add_login_servers(&yaml("https://a:1"), &login, added.iter());
        assert_eq!(updated, Some(yaml("https://b:1,https://a:1")));
    }

    #[test]
    fn kubeconfig_in_utf16_is_rewritten_as_utf8() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let bytes: Vec<u8> = "\u{feff}clusters: []\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(&file, bytes).unwrap();
        rewrite(file.path(), &[], None).unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "clusters: []\r\n");
    }

    #[test]
    fn update_changes_only_the_server_url_of_the_named_cluster_entry() {
        let replaced = |text: &str| replace_server(text, "own", &"a:644".parse().unwrap(), &"b:1".parse().unwrap());
        let yaml = |own: &str| {
            format!(
                "# büro https://a:644\r\nclusters:\r\n- name: other\r\n  cluster:\r\n    server: https://a:644\r\n\
                 - name: own\r\n  cluster:\r\n    server: {own}\r\n"
            )
        };
        assert_eq!(replaced(&yaml("https://a:644")), Some(yaml("https://b:1")));
        assert_eq!(replaced(&yaml("https://a:6443")), None);
        let json = |own: &str| format!(r#"{{"clusters":[{{"name":"own","cluster":{{"server":"{own}"}}}}]}}"#);
        assert_eq!(replaced(&json("https://a:644")), Some(json("https://b:1")));
        let shared = "clusters:\n- name: other\n  cluster: &c\n    server: https://a:644\n- name: own\n  cluster: *c\n";
        assert_eq!(replaced(shared), None, "the other entry would change too");
    }
}
