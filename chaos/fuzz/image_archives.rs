//! Fuzz targets for archives of container images, which come from users and from other nodes.

use std::io::{self, Cursor};

use image_archive::verify::{identify, relay};
use image_archive::{Package, read_images};
use image_model::Digest;
use tar::{EntryType, Header};

/// The limit keeps the search from spending its time on layers that decompress to gigabytes.
const BYTES_MAX: u64 = 1 << 20;

/// Members, separated by `|`. Each has its type as in a tar header, a path, a space, and its content or target.
pub const MEMBERS: &[&[u8]] = &[
    br#"0c {"os":"linux","rootfs":{"diff_ids":["sha256:ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb"]}}|Lx l|0s a|2d/k ../l|xp 10 path=m
|1n d/k|0manifest.json [{"Config":"c","RepoTags":["a:1"],"Layers":["m"]}]"#,
    br#"0index.json {"manifests":[{"digest":"sha256:c06657876489775d560eb79066d86bb81603dbd47814d8a7e4c21183ebb0aed9","annotations":{"org.opencontainers.image.ref.name":"1"}}]}|0# {"config":{"mediaType":"application/vnd.oci.image.config.v1+json","digest":"sha256:36c76f7b37ef6342b590991fb3b7694caf40d3d2536d6cb0589ffab1ecf939de"}}|0# {"rootfs":{}}"#,
];

/// The bytes as an archive, and as the description of one, because a search rarely finds the checksum of a header.
pub fn archive(data: &[u8]) {
    check(data);
    check(&build(data));
}

/// The path `#` stands for the blob of an OCI layout that has the member's content.
fn build(description: &[u8]) -> Vec<u8> {
    let mut archive = Vec::new();
    for member in description.split(|byte| *byte == b'|') {
        let Some((kind, rest)) = member.split_first() else { continue };
        let mut parts = rest.splitn(2, |byte| *byte == b' ');
        let mut path = parts.next().unwrap_or_default().to_vec();
        let mut content = parts.next().unwrap_or_default();
        if path == b"#" {
            path = format!("blobs/sha256/{}", Digest::of(content).hex()).into_bytes();
        }
        let mut header = Header::new_gnu();
        header.set_entry_type(EntryType::new(*kind));
        fill(&mut header.as_old_mut().name, &path);
        if matches!(kind, b'1' | b'2') {
            fill(&mut header.as_old_mut().linkname, std::mem::take(&mut content));
        }
        header.set_size(content.len() as u64);
        header.set_cksum();
        archive.extend_from_slice(header.as_bytes());
        archive.extend_from_slice(content);
        archive.resize(archive.len().next_multiple_of(512), 0);
    }
    archive.extend_from_slice(&[0; 1024]);
    archive
}

fn fill(field: &mut [u8], text: &[u8]) {
    field.iter_mut().zip(text).for_each(|(place, byte)| *place = *byte);
}

/// What a receiver passes on is the expected image and nothing else, and an intact image's package is accepted.
fn check(archive: &[u8]) {
    let _ = identify(archive);
    assert!(relay(archive, io::sink(), &Digest::of(b"no configuration"), "copy:1", BYTES_MAX).is_err());
    for image in read_images(Cursor::new(archive)).unwrap_or_default().iter().take(4) {
        let mut output = Vec::new();
        if relay(archive, &mut output, &image.digest, "copy:1", BYTES_MAX).is_err() {
            continue;
        }
        let relayed = read_images(Cursor::new(&output)).expect("the output is an archive");
        assert!(matches!(&relayed[..], [only] if only.digest == image.digest && only.names == ["copy:1"]));

        let package = Package::new(&relayed[0], Cursor::new(&output)).expect("its layers are intact");
        package.verify(Cursor::new(&output)).expect("its layers are intact");
        let mut packed = Vec::new();
        package.write(Cursor::new(&output), &mut packed).expect("memory takes it");
        relay(&packed[..], io::sink(), &image.digest, "copy:1", u64::MAX).expect("a package is accepted");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_describe_complete_images() {
        for sample in MEMBERS {
            let archive = build(sample);
            let images = read_images(Cursor::new(&archive)).unwrap();
            relay(&archive[..], io::sink(), &images[0].digest, "copy:1", BYTES_MAX).unwrap();
        }
    }
}
