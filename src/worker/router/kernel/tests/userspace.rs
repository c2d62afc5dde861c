//! wireguard-go in place of the kernel's WireGuard, which not every test machine has. It runs on the machine, where its
//! UDP socket is, and its link is moved into the router.

use super::super::Error;
use super::super::names::{Names, WIREGUARD};
use super::super::programs::ip;
use std::collections::{BTreeMap, BTreeSet};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;

/// The running processes, by control name.
static PROCESSES: Mutex<BTreeMap<String, Child>> = Mutex::new(BTreeMap::new());
/// The control names of routers whose kernel has no module.
static WITHOUT_MODULE: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Control sockets of all network namespaces share one folder, so each router needs a name of its own.
pub(in crate::kernel) fn control_name(names: &Names) -> String {
    names.uplink.replacen("bq", "wg", 1)
}

/// Decides whether links of a router can be created from now on.
pub(super) fn set_module(names: &Names, is_present: bool) {
    let mut without = WITHOUT_MODULE.lock().unwrap();
    without.remove(&control_name(names));
    without.extend((!is_present).then(|| control_name(names)));
}

pub(in crate::kernel) async fn create(names: &Names, mtu: u32) -> Result<(), Error> {
    let name = control_name(names);
    let is_missing = WITHOUT_MODULE.lock().unwrap().contains(&name);
    if is_missing {
        return ip(None, "link add name absent type absent\n").await;
    }
    stop(names);
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut command = Command::new("wireguard-go");
    command
        .args(["--foreground", &name])
        .env("LOG_LEVEL", "verbose")
        .stdout(log.reopen().unwrap())
        .stderr(Stdio::null());
    PROCESSES.lock().unwrap().insert(name.clone(), command.spawn().unwrap());
    let wait_for = |text: &str| testkit::until(text, || std::fs::read_to_string(log.path()).unwrap().contains(text));
    wait_for("UAPI listener started");
    // It cannot read the MTU once the link has moved, and pads packets that exceed the one that it knows.
    ip(None, &format!("link set dev {name} mtu {mtu}\n")).await?;
    wait_for(&format!("MTU updated: {mtu}"));
    ip(None, &format!("link set dev {name} netns {}\n", names.namespace)).await?;
    ip(Some(&names.path()), &format!("link set dev {name} name {WIREGUARD}\n")).await
}

/// Ends the process of a router.
pub(super) fn stop(names: &Names) {
    let name = control_name(names);
    let child = PROCESSES.lock().unwrap().remove(&name);
    if let Some(mut child) = child {
        let _ = child.kill();
        let _ = child.wait();
        let _ = std::fs::remove_file(format!("/var/run/wireguard/{name}.sock"));
    }
}
