//! The CAs that this machine trusts for servers outside the cluster.
//!
//! `SSL_CERT_FILE` and `SSL_CERT_DIR` add to the system's CAs. In OpenSSL they replace them, but releases up to
//! 0.4.0 ignored them, and a store with a public certificate must stay trusted.

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use base::platform::Platform;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

/// The files in which a system may keep its CA certificates. Only the first that exists is read.
fn bundles(platform: Platform) -> &'static [&'static str] {
    match platform {
        Platform::Linux => &[
            "/etc/ssl/certs/ca-certificates.crt",
            "/etc/pki/tls/certs/ca-bundle.crt",
            // Fedora has only this one since release 44.
            "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
            "/etc/ssl/ca-bundle.pem",
        ],
        // This file lacks the CAs that were added to the keychain. Reading those needs a framework from Apple's SDK.
        Platform::MacOs => &["/etc/ssl/cert.pem"],
        Platform::Windows => &[],
    }
}

/// Reads the certificates. Missing files and other content are skipped. Blocks.
pub(crate) fn load() -> Vec<CertificateDer<'static>> {
    load_with(std::env::var_os("SSL_CERT_FILE"), &std::env::var_os("SSL_CERT_DIR").unwrap_or_default())
}

fn load_with(added_file: Option<OsString>, added_directories: &OsStr) -> Vec<CertificateDer<'static>> {
    let mut files: Vec<PathBuf> = Vec::new();
    files.extend(bundles(Platform::CURRENT).iter().map(PathBuf::from).find(|path| path.exists()));
    files.extend(added_file.map(PathBuf::from));
    for directory in std::env::split_paths(added_directories) {
        let Ok(entries) = std::fs::read_dir(directory) else { continue };
        files.extend(entries.flatten().map(|entry| entry.path()));
    }
    let mut certificates = Vec::new();
    #[cfg(windows)]
    certificates.extend(windows_roots());
    for file in files.iter().filter(|file| file.is_file()) {
        let pem = std::fs::read(file).unwrap_or_default();
        certificates.extend(CertificateDer::pem_slice_iter(&pem).map_while(Result::ok));
    }
    certificates
}

/// Returns the user's trusted root CAs, which include those of the computer and of group policies.
#[cfg(windows)]
fn windows_roots() -> Vec<CertificateDer<'static>> {
    use schannel::cert_context::ValidUses;

    const SERVER_AUTHENTICATION: &str = "1.3.6.1.5.5.7.3.1";

    let Ok(store) = schannel::cert_store::CertStore::open_current_user("ROOT") else { return Vec::new() };
    let mut roots = Vec::new();
    for certificate in store.certs() {
        // The store also has expired CAs, and CAs that are trusted only to sign code or mail.
        let is_for_servers = match certificate.valid_uses() {
            Ok(ValidUses::All) => true,
            Ok(ValidUses::Oids(uses)) => uses.iter().any(|oid| oid == SERVER_AUTHENTICATION),
            Err(_) => false,
        };
        if is_for_servers && certificate.is_time_valid().unwrap_or(false) {
            roots.push(CertificateDer::from(certificate.to_der().to_vec()));
        }
    }
    roots
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Authority;

    #[test]
    fn variables_add_to_the_bundle_of_the_distribution() {
        let bundled = load_with(None, OsStr::new("")).len();
        assert!(bundled > 0, "the package ca-certificates is not installed");
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("company.pem");
        std::fs::write(&file, Authority::generate("company").unwrap().serving().unwrap().pem()).unwrap();
        std::fs::write(dir.path().join("README"), "not a certificate").unwrap();
        assert_eq!(load_with(Some(file.into()), OsStr::new("/missing")).len(), bundled + 1);
        assert_eq!(load_with(Some("/missing".into()), dir.path().as_os_str()).len(), bundled + 1);
    }
}
