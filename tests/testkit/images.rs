//! Made-up container images, and archives of them in the formats that real tools write. An engine loads them, but they contain
//! no program.

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tar::{EntryType, Header};

/// The architecture of this machine, by its Go name.
pub const ARCHITECTURE: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };

/// An image for one platform.
#[derive(Debug, Clone)]
pub struct TestImage {
    pub configuration: Vec<u8>,
    /// The layers as archives contain them. A test may compress, damage or remove them.
    pub layers: Vec<Vec<u8>>,
}

impl TestImage {
    /// An image for this machine. Equal contents give equal digests.
    pub fn new(content: &str) -> Self {
        Self::for_platform("linux", ARCHITECTURE, content)
    }

    pub fn for_platform(os: &str, architecture: &str, content: &str) -> Self {
        Self::with_layers(os, architecture, vec![layer(b"base"), layer(content.as_bytes())])
    }

    /// An image for this machine of about this size.
    pub fn large(content: &str, mebibytes: usize) -> Self {
        let layers = vec![layer(&vec![b'x'; mebibytes << 20]), layer(content.as_bytes())];
        Self::with_layers("linux", ARCHITECTURE, layers)
    }

    pub fn with_layers(os: &str, architecture: &str, layers: Vec<Vec<u8>>) -> Self {
        let diff_ids: Vec<String> = layers.iter().map(|layer| digest(layer)).collect();
        let configuration = json!({
            "architecture": architecture,
            "os": os,
            "config": {"Cmd": ["sleep", "infinity"]},
            "rootfs": {"type": "layers", "diff_ids": diff_ids},
        });
        Self { configuration: configuration.to_string().into_bytes(), layers }
    }

    /// The digest of the configuration, with `sha256:`.
    pub fn digest(&self) -> String {
        digest(&self.configuration)
    }

    /// What `docker save` of Docker 20.10 writes for this image.
    pub fn archive(&self, tags: &[&str]) -> Vec<u8> {
        let mut archive = Archive::default();
        let entry = archive.docker_image(self, tags);
        archive.finish_docker(&[entry])
    }
}

/// A layer with the one file `/content`.
pub fn layer(content: &[u8]) -> Vec<u8> {
    let mut layer = Archive::default();
    layer.file("content", content);
    layer.finish()
}

/// `sha256:` and the hash of `bytes`.
pub fn digest(bytes: &[u8]) -> String {
    let digits: String = Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect();
    format!("sha256:{digits}")
}

/// A tar file under construction. It takes any path of up to 100 bytes, also one that leaves the archive.
#[derive(Debug, Default)]
pub struct Archive(Vec<u8>);

impl Archive {
    pub fn file(&mut self, path: &str, content: &[u8]) {
        self.member(EntryType::Regular, path, "", content);
    }

    pub fn symbolic_link(&mut self, path: &str, target: &str) {
        self.member(EntryType::Symlink, path, target, &[]);
    }

    pub fn member(&mut self, kind: EntryType, path: &str, target: &str, content: &[u8]) {
        let mut header = Header::new_gnu();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.as_old_mut().linkname[..target.len()].copy_from_slice(target.as_bytes());
        header.set_entry_type(kind);
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_cksum();
        self.0.extend_from_slice(header.as_bytes());
        self.0.extend_from_slice(content);
        self.0.resize(self.0.len().next_multiple_of(512), 0);
    }

    /// Adds the files of an image in Docker's former layout, and returns its entry for [`Archive::finish_docker`].
    pub fn docker_image(&mut self, image: &TestImage, tags: &[&str]) -> Value {
        let name = |content: &[u8]| digest(content).replace("sha256:", "");
        let mut layers = Vec::new();
        for layer in &image.layers {
            let path = format!("{}/layer.tar", name(layer));
            self.file(&path, layer);
            layers.push(path);
        }
        let configuration = format!("{}.json", name(&image.configuration));
        self.file(&configuration, &image.configuration);
        json!({"Config": configuration, "RepoTags": tags, "Layers": layers})
    }

    /// Adds a blob of an OCI layout, and returns its descriptor.
    pub fn blob(&mut self, media_type: &str, content: &[u8]) -> Value {
        let digest = digest(content);
        self.file(&format!("blobs/{}", digest.replace(':', "/")), content);
        json!({"mediaType": media_type, "digest": digest, "size": content.len()})
    }

    /// Adds the blobs of an image, and returns the descriptor of its manifest.
    pub fn oci_image(&mut self, image: &TestImage) -> Value {
        let configuration = self.blob("application/vnd.oci.image.config.v1+json", &image.configuration);
        let layer_type = "application/vnd.oci.image.layer.v1.tar";
        let layers: Vec<Value> = image.layers.iter().map(|layer| self.blob(layer_type, layer)).collect();
        let manifest = json!({"schemaVersion": 2, "config": configuration, "layers": layers});
        self.blob("application/vnd.oci.image.manifest.v1+json", manifest.to_string().as_bytes())
    }

    /// Adds an index of these descriptors, and returns its own.
    pub fn oci_index(&mut self, manifests: &[Value]) -> Value {
        let index = json!({"schemaVersion": 2, "manifests": manifests});
        self.blob("application/vnd.oci.image.index.v1+json", index.to_string().as_bytes())
    }

    pub fn finish_docker(mut self, entries: &[Value]) -> Vec<u8> {
        self.file("manifest.json", json!(entries).to_string().as_bytes());
        self.finish()
    }

    /// Takes descriptors, each with its `org.opencontainers.image.ref.name`.
    pub fn finish_oci(mut self, named: &[(&str, Value)]) -> Vec<u8> {
        let mut manifests = Vec::new();
        for (name, descriptor) in named {
            let mut descriptor = descriptor.clone();
            descriptor["annotations"]["org.opencontainers.image.ref.name"] = json!(name);
            manifests.push(descriptor);
        }
        self.file("oci-layout", br#"{"imageLayoutVersion":"1.0.0"}"#);
        self.file("index.json", json!({"schemaVersion": 2, "manifests": manifests}).to_string().as_bytes());
        self.finish()
    }

    pub fn finish(mut self) -> Vec<u8> {
        self.0.extend_from_slice(&[0; 1024]);
        self.0
    }
}
