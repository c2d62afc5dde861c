//! Contract cases about the export and load of images, and a node's copies.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use image_model::Digest;
use serde_json::json;
use testkit::images::{ARCHITECTURE, Archive, TestImage, layer};

use super::fixture::{Fixture, Kind, assert_fails, eventually, in_time};
use crate::docker::Docker;
use crate::sim::{Sim, SimOptions};
use crate::{ArchiveStream, Error, Image, ImageEvent, ImageIdentity, ListedImage, Runtime, Scope};

/// An image that no other test has, with its digest.
fn new_image(fixture: &Fixture, name: &str) -> (TestImage, Digest) {
    let image = TestImage::new(&format!("{} {name}", fixture.cluster));
    let digest = image.digest().parse().unwrap();
    (image, digest)
}

fn stream_of(archive: &[u8]) -> ArchiveStream {
    let chunks: Vec<_> = archive.chunks(1000).map(|chunk| Ok(Bytes::copy_from_slice(chunk))).collect();
    stream::iter(chunks).boxed()
}

/// An archive as an agent passes it to `runtime`.
fn relayed(runtime: &dyn Runtime, archive: &[u8], digest: &Digest) -> Vec<u8> {
    let mut output = Vec::new();
    image_archive::verify::relay(archive, &mut output, digest, &runtime.copy_tag(digest), 1 << 30).unwrap();
    output
}

async fn load_copy(runtime: &dyn Runtime, archive: &[u8], digest: &Digest) -> Image {
    runtime.load_copy(digest, stream_of(&relayed(runtime, archive, digest))).await.unwrap()
}

async fn save(runtime: &dyn Runtime, id: &str) -> Vec<u8> {
    let chunks: Vec<Bytes> = runtime.save_image(id).await.unwrap().try_collect().await.unwrap();
    chunks.concat()
}

async fn listed(runtime: &dyn Runtime, id: &str) -> Option<ListedImage> {
    runtime.list_images().await.unwrap().into_iter().find(|image| image.id == id)
}

fn docker(fixture: &Fixture) -> Docker {
    Docker::new(Scope::new(&fixture.cluster, "n1").unwrap(), None).unwrap()
}

/// Does what `docker load` does. A simulated engine shows the image only to handles that are opened afterwards.
async fn load_by_hand(fixture: &Fixture, archive: Vec<u8>) {
    if fixture.kind == Kind::Docker {
        docker(fixture).load_image(archive).await.unwrap();
    } else {
        let options = SimOptions { folder: Some(fixture.sim_folder.clone()), ..Default::default() };
        Sim::open(Scope::new(&fixture.cluster, "n1").unwrap(), options).unwrap().load_archive(archive).await.unwrap();
    }
}

async fn remove_by_hand(fixture: &Fixture, id: &str) {
    if fixture.kind == Kind::Docker {
        docker(fixture).remove_image(id).await.unwrap();
    }
}

pub async fn copy_is_loaded_found_saved_and_removed(fixture: &Fixture) {
    let runtime = &*fixture.runtime;
    let (image, digest) = new_image(fixture, "copy");
    let mut events = runtime.image_events();
    assert_eq!(in_time("the event stream", events.next()).await, Some(ImageEvent::Resync));
    assert_eq!(runtime.find_copy(&digest).await.unwrap(), None);

    let copy = load_copy(runtime, &image.archive(&["senders/tag:1"]), &digest).await;
    assert!(copy.is_copy_only && copy.digests.is_empty() && copy.architecture == ARCHITECTURE, "{copy:?}");
    assert!(in_time("the load's event", events.by_ref().any(async |event| event == ImageEvent::Added)).await);
    let after_restart = fixture.node("n1");
    assert_eq!(after_restart.find_copy(&digest).await.unwrap().map(|found| found.id), Some(copy.id.clone()));
    assert_eq!(
        runtime.identify_image(&copy.id).await.unwrap(),
        Some(ImageIdentity { digest: digest.clone(), can_be_saved: true })
    );
    let entry = listed(runtime, &copy.id).await.unwrap();
    assert!(entry.is_own_copy && entry.tags.is_empty() && entry.size_bytes > 0, "{entry:?}");
    assert_eq!(entry.configuration, Some(digest.clone()));

    let saved = save(&*after_restart, &copy.id).await;
    assert!(runtime.remove_copy(&digest).await.unwrap());
    assert!(in_time("the removal's event", events.any(async |event| event == ImageEvent::Removed)).await);
    assert_eq!(listed(runtime, &copy.id).await, None);
    assert_fails!(runtime.save_image(&copy.id).await.map(drop), Error::ImageMissing { .. });
    assert!(runtime.remove_copy(&digest).await.unwrap(), "a copy that is gone is fine");
    load_copy(runtime, &saved, &digest).await;
}

