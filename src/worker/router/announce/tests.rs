//! Tests of the state machine, on a simulated link with simulated time.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::frames::{Frame, Mac, Message};
use super::machine::{Machine, State};

const ADDRESSES: [&str; 2] = ["192.0.2.50", "2001:db8::50"];
const HOSTS: usize = 3;
const CLIENT: Mac = Mac([2, 0, 0, 0, 1, 0]);
const FOREIGN: Mac = Mac([2, 0, 0, 0, 2, 0]);

fn mac(host: usize) -> Mac {
    Mac([2, 0, 0, 0, 0, host as u8])
}

/// Hosts on a link without delay, and a client that believes every reply.
struct Lan {
    address: IpAddr,
    start: Instant,
    now: Instant,
    hosts: Vec<Machine>,
    deaf: [bool; HOSTS],
    mute: [bool; HOSTS],
    /// The frames that wait for a frozen host.
    frozen: [Option<Vec<Frame>>; HOSTS],
    has_foreign_host: bool,
    /// When the client learned which MAC address, in milliseconds.
    learned: Vec<(u128, Mac)>,
}

fn lans() -> impl Iterator<Item = Lan> {
    ADDRESSES.into_iter().map(|address| {
        let now = Instant::now();
        Lan {
            address: address.parse().unwrap(),
            start: now,
            now,
            hosts: (0..HOSTS).map(|host| Machine::new(mac(host), 7, now)).collect(),
            deaf: [false; HOSTS],
            mute: [false; HOSTS],
            frozen: Default::default(),
            has_foreign_host: false,
            learned: Vec::new(),
        }
    })
}

impl Lan {
    fn assign(&mut self, host: usize, term: Option<u64>) {
        let wanted: BTreeMap<IpAddr, u64> = term.map(|term| (self.address, term)).into_iter().collect();
        self.hosts[host].set(&wanted, self.now);
    }

    fn cut(&mut self, host: usize, is_cut: bool) {
        (self.deaf[host], self.mute[host]) = (is_cut, is_cut);
    }

    fn thaw(&mut self, host: usize) {
        for frame in self.frozen[host].take().unwrap_or_default() {
            self.hosts[host].receive(&frame, self.now);
        }
    }

    fn send(&mut self, frame: &Frame) {
        let frame = Frame::decode(&frame.encode()).unwrap();
        let is_for = |mac: Mac| frame.destination == mac || frame.destination.0[0] & 1 == 1;
        for host in (0..HOSTS).filter(|host| !self.deaf[*host] && is_for(mac(*host))) {
            match &mut self.frozen[host] {
                Some(waiting) => waiting.push(frame.clone()),
                None => self.hosts[host].receive(&frame, self.now),
            }
        }
        match frame.message {
            Message::Reply { .. } if is_for(CLIENT) => {
                self.learned.push(((self.now - self.start).as_millis(), frame.source));
            }
            Message::Request { target, sender } if self.has_foreign_host && sender != target => {
                self.send(&Frame::answer(FOREIGN, target, (frame.source, sender)));
            }
            _ => {}
        }
    }

    /// Runs hosts as their driver does: after frames, and at their deadlines.
    fn run(&mut self, milliseconds: u64) {
        let end = self.now + Duration::from_millis(milliseconds);
        loop {
            let running: Vec<usize> = (0..HOSTS).filter(|host| self.frozen[*host].is_none()).collect();
            let mut is_quiet = true;
            for &host in &running {
                let frames = self.hosts[host].poll(self.now);
                is_quiet &= frames.is_empty();
                if !self.mute[host] {
                    frames.iter().for_each(|frame| self.send(frame));
                }
            }
            if is_quiet && self.now == end {
                break;
            } else if is_quiet {
                let next = running.iter().map(|host| self.hosts[*host].deadline()).fold(end, Instant::min);
                assert!(next > self.now, "a deadline in the past would keep the driver busy");
                self.now = next;
            }
        }
    }

    fn request(&mut self) {
        let sender = if self.address.is_ipv4() { "192.0.2.9" } else { "fe80::9" }.parse().unwrap();
        let message = Message::Request { target: self.address, sender };
        self.send(&Frame { message, ..Frame::probe(CLIENT, self.address) });
    }

    /// The hosts that answer a request of the client.
    fn answers(&mut self) -> Vec<Mac> {
        let before = self.learned.len();
        self.request();
        self.run(0);
        self.learned[before..].iter().map(|(_, mac)| *mac).collect()
    }

    fn cached(&self) -> Option<Mac> {
        self.learned.last().map(|(_, mac)| *mac)
    }

    fn state(&self, host: usize) -> Option<State> {
        self.hosts[host].states().next().map(|(_, state)| state)
    }
}

#[test]
fn holder_announces_after_probing_then_five_more_times_then_each_minute() {
    for mut lan in lans() {
        lan.assign(0, Some(1));
        lan.run(130_000);
        let times: Vec<u128> = lan.learned.iter().map(|(time, _)| *time).collect();
        assert_eq!(times, [200, 1300, 2400, 3500, 4600, 5700, 65_700, 125_700]);
        assert_eq!(lan.answers(), [mac(0)]);
    }
}

#[test]
fn a_planned_handover_has_no_gap_and_waits_for_no_probe() {
    for mut lan in lans() {
        lan.assign(2, Some(1));
        lan.run(10_000);
        lan.assign(2, None);
        lan.run(300);
        assert_eq!(lan.answers(), [mac(2)], "until the successor knows");
        lan.assign(1, Some(2));
        lan.run(0);
        assert_eq!((lan.cached(), lan.state(2)), (Some(mac(1)), None));
        assert_eq!(lan.answers(), [mac(1)]);
    }
}

