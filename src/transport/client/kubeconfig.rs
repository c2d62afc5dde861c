//! Kubeconfigs, by which kubectl and every other Kubernetes client finds a cluster.
//!
//! They are written in one simple shape, and read leniently: files edited by people or by other tools work as long as
//! they name servers, a trusted authority, and a client certificate, a token or a credential plugin.

mod file;

use crate::{Address, Client, Endpoints, Error, Proxies, Proxy, Token, TokenSource};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use file::{File, unusable};
use identity::{CaBundle, Credential, ReloadableCert, files, tls};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};

/// How the name of the user begins in the kubeconfig of a machine that is a member of the cluster.
pub const MEMBER_PREFIX: &str = "barque-member-";

/// A kubeconfig with one user and one context for each way to the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kubeconfig {
    /// The context that is used without asking for another; one of `servers`.
    pub current: String,
    /// Every way to the cluster: the gateway, and each master.
    pub servers: Vec<Server>,
    /// The name of the user.
    pub user: String,
    /// The authority of the servers' certificates.
    pub trust: CaBundle,
    /// The user's certificate and key; absent in a file without them.
    pub credential: Option<Credential>,
    /// The token of a user without a certificate. It is read, but not written.
    pub token: Option<TokenSource>,
    /// The `proxy-url` of each cluster entry that has one, by the entry's name. They are read, but not written.
    pub proxy_urls: BTreeMap<String, Proxy>,
}

/// One way to the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Server {
    /// The name of its context, by which people choose it.
    pub name: String,
    /// The name of its cluster entry. Where the files of several clusters are merged, equal names count as one entry.
    pub cluster: String,
    /// Where it listens.
    pub address: Address,
    /// The name that kubectl expects in the certificate, instead of the address's host. Barque's own client checks no name.
    pub tls_server_name: Option<String>,
}

impl Kubeconfig {
    /// The file as YAML. Secret.
    pub fn to_yaml(&self) -> String {
        let mut yaml = String::from("apiVersion: v1\nkind: Config\npreferences: {}\n");
        let authority = STANDARD.encode(self.trust.pem());
        let user = scalar(&self.user);
        // Writing to a string cannot fail, so the results carry nothing.
        let _ = writeln!(yaml, "current-context: {}\nclusters:", scalar(&self.current));
        for server in &self.servers {
            let _ = writeln!(
                yaml,
                "- name: {}\n  cluster:\n    server: {}\n    certificate-authority-data: {authority}",
                scalar(&server.cluster),
                server.address
            );
            if let Some(name) = &server.tls_server_name {
                let _ = writeln!(yaml, "    tls-server-name: {}", scalar(name));
            }
        }
        yaml.push_str("contexts:\n");
        for server in &self.servers {
            let (name, cluster) = (scalar(&server.name), scalar(&server.cluster));
            let _ = writeln!(yaml, "- name: {name}\n  context:\n    cluster: {cluster}\n    user: {user}");
        }
        let _ = writeln!(yaml, "users:\n- name: {user}");
        match &self.credential {
            Some(credential) => {
                let _ = writeln!(
                    yaml,
                    "  user:\n    client-certificate-data: {}\n    client-key-data: {}",
                    STANDARD.encode(credential.certificate_pem()),
                    STANDARD.encode(credential.key_pem())
                );
            }
            None => yaml.push_str("  user: {}\n"),
        }
        yaml
    }

    /// Reads a kubeconfig (YAML or JSON); relative paths in it begin in the working folder. User and
    /// trusted authority are those of the current context; servers are all those with the same two.
    ///
    /// # Errors
    /// [`Error::Kubeconfig`] that says what is missing.
    pub fn parse(text: &str) -> Result<Self, Error> {
        Self::of(File::parse(text, Path::new(""))?)
    }

