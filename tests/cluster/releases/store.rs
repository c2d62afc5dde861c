//! The backup store of release 0.4.0: a directory store with three backups of the claim `shop/data`.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;
use testkit::{require, until};

use super::{RELEASE_0_4_0, ask, run};
use crate::deployed::{BARQUE, Place, Running, kubectl};

/// A time between the first and the second backup of the claim.
const AFTER_FIRST_BACKUP: &str = "2027-01-03T02:41:51Z";

/// A master and a simulated node that were restored from the store.
struct Site {
    _processes: [Running; 2],
    kubeconfig: PathBuf,
    /// The files of the claim.
    data: PathBuf,
    _folder: TempDir,
}

/// The program, with `root` in the place of `/srv`, where the recovery file and the state expect the store.
fn barque_with_store(root: &Path) -> Command {
    let mut command = testkit::unshare_mounts(&[]);
    command.args(["sh", "-c", r#"mount --bind "$0" /srv && exec "$@""#]).arg(root).arg(BARQUE);
    command
}

/// Restores the site with these flags of `barque master restore`, and waits until the claim's pod runs.
fn restore_site(flags: &[&str]) -> Site {
    // A restore probes the addresses in the backup, and other tests may listen there.
    harness::network::place::enter_new().expect("a network namespace");
    let folder = tempfile::tempdir().expect("a folder");
    let [root, recovery, kubeconfig] = ["srv", "recovery.json", "kubeconfig"].map(|name| folder.path().join(name));
    fs::create_dir(&root).expect("a directory");
    run(Command::new("tar").arg("-xJf").arg(RELEASE_0_4_0.file("store.tar.xz")).arg("-C").arg(&root));
    fs::copy(RELEASE_0_4_0.file("store.json"), &recovery).expect("the recovery file");
    fs::set_permissions(&recovery, fs::Permissions::from_mode(0o600)).expect("its mode");

    let place = Place::make(folder.path(), "new", "127.0.0.1", None);
    let restore = ["master", "restore", "--config", place.arguments()[2], "--recovery-file"];
    run(barque_with_store(&root).args(restore).arg(&recovery).args(flags));
    let mut master = Running::start(barque_with_store(&root).args(place.arguments()), place.log());
    place.ready(&mut master);
    place.kubeconfig(&kubeconfig, &[&place.api]);
    let (node, volumes) = place.start_simulated_node(&kubeconfig);

    let pods = "-n shop get pods -l app=db -o jsonpath={.items[*].status.phase},{.items[*].spec.nodeName}";
    until("the pod on the new node", || kubectl(&kubeconfig, pods).is_ok_and(|found| found == "Running,new-node"));
    let volume = kubectl(&kubeconfig, "-n shop get pvc data -o jsonpath={.spec.volumeName}").expect("a volume");
    Site { _processes: [master, node], kubeconfig, data: volumes.join(volume).join("data"), _folder: folder }
}

#[test]
fn release_0_4_0_store_restores_every_file_and_takes_further_backups() {
    require!(testkit::precondition::is_root(), "root");
    let site = restore_site(&[]);

    let sums = RELEASE_0_4_0.file("store.sha256");
    run(Command::new("sha256sum").args(["--strict", "--check"]).arg(sums).current_dir(&site.data));
    let metadata = |name: &str| fs::metadata(site.data.join(name)).expect(name);
    let latin1_name = OsStr::from_bytes(b"odd/caf\xe9");
    assert_eq!(fs::read_to_string(site.data.join(latin1_name)).unwrap().trim_end(), "latin");
    assert_eq!(fs::read_link(site.data.join("link")).unwrap(), Path::new("rows"));
    assert_eq!(metadata("hard-1").ino(), metadata("sub/hard-2").ino());
    assert!(metadata("sub/void").is_dir());
    let owned = metadata("owned");
    assert_eq!((owned.uid(), owned.gid(), owned.mode() & 0o7777, owned.mtime()), (999, 998, 0o640, 1_577_934_245));
    assert!(metadata("sparse").blocks() * 512 < 4 << 20, "the hole of 8 MiB was filled");

    let password = "-n shop get secret login -o go-template={{.data.password|base64decode}}";
    assert_eq!(kubectl(&site.kubeconfig, password).unwrap(), "example");
    for line in ["backup now pvc/data -n shop", "backup drill"] {
        ask(Path::new(BARQUE), &site.kubeconfig, line).expect(line);
    }
}

#[test]
fn release_0_4_0_store_restores_an_earlier_backup() {
    require!(testkit::precondition::is_root(), "root");
    let site = restore_site(&["--at", AFTER_FIRST_BACKUP]);
    assert_eq!(fs::read_to_string(site.data.join("rows")).unwrap().trim_end(), "first");
}
