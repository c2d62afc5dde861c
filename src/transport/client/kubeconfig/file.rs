//! Kubeconfig files on disk: one or several, read and merged as kubectl does it (upstream's
//! `client-go/tools/clientcmd`).

use crate::{Error, Plugin, Proxy, TokenSource};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Deserializer};
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

/// The largest kubeconfig that is read; those of a hundred clusters take a megabyte.
const FILE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// The parts of a kubeconfig that count here.
#[derive(Default, Deserialize)]
pub(super) struct File {
    #[serde(default, deserialize_with = "or_null")]
    pub clusters: Vec<NamedCluster>,
    #[serde(default, deserialize_with = "or_null")]
    pub contexts: Vec<NamedContext>,
    #[serde(default, deserialize_with = "or_null")]
    pub users: Vec<NamedUser>,
    #[serde(default, rename = "current-context", deserialize_with = "or_null")]
    pub current_context: String,
}

#[derive(Deserialize)]
pub(super) struct NamedCluster {
    pub name: String,
    #[serde(default, deserialize_with = "or_null")]
    pub cluster: ClusterEntry,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ClusterEntry {
    #[serde(default, deserialize_with = "or_null")]
    pub server: String,
    pub tls_server_name: Option<String>,
    pub certificate_authority_data: Option<String>,
    certificate_authority: Option<PathBuf>,
    proxy_url: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct NamedContext {
    pub name: String,
    #[serde(default, deserialize_with = "or_null")]
    pub context: ContextEntry,
}

#[derive(Default, PartialEq, Deserialize)]
pub(super) struct ContextEntry {
    #[serde(default, deserialize_with = "or_null")]
    pub cluster: String,
    #[serde(default, deserialize_with = "or_null")]
    pub user: String,
    pub namespace: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct NamedUser {
    pub name: String,
    #[serde(default, deserialize_with = "or_null")]
    pub user: UserEntry,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct UserEntry {
    client_certificate_data: Option<String>,
    client_certificate: Option<PathBuf>,
    client_key_data: Option<String>,
    client_key: Option<PathBuf>,
    token: Option<String>,
    #[serde(rename = "tokenFile")]
    token_file: Option<PathBuf>,
    exec: Option<Box<Plugin>>,
}

/// kubectl writes `null` for what is empty.
fn or_null<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(input: D) -> Result<T, D::Error> {
    Option::deserialize(input).map(Option::unwrap_or_default)
}

impl File {
    /// Reads the text of a file in `folder`, in which relative paths begin.
    pub fn parse(text: &str, folder: &Path) -> Result<Self, Error> {
        // An empty file says nothing, and that is no mistake.
        let options = serde_saphyr::options! { coerce_quoted_scalars: true };
        let file: Option<Self> = serde_saphyr::from_str_with_options(text, options)
            .map_err(|error| unusable(&error.without_snippet().to_string().lines().collect::<Vec<_>>().join(" ")))?;
        let mut file = file.unwrap_or_default();
        let clusters = file.clusters.iter_mut().map(|named| &mut named.cluster.certificate_authority);
        let users = file.users.iter_mut().map(|named| &mut named.user);
        let users = users.flat_map(|user| [&mut user.client_certificate, &mut user.client_key, &mut user.token_file]);
        for path in clusters.chain(users).flatten().filter(|path| !path.as_os_str().is_empty()) {
            *path = folder.join(&*path);
        }
        let plugins = file.users.iter_mut().filter_map(|named| named.user.exec.as_mut());
        // A bare name is looked up in PATH.
        for plugin in plugins.filter(|plugin| plugin.command.components().count() > 1) {
            plugin.command = folder.join(&plugin.command);
        }
        Ok(file)
    }

    /// Reads the file at `path`; `None` where there is none.
    pub fn read(path: &Path) -> Result<Option<Self>, Error> {
        let Some(text) = read_text(path)? else { return Ok(None) };
        let absolute = std::path::absolute(path).map_err(|error| unreadable(path, &error))?;
        let parsed = Self::parse(&text, absolute.parent().unwrap_or(Path::new("/")));
        parsed.map(Some).map_err(|error| match error {
            Error::Kubeconfig(reason) => unusable(&format!("{}: {reason}", path.display())),
            error => error,
        })
    }

    /// One out of several: the first that sets a value, or names an entry, wins.
    pub fn merge(files: impl IntoIterator<Item = Self>) -> Self {
        let mut merged = Self::default();
        for file in files {
            add(&mut merged.clusters, file.clusters, |entry| &entry.name);
            add(&mut merged.contexts, file.contexts, |entry| &entry.name);
            add(&mut merged.users, file.users, |entry| &entry.name);
            if merged.current_context.is_empty() {
                merged.current_context = file.current_context;
            }
        }
        merged
    }
}

/// Adds the entries whose names are not taken.
fn add<T>(known: &mut Vec<T>, entries: Vec<T>, name: impl Fn(&T) -> &str) {
    for entry in entries {
        if !known.iter().any(|one| name(one) == name(&entry)) {
            known.push(entry);
        }
    }
}

impl ClusterEntry {
    /// The certificate of the authority that the server's is to be of, as PEM; `None` where none is named.
    pub fn authority(&self) -> Result<Option<String>, Error> {
        pem("certificate-authority", self.certificate_authority_data.as_deref(), self.certificate_authority.as_deref())
    }

    /// The proxy of `proxy-url`. kubectl verifies an `https://` proxy with the cluster's `authority`, so people add the
    /// proxy's CA there.
    pub fn proxy(&self, authority: &str) -> Result<Option<Proxy>, Error> {
        let Some(url) = self.proxy_url.as_deref().filter(|url| !url.is_empty()) else { return Ok(None) };
        let proxy = Proxy::parse("proxy-url", url).map_err(|error| unusable(&error.to_string()))?;
        Ok(Some(proxy.trusting(authority)))
    }
}

impl UserEntry {
    /// The source of the user's token, in kubectl's order of precedence. `cluster` is for a plugin.
    pub fn token(&self, cluster: serde_json::Value) -> Option<TokenSource> {
        let file = self.token_file.clone().filter(|path| !path.as_os_str().is_empty()).map(TokenSource::File);
        file.or(self.token.clone().filter(|token| !token.is_empty()).map(TokenSource::Fixed)).or_else(|| {
            let mut plugin = self.exec.clone()?;
            plugin.cluster = cluster;
            Some(TokenSource::Plugin(plugin))
        })
    }

    /// The user's certificate and key, as PEM; `None` unless there are both.
    pub fn certificate_and_key(&self) -> Result<Option<(String, String)>, Error> {
        let certificate =
            pem("client-certificate", self.client_certificate_data.as_deref(), self.client_certificate.as_deref())?;
        let key = pem("client-key", self.client_key_data.as_deref(), self.client_key.as_deref())?;
        Ok(certificate.zip(key))
    }
}

/// What a field holds, or the file that it names: data goes first, as with kubectl.
fn pem(field: &str, data: Option<&str>, path: Option<&Path>) -> Result<Option<String>, Error> {
    if let Some(data) = data.filter(|data| !data.is_empty()) {
        let letters: String = data.split_ascii_whitespace().collect();
        let bytes = STANDARD.decode(letters).map_err(|_| unusable(&format!("{field}-data is not base64")))?;
        return String::from_utf8(bytes).map(Some).map_err(|_| unusable(&format!("{field}-data is not PEM")));
    }
    let Some(path) = path.filter(|path| !path.as_os_str().is_empty()) else { return Ok(None) };
    let missing = || unusable(&format!("its {field} {} does not exist", path.display()));
    read_text(path)?.ok_or_else(missing).map(Some)
}

/// A file's text, in whichever encoding an editor or a shell has saved it; `None` where there is no file.
fn read_text(path: &Path) -> Result<Option<String>, Error> {
    let file = match std::fs::File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(unreadable(path, &error)),
    };
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(|error| unreadable(path, &error))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(unusable(&format!("{} is too large", path.display())));
    }
    decode(bytes).map(Some).ok_or_else(|| unusable(&format!("{} is not text", path.display())))
}

/// Text in UTF-8, with or without a byte-order mark, or in UTF-16 with one, as PowerShell saves what a command prints.
fn decode(mut bytes: Vec<u8>) -> Option<String> {
    let wide = |order: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks::<2>();
        let units: Vec<u16> = pairs.iter().skip(1).map(|pair| order(*pair)).collect();
        rest.is_empty().then(|| String::from_utf16(&units).ok()).flatten()
    };
    match bytes.as_slice() {
        [0xff, 0xfe, ..] => wide(u16::from_le_bytes),
        [0xfe, 0xff, ..] => wide(u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, ..] => String::from_utf8(bytes.split_off(3)).ok(),
        _ => String::from_utf8(bytes).ok(),
    }
}

fn unreadable(path: &Path, error: &std::io::Error) -> Error {
    unusable(&format!("cannot read {}: {error}", path.display()))
}

pub(super) fn unusable(reason: &str) -> Error {
    Error::Kubeconfig(reason.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kubeconfig_in_utf8_or_utf16_with_a_bom_is_parsed() {
        let text = "current-context: ä\r\n";
        let wide = |order: fn(u16) -> [u8; 2]| -> Vec<u8> {
            std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(order).collect()
        };
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("config");
        for bytes in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            wide(u16::to_le_bytes),
            wide(u16::to_be_bytes),
        ] {
            std::fs::write(&path, &bytes).unwrap();
            assert_eq!(File::read(&path).unwrap().expect("a file").current_context, "ä", "{bytes:?}");
        }
        for bytes in [&b"\xff\xfea"[..], b"\xff\xfe\x00\xd8", b"a: \xff"] {
            std::fs::write(&path, bytes).unwrap();
            assert!(File::read(&path).is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn empty_and_null_sections_are_accepted() {
        let nothing =
            "apiVersion: v1\nkind: Config\nclusters: null\ncontexts: []\ncurrent-context: \"\"\nusers: null\n";
        for text in ["", "# nothing yet\n", "{}", nothing, "users:\n- name: u\n"] {
            let file = File::parse(text, Path::new("/")).unwrap_or_else(|error| panic!("{text}: {error}"));
            assert!(file.clusters.is_empty() && file.current_context.is_empty(), "{text}");
        }
        assert!(File::parse("- a\n- b", Path::new("/")).is_err());
    }

    #[test]
    fn first_file_that_sets_a_value_wins() {
        let one = "users: [{name: a, user: {client-certificate: one.pem}}]";
        let two = "current-context: two\nusers:\n\
                   - {name: a, user: {client-certificate: two.pem, client-key: two.key}}\n\
                   - {name: b, user: {client-certificate: ~/b.pem, client-key: /b.key}}";
        let three = "current-context: three";
        let files = [(one, "/1"), (two, "/2"), (three, "/3")];
        let merged = File::merge(files.map(|(text, folder)| File::parse(text, Path::new(folder)).unwrap()));
        assert_eq!(merged.current_context, "two");
        let paths: Vec<_> =
            merged.users.iter().map(|named| (&named.user.client_certificate, &named.user.client_key)).collect();
        let path = |text: &str| Some(PathBuf::from(text));
        // Entries are taken whole, and a tilde is a name like any other.
        assert_eq!(paths, [(&path("/1/one.pem"), &None), (&path("/2/~/b.pem"), &path("/b.key"))]);
    }
}
