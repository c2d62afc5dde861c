//! Tests of a container's mounts: nested ones, paths in any form, subpaths, owners, and env files.

use crate::fixtures;
use crate::pod_folders::PodFolders;
use crate::setup::refresh;
use crate::tests::{bundle, data_folder, downward};
use crate::*;
use k8s_openapi::api::core::v1::Pod;
use pods::config::ConfigBundle;
use pods::env::environment;
use pods::view;
use runtime::MountSource;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

/// A pod whose volumes are set up from the ConfigMap `cm` and the Secret `s`, which both have the key `k`.
struct Mounted {
    _dir: tempfile::TempDir,
    folder: PodFolders,
    pod: Pod,
}

impl Mounted {
    /// With the volume `v`, and the Secret's volume `inner`.
    fn new(mut volume: Value, mounts: Value) -> Self {
        volume["name"] = json!("v");
        let volumes = json!([volume, {"name": "inner", "secret": {"secretName": "s"}}]);
        Self::of(json!({"volumes": volumes, "containers": [{"name": "c", "volumeMounts": mounts}]}))
    }

    fn of(spec: Value) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (folder, pod) = (data_folder(dir.path()), fixtures::pod(spec));
        set_up(&folder, &pod, &downward(), &bundle(&[("k", "old")]), "1").unwrap();
        Self { _dir: dir, folder, pod }
    }

    /// The sources of the container's mounts, by their path in it.
    fn mounts(&self) -> Result<BTreeMap<String, PathBuf>, String> {
        let variables = [("SET", "x"), ("EMPTY", "")].map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let container = &view::spec(&self.pod).containers[0];
        let mounts = container_mounts(&self.folder, &self.pod, container, &variables, Vec::new(), None)?;
        let sources = mounts.into_iter().map(|mount| match mount.source {
            MountSource::Host { path, .. } => (mount.container_path, path),
            other => panic!("{other:?}"),
        });
        Ok(sources.collect())
    }

    fn root(&self) -> PathBuf {
        self.folder.volumes_dir("u").join("v")
    }
}

fn items(paths: &[&str]) -> Value {
    let items: Vec<Value> = paths.iter().map(|path| json!({"key": "k", "path": path})).collect();
    json!({"configMap": {"name": "cm", "items": items}})
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap()
}

#[test]
fn nested_mount_points_in_a_config_volume_survive_updates_and_hide_no_file() {
    let mounted = Mounted::new(
        items(&["top", "covered", "d/item"]),
        json!([
            {"name": "inner", "mountPath": "/m/a/b"},
            {"name": "inner", "mountPath": "/m/a/b/deeper"},
            {"name": "inner", "mountPath": "m/d/keys/"},
            {"name": "inner", "mountPath": "/m/file", "subPath": "k"},
            {"name": "inner", "mountPath": "/m/covered", "subPath": "k"},
            {"name": "v", "mountPath": "/m"},
            {"name": "v", "mountPath": "/only", "subPath": "d"},
        ]),
    );
    let (mounts, root) = (mounted.mounts().unwrap(), mounted.root());
    assert!(mounts["/m/a/b"].join("deeper").is_dir() && !root.join("a/b/deeper").exists());
    assert!(
        fs::symlink_metadata(mounts["/only"].join("item")).unwrap().is_file(),
        "a link would dangle in the container"
    );
    let points = || {
        [("a/b", true), ("d/keys", true), ("file", false), ("covered", false)].map(|(path, is_folder)| {
            assert_eq!(root.join(path).canonicalize().unwrap(), root.canonicalize().unwrap().join(path));
            let found = fs::metadata(root.join(path)).unwrap();
            assert_eq!(found.is_dir(), is_folder, "{path}");
            found.ino()
        })
    };
    let files = || ["top", "covered", "d/item"].map(|path| read(&root.join(path)));
    let before = points();
    assert_eq!(files(), ["old"; 3]);
    refresh(&mounted.folder, &mounted.pod, &downward(), &bundle(&[("k", "new")]), "2");
    mounted.mounts().unwrap();
    assert_eq!(points(), before);
    assert_eq!(files(), ["new"; 3]);
    assert!(!root.join("..1").exists());
}

#[test]
fn mount_points_are_created_in_read_only_volumes_of_the_pod_only() {
    let mounts = json!([
        {"name": "v", "mountPath": "/m", "readOnly": true},
        {"name": "inner", "mountPath": "/m/a/b"},
        {"name": "inner", "mountPath": "/m/c/file", "subPath": "k"},
    ]);
    let own = Mounted::new(json!({"emptyDir": {}}), mounts.clone());
    own.mounts().unwrap();
    assert!(own.root().join("a/b").is_dir() && own.root().join("c/file").is_file());

    let outside = tempfile::tempdir().unwrap();
    Mounted::new(json!({"hostPath": {"path": outside.path()}}), mounts.clone()).mounts().unwrap();
    let linked = Mounted::new(json!({"emptyDir": {}}), mounts);
    symlink(outside.path(), linked.root().join("a")).unwrap();
    assert!(linked.mounts().unwrap_err().contains("outside the volume"));
    assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
}

