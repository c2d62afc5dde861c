//! Adds Barque's entries to a kubeconfig that may have other clusters too, and removes them again. It does no I/O.
//!
//! There are two kinds of entries: those of a *member* (a machine of the cluster; `barque kubeconfig --install`), and those of
//! a *login* (`barque login`). Each kind has, for one cluster:
//!
//! - one user entry, such as `barque-member-ID`, where ID is the cluster's short ID;
//! - a cluster entry for each server, named after the user entry: `barque-member-ID`, `barque-member-ID-2` and so on;
//! - a context for each of these: `barque`, `barque-2` and so on. Users may rename contexts, so the code finds them by the
//!   entries that they refer to.
//!
//! For example, a member of the cluster `1a2b3c4d` with two servers gets these contexts:
//!
//! | context | its cluster entry | its user entry |
//! |---|---|---|
//! | `barque` | `barque-member-1a2b3c4d` | `barque-member-1a2b3c4d` |
//! | `barque-2` | `barque-member-1a2b3c4d-2` | `barque-member-1a2b3c4d` |
//!
//! In the code, a string named `user` or `cluster` is the name of such an entry.
//!
//! The document is kept as a JSON value, so that fields which Barque does not know survive. Comments do not, as with
//! `kubectl config`.

use client::Address;
use client::kubeconfig::MEMBER_PREFIX;
use serde_json::{Value, json};

use super::added_fields;
pub use super::yaml::to_yaml;

const SECTIONS: [&str; 3] = ["clusters", "contexts", "users"];
const LOGIN_PREFIX: &str = "barque-login-";
/// The name of the default context, unless another cluster has it.
const DEFAULT_CONTEXT: &str = "barque";

/// The contents of the entries for one cluster.
#[derive(Debug, Clone)]
pub struct Entries {
    /// The short ID of the cluster.
    pub id: String,
    /// The URLs of the API. The context for the first one is called the *default context*.
    pub servers: Vec<String>,
    /// The serving CA, in base64.
    pub authority: String,
    /// The fields of the user entry: the credential.
    pub user: Value,
}

/// The result of [`Document::add`] and [`Document::add_login`].
#[derive(Debug, PartialEq, Eq)]
pub struct Added {
    /// The name of the default context among the added ones.
    pub context: String,
    /// The context that was the current one before, if that has changed.
    pub replaced_current: Option<String>,
}

/// A parsed kubeconfig.
#[derive(Debug, Clone, PartialEq)]
pub struct Document(Value);

impl Default for Document {
    fn default() -> Self {
        Self(json!({"apiVersion": "v1", "kind": "Config"}))
    }
}

impl Document {
    /// Parses a kubeconfig; an empty text is an empty one. The error does not quote the text, which has private keys.
    pub fn parse(text: &str) -> Result<Self, String> {
        let without_byte_order_mark = text.trim_start_matches('\u{feff}');
        let value = match serde_saphyr::from_str::<Option<Value>>(without_byte_order_mark) {
            Ok(None | Some(Value::Null)) => return Ok(Self::default()),
            Ok(Some(value)) => value,
            Err(error) => return Err(error.without_snippet().to_string().lines().collect::<Vec<_>>().join(" ")),
        };
        let has_valid_sections = SECTIONS.iter().all(|section| value[section].is_array() || value[section].is_null());
        let is_config = value["kind"] == "Config" || SECTIONS.iter().any(|section| value[section].is_array());
        if has_valid_sections && is_config { Ok(Self(value)) } else { Err("it is not a kubeconfig".to_owned()) }
    }

    /// Whether the document has no entries.
    pub fn is_empty(&self) -> bool {
        SECTIONS.iter().all(|section| self.section(section).is_empty())
    }

    /// Whether the document has a member's entries for the cluster with this short ID.
    pub fn has(&self, id: &str) -> bool {
        self.user_names().any(|name| name.strip_prefix(MEMBER_PREFIX) == Some(id))
    }

    /// Returns the short ID of the first cluster for which the document has a member's entries.
    pub fn member_id(&self) -> Option<String> {
        self.user_names().find_map(|name| name.strip_prefix(MEMBER_PREFIX)).map(str::to_owned)
    }

