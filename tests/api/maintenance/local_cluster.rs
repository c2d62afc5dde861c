//! A cluster of `barque up` runs on somebody's own computer, which it must never reboot or upgrade.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use harness::{Cluster, Shape};

use super::sample;
use crate::team::person::{BARQUE, Person};

/// The programs with which a machine carries out orders.
const TOOLS: [&str; 5] = ["systemctl", "systemd-run", "reboot", "dpkg", "rpm"];

fn write_script(path: &Path, body: &str) {
    fs::write(path, format!("#!/bin/sh\n{body}\n")).expect("a script");
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("its mode");
}

/// A `barque` whose processes find stand-ins for [`TOOLS`], which only append their command lines to `calls`.
fn program_with_stand_ins(folder: &Path, calls: &Path) -> PathBuf {
    for tool in TOOLS {
        write_script(&folder.join(tool), &format!("echo {tool} \"$@\" >>'{}'\nexit 1", calls.display()));
    }
    let program = folder.join("barque");
    write_script(&program, &format!("PATH='{}':$PATH exec '{BARQUE}' \"$@\"", folder.display()));
    program
}

#[test]
fn a_local_cluster_refuses_reboots_and_upgrades() {
    let folder = tempfile::tempdir().unwrap();
    let calls = folder.path().join("calls");
    let program = program_with_stand_ins(folder.path(), &calls);
    let cluster = Cluster::start(&program, Shape { masters: 1, nodes: 1, runtime: "sim" }).unwrap();
    fs::write(&calls, "").unwrap();
    let administrator = Person::administrator(&cluster);
    administrator.write("next.deb", sample().deb());

    for command in
        ["reboot --all", "reboot node-1", "reboot master-1", "upgrade apply next.deb", "upgrade apply --installed"]
    {
        // If the dry run is not refused, the test ends before anything could start.
        administrator.is_refused(&format!("barque {command} --allow-downtime --dry-run"), "local cluster");
        administrator.is_refused(&format!("barque {command} --allow-downtime --yes --detach"), "local cluster");
    }

    let status = administrator.does("barque maintenance status -o json", "");
    assert!(serde_json::from_str::<serde_json::Value>(&status).unwrap()["operation"].is_null(), "{status}");
    assert_eq!(fs::read_to_string(&calls).unwrap(), "");
}