    fn of(file: File) -> Result<Self, Error> {
        if file.current_context.is_empty() {
            return Err(unusable("it has no current context: choose one with `kubectl config use-context`"));
        }
        let context = file
            .contexts
            .iter()
            .find(|context| context.name == file.current_context)
            .ok_or_else(|| unusable(&format!("its current context {:?} does not exist", file.current_context)))?;
        let cluster = |name: &str| file.clusters.iter().find(|cluster| cluster.name == name);
        let current = cluster(&context.context.cluster)
            .ok_or_else(|| unusable(&format!("its cluster {:?} does not exist", context.context.cluster)))?;
        let authority = current.cluster.authority()?.ok_or_else(|| unusable("it has no certificate-authority"))?;
        let current_proxy = current.cluster.proxy(&authority)?;
        let mut servers = Vec::new();
        let mut proxy_urls = BTreeMap::new();
        for entry in file.contexts.iter().filter(|entry| entry.context.user == context.context.user) {
            let Some(named) = cluster(&entry.context.cluster) else { continue };
            // What another cluster lacks is no reason not to use this one.
            if named.cluster.authority().ok().flatten().as_ref() == Some(&authority) {
                // Another entry with an invalid proxy is left out, not reached directly.
                let Ok(proxy) = named.cluster.proxy(&authority) else { continue };
                proxy_urls.extend(proxy.map(|proxy| (named.name.clone(), proxy)));
                let address = named.cluster.server.parse()?;
                let tls_server_name = named.cluster.tls_server_name.clone().filter(|name| !name.is_empty());
                servers.push(Server {
                    name: entry.name.clone(),
                    cluster: named.name.clone(),
                    address,
                    tls_server_name,
                });
            }
        }
        let user = file.users.iter().find(|user| user.name == context.context.user);
        let own = user.map(|named| named.user.certificate_and_key()).transpose()?.flatten();
        let credential = own.map(|(certificate, key)| Credential::new(certificate, key)).transpose()?;
        let mut cluster = serde_json::json!({"server": current.cluster.server, "certificate-authority-data": STANDARD.encode(&authority)});
        if let Some(proxy) = &current_proxy {
            cluster["proxy-url"] = proxy.expose().into();
        }
        let token = user.filter(|_| credential.is_none()).and_then(|named| named.user.token(cluster));
        let user = context.context.user.clone();
        Ok(Self {
            current: file.current_context,
            servers,
            user,
            trust: CaBundle::from_pem(authority)?,
            credential,
            token,
            proxy_urls,
        })
    }

    /// Writes the file, readable by its owner only, replaced as a whole.
    ///
    /// # Errors
    /// [`Error::Identity`] when it cannot be written.
    pub fn save(&self, path: &Path) -> Result<(), Error> {
        Ok(files::write_private(path, self.to_yaml().as_bytes())?)
    }

    /// Reads the file at `path`.
    ///
    /// # Errors
    /// [`Error::NoKubeconfig`] when there is none; [`Error::Kubeconfig`] when it cannot be read or used.
    pub fn load(path: &Path) -> Result<Self, Error> {
        Self::load_merged(&[path.to_owned()])
    }

    /// Reads several files as one, as kubectl does with those that `KUBECONFIG` names: the first that sets a value
    /// wins, and those that do not exist are passed over.
    ///
    /// # Errors
    /// As [`load`](Self::load).
    pub fn load_merged(paths: &[PathBuf]) -> Result<Self, Error> {
        let found = paths.iter().filter_map(|path| File::read(path).transpose()).collect::<Result<Vec<_>, _>>()?;
        if found.is_empty() {
            return Err(Error::NoKubeconfig(paths.to_vec()));
        }
        Self::of(File::merge(found))
    }

    /// The namespace of the current context in these files, if they are readable and name one.
    pub fn namespace(paths: &[PathBuf]) -> Option<String> {
        let file = File::merge(paths.iter().filter_map(|path| File::read(path).ok()?));
        let current = file.contexts.into_iter().find(|context| context.name == file.current_context)?;
        current.context.namespace.filter(|namespace| !namespace.is_empty())
    }

    /// A client of these servers, as the user. Blocks while a credential plugin runs.
    ///
    /// # Errors
    /// [`Error::Token`] or [`Error::Identity`] when the credential cannot be used.
    pub fn client(&self, endpoints: Endpoints) -> Result<Client, Error> {
        let (token, issued) = self.token.clone().map(Token::obtain).transpose()?.unzip();
        let own = self.credential.clone().or(issued.flatten()).map(ReloadableCert::new).transpose()?;
        Ok(Client::with_proxies(endpoints, tls::api_client(&self.trust, own)?, self.proxies()).with_token(token))
    }

    /// The proxies that lead to the servers. People set `proxy-url` in the entry that kubectl uses, but commands also call
    /// the other masters. So the proxy of the current context is also that of every server without one of its own.
    pub fn proxies(&self) -> Proxies {
        let current = self.servers.iter().find(|server| server.name == self.current);
        let mut proxies = Proxies::of_command(current.and_then(|server| self.proxy_urls.get(&server.cluster)).cloned());
        for server in &self.servers {
            // Two contexts may differ only in their proxy, as for the office and for home.
            let has_current_address = current.is_some_and(|current| current.address == server.address);
            if !has_current_address && let Some(proxy) = self.proxy_urls.get(&server.cluster) {
                proxies.by_address.insert(server.address.clone(), proxy.clone());
            }
        }
        if self.user.starts_with(MEMBER_PREFIX) { proxies.without_environment() } else { proxies }
    }