    /// Adds or renews a member's entries. Their default context becomes the current one, unless this is a renewal and
    /// there is a current context.
    pub fn add(&mut self, entries: &Entries) -> Added {
        let is_renewal = self.has(&entries.id);
        let context = self.write_entries(&format!("{MEMBER_PREFIX}{}", entries.id), entries);
        if is_renewal && self.existing_current_context().is_some() {
            return Added { context, replaced_current: None };
        }
        self.switch_to(context)
    }

    /// Adds or renews a login's entries. Their default context becomes the current one. Contexts without a namespace get
    /// `namespace`.
    pub fn add_login(&mut self, entries: &Entries, namespace: Option<&str>) -> Added {
        let user = format!("{LOGIN_PREFIX}{}", entries.id);
        let context = self.write_entries(&user, entries);
        let added = self.switch_to(context);

        // Every master's certificate has this name, but perhaps not the host of the URL.
        self.set_cluster_field(&user, "tls-server-name", "kubernetes");
        if let Some(namespace) = namespace {
            for entry in self.section_mut("contexts") {
                if entry["context"]["user"] == user && entry["context"]["namespace"].is_null() {
                    entry["context"]["namespace"] = json!(namespace);
                }
            }
        }
        added
    }

    /// Writes the user entry named `user`, and a cluster entry and a context for each server. Contexts that exist
    /// already stay, and so do fields that a person has added by hand. Returns the name of the default context.
    fn write_entries(&mut self, user: &str, entries: &Entries) -> String {
        let before = self.clone();
        let clusters: Vec<String> = (0..entries.servers.len()).map(|index| numbered(user, index)).collect();

        // Remove our former cluster and user entries, which are written again below. A context may have been renamed or
        // edited, so it is removed only if its cluster entry does not come back, because there are fewer servers now.
        let is_gone = |cluster_name: &Value| {
            let is_written_again = clusters.iter().any(|cluster| cluster_name == cluster);
            is_named_after(cluster_name, user) && !is_written_again
        };
        self.section_mut("clusters").retain(|entry| !is_named_after(&entry["name"], user));
        self.section_mut("contexts").retain(|entry| !is_gone(&entry["context"]["cluster"]));
        self.section_mut("users").retain(|entry| entry["name"] != user);

        self.section_mut("users").push(json!({"name": user, "user": entries.user}));
        let first_context = self.name_for_first_context(user, &entries.id);
        for (index, (cluster, server)) in clusters.iter().zip(&entries.servers).enumerate() {
            let fields = json!({"server": server, "certificate-authority-data": entries.authority});
            self.section_mut("clusters").push(json!({"name": cluster, "cluster": fields}));
            self.add_context_if_missing(&numbered(&first_context, index), cluster, user);
        }

        self.keep_added_fields(&before);
        self.default_context_of(user).unwrap_or_default()
    }

    /// Returns the name for the context of the first server. That is `barque` if this name is free, or if that context
    /// has it already. Otherwise it is `barque-ID`.
    fn name_for_first_context(&self, user: &str, id: &str) -> String {
        let is_ours = self.default_context_of(user).as_deref() == Some(DEFAULT_CONTEXT);
        let is_free = !self.has_context(DEFAULT_CONTEXT);
        if is_ours || is_free { DEFAULT_CONTEXT.to_owned() } else { format!("{DEFAULT_CONTEXT}-{id}") }
    }

    /// Adds a context for a cluster entry and a user entry, unless they have one. If `preferred_name` is taken, the
    /// context gets the name of the cluster entry.
    fn add_context_if_missing(&mut self, preferred_name: &str, cluster: &str, user: &str) {
        if self.context_of(cluster, user).is_some() {
            return;
        }
        let name = if self.has_context(preferred_name) { cluster } else { preferred_name };
        self.section_mut("contexts").push(json!({"name": name, "context": {"cluster": cluster, "user": user}}));
    }

    /// Makes a context the current one.
    fn switch_to(&mut self, context: String) -> Added {
        let previous = self.existing_current_context();
        self.0["current-context"] = json!(context);
        Added { replaced_current: previous.filter(|previous| *previous != context), context }
    }

    /// Copies the fields that a person has added by hand to entries of `before` into the entries of the same names.
    pub fn keep_added_fields(&mut self, before: &Self) {
        added_fields::keep(&before.0, &mut self.0);
    }

