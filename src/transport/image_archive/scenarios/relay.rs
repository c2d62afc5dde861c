//! What a receiver passes on to its engine.

use std::collections::BTreeMap;
use std::io::{self, Read};

use serde_json::{Value, json};
use tar::EntryType;
use testkit::images::{ARCHITECTURE, Archive, TestImage, layer};

use super::{compressed, digest_of, gzip};
use crate::Error;
use crate::verify::{Identity, Verified, identify, relay};

const TAG: &str = "copies.test/node:1";

/// The members of the output as the crate `tar` reads them, up to the first damage.
fn files_of(output: &[u8]) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    for mut entry in tar::Archive::new(output).entries().unwrap().map_while(Result::ok) {
        assert_eq!(entry.header().entry_type(), EntryType::Regular);
        let mut content = Vec::new();
        entry.read_to_end(&mut content).unwrap();
        files.insert(entry.path().unwrap().display().to_string(), content);
    }
    files
}

/// Asserts that the output has exactly this image, and only the receiver's tag.
#[track_caller]
fn accepted(input: impl Read, image: &TestImage) -> Verified {
    let mut output = Vec::new();
    let verified = relay(input, &mut output, &digest_of(image), TAG, u64::MAX).unwrap();
    let files = files_of(&output);
    assert!(files.keys().all(|name| name == "manifest.json" || name.starts_with("file-")), "{:?}", files.keys());
    let [entry]: [Value; 1] = serde_json::from_slice(&files["manifest.json"]).unwrap();
    assert_eq!(entry["RepoTags"], json!([TAG]));
    let content = |name: &Value| files[name.as_str().unwrap()].clone();
    assert_eq!(content(&entry["Config"]), image.configuration);
    assert!(entry["Layers"].as_array().unwrap().iter().map(content).eq(image.layers.iter().cloned()));
    verified
}

/// Asserts that an engine could not load the output.
#[track_caller]
fn refused(input: impl Read, image: &TestImage, bytes_max: u64) -> Error {
    let mut output = Vec::new();
    let error = relay(input, &mut output, &digest_of(image), TAG, bytes_max).unwrap_err();
    assert!(files_of(&output).keys().all(|name| name.starts_with("file-")));
    error
}

#[test]
fn both_layouts_are_passed_on_without_the_senders_tags() {
    let image = TestImage::large("one", 1);
    let size_bytes = image.layers.iter().map(|layer| layer.len() as u64).sum();
    let expected = Verified { architecture: ARCHITECTURE.into(), os: "linux".into(), size_bytes };
    for image in [compressed(&image), image] {
        assert_eq!(accepted(&image.archive(&["other:1"])[..], &image), expected);
        let mut archive = Archive::default();
        let manifest = archive.oci_image(&image);
        assert_eq!(accepted(&archive.finish_oci(&[("other:1", manifest)])[..], &image), expected);
    }
}

#[test]
fn two_outputs_share_no_name_but_that_of_the_manifest() {
    let image = TestImage::new("one");
    let [first, second] = [(); 2].map(|()| {
        let mut output = Vec::new();
        relay(&image.archive(&[])[..], &mut output, &digest_of(&image), TAG, u64::MAX).unwrap();
        files_of(&output)
    });
    assert_eq!(first.keys().filter(|name| second.contains_key(*name)).collect::<Vec<_>>(), ["manifest.json"]);
}

#[test]
fn input_that_arrives_byte_by_byte_is_recognized() {
    struct Trickle<'a>(&'a [u8]);
    impl Read for Trickle<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.by_ref().take(1).read(buffer)
        }
    }
    let image = compressed(&TestImage::new("one"));
    accepted(Trickle(&image.archive(&[])), &image);
}

#[test]
fn repeated_and_empty_layers_are_sent_once() {
    let empty = Archive::default().finish();
    let image = TestImage::with_layers("linux", "amd64", vec![empty.clone(), layer(b"a"), empty.clone(), Vec::new()]);
    let mut archive = Archive::default();
    archive.file("config.json", &image.configuration);
    archive.symbolic_link("c/layer.tar", "../a/layer.tar");
    archive.file("b/layer.tar", &image.layers[1]);
    archive.file("a/layer.tar", &empty);
    archive.file("d/layer.tar", &[]);
    assert_eq!(accepted(&archive.finish()[..], &image).size_bytes, 1024 + 2048);
}