pub async fn interrupted_load_leaves_no_image(fixture: &Fixture) {
    let runtime = &*fixture.runtime;
    let (image, digest) = new_image(fixture, "interrupted");
    let archive = relayed(runtime, &image.archive(&[]), &digest);
    // Only the last block of the end marker is missing, as when an agent refuses an image at the last moment.
    let broken = stream_of(&archive[..archive.len() - 512]).chain(stream::iter([Err(Error::invalid("broken"))]));
    assert_fails!(runtime.load_copy(&digest, broken.boxed()).await, Error::ArchiveInterrupted);
    // The engine has had its time once a later load has ended.
    let (later, later_digest) = new_image(fixture, "later");
    load_copy(runtime, &later.archive(&[]), &later_digest).await;
    assert_eq!(runtime.find_copy(&digest).await.unwrap(), None);
}

pub async fn image_that_was_there_before_outlives_its_copy(fixture: &Fixture) {
    let name = format!("barque-test/built:{}", fixture.cluster);
    let (first, digest) = new_image(fixture, "first build");
    load_by_hand(fixture, first.archive(&[&name])).await;
    let runtime = fixture.node("n1");
    let id = runtime.image_present(&name).await.unwrap().unwrap().id;
    assert_eq!(
        runtime.identify_image(&id).await.unwrap(),
        Some(ImageIdentity { digest: digest.clone(), can_be_saved: true })
    );
    runtime.keep_as_copy(&id, &digest).await.unwrap();
    assert!(!runtime.find_copy(&digest).await.unwrap().unwrap().is_copy_only);
    assert!(!runtime.remove_pulled_image(&id, std::slice::from_ref(&name)).await.unwrap(), "the copy protects it");
    assert!(runtime.remove_copy(&digest).await.unwrap());
    assert_eq!(listed(&*runtime, &id).await.unwrap().tags, std::slice::from_ref(&name));

    // After the next build the reserved tag is the only name of the first one.
    runtime.keep_as_copy(&id, &digest).await.unwrap();
    load_by_hand(fixture, new_image(fixture, "second build").0.archive(&[&name])).await;
    let runtime = fixture.node("n1");
    assert!(runtime.remove_copy(&digest).await.unwrap());
    let nameless = listed(&*runtime, &id).await.expect("the image is still there");
    assert!(nameless.tags.is_empty() && !nameless.is_own_copy, "{nameless:?}");
    assert_eq!(runtime.find_copy(&digest).await.unwrap(), None);
    remove_by_hand(fixture, &id).await;
    remove_by_hand(fixture, &name).await;
}