    /// Sets `proxy-url` in all cluster entries of the login to the cluster with this short ID.
    pub fn set_login_proxy(&mut self, id: &str, url: &str) {
        self.set_cluster_field(&format!("{LOGIN_PREFIX}{id}"), "proxy-url", url);
    }

    /// Sets a field in all cluster entries that are named after `user`.
    fn set_cluster_field(&mut self, user: &str, field: &str, value: &str) {
        for entry in self.section_mut("clusters") {
            if is_named_after(&entry["name"], user) {
                entry["cluster"][field] = json!(value);
            }
        }
    }

    /// Finds an earlier login to one of these servers. Returns the fields of its first cluster entry with a `proxy-url`.
    pub fn proxied_login_cluster(&self, servers: &[Address]) -> Option<Value> {
        for user in self.user_names().filter(|name| name.starts_with(LOGIN_PREFIX)) {
            let entries = self.section("clusters").iter().filter(|entry| is_named_after(&entry["name"], user));
            let clusters: Vec<&Value> = entries.map(|entry| &entry["cluster"]).collect();
            if clusters.iter().any(|cluster| has_server_among(cluster, servers)) {
                return clusters.into_iter().find(|cluster| cluster["proxy-url"].is_string()).cloned();
            }
        }
        None
    }

    /// Removes a member's entries for the cluster with this short ID, and the contexts that refer to them.
    pub fn remove(&mut self, id: &str) {
        let user = &format!("{MEMBER_PREFIX}{id}");
        for section in ["clusters", "users"] {
            self.section_mut(section).retain(|entry| !is_named_after(&entry["name"], user));
        }

        let is_dangling = |entry: &Value| {
            is_named_after(&entry["context"]["cluster"], user) || is_named_after(&entry["context"]["user"], user)
        };
        let current = self.current_context().unwrap_or_default();
        if self.section("contexts").iter().any(|entry| is_dangling(entry) && entry["name"] == current) {
            self.0["current-context"] = json!("");
        }
        self.section_mut("contexts").retain(|entry| !is_dangling(entry));
    }

    /// Returns the document as YAML, with its private keys.
    pub fn to_yaml(&self) -> String {
        to_yaml(&self.0)
    }

    fn user_names(&self) -> impl Iterator<Item = &str> {
        self.section("users").iter().filter_map(|entry| entry["name"].as_str())
    }

    fn current_context(&self) -> Option<String> {
        self.0["current-context"].as_str().map(str::to_owned)
    }

    fn existing_current_context(&self) -> Option<String> {
        self.current_context().filter(|name| self.has_context(name))
    }

    fn has_context(&self, name: &str) -> bool {
        self.section("contexts").iter().any(|entry| entry["name"] == name)
    }

    /// Returns the name of the context for the first server. That server's cluster entry has the same name as the user
    /// entry, which is why `user` is passed twice.
    fn default_context_of(&self, user: &str) -> Option<String> {
        self.context_of(user, user)
    }

    /// Returns the name of the first context that refers to this cluster entry and this user entry.
    fn context_of(&self, cluster: &str, user: &str) -> Option<String> {
        let mut contexts = self.section("contexts").iter();
        let entry =
            contexts.find(|entry| entry["context"]["cluster"] == cluster && entry["context"]["user"] == user)?;
        entry["name"].as_str().map(str::to_owned)
    }

    fn section(&self, name: &str) -> &[Value] {
        self.0[name].as_array().map_or(&[], Vec::as_slice)
    }

    /// Returns a section's list, which is created if it is missing.
    fn section_mut(&mut self, name: &str) -> &mut Vec<Value> {
        let value = &mut self.0[name];
        if !value.is_array() {
            *value = json!([]);
        }
        match value {
            Value::Array(entries) => entries,
            _ => unreachable!("it was just made a list"),
        }
    }
}

/// Returns `NAME` for the first of several entries, and then `NAME-2`, `NAME-3` and so on.
pub(super) fn numbered(name: &str, index: usize) -> String {
    if index == 0 { name.to_owned() } else { format!("{name}-{}", index + 1) }
}

/// Whether an entry's name is that of the user entry, or that name with a suffix such as `-2`.
fn is_named_after(name: &Value, user: &str) -> bool {
    let suffix = name.as_str().and_then(|name| name.strip_prefix(user));
    suffix.is_some_and(|suffix| suffix.is_empty() || suffix.starts_with('-'))
}

