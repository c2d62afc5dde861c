//! The order of the groups of crates in `src/`, the crates of the client, and the libraries that only one crate may use.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::{read, root};

/// A crate uses only its own group and the groups before it.
const GROUPS: [&str; 9] = ["base", "model", "transport", "replication", "control", "insight", "worker", "roles", "cli"];
/// The groups that run only on masters.
const MASTER_GROUPS: [&str; 3] = ["replication", "control", "insight"];
/// The groups of which the client may use every crate.
const CLIENT_GROUPS: [&str; 2] = ["base", "model"];
/// The other crates that the client may use. They build for Windows and macOS.
const CLIENT_CRATES: [&str; 13] = [
    "identity",
    "egress",
    "client",
    "image_archive",
    "package_archive",
    "state",
    "image_state",
    "explain",
    "health",
    "dashboard",
    "dashboard_server",
    "plan_model",
    "commands",
];
/// Libraries, and the only crate that may use each.
const CONFINED: [(&str, &str); 4] =
    [("rustic_core", "repository"), ("openraft", "consensus"), ("rocksdb", "database"), ("bollard", "runtime")];

pub struct Crate {
    pub name: String,
    pub dir: PathBuf,
    group: String,
    /// Without those of its tests.
    dependencies: Vec<String>,
}

/// The crates below `src/`.
pub fn crates() -> Vec<Crate> {
    let mut found = Vec::new();
    for group in directories(&root().join("src")) {
        let dirs = if group.join("Cargo.toml").exists() { vec![group.clone()] } else { directories(&group) };
        found.extend(dirs.into_iter().map(|dir| Crate {
            name: file_name(&dir),
            group: file_name(&group),
            dependencies: dependencies(&dir),
            dir,
        }));
    }
    assert!(found.len() > GROUPS.len(), "only {} crates found: is this the checkout?", found.len());
    found
}

fn directories(parent: &Path) -> Vec<PathBuf> {
    let entries = parent.read_dir().expect("a directory").map(|entry| entry.expect("an entry").path());
    entries.filter(|path| path.is_dir()).collect()
}

fn file_name(path: &Path) -> String {
    path.file_name().expect("a name").to_string_lossy().into_owned()
}

fn dependencies(dir: &Path) -> Vec<String> {
    let manifest = read(dir.join("Cargo.toml"));
    let mut names = Vec::new();
    for table in manifest.split("\n[") {
        let Some((header, entries)) = table.split_once("]\n") else { continue };
        // The second form is that of one platform: `target.'cfg(unix)'.dependencies`.
        if header == "dependencies" || header.ends_with(".dependencies") {
            names.extend(entries.lines().filter_map(|line| line.split(['=', '.', ' ']).next()).map(str::to_owned));
        }
    }
    names
}

/// The crates among these dependencies and theirs that only masters run.
fn master_code<'a>(all: &'a [Crate], dependencies: &[String]) -> BTreeSet<&'a str> {
    let mut found = BTreeSet::new();
    for one in all.iter().filter(|one| dependencies.contains(&one.name)) {
        if one.name == "master" || MASTER_GROUPS.contains(&one.group.as_str()) {
            found.insert(one.name.as_str());
        } else {
            found.append(&mut master_code(all, &one.dependencies));
        }
    }
    found
}

#[test]
fn crates_use_only_their_own_and_earlier_groups() {
    let all = crates();
    let position = |one: &Crate| {
        let position = GROUPS.iter().position(|group| *group == one.group);
        position.unwrap_or_else(|| panic!("src/{} is not a group: move {} into one of {GROUPS:?}", one.group, one.name))
    };
    for one in &all {
        let own = position(one);
        for used in all.iter().filter(|other| one.dependencies.contains(&other.name)) {
            assert!(position(used) <= own, "{}/{} must not use {}/{}", one.group, one.name, used.group, used.name);
        }
    }
}

#[test]
fn workers_use_no_code_of_masters() {
    let all = crates();
    for one in all.iter().filter(|one| one.group == "worker" || one.name == "node") {
        let used = master_code(&all, &one.dependencies);
        assert!(used.is_empty(), "{} must not use {used:?}", one.name);
    }
}

#[test]
fn client_uses_no_code_of_machines() {
    let all = crates();
    let program = all.iter().find(|one| one.name == "client_program").expect("the crate of the client");
    let mut forbidden = Vec::new();
    let mut reached = BTreeSet::new();
    let mut pending = vec![program];
    while let Some(user) = pending.pop() {
        for used in all.iter().filter(|other| user.dependencies.contains(&other.name)) {
            if !CLIENT_GROUPS.contains(&used.group.as_str()) && !CLIENT_CRATES.contains(&used.name.as_str()) {
                forbidden.push(format!("{} uses {}/{}", user.name, used.group, used.name));
            } else if reached.insert(used.name.as_str()) {
                pending.push(used);
            }
        }
    }
    assert!(reached.contains("commands"), "the client's dependencies were not found: {reached:?}");
    assert!(
        forbidden.is_empty(),
        "{}. The client is built for Windows and macOS, without masters, workers or RocksDB. Move a type or constant that \
         both sides need to a crate in src/model/, and code that needs a machine's files or processes to \
         src/cli/machine/. Add a crate to CLIENT_CRATES only if it builds for those systems.",
        forbidden.join("; ")
    );
}

/// Otherwise a change to a controller would rebuild it.
#[test]
fn harness_links_neither_master_nor_agent() {
    let used = dependencies(&root().join("tests/harness"));
    assert_eq!(master_code(&crates(), &used), BTreeSet::new());
    assert!(!used.iter().any(|name| ["agent", "node", "machine"].contains(&name.as_str())), "{used:?}");
}

#[test]
fn each_restricted_library_is_a_dependency_of_only_its_designated_crate() {
    let all = crates();
    for (library, user) in CONFINED {
        let users = all.iter().filter(|one| one.dependencies.iter().any(|name| name == library));
        assert_eq!(users.map(|one| one.name.as_str()).collect::<Vec<_>>(), [user], "the users of {library}");
    }
}