    /// The servers as a list to call, the current one first.
    ///
    /// # Errors
    /// [`Error::Masters`] when there is none.
    pub fn endpoints(&self) -> Result<Endpoints, Error> {
        let (current, others): (Vec<_>, Vec<_>) = self.servers.iter().partition(|server| server.name == self.current);
        Endpoints::in_order(current.into_iter().chain(others).map(|server| server.address.clone()))
    }
}

/// A string as YAML writes it: plain where no reader can take it for anything else, quoted (as JSON,
/// which YAML contains) otherwise.
fn scalar(text: &str) -> String {
    let plain = text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'/' | b'@'))
        && !["true", "false", "null", "yes", "no", "on", "off", "y", "n"].contains(&text.to_ascii_lowercase().as_str());
    if plain { text.to_owned() } else { serde_json::Value::from(text).to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use identity::Authority;

    fn sample() -> Kubeconfig {
        let authority = Authority::generate("test").unwrap();
        let server = |name: &str, address: &str| Server {
            name: name.to_owned(),
            cluster: format!("{name}-of-test"),
            address: address.parse().unwrap(),
            tls_server_name: (name == "barque-m1").then(|| "kubernetes".to_owned()),
        };
        Kubeconfig {
            current: "barque".to_owned(),
            servers: vec![
                server("barque", "127.0.0.1:6443"),
                server("barque-m1", "10.0.0.1:6443"),
                server("null", "[::1]:7000"),
            ],
            user: "admin: the first".to_owned(),
            trust: authority.serving().unwrap(),
            credential: Some(authority.administrator("admin").unwrap()),
            token: None,
            proxy_urls: BTreeMap::new(),
        }
    }

    #[test]
    fn kubeconfig_round_trips() {
        let sample = sample();
        let yaml = sample.to_yaml();
        assert!(yaml.contains("current-context: barque\n") && yaml.contains("- name: \"null\"\n"), "{yaml}");
        assert_eq!(Kubeconfig::parse(&yaml).unwrap(), sample);
        let bare = Kubeconfig { credential: None, ..sample };
        assert_eq!(Kubeconfig::parse(&bare.to_yaml()).unwrap(), bare);
        assert_eq!(bare.endpoints().unwrap().current().port(), 6443);
    }

    #[test]
    fn proxy_of_the_current_context_serves_all_servers_without_their_own() {
        use egress::ProxyPolicy;
        let policies = |user: &str, urls: [&str; 3]| {
            let file = Kubeconfig { user: user.to_owned(), ..sample() };
            let mut yaml = file.to_yaml();
            for (server, url) in file.servers.iter().zip(urls) {
                let line = format!("    server: {}\n", server.address);
                yaml = yaml.replace(&line, &format!("{line}    proxy-url: '{url}'\n"));
            }
            let read = Kubeconfig::parse(&yaml).map_err(|error| error.to_string())?;
            let names = read.servers.iter().map(|server| match read.proxies().policy(&server.address) {
                ProxyPolicy::Never => "none".to_owned(),
                ProxyPolicy::Environment => "environment".to_owned(),
                ProxyPolicy::Always(proxy) => proxy.to_string(),
            });
            Ok::<_, String>(names.collect::<Vec<_>>().join(" "))
        };
        for (user, urls, expected) in [
            ("alice", ["", "", ""], "environment environment environment"),
            ("alice", ["http://a:1", "", "socks5://b:1"], "http://a:1 http://a:1 socks5://b:1"),
            ("alice", ["", "http://b:1", "ftp://c"], "environment http://b:1"),
            ("barque-member-0123", ["", "http://b:1", ""], "none http://b:1 none"),
        ] {
            assert_eq!(policies(user, urls).unwrap(), expected, "{user} with {urls:?}");
        }
        assert!(policies("alice", ["ftp://a", "", ""]).unwrap_err().contains("proxy-url is not the URL of a proxy"));
    }

    #[test]
    fn saved_kubeconfig_is_private_and_a_missing_one_is_reported() {
        use std::os::unix::fs::PermissionsExt;
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("kubeconfig");
        assert!(Kubeconfig::load(&path).unwrap_err().to_string().contains("not found at"));
        let sample = sample();
        sample.save(&path).unwrap();
        assert_eq!(Kubeconfig::load(&path).unwrap(), sample);
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o077, 0);
    }

    #[test]
    fn json_kubeconfig_is_parsed_and_unrelated_clusters_are_ignored() {
        let sample = sample();
        let data = STANDARD.encode(sample.trust.pem());
        let json = serde_json::json!({
            "current-context": "one", "extra": {"ignored": true},
            "clusters": [
                {"name": "c", "cluster": {"server": "https://a:1", "certificate-authority-data": data}},
                {"name": "d", "cluster": {"server": "https://b:1", "insecure-skip-tls-verify": true}}],
            "contexts": [
                {"name": "one", "context": {"cluster": "c", "user": "u"}},
                {"name": "two", "context": {"cluster": "d", "user": "u"}}],
            "users": [{"name": "u", "user": {"token": "t"}}]});
        let read = Kubeconfig::parse(&json.to_string()).unwrap();
        assert_eq!((read.servers.len(), read.credential.is_none()), (1, true));
        for (from, to) in [("\"one\"", "\"none\""), ("https://a:1", "ftp://a"), (data.as_str(), "!")] {
            assert!(Kubeconfig::parse(&json.to_string().replacen(from, to, 1)).is_err(), "{to}");
        }
        assert!(Kubeconfig::parse("- a\n- b").is_err());
    }

    #[test]
    fn certificate_paths_are_relative_to_the_kubeconfig() {
        let (sample, folder) = (sample(), tempfile::tempdir().unwrap());
        let own = sample.credential.as_ref().unwrap();
        std::fs::create_dir(folder.path().join("pki")).unwrap();
        for (name, pem) in
            [("ca.crt", sample.trust.pem()), ("me.crt", own.certificate_pem()), ("pki/me.key", own.key_pem())]
        {
            std::fs::write(folder.path().join(name), pem).unwrap();
        }
        let path = folder.path().join("config");
        let text = "clusters: [{name: c, cluster: {server: 'https://a:1', certificate-authority: ca.crt}}]\r\n\
                    contexts: [{name: one, context: {cluster: c, user: u}}]\r\ncurrent-context: one\r\n\
                    users: [{name: u, user: {client-certificate: ./me.crt, client-key: pki/me.key}}]\r\n";
        std::fs::write(&path, text).unwrap();
        let read = Kubeconfig::load(&path).unwrap();
        assert_eq!((&read.trust, &read.credential), (&sample.trust, &sample.credential));
        std::fs::remove_file(folder.path().join("me.crt")).unwrap();
        let error = Kubeconfig::load(&path).unwrap_err().to_string();
        assert!(error.contains("client-certificate") && error.contains("me.crt does not exist"), "{error}");
    }

    #[test]
    fn multiple_kubeconfig_files_are_merged() {
        let folder = tempfile::tempdir().unwrap();
        let place = |name: &str| folder.path().join(name);
        // Two clusters whose contexts have the same names; one of the second was renamed, as people do to tell them
        // apart.
        let (ours, theirs) = (sample(), Kubeconfig { user: "another".to_owned(), ..sample() });
        ours.save(&place("ours")).unwrap();
        let text = theirs.to_yaml().replace("-of-test", "-of-theirs").replace("- name: barque\n", "- name: theirs\n");
        std::fs::write(place("theirs"), text).unwrap();
        std::fs::write(place("empty"), "apiVersion: v1\nkind: Config\n").unwrap();
        std::fs::write(place("choice"), "current-context: theirs\n").unwrap();
        let load = |names: &[&str]| {
            let places: Vec<_> = names.iter().map(|name| place(name)).collect();
            Kubeconfig::load_merged(&places)
        };
        assert_eq!(load(&["gone", "empty", "ours", "theirs"]).unwrap(), ours);
        let chosen = load(&["choice", "ours", "theirs"]).unwrap();
        assert_eq!(
            (&chosen.user, &chosen.trust, &chosen.credential),
            (&theirs.user, &theirs.trust, &theirs.credential)
        );
        assert_eq!(chosen.servers.iter().map(|server| server.name.as_str()).collect::<Vec<_>>(), ["theirs"]);
        let error = load(&["gone", "lost"]).unwrap_err().to_string();
        assert!(error.contains("not found at") && error.contains("lost"), "{error}");
        assert!(load(&["empty"]).unwrap_err().to_string().contains("no current context"));
    }
}