#[test]
fn unassigned_address_is_no_longer_answered_without_a_new_holder() {
    for mut lan in lans() {
        lan.assign(0, Some(1));
        lan.run(1000);
        lan.assign(0, None);
        lan.run(1000);
        assert_eq!((lan.state(0), lan.answers()), (None, vec![]));
    }
}

#[test]
fn last_chosen_holder_remains_after_a_partition() {
    for (old, new) in [(0, 1), (1, 0)] {
        for (mut lan, duration) in lans().zip([20_000, 20_400]) {
            lan.assign(old, Some(1));
            lan.run(1000);
            lan.cut(old, true);
            lan.assign(new, Some(2));
            lan.run(duration);
            assert_eq!((lan.state(old), lan.state(new)), (Some(State::Holding), Some(State::Holding)));
            lan.cut(old, false);
            // As a client on the old holder's side of the partition.
            lan.learned.push((0, mac(old)));
            lan.run(1000);
            assert_eq!((lan.cached(), lan.state(old)), (Some(mac(new)), Some(State::Superseded(mac(new)))));
            lan.run(120_000);
            assert_eq!(lan.answers(), [mac(new)]);
        }
    }
}

#[test]
fn resumed_holder_does_not_answer_queued_requests() {
    for mut lan in lans() {
        lan.assign(0, Some(1));
        lan.run(1000);
        lan.frozen[0] = Some(Vec::new());
        lan.request();
        lan.run(4000);
        lan.assign(1, Some(2));
        lan.run(10_000);
        lan.learned.clear();
        lan.thaw(0);
        lan.run(10_000);
        assert!(lan.learned.iter().all(|(_, from)| *from == mac(1)), "{:?}", lan.learned);
        assert_eq!(lan.answers(), [mac(1)]);
    }
}

#[test]
fn announcements_of_an_unresponsive_former_holder_are_corrected() {
    for mut lan in lans() {
        lan.assign(0, Some(1));
        lan.run(1000);
        lan.deaf[0] = true;
        lan.assign(1, Some(2));
        lan.run(200_000);
        let stale = lan.learned.windows(2).filter(|pair| pair[0].0 > 1200 && pair[0].1 == mac(0));
        let delays: Vec<u128> = stale.map(|pair| pair[1].0 - pair[0].0).collect();
        assert!(delays.len() > 3 && delays.iter().all(|delay| *delay <= 100), "{delays:?}");
        assert_eq!((lan.cached(), lan.state(1)), (Some(mac(1)), Some(State::Holding)));
    }
}

#[test]
fn a_superseded_holder_returns_when_its_successor_is_gone() {
    for mut lan in lans() {
        lan.assign(0, Some(1));
        lan.assign(1, Some(2));
        lan.run(10_000);
        assert_eq!(lan.answers(), [mac(1)]);
        lan.cut(1, true);
        lan.run(3200);
        assert_eq!(lan.answers(), [mac(0)]);
    }
}

#[test]
fn address_in_use_by_another_host_is_not_claimed_until_it_is_free() {
    for mut lan in lans() {
        lan.has_foreign_host = true;
        lan.assign(0, Some(1));
        lan.run(30_000);
        assert_eq!((lan.state(0), lan.answers()), (Some(State::Conflict(FOREIGN)), vec![FOREIGN]));
        assert!(lan.learned.iter().all(|(_, from)| *from == FOREIGN));
        let problem = lan.state(0).unwrap().problem(lan.address).unwrap();
        assert!(problem.contains("02:00:00:00:02:00"), "{problem}");
        lan.has_foreign_host = false;
        lan.run(2400);
        assert_eq!(lan.answers(), [mac(0)]);
    }
}

#[test]
fn holder_yields_only_to_a_host_that_announces_the_address_and_answers_probes() {
    for (answers, expected) in [(true, State::Conflict(FOREIGN)), (false, State::Holding)] {
        for mut lan in lans() {
            lan.assign(0, Some(1));
            lan.run(10_000);
            lan.has_foreign_host = answers;
            Frame::announcements(FOREIGN, lan.address).iter().for_each(|frame| lan.send(frame));
            lan.run(200);
            assert_eq!(lan.state(0).as_ref(), Some(&expected));
            assert_eq!(lan.cached(), Some(if answers { FOREIGN } else { mac(0) }));
        }
    }
}

#[test]
fn address_held_by_another_cluster_is_a_conflict() {
    for mut lan in lans() {
        lan.hosts[0] = Machine::new(mac(0), 8, lan.now);
        lan.assign(0, Some(1));
        lan.run(1000);
        lan.assign(1, Some(2));
        lan.run(10_000);
        assert_eq!((lan.state(1), lan.answers()), (Some(State::Conflict(mac(0))), vec![mac(0)]));
    }
}

#[test]
fn random_faults_converge_on_the_last_chosen_holder() {
    for seed in 0..200_u64 {
        let mut random = seed;
        let mut draw = |count: u64| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (random >> 33) % count
        };
        for mut lan in lans() {
            // No former holder ever learns of its replacement from the masters.
            let mut chosen = 0;
            lan.assign(chosen, Some(0));
            for term in 1..20 {
                let host = draw(HOSTS as u64) as usize;
                match draw(5) {
                    0 => lan.deaf[host] ^= true,
                    1 => lan.mute[host] ^= true,
                    2 if lan.frozen[host].is_none() => lan.frozen[host] = Some(Vec::new()),
                    2 => lan.thaw(host),
                    _ => {
                        lan.thaw(host);
                        lan.assign(host, Some(term));
                        chosen = host;
                    }
                }
                lan.run(draw(5000));
            }
            for host in 0..HOSTS {
                lan.cut(host, false);
                lan.thaw(host);
            }
            lan.run(2000);
            assert_eq!(lan.answers(), [mac(chosen)], "seed {seed}");
        }
    }
}