#[test]
fn links_paths_and_junk_of_the_sender_do_not_reach_the_engine_as_such() {
    let image = TestImage::new("one");
    let mut archive = Archive::default();
    archive.file("../outside", b"text");
    archive.symbolic_link("link", "/outside");
    archive.member(EntryType::Char, "device", "", &[]);
    archive.file("broken.gz", &gzip(&[7; 5000])[..20]);
    let entry = archive.docker_image(&image, &["other:1"]);
    accepted(&archive.finish_docker(&[entry])[..], &image);
}

#[test]
fn other_bytes_are_refused() {
    let image = TestImage::new("one");
    let error = refused(&TestImage::new("two").archive(&[])[..], &image, u64::MAX);
    assert!(matches!(error, Error::MissingConfiguration(_)), "{error}");

    let mut lacking = image.clone();
    lacking.layers.pop();
    let mut flipped = image.clone();
    flipped.layers[1][513] ^= 1;
    let mut cut = compressed(&image);
    cut.layers[1].pop();
    for damaged in [lacking, flipped, cut] {
        let error = refused(&damaged.archive(&[])[..], &image, u64::MAX);
        assert!(matches!(error, Error::MissingLayer { number: 2, count: 2, .. }), "{error}");
    }
}

#[test]
fn truncation_anywhere_is_reported_as_such() {
    let image = compressed(&TestImage::new("one"));
    let archive = image.archive(&[]);
    for length in (0..archive.len() - 512).step_by(32) {
        let error = refused(&archive[..length], &image, u64::MAX);
        assert!(matches!(error, Error::Truncated), "{length}: {error}");
    }
}

#[test]
fn failures_of_the_streams_are_not_blamed_on_the_archive() {
    struct Broken;
    impl Read for Broken {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::ErrorKind::ConnectionReset.into())
        }
    }
    let image = compressed(&TestImage::large("one", 1));
    let archive = image.archive(&[]);
    let error = refused(archive[..600].chain(Broken), &image, u64::MAX);
    assert!(matches!(&error, Error::Read(cause) if cause.kind() == io::ErrorKind::ConnectionReset), "{error}");

    let error = relay(&archive[..], &mut [0; 100][..], &digest_of(&image), TAG, u64::MAX).unwrap_err();
    assert!(matches!(error, Error::Write(_)), "{error}");
}

#[test]
fn size_limit_counts_layers_after_decompression() {
    let image = TestImage::large("one", 2);
    for sent in [compressed(&image), image.clone()] {
        let error = refused(&sent.archive(&[])[..], &image, 1 << 20);
        assert!(matches!(error, Error::TooLarge { .. }), "{error}");
        relay(&sent.archive(&[])[..], io::sink(), &digest_of(&image), TAG, 3 << 20).unwrap();
    }
}

#[test]
fn long_names_and_numbers_of_members_are_limited() {
    let image = TestImage::new("one");
    let mut archive = Archive::default();
    archive.member(EntryType::GNULongName, "././@LongLink", "", &[b'a'; 100_000]);
    assert!(matches!(refused(&archive.finish()[..], &image, u64::MAX), Error::NotTar(_)));

    let mut archive = Archive::default();
    (0..10_001).for_each(|_| archive.symbolic_link("a", "b"));
    assert!(matches!(refused(&archive.finish()[..], &image, u64::MAX), Error::TooManyMembers(_)));
}

#[test]
fn configuration_digest_is_read_from_the_manifest_if_docker_omits_the_blobs() {
    let digest = digest_of(&TestImage::new("one"));
    let without_blobs = |path: &str| {
        let entry = json!({"Config": path, "RepoTags": null, "Layers": []});
        identify(&Archive::default().finish_docker(&[entry])[..])
    };
    assert_eq!(
        without_blobs(&format!("blobs/sha256/{}", digest.hex())).unwrap(),
        Identity { digest, can_be_saved: false }
    );
    assert!(matches!(without_blobs("config.json"), Err(Error::InvalidDocument { .. })));
}

#[test]
fn configuration_digest_is_that_of_the_image_in_the_manifest() {
    let image = TestImage::new("one");
    let other = TestImage::for_platform("linux", "s390x", "one");
    let mut archive = Archive::default();
    archive.oci_image(&other);
    let entry = archive.docker_image(&image, &[]);
    assert_eq!(
        identify(&archive.finish_docker(&[entry])[..]).unwrap(),
        Identity { digest: digest_of(&image), can_be_saved: true }
    );

    let mut archive = Archive::default();
    let entries = [archive.docker_image(&image, &[]), archive.docker_image(&other, &[])];
    assert!(matches!(identify(&archive.finish_docker(&entries)[..]), Err(Error::NotOneImage)));
}
