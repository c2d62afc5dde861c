//! The next level of a cluster, with this program in the part of a later release.

use std::path::{Path, PathBuf};
use std::process::Command;

use harness::{Cluster, Shape};
use state::level::LEVEL;

use super::rolling::{Load, assert_cannot_return, follow, follower, replace, upgrade};
use super::{SHAPE, chain, level, run};
use crate::deployed::BARQUE;

/// The same program as a later release, which knows one more level and a command of it.
fn later(folder: &Path) -> PathBuf {
    let program = folder.join("later");
    let level = LEVEL + 1;
    let script = format!("#!/bin/sh\nBARQUE_TEST_LEVEL={level} exec {BARQUE} \"$@\"\n");
    std::fs::write(&program, script).expect("a file");
    run(Command::new("chmod").arg("+x").arg(&program));
    program
}

#[test]
fn cluster_level_rises_once_all_masters_support_it_and_blocks_downgrade() {
    let folder = tempfile::tempdir().expect("a folder");
    let later = later(folder.path());
    let cluster = Cluster::for_failover(Path::new(BARQUE), Shape { nodes: 1, ..SHAPE }).expect("a cluster of today");
    assert_eq!(level(&cluster.kubeconfig()), LEVEL, "a new cluster starts at the newest level");
    let load = Load::start(&cluster);

    let cluster = cluster.with_program(&later);
    replace(&cluster, follower(&cluster).pid);
    let refused = upgrade(&later, &cluster, "finish").expect_err("the leader does not know it");
    assert!(refused.contains(&format!(", runs a release that supports levels up to {LEVEL}")), "{refused}");
    replace(&cluster, cluster.leader().expect("a leader").pid);
    let refused = upgrade(&later, &cluster, "finish").expect_err("one master does not know it");
    assert!(refused.contains(&format!("up to {LEVEL}: upgrade it first")), "{refused}");

    // There, back with one master, and there again: nothing has begun.
    follow(&later, &cluster);
    let cluster = cluster.with_program(Path::new(BARQUE));
    replace(&cluster, follower(&cluster).pid);
    let cluster = cluster.with_program(&later);
    assert_eq!(follow(&later, &cluster).len(), 1);
    let finished = upgrade(&later, &cluster, "finish").expect("all know it");
    assert!(finished["before"] == LEVEL && finished["level"] == LEVEL + 1, "{finished}");

    // The next tenure begins with the command of the new level.
    replace(&cluster, cluster.leader().expect("a leader").pid);
    load.chain(&cluster);
    let cluster = assert_cannot_return(cluster, Path::new(BARQUE), &later);
    load.end(&cluster);
    chain(&cluster);
}