fn has_server_among(cluster: &Value, servers: &[Address]) -> bool {
    let Some(url) = cluster["server"].as_str() else { return false };
    url.parse::<Address>().is_ok_and(|address| servers.contains(&address))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOREIGN: &str = r#"
apiVersion: v1
kind: Config
current-context: barque
preferences: {}
clusters:
- {name: barque, cluster: {server: "https://[::1]:1", insecure-skip-tls-verify: true}}
contexts:
- {name: barque, context: {cluster: barque, user: "a: b"}}
users:
- name: "a: b"
  user:
    exec:
      args: [--port, "443", "no", "", "two\nlines", "x #y", "z:", [1, {}]]
      env: null
"#;

    fn entries(servers: usize) -> Entries {
        let servers = (1..=servers).map(|port| format!("https://127.0.0.1:{port}")).collect();
        Entries { id: "0123".into(), servers, authority: "LS0t".into(), user: json!({"client-key": "/k"}) }
    }

    fn contexts(document: &Document) -> Vec<&str> {
        document.section("contexts").iter().map(|entry| entry["name"].as_str().unwrap()).collect()
    }

    #[test]
    fn other_clusters_survive_adding_and_removing() {
        let original = Document::parse(FOREIGN).unwrap();
        let mut document = original.clone();
        let added = document.add(&entries(2));
        assert_eq!(added, Added { context: "barque-0123".into(), replaced_current: Some("barque".into()) });
        let mut document = Document::parse(&document.to_yaml()).unwrap();
        assert_eq!(contexts(&document), ["barque", "barque-0123", "barque-0123-2"]);
        document.remove("012");
        assert!(document.has("0123"), "another cluster's id");
        document.remove("0123");
        assert_eq!(document.current_context().unwrap(), "");
        document.0["current-context"] = json!("barque");
        assert_eq!(document, original);
    }

    #[test]
    fn adding_a_cluster_again_keeps_the_users_namespace_and_current_context() {
        let mut document = Document::default();
        assert_eq!(document.add(&entries(3)), Added { context: "barque".into(), replaced_current: None });
        let first = document.clone();
        document.add(&entries(3));
        assert_eq!(document, first);
        document.0["contexts"][0]["context"]["namespace"] = json!("shop");
        document.section_mut("contexts").push(json!({"name": "cloud", "context": {}}));
        document.0["current-context"] = json!("cloud");
        document.add(&Entries { user: json!({"client-key": "/new"}), ..entries(2) });
        assert_eq!(contexts(&document), ["barque", "barque-2", "cloud"]);
        assert_eq!(document.0["contexts"][0]["context"]["namespace"], "shop");
        assert_eq!(document.0["users"], json!([{"name": "barque-member-0123", "user": {"client-key": "/new"}}]));
        assert_eq!(document.current_context().unwrap(), "cloud");
    }

    #[test]
    fn repeated_login_finds_and_keeps_its_proxy() {
        let mut document = Document::parse(FOREIGN).unwrap();
        document.add_login(&entries(2), None);
        let proxy_of = |document: &Document, server: &str| {
            Some(document.proxied_login_cluster(&[server.parse().unwrap()])?["proxy-url"].clone())
        };
        assert_eq!(proxy_of(&document, "127.0.0.1:2"), None);
        document.0["clusters"][1]["cluster"]["proxy-url"] = json!("socks5://bastion");
        let edited = document.clone();
        document.add_login(&entries(2), None);
        assert_eq!(document, edited);
        assert_eq!(proxy_of(&document, "127.0.0.1:2"), Some(json!("socks5://bastion")));
        assert_eq!(proxy_of(&document, "127.0.0.1:3"), None, "another cluster");
    }

    #[test]
    fn empty_file_is_a_valid_kubeconfig_and_unrelated_content_is_rejected() {
        for text in ["", "# nothing\n", "\u{feff}kind: Config\r\nclusters: null\r\n"] {
            assert!(Document::parse(text).unwrap().is_empty(), "{text:?}");
        }
        for text in ["root:x:0:0", "a: [", "name: master-1", "kind: Config\nusers: 3"] {
            assert!(Document::parse(text).is_err(), "{text:?}");
        }
    }
}
