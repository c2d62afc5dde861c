//! A master whose disk hangs reports it, and recovers with the disk. `chaos/simulator/plans` has the failover.

use std::time::Duration;

use chaos::{Disk, Trouble};
use testkit::precondition::is_root;
use testkit::require;

use crate::deployed::{Place, until};

#[test]
fn hung_disk_fails_the_probes_until_it_responds_again() {
    require!(is_root(), "root");
    let folder = tempfile::tempdir().unwrap();
    let place = Place::for_failover(folder.path(), "m", "127.0.0.1", None);
    std::fs::create_dir(&place.dir).unwrap();
    let disk = Disk::mount(&place.dir).unwrap();
    let mut running = place.start_ready();
    // Dropped before the master, which cannot end in the middle of a sync.
    let disk = disk;
    let caller = place.caller();
    let probe = |path: &str, wanted: u16| {
        until(&format!("{wanted} from {path}"), || caller.get(path).filter(|(code, _)| *code == wanted)).1
    };
    probe("/livez", 200);
    // Returns whether the write that was sent during the hang is applied after it.
    let hang = |name: &str| {
        assert!(caller.create(&format!("before-{name}"), 10));
        disk.trouble(Trouble::SlowSync(Duration::MAX));
        assert!(!caller.create(name, 10));
        for path in ["/readyz", "/livez"] {
            let reasons = probe(path, 503);
            assert!(reasons.contains("a write to this master's disk has not completed"), "{path}: {reasons}");
        }
        assert!(probe("/barque/v1/status", 200).contains("\"disk_stall_ms\":"));

        disk.trouble(Trouble::None);
        probe("/livez", 200);
        probe("/readyz", 200);
        until("a write", || caller.replace(&format!("before-{name}"), "changed").filter(|(code, _)| *code == 200));
        until("an answer", || caller.replace(name, "changed").filter(|(code, _)| *code < 500)).0 == 200
    };
    // A write that needs a read index for its credential never reaches the log if a controller's write hangs first.
    assert!(["first", "second", "third"].into_iter().any(hang), "no write was applied after its disk recovered");
    running.stop();
}