#[test]
fn mount_paths_are_normalized_and_the_last_mount_at_a_path_wins() {
    let mounted = Mounted::new(
        items(&["./x", "d//y", "e/./z", "f/"]),
        json!([{"name": "inner", "mountPath": "/n/o"}, {"name": "v", "mountPath": "../m/../n//o/", "subPath": "./"}]),
    );
    assert_eq!(mounted.mounts().unwrap(), BTreeMap::from([("/n/o".to_owned(), mounted.root())]));
    assert_eq!(["x", "d/y", "e/z", "f"].map(|path| read(&mounted.root().join(path))), ["old"; 4]);
}

#[test]
fn sub_path_of_a_missing_config_key_is_an_empty_directory_until_the_key_exists() {
    let volume = json!({"configMap": {"name": "cm", "optional": true}});
    let mounted = Mounted::new(volume, json!([{"name": "v", "mountPath": "/m", "subPath": "later"}]));
    assert_eq!(fs::read_dir(&mounted.mounts().unwrap()["/m"]).unwrap().count(), 0);
    refresh(&mounted.folder, &mounted.pod, &downward(), &bundle(&[("later", "here")]), "2");
    assert_eq!(read(&mounted.mounts().unwrap()["/m"]), "here");
}

#[test]
fn sub_path_expr_follows_symlinks_within_the_volume_and_fails_on_unset_variables() {
    let source = |expression: &str| {
        let mounts = json!([{"name": "v", "mountPath": "/m", "subPathExpr": expression}]);
        let mounted = Mounted::new(json!({"emptyDir": {}}), mounts);
        fs::create_dir(mounted.root().join("real")).unwrap();
        symlink("real", mounted.root().join("link")).unwrap();
        mounted.mounts().map(|mounts| mounts["/m"].strip_prefix(mounted.root()).unwrap().to_owned())
    };
    assert_eq!(source("link/$(SET)").unwrap(), Path::new("real/x"));
    assert_eq!(source("$$(SET)").unwrap(), Path::new("$(SET)"));
    assert!(source("$(UNSET)/$(EMPTY)").unwrap_err().ends_with("missing value for EMPTY, UNSET"));
}

#[test]
fn files_and_folders_get_their_owner_group_and_mode() {
    testkit::require!(nix::unistd::geteuid().is_root(), "root");
    let items = json!([{"key": "k", "path": "d/default"}, {"key": "k", "path": "own", "user": 6, "mode": 0o100}]);
    let mounted = Mounted::of(json!({"securityContext": {"fsGroup": 77}, "containers": [], "volumes": [
        {"name": "v", "configMap": {"name": "cm", "defaultMode": 0o200, "defaultUser": 5, "items": items}},
        {"name": "e", "emptyDir": {"mode": 0o1700}},
    ]}));
    for (path, expected) in [
        ("v", (0, 0o2777)),
        ("v/d", (0, 0o2755)),
        ("v/d/default", (5, 0o640)),
        ("v/own", (6, 0o540)),
        ("e", (0, 0o3770)),
    ] {
        let found = fs::metadata(mounted.folder.volumes_dir("u").join(path)).unwrap();
        assert_eq!(((found.uid(), found.mode() & 0o7777), found.gid()), (expected, 77), "{path}");
    }
}

#[test]
fn env_files_must_be_regular_files_within_an_empty_dir() {
    let value = |path: &str, key: &str, optional: bool| {
        let selector = json!({"volumeName": "v", "path": path, "key": key, "optional": optional});
        let mounted = Mounted::of(json!({"volumes": [{"name": "v", "emptyDir": {}}],
            "containers": [{"name": "c", "env": [{"name": "X", "valueFrom": {"fileKeyRef": selector}}]}]}));
        for file in ["env", "../outside"] {
            fs::write(mounted.root().join(file), "A='1'\n").unwrap();
        }
        symlink("../outside", mounted.root().join("link")).unwrap();
        nix::unistd::mkfifo(&mounted.root().join("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        let (container, mut bundle) = (&view::spec(&mounted.pod).containers[0], ConfigBundle::default());
        read_env_files(&mounted.folder, &mounted.pod, container, &mut bundle)?;
        let env = environment(&mounted.pod, container, &downward(), &bundle, Vec::new()).map_err(|error| error.0)?;
        Ok::<_, String>(env.into_iter().next().map(|variable| variable.value))
    };
    for path in ["env", "/env"] {
        assert_eq!(value(path, "A", false), Ok(Some("1".to_owned())));
    }
    assert_eq!((value("env", "B", true), value("none", "A", true)), (Ok(None), Ok(None)));
    for (path, reason) in [("none", "not found"), ("link", "outside the volume"), ("pipe", "not a regular file")] {
        assert!(value(path, "A", false).unwrap_err().contains(reason), "{path}");
    }
}
