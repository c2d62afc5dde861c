//! What differs between the image stores: moved tags, digests, and layers that exist under another compression.

use std::process::Command;

use harness::IMAGE;
use harness::registry::Repository;
use harness::small_node::SmallNode;
use serde_json::{Value, json};
use testkit::require;

use super::{REQUIREMENT, Store, start, store};
use crate::containers::pressure::{checked, docker, image_ids};
use crate::containers::private_images::saved_image;
use crate::containers::{apply, ok, until_event, until_phase, wait};

fn pod(node: &SmallNode, name: &str, image: &str) -> Value {
    let mut pod = node.neighbor(name);
    pod["spec"]["containers"][0]["image"] = json!(image);
    pod
}

/// Runs a pod, and returns its `imageID` and the engine's id of its image.
fn run(node: &SmallNode, name: &str, image: &str) -> (String, String) {
    checked(node, node.run(&[pod(node, name, image)]));
    let reported = ok(&node.cluster, &["get", "pod", name, "-o", "jsonpath={..imageID}"]);
    (reported, docker(&["image", "inspect", "--format={{.Id}}", image]).expect("the image").trim().to_owned())
}

#[test]
fn unused_images_are_removed_after_their_tag_has_moved_and_if_pulled_by_digest() {
    require!(store().is_some(), "{REQUIREMENT}");
    let node = start(json!({"imageCleanup": {"highPercent": 0, "minAgeSeconds": 1}}));
    let (mut repository, (mut config, layers)) = (Repository::default(), saved_image());
    for tag in ["old", "new"] {
        config["config"]["Labels"] = json!({"version": tag});
        repository.add(tag, &config, layers.clone());
    }
    let latest = repository.latest();
    let name = format!("{}/team/app", repository.serve(None).unwrap());
    let [(pinned, old), (_, new)] = ["old", "new"].map(|tag| {
        latest.move_to(tag);
        run(&node, tag, &name)
    });
    let exists = |id: &str| image_ids("--all").contains(id);
    let delete = |pod: &str, id: &str| {
        assert!(exists(id), "{pod}");
        ok(&node.cluster, &["delete", "pod", pod]);
        wait(&node.cluster, &format!("the removal of the image of pod {pod}"), || Ok((!exists(id)).then_some(())));
    };
    delete("old", &old);
    delete("new", &new);
    assert!(pinned.starts_with(&format!("{name}@sha256:")), "{pinned}");
    delete("pinned", &run(&node, "pinned", &pinned).1);
}

#[test]
fn image_id_of_a_loaded_image_names_no_registry() {
    require!(store().is_some(), "{REQUIREMENT}");
    let (reported, id) = run(&start(json!({})), "loaded", IMAGE);
    assert_eq!(reported, id);
}

fn recompress(layer: Vec<u8>) -> Vec<u8> {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, layer).expect("free space");
    let output =
        Command::new("sh").args(["-c", "gzip -dcf <\"$0\" | gzip -1"]).arg(file.path()).output().expect("a shell");
    assert!(output.status.success());
    output.stdout
}

#[test]
fn image_with_a_recompressed_layer_runs_or_its_failure_names_the_fixed_docker() {
    require!(let Some(store) = store(), "{REQUIREMENT}");
    let node = start(json!({}));
    let (mut repository, (mut config, layers)) = (Repository::default(), saved_image());
    config["config"]["Labels"] = json!({"version": "recompressed"});
    repository.add("1", &config, layers.into_iter().map(recompress).collect());
    apply(&node.cluster, &pod(&node, "app", &format!("{}/team/app:1", repository.serve(None).unwrap())));
    let version = docker(&["version", "--format={{.Server.Version}}"]).unwrap();
    let version: Vec<u32> = version.trim().split(['.', '+']).map_while(|part| part.parse().ok()).collect();
    if store == Store::Containerd && version < vec![29, 1, 2] {
        until_event(&node.cluster, "involvedObject.name=app", &["another compression", "Docker 29.1.2"]);
    } else {
        until_phase(&node.cluster, "app", "Running");
    }
}
