//! Jobs under a clock that `libfaketime` has set.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use backup_model::credentials::Credentials;
use backup_model::job::{Access, COMMAND, Data, Job, Message, Operation, Output};
use backup_model::{BackupKey, Destination, JobError, Location, Subject};
use harness::s3::{self, S3Server};
use testkit::precondition::libfaketime;
use testkit::require;

use super::{BARQUE, NEEDS};

fn job(dir: &Path, store: &Destination, offset: &str, operation: Operation) -> Result<Output, JobError> {
    let (access, repository) = (Access::Direct(store.clone()), BackupKey::new([0; 32]).repository(&Subject::STATE, 1));
    fs::write(dir.join("job"), serde_json::to_vec(&Job { access, repository, operation }).unwrap()).unwrap();
    let mut command = Command::new(BARQUE);
    command.arg(COMMAND).stdin(File::open(dir.join("job")).unwrap()).env("LD_PRELOAD", libfaketime().unwrap());
    let output = command.env("FAKETIME", offset).env("FAKETIME_DONT_FAKE_MONOTONIC", "1").output().unwrap();
    match serde_json::from_str(String::from_utf8_lossy(&output.stdout).lines().last().unwrap_or_default()) {
        Ok(Message::Finished(result)) => result,
        _ => panic!("{output:?}"),
    }
}

#[test]
fn refusal_of_the_server_names_the_clock() {
    require!(s3::is_installed(), "{NEEDS}");
    require!(libfaketime().is_some(), "libfaketime");
    let server = S3Server::start().unwrap();
    let credentials = Credentials::parse(&fs::read_to_string(server.file("first.env")).unwrap()).ok();
    let store =
        Destination { location: Location::parse(s3::STORE, Some(&server.url()), None).unwrap(), credentials, ca: None };
    let error = job(&server.file(""), &store, "-2h", Operation::List).unwrap_err();
    assert!(!error.is_damage && error.message.contains("clocks of master and server differ"), "{error}");
}

#[test]
fn prune_of_the_next_day_frees_only_the_space_of_expired_backups() {
    require!(libfaketime().is_some(), "libfaketime");
    let dir = tempfile::tempdir().unwrap();
    let shell = |script| harness::fixture::run(Command::new("sh").args(["-ec", script]).current_dir(&dir)).unwrap();
    let stored_mib = || shell("du -sb store | cut -f1").trim().parse::<u64>().unwrap() >> 20;
    let store =
        Destination { location: Location::Directory { path: dir.path().join("store") }, credentials: None, ca: None };
    let run = |offset, operation| job(dir.path(), &store, offset, operation).unwrap().snapshot;
    let directory = |name| Data::Directory(dir.path().join(name));
    let back_up =
        |parent| run("+0", Operation::Backup { source: directory("source"), parent, time: base::clock::now() });
    // Both files are in one pack.
    shell("mkdir -p store/owners source target; for name in kept old; do head -c 2M /dev/urandom >source/$name; done");
    let first = back_up(None);
    shell("rm source/old");
    let second = back_up(Some(first.clone()));
    for (offset, expected) in [("+0", 6), ("+22h", 6), ("+24h", 2)] {
        run(
            offset,
            Operation::Prune {
                kept: [second.clone()].into(),
                expired: [first.clone()].into(),
                started: base::clock::now(),
            },
        );
        assert_eq!(stored_mib(), expected, "{offset}");
    }
    run("+24h", Operation::Restore { snapshot: second, target: Some(directory("target")) });
    shell("diff -r source target");
}