pub async fn copy_stays_while_it_is_used_or_its_cluster_is_only_stopped(fixture: &Fixture) {
    let runtime = &*fixture.runtime;
    let (image, digest) = new_image(fixture, "used");
    let copy = load_copy(runtime, &image.archive(&[]), &digest).await;
    let sandbox = fixture.sandbox("web").await;
    let mut spec = fixture.spec(&sandbox, "");
    spec.image = "barque-test/missing:1".to_owned();
    spec.image_id = Some(copy.id.clone());
    runtime.create_container(spec).await.unwrap();
    assert!(!runtime.remove_copy(&digest).await.unwrap());
    assert!(runtime.find_copy(&digest).await.unwrap().is_some());

    // A cluster that is only stopped keeps its copies.
    crate::remove_cluster(fixture.backend(), None, &fixture.sim_folder, &fixture.cluster).await.unwrap();
    crate::remove_cluster_copies(fixture.backend(), None, &fixture.sim_folder, "test-nobody").await.unwrap();
    assert!(listed(&*fixture.node("n1"), &copy.id).await.is_some());
    crate::remove_cluster_copies(fixture.backend(), None, &fixture.sim_folder, &fixture.cluster).await.unwrap();
    assert_eq!(listed(&*fixture.node("n1"), &copy.id).await, None);
}

pub async fn copy_on_a_shared_engine_goes_with_its_last_node(fixture: &Fixture) {
    let (image, digest) = new_image(fixture, "shared");
    let id = load_copy(&*fixture.runtime, &image.archive(&[]), &digest).await.id;
    let other = fixture.node("n2");
    let seen = listed(&*other, &id).await.unwrap();
    assert!(!seen.is_own_copy && seen.configuration == Some(digest.clone()), "{seen:?}");
    other.keep_as_copy(&id, &digest).await.unwrap();
    assert!(fixture.runtime.remove_copy(&digest).await.unwrap());
    assert!(other.find_copy(&digest).await.unwrap().unwrap().is_copy_only);
    assert!(other.remove_copy(&digest).await.unwrap());
    eventually("the image is gone", async || listed(&*other, &id).await.is_none().then_some(())).await;
}

pub async fn image_that_cannot_be_unpacked_is_no_copy(fixture: &Fixture) {
    let runtime = &*fixture.runtime;
    let layers = vec![layer(fixture.cluster.as_bytes()), b"this is not a tar file".repeat(100)];
    let image = TestImage::with_layers("linux", ARCHITECTURE, layers);
    let digest: Digest = image.digest().parse().unwrap();
    let archive = relayed(runtime, &image.archive(&[]), &digest);
    assert_fails!(runtime.load_copy(&digest, stream_of(&archive)).await, Error::Engine { .. });
    assert_eq!(runtime.find_copy(&digest).await.unwrap(), None);
}

/// The classic store keeps one platform of an index, so it gets only that one here.
pub async fn image_for_several_platforms_is_exchanged_as_that_of_this_machine(fixture: &Fixture) {
    let runtime = &*fixture.runtime;
    let name = format!("docker.io/barque-test/index:{}", fixture.cluster);
    let (own, digest) = new_image(fixture, "own platform");
    let foreign = TestImage::for_platform("linux", "s390x", &fixture.cluster);
    let mut index = Archive::default();
    let manifests = [(&foreign, "s390x"), (&own, ARCHITECTURE)].map(|(image, architecture)| {
        let mut manifest = index.oci_image(image);
        manifest["platform"] = json!({"os": "linux", "architecture": architecture});
        manifest
    });
    let mut descriptor = index.oci_index(&manifests);
    descriptor["annotations"]["io.containerd.image.name"] = json!(name);
    let has_containerd_store = runtime.image_present(&fixture.image).await.unwrap().unwrap().digests_may_be_local;
    let archive = if has_containerd_store { index.finish_oci(&[("1", descriptor)]) } else { own.archive(&[&name]) };
    load_by_hand(fixture, archive).await;

    let id = runtime.image_present(&name).await.unwrap().unwrap().id;
    assert_eq!(
        runtime.identify_image(&id).await.unwrap(),
        Some(ImageIdentity { digest: digest.clone(), can_be_saved: true })
    );
    let saved = save(runtime, &id).await;
    remove_by_hand(fixture, &name).await;
    assert_eq!(load_copy(runtime, &saved, &digest).await.architecture, ARCHITECTURE);
}
