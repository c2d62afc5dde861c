//! Finds the HTTP or SOCKS proxy through which `barque login` reaches the API.
//!
//! A proxy that was given once with `--proxy-url` is saved in the kubeconfig as `proxy-url`. Later logins and the
//! credential plugin must use it too. If this file finds none, the client falls back on `$HTTPS_PROXY`.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::{Address, Proxy};
use serde_json::Value;

use crate::Error;
use crate::access::args::LoginArgs;
use crate::kubeconfig::home;

/// Returns the proxy of `--proxy-url`, or else the `proxy-url` of the matching cluster entry in the kubeconfig.
pub fn find(args: &LoginArgs, servers: &[Address], kubeconfig: &Path) -> Result<Option<Proxy>, Error> {
    if let Some(url) = &args.proxy_url {
        return parse("--proxy-url", url).map(Some);
    }
    // `exec_credential` is set when kubectl runs this command as its credential plugin.
    let cluster = if args.exec_credential.is_some() {
        // kubectl passes the current cluster entry to its credential plugin in this variable.
        let exec_info = std::env::var("KUBERNETES_EXEC_INFO").unwrap_or_default();
        let exec_info: Value = serde_json::from_str(&exec_info).unwrap_or_default();
        exec_info["spec"]["cluster"].clone()
    } else {
        // Look for the entry of an earlier login at one of these servers. This "edit" only reads.
        home::edit_own(kubeconfig, |document| document.proxied_login_cluster(servers))?.unwrap_or_default()
    };
    of_cluster_entry(&cluster)
}

/// Returns the proxy in a kubeconfig's cluster entry, if it names one.
fn of_cluster_entry(cluster: &Value) -> Result<Option<Proxy>, Error> {
    let Some(url) = cluster["proxy-url"].as_str().filter(|url| !url.is_empty()) else { return Ok(None) };
    let proxy = parse("proxy-url", url)?;

    // Like kubectl, trust the cluster entry's CAs for an https:// proxy.
    let encoded = cluster["certificate-authority-data"].as_str().unwrap_or_default();
    match String::from_utf8(STANDARD.decode(encoded).unwrap_or_default()) {
        Ok(authorities) if !authorities.is_empty() => Ok(Some(proxy.trusting(&authorities))),
        _ => Ok(Some(proxy)),
    }
}

/// Parses a proxy URL. `setting` names the flag or field that it came from, for the error.
fn parse(setting: &'static str, url: &str) -> Result<Proxy, Error> {
    Proxy::parse(setting, url).map_err(|error| Error::Usage(error.to_string()))
}
