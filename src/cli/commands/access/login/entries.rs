//! Builds the kubeconfig entries (cluster, user and context) for a login.
//!
//! After `barque login`, the user entry holds no token. It runs `barque login --exec-credential` as kubectl's
//! credential plugin, which prints the cached session (`plugin.rs`).

use access_model::login::Profile;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::session::Flow;
use crate::kubeconfig;
use crate::kubeconfig::merge::{Added, Document, Entries};

/// The API version of the protocol between kubectl and a credential plugin.
pub const PLUGIN_VERSION: &str = "client.authentication.k8s.io/v1";

/// Returns the server URLs for the kubeconfig: the `preferred` ones, and then the others that the cluster reports.
/// `profile` is what a master reports after a login: the user's identity and roles, and the cluster's addresses and CA.
pub fn servers(profile: &Profile, preferred: Vec<String>) -> Vec<String> {
    let others: Vec<String> = profile.cluster.servers.iter().filter(|url| !preferred.contains(url)).cloned().collect();
    [preferred, others].concat()
}

/// Returns the user entry that runs this program as a credential plugin. `cache_name` selects the cached session, and
/// `flow` is how the plugin logs in again after that session has ended.
pub fn plugin(servers: &[String], ca_hash: &str, cache_name: &str, flow: Flow) -> Value {
    let servers = servers.join(",");
    let hash = format!("sha256:{ca_hash}");
    let mut arguments = vec!["login", &servers, "--ca-hash", &hash, "--exec-credential", cache_name];
    if flow == Flow::Device {
        arguments.push("--device");
    }
    let command = std::env::current_exe().unwrap_or_else(|_| "barque".into());
    json!({"exec": {
        "apiVersion": PLUGIN_VERSION, "command": command.to_string_lossy(), "args": arguments,
        // The plugin needs the `proxy-url` of the cluster entry.
        "provideClusterInfo": true,
        "interactiveMode": "Never", "installHint": "Install barque, and run `barque login` again.",
    }})
}

/// Adds the cluster and the `user` entry to a kubeconfig, and makes them its current context.
pub fn add(document: &mut Document, profile: &Profile, servers: Vec<String>, user: Value) -> Added {
    // The names of the entries contain the beginning of the cluster's ID, which keeps them apart from other clusters'.
    let id = kubeconfig::short(&profile.cluster.id);
    let authority = STANDARD.encode(&profile.cluster.authority);
    document.add_login(&Entries { id, servers, authority, user }, profile.namespace())
}
