//! An image registry with one repository, on a loopback address, where Docker needs no certificate.

use std::collections::HashMap;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::Error;

const JSON: &str = "application/json";
const BLOB: &str = "application/octet-stream";
const MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
const CONFIG: &str = "application/vnd.docker.container.image.v1+json";
const LAYER: &str = "application/vnd.docker.image.rootfs.diff.tar.gzip";
const MIB: usize = 1 << 20;
/// How long a client may be silent.
const SILENCE: Duration = Duration::from_secs(30);

/// The images of the repository `team/app`.
#[derive(Debug, Default)]
pub struct Repository {
    /// The content type and the body of each path.
    content: HashMap<String, (&'static str, Body)>,
    latest: Latest,
}

/// The moving tag `latest` of a repository.
#[derive(Debug, Clone, Default)]
pub struct Latest(Arc<Mutex<String>>);

impl Latest {
    /// Makes it an alias of another tag.
    pub fn move_to(&self, tag: &str) {
        tag.clone_into(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
    }

    fn resolve(&self, path: &str) -> String {
        let tag = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        path.strip_suffix("/latest").map_or_else(|| path.to_owned(), |manifests| format!("{manifests}/{tag}"))
    }
}

#[derive(Debug)]
enum Body {
    Bytes(Vec<u8>),
    /// So many MiB, with a pause before each.
    Zeros(usize, Duration),
}

/// The digest of these bytes, as registries write it.
fn digest(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().fold("sha256:".to_owned(), |text, byte| text + &format!("{byte:02x}"))
}

impl Repository {
    /// Adds an image of this configuration and these layers.
    pub fn add(&mut self, tag: &str, config: &Value, layers: Vec<Vec<u8>>) {
        let layers = layers.into_iter().map(|layer| self.blob(LAYER, &digest(&layer), Body::Bytes(layer))).collect();
        self.manifest(tag, config, layers);
    }

    /// Adds an image whose layer is so many MiB of zeros, each sent after `pause`. Who gets to its end finds it broken.
    pub fn add_zeros(&mut self, tag: &str, mib: usize, pause: Duration) {
        let name = digest(tag.as_bytes());
        let layer = self.blob(LAYER, &name, Body::Zeros(mib, pause));
        self.manifest(tag, &json!({"os": "linux", "rootfs": {"type": "layers", "diff_ids": [name]}}), vec![layer]);
    }

    /// The tag `latest`, which can be moved while the repository is served.
    pub fn latest(&self) -> Latest {
        self.latest.clone()
    }

    fn blob(&mut self, media_type: &str, digest: &str, body: Body) -> Value {
        let described = json!({"mediaType": media_type, "size": body.len(), "digest": digest});
        self.content.insert(format!("/v2/team/app/blobs/{digest}"), (BLOB, body));
        described
    }

    fn manifest(&mut self, tag: &str, config: &Value, layers: Vec<Value>) {
        let config = config.to_string().into_bytes();
        let config = self.blob(CONFIG, &digest(&config), Body::Bytes(config));
        let manifest = json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": layers});
        let manifest = manifest.to_string().into_bytes();
        for version in [digest(&manifest), tag.to_owned()] {
            self.content.insert(format!("/v2/team/app/manifests/{version}"), (MANIFEST, Body::Bytes(manifest.clone())));
        }
    }

    /// Serves it until the process ends. With `authorization`, only requests are answered whose header has this value.
    ///
    /// # Errors
    /// [`Error::System`] when there is no port.
    pub fn serve(mut self, authorization: Option<String>) -> Result<SocketAddr, Error> {
        let listener = TcpListener::bind("127.0.0.1:0").map_err(Error::system("listen"))?;
        let address = listener.local_addr().map_err(Error::system("find the registry's port"))?;
        self.content.insert("/v2/".to_owned(), (JSON, Body::Bytes(b"{}".to_vec())));
        let shared = Arc::new((self, authorization));
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let shared = Arc::clone(&shared);
                // A client may leave at any time.
                std::thread::spawn(move || drop(shared.0.answer(&stream, shared.1.as_deref())));
            }
        });
        Ok(address)
    }

    /// Answers the requests of one connection.
    fn answer(&self, mut stream: &TcpStream, authorization: Option<&str>) -> io::Result<()> {
        stream.set_read_timeout(Some(SILENCE))?;
        // Docker tries TLS first, whose first byte is this. Its containerd store falls back only after an answer in HTTP.
        let mut first = [0];
        if stream.peek(&mut first)? == 1 && first == [0x16] {
            stream.write_all(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n")?;
            // Closing with unread data would reset the connection.
            return io::copy(&mut stream, &mut io::sink()).map(drop);
        }
        let error = |code: &str, message: &str| {
            (JSON, Body::Bytes(json!({"errors": [{"code": code, "message": message}]}).to_string().into_bytes()))
        };
        let refusal = error("UNAUTHORIZED", "ask the harbour master");
        let absence = error("MANIFEST_UNKNOWN", "no such cargo");
        let mut lines = BufReader::new(stream).lines();
        while let Some(Ok(request)) = lines.next() {
            let headers: Vec<String> =
                lines.by_ref().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
            let mut headers = headers.iter().filter_map(|header| header.split_once(": "));
            let given = headers.find(|(name, _)| name.eq_ignore_ascii_case("authorization")).map(|(_, value)| value);
            let mut parts = request.split(' ');
            let (method, path) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
            let (status, (kind, body)) = match self.content.get(&self.latest.resolve(path)) {
                _ if authorization.is_some() && given != authorization => ("401 Unauthorized", &refusal),
                Some(found) => ("200 OK", found),
                None => ("404 Not Found", &absence),
            };
            let length = body.len();
            let head = format!(
                "HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nContent-Length: {length}\r\n\
                 Docker-Distribution-Api-Version: registry/2.0\r\nWWW-Authenticate: Basic realm=\"harbour\"\r\n\r\n"
            );
            stream.write_all(head.as_bytes())?;
            if method != "HEAD" {
                body.write(stream)?;
            }
        }
        Ok(())
    }
}

impl Body {
    fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::Zeros(mib, _) => mib * MIB,
        }
    }

    fn write(&self, mut stream: &TcpStream) -> io::Result<()> {
        match self {
            Self::Bytes(bytes) => stream.write_all(bytes),
            Self::Zeros(mib, pause) => (0..*mib).try_for_each(|_| {
                std::thread::sleep(*pause);
                stream.write_all(&vec![0; MIB])
            }),
        }
    }
}
