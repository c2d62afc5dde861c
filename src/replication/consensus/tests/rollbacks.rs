//! Forged reports of rollbacks and clones, and damaged files. The simulator's plans cover real rollbacks and clones.

use std::fs;
use std::path::{Path, PathBuf};

use database::Storage;
use testkit::until;

use super::cluster::{Cluster, Node};
use crate::network::message::Process;
use crate::rollback::{Halt, Mark, Report};
use crate::{Error, MemberStatus};

fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_folder(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// The copy of a master's folder.
fn copy_of(node: &Node) -> PathBuf {
    node.dir.with_extension("copy")
}

/// Puts the copy back, while the master does not run.
fn restore(node: &Node) {
    fs::remove_dir_all(&node.dir).unwrap();
    copy_folder(&copy_of(node), &node.dir);
}

fn write(cluster: &Cluster, name: &str) {
    until("a write is acknowledged", || cluster.nodes[0].write(name, "1"));
}

/// What one master says of another one.
fn view(cluster: &Cluster, of: usize, about: usize) -> MemberStatus {
    let members = cluster.nodes[of].live().consensus.status().members;
    members.into_iter().find(|member| member.id == cluster.nodes[about].id).unwrap_or_default()
}

fn report(cluster: &Cluster, from: usize, to: usize) -> Report {
    let to = cluster.nodes[to].id;
    *cluster.nodes[from].block_on(|node| async move { node.inner().monitor.report(to, true).await }).unwrap()
}

fn deliver(cluster: &Cluster, from: usize, to: usize, report: Report) {
    let from = cluster.nodes[from].id;
    cluster.nodes[to].block_on(|node| async move { node.inner().monitor.receive(from, report).await });
}

fn halt_of(node: &Node) -> Option<Halt> {
    node.live().consensus.inner().monitor.halted().borrow().clone()
}

/// Checks that all running masters have the object, vote, and have met no fault.
fn assert_healthy(cluster: &Cluster, name: &str) {
    for node in cluster.running() {
        assert_eq!(node.read(name), Some("1".into()), "master {}", node.id);
        until("it votes again", || !node.live().consensus.status().rolled_back);
        assert_eq!((halt_of(node), node.fatal.lock().unwrap().clone()), (None, Vec::new()), "master {}", node.id);
    }
    cluster.settle();
}

/// As after a resume with its memory: it leads, and is told of a term and an entry that it does not have.
#[test]
fn a_rolled_back_leader_gives_up_its_term() {
    let cluster = Cluster::new(3);
    write(&cluster, "a");
    for terms_ahead in [0, 5] {
        let mut positions = (0..3).cycle();
        let (leader, own) = until("a leader", || {
            let position = positions.next()?;
            Some((position, report(&cluster, position, (position + 1) % 3).position)).filter(|(_, own)| own.leads)
        });
        let witness = (leader + 1) % 3;
        let mut committed = own.last.unwrap();
        committed.index += 1_000;
        let seen = Mark { term: own.progress.term + terms_ahead, committed: Some(committed) };
        deliver(&cluster, witness, leader, Report { seen, ..report(&cluster, witness, leader) });
        until("it has caught up in a later term", || {
            let status = cluster.nodes[leader].live().consensus.status();
            !status.rolled_back && status.term > seen.term
        });
    }
    assert_healthy(&cluster, "a");
}

#[test]
fn different_entries_with_the_same_log_id_mark_a_master_as_diverged() {
    let cluster = Cluster::new(3);
    write(&cluster, "a");
    until("the difference is found", || {
        let mut forged = report(&cluster, 1, 0);
        forged.samples.iter_mut().flatten().for_each(|sample| sample.checksum ^= 1);
        deliver(&cluster, 1, 0, forged);
        view(&cluster, 0, 1).diverged
    });
    until("the other one is told", || view(&cluster, 1, 0).diverged);
}

/// A clone with the configuration of the original does not look for it: the others refuse its connections.
#[test]
fn a_second_process_of_a_running_master_is_refused() {
    let mut cluster = Cluster::new(3);
    let (id, address) = (cluster.nodes[1].id, cluster.nodes[1].member().peer);
    let check = |cluster: &Cluster| {
        let process = Process { incarnation: 7, address: address.clone() };
        cluster.nodes[0].block_on(|node| async move { node.inner().peers.check_caller(id, Some(&process)).await })
    };
    let refusal = until("it is refused", || check(&cluster).err());
    assert!(refusal.contains("clone") && refusal.contains(&address), "{refusal}");
    cluster.nodes[1].kill();
    assert_eq!(check(&cluster), Ok(()), "a restart");
}

#[test]
fn startup_error_names_the_corrupted_sst_file() {
    let mut cluster = Cluster::new(1);
    for number in 0..120 {
        let data: String = (0..12).map(|_| format!("{:032x}", base::random::u128())).collect();
        until("a write is acknowledged", || cluster.nodes[0].write(&format!("k{}", number % 60), &data));
    }
    // A start turns the write-ahead log into table files.
    cluster.nodes[0].kill();
    cluster.start(0);
    cluster.nodes[0].kill();
    let dir = cluster.nodes[0].dir.clone();
    copy_folder(&dir, &copy_of(&cluster.nodes[0]));
    let files: Vec<PathBuf> = fs::read_dir(dir.join("db")).unwrap().map(|file| file.unwrap().path()).collect();
    let mut refused = 0;
    for table in files.iter().filter(|path| path.extension().is_some_and(|end| end == "sst")) {
        restore(&cluster.nodes[0]);
        let mut bytes = fs::read(table).unwrap();
        if bytes.len() < 12 << 10 {
            continue;
        }
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(table, bytes).unwrap();
        let opened = Storage::open(&dir).map(drop).map_err(Error::from);
        match opened.and_then(|()| cluster.try_start(0)) {
            // Entries that are applied are not read again.
            Ok(()) => cluster.nodes[0].kill(),
            Err(error) => {
                assert!(error.to_string().contains(table.file_name().unwrap().to_str().unwrap()), "{error}");
                refused += 1;
            }
        }
    }
    assert!(refused >= 2, "those of the objects and of the history: {refused}");
}
