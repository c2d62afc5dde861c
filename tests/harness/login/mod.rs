//! A real OpenID provider, Glewlwyd, with the users alice, bob and markup: see `provider.py`.

use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use crate::Error;
use crate::fixture::{Process, run};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/login/provider.py");

/// The provider. It ends when this is dropped.
pub struct Provider {
    /// Its issuer URL.
    pub issuer: String,
    /// Its process.
    pub process: Process,
    folder: tempfile::TempDir,
}

impl Provider {
    /// Whether `make test` has installed it.
    pub fn is_installed() -> bool {
        testkit::precondition::fetched_client("glewlwyd/usr/bin/glewlwyd").is_some()
    }

    /// Starts it in this thread's network. Without `redirect_uris` it allows those of `barque login`.
    pub fn start(address: Ipv4Addr, redirect_uris: &[&str]) -> Result<Self, Error> {
        let folder = tempfile::tempdir().map_err(Error::system("make a folder"))?;
        let [port] = base::ports::for_process().map_err(|error| Error::Answer(error.to_string()))?;
        let mut command = Command::new(SCRIPT);
        command.arg("serve").arg(folder.path()).args([format!("--address={address}"), format!("--port={port}")]);
        command.args(redirect_uris.iter().map(|uri| format!("--redirect-uri={uri}")));
        let process = Process::start(&mut command, &folder.path().join("log"))?;
        let is_ready = || if process.log().contains("\"issuer\"") { Ok(()) } else { Err(process.log()) };
        testkit::Wait::new("Glewlwyd").poll(is_ready).map_err(|late| Error::Answer(late.to_string()))?;
        Ok(Self { issuer: format!("https://{address}:{port}/api/oidc"), process, folder })
    }

    /// The file with its CA.
    pub fn ca(&self) -> PathBuf {
        self.folder.path().join("ca.pem")
    }

    /// The arguments of `barque` that configure it with one of its clients.
    pub fn auth_line(&self, client: &str) -> String {
        let claims = "--username-claim preferred_username --groups-claim groups";
        format!("auth oidc --issuer {} --client-id {client} {claims} --ca-file {}", self.issuer, self.ca().display())
    }

    /// Runs a subcommand of the script, such as `token alice`, and returns its output.
    pub fn run(&self, line: &str) -> Result<String, Error> {
        let mut words = line.split(' ');
        Ok(run(Command::new(SCRIPT).args(words.next()).arg(self.folder.path()).args(words))?.trim().to_owned())
    }

    /// A program for `$BROWSER` that logs a user in.
    pub fn browser(&self, user: &str) -> Result<PathBuf, Error> {
        let (dir, path) = (self.folder.path().display(), self.folder.path().join(format!("browser-{user}")));
        std::fs::write(&path, format!("#!/bin/sh\nexec '{SCRIPT}' browse '{dir}' {user} \"$1\"\n"))
            .and_then(|()| std::fs::set_permissions(&path, PermissionsExt::from_mode(0o700)))
            .map_err(Error::system("write the browser"))?;
        Ok(path)
    }
}
