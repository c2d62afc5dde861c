//! An S3 server for tests of backups: SeaweedFS or MinIO on loopback, behind a proxy that injects faults.

mod proxy;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

pub use self::proxy::{Behavior, Proxy};
use crate::fixture::{Process, run};
use crate::{Error, fetched_client, wait_blocking};

/// The store in the server's only bucket.
pub const STORE: &str = "s3://backups/prod";

/// Whether the server and `restic` are installed.
pub fn is_installed() -> bool {
    fetched_client("seaweedfs-4.18/bin/weed").and(testkit::precondition::restic()).is_some()
}

/// Whether MinIO is installed, which only `make test-full` does.
pub fn has_minio() -> bool {
    fetched_client("minio-server-2025.01.20.14.49.07/bin/minio").is_some()
}

/// The program of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Program {
    SeaweedFs,
    Minio,
}

/// A running server. Dropping it deletes its data.
pub struct S3Server {
    /// What clusters connect to.
    pub proxy: Proxy,
    program: Program,
    process: Process,
    ports: [u16; 8],
    dir: tempfile::TempDir,
}

impl S3Server {
    /// Starts a server with an empty store.
    ///
    /// # Errors
    /// When it does not start.
    pub fn start() -> Result<Self, Error> {
        let server = Self::launch(Program::SeaweedFs)?;
        server.await_ready().map(|()| server)
    }

    /// Starts MinIO with an empty store. With `object_lock`, its bucket retains every file for a day.
    ///
    /// # Errors
    /// When it does not start.
    pub fn start_minio(object_lock: bool) -> Result<Self, Error> {
        let server = Self::launch(Program::Minio)?;
        let header = format!("x-amz-bucket-object-lock-enabled: {object_lock}");
        wait_blocking("MinIO", Duration::from_secs(90), || server.request("PUT", "", &["-H", &header]).map(Some))?;
        if object_lock {
            let rule = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
                <Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
            server.request("PUT", "?object-lock=", &["-d", rule])?;
        }
        Ok(server)
    }

    fn launch(program: Program) -> Result<Self, Error> {
        let dir =
            tempfile::Builder::new().prefix("barque-s3-").tempdir().map_err(Error::system("create a directory"))?;
        let ports = base::ports::for_process().map_err(|error| Error::Answer(error.to_string()))?;
        let process = launch(program, dir.path(), ports)?;
        Ok(Self { proxy: Proxy::start(ports[0], ports[6])?, program, process, ports, dir })
    }

    /// Kills the server and starts it again.
    ///
    /// # Errors
    /// When it does not start.
    pub fn crash(&mut self) -> Result<(), Error> {
        self.process.kill()?;
        self.process = launch(self.program, self.dir.path(), self.ports)?;
        self.await_ready()
    }

    /// The server's own URL, without the proxy.
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports[0])
    }

    /// A file beside the server: the credentials `first.env` and `second.env`, or `recovery.json`.
    pub fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The arguments of `barque` that enable backups to this server.
    pub fn enable(&self) -> String {
        let (url, dir) = (self.proxy.url(), self.dir.path().display());
        format!(
            "backup enable {STORE} --endpoint {url} --credentials {dir}/first.env --recovery-file {dir}/recovery.json"
        )
    }

    /// Sends a request for a path below the bucket, with more arguments for `curl`.
    ///
    /// # Errors
    /// When the server refuses it.
    pub fn request(&self, method: &str, path: &str, arguments: &[&str]) -> Result<String, Error> {
        let signature = match self.program {
            Program::SeaweedFs => "aws:amz:us-east-1:s3",
            Program::Minio => "aws:amz:test-region:s3",
        };
        let mut curl = Command::new("curl");
        curl.args(["-fsS", "-m", "20", "--aws-sigv4", signature, "-u", "first:first-s3-secret", "-X", method]);
        run(curl
            .args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"])
            .args(arguments)
            .arg(format!("{}/backups/{path}", self.url())))
    }

    /// The paths in the bucket that contain all these parts, among its first thousand.
    ///
    /// # Errors
    /// When the server does not answer.
    pub fn paths(&self, parts: &[&str]) -> Result<Vec<String>, Error> {
        let listing = self.request("GET", "", &[])?;
        let paths = listing.split("<Key>").skip(1).filter_map(|rest| rest.split('<').next());
        Ok(paths.filter(|path| parts.iter().all(|part| path.contains(part))).map(str::to_owned).collect())
    }

    /// `restic` for a repository of the store.
    pub fn restic(&self, repository: &str, password: &str) -> Command {
        let mut restic = Command::new(testkit::precondition::restic().unwrap_or_default());
        restic.args(["--no-cache", "--repo", &format!("s3:{}/backups/prod/{repository}", self.url())]);
        restic.envs([
            ("AWS_ACCESS_KEY_ID", "first"),
            ("AWS_SECRET_ACCESS_KEY", "first-s3-secret"),
            ("RESTIC_PASSWORD", password),
        ]);
        restic
    }

    fn await_ready(&self) -> Result<(), Error> {
        wait_blocking("the S3 server", Duration::from_secs(90), || {
            self.request("PUT", "ready", &["-d", "x"]).map(|_| Some(()))
        })
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        // No flag moves these sockets.
        for (role, port) in ["s3", "master", "volume", "filer"].into_iter().zip(self.ports.iter().skip(1).step_by(2)) {
            let _ = std::fs::remove_file(format!("/tmp/seaweedfs-{role}-grpc-{port}.sock"));
        }
    }
}

fn launch(program: Program, dir: &Path, ports: [u16; 8]) -> Result<Process, Error> {
    let mut server = Command::new("bash");
    match program {
        Program::SeaweedFs => {
            server.args(["-c", include_str!("../../tools/s3_server.sh"), "s3_server"]).arg(dir).arg("127.0.0.1")
        }
        Program::Minio => server.args(["-c", include_str!("../../tools/minio_server.sh"), "minio_server"]).arg(dir),
    };
    Process::start(server.args(ports.map(|port| port.to_string())), &dir.join("log"))
}

/// The entry of a claim, or with an empty name that of the state, in the output of `barque backup list -o json`.
pub fn subject(listed: &str, name: &str) -> Value {
    let listed: Value = serde_json::from_str(listed).unwrap_or_default();
    let mut subjects = listed[0]["store"]["subjects"].as_array().into_iter().flatten();
    subjects.find(|one| one["name"] == name).cloned().unwrap_or_default()
}
