//! The order of the groups of crates in `src/`, and the libraries that only one crate may use.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::{read, root};

/// A crate uses only its own group and the groups before it.
const GROUPS: [&str; 9] = ["base", "model", "transport", "replication", "control", "insight", "worker", "roles", "cli"];
/// The groups that run only on masters.
const MASTER_GROUPS: [&str; 3] = ["replication", "control", "insight"];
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
    let table = manifest.split("[dependencies]\n").nth(1).and_then(|rest| rest.split("\n[").next()).unwrap_or("");
    table.lines().filter_map(|line| line.split(['=', '.', ' ']).next()).map(str::to_owned).collect()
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
