//! Runs `drbd.scenarios` on the model.

use std::collections::BTreeSet;

use replica_model::Version;
use replica_model::drbd::Status;

use super::drbd::{BLOCKS, Device, Disk};

const START: [&str; 5] = ["a attach", "b attach", "a promote", "a connect 1", "b connect 1 discard"];

#[derive(Default)]
struct Pair {
    devices: [Device; 2],
    is_cut: bool,
    is_paused: [bool; 2],
    snapshot: Disk,
    acknowledged: BTreeSet<usize>,
}

impl Pair {
    fn step(&mut self, line: &str, scenario: &str) {
        let words: Vec<&str> = line.split(' ').collect();
        let (node, number) = (usize::from(words[0] == "b"), words.get(2).and_then(|it| it.parse().ok()).unwrap_or(0));
        // A write is faster than the timeout of a connection.
        self.settle(words[1] != "write");
        let device = &mut self.devices[node];
        match words[1] {
            "is" => assert_eq!(describe(device.status().unwrap()), words[2..].join(" "), "{scenario}"),
            "acknowledged" => assert!(self.acknowledged.contains(&number), "{scenario}: {line}"),
            "pending" => assert!(device.is_writing(), "{scenario}: {line}"),
            "has" | "lacks" => {
                assert_eq!(device.disk.blocks[number % BLOCKS] == number, words[1] == "has", "{scenario}: {line}")
            }
            "write" => device.write(number),
            "cut" | "heal" => self.is_cut = words[1] == "cut",
            "pause" | "continue" => self.is_paused[node] = words[1] == "pause",
            "reboot" => device.lose_power(),
            "fail-disk" => device.fail_disk(),
            "snapshot" => self.snapshot = device.disk.clone(),
            "roll-back" => device.disk = self.snapshot.clone(),
            "attach" => device.attach(),
            "detach" => device.detach(),
            "reset" => device.reset(),
            "outdate" => device.outdate(),
            "connect" => device.connect(Version { epoch: 1, number: number as u64 }, line.ends_with("discard")),
            "disconnect" => device.disconnect(),
            "promote" => device.promote(),
            "demote" => device.demote(),
            "resume" => device.resume(),
            _ => panic!("unknown step: {line}"),
        }
    }

    fn settle(&mut self, times_out: bool) {
        let has_link = !self.is_cut && self.is_paused == [false; 2];
        for node in (0..2 * BLOCKS).map(|step| step % 2).filter(|node| !self.is_paused[*node]) {
            let [own, peer] = self.devices.get_disjoint_mut([node, 1 - node]).unwrap();
            if has_link {
                own.handshake(peer, true);
            }
            if has_link && own.is_connected_to(peer) {
                own.send(peer);
                own.resync(peer);
            } else if times_out {
                own.lose_connection();
            }
            self.acknowledged.extend(own.completed.take());
        }
    }
}

fn describe(status: Status) -> String {
    let role = if status.is_primary { "Primary" } else { "Secondary" };
    let peer = status.peer_disk.map_or("DUnknown".to_owned(), |disk| format!("{disk:?}"));
    let flags = [(status.is_suspended, " suspended"), (status.has_new_generation, " ahead")];
    let flags: String = flags.into_iter().filter_map(|(is_set, word)| is_set.then_some(word)).collect();
    format!("{role} {:?} {:?}/{peer}{flags}", status.connection, status.disk)
}

#[test]
fn model_behaves_as_the_kernel_does() {
    let scenarios: Vec<&str> = include_str!("drbd.scenarios").split("\nscenario ").skip(1).collect();
    assert!(!scenarios.is_empty());
    for (name, steps) in scenarios.into_iter().map(|text| text.split_once('\n').unwrap()) {
        let mut pair = Pair { devices: [0, 1].map(Device::new), ..Pair::default() };
        START.into_iter().chain(steps.trim().lines()).for_each(|line| pair.step(line, name));
    }
}
