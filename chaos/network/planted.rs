//! Planted faults of a node's network, which the checks must find. They are made by hand, with `nft` and `ip`, while the
//! node's agent stands still; before that, the same checks find nothing.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use harness::Error;
use harness::fixture::run;
use harness::hosts::command;
use harness::network::machines::{MACHINES, Machines, Role};
use harness::network::place::nft;
use harness::network::pod::Pod;
use nix::sys::signal::Signal;
use serde_json::json;

use super::checks::{Found, follows, full_size, hairpin, shrinks};
use super::site::{Doors, POD_PORT, Site, service};

/// What is wrong with the network of the client's node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Planted {
    /// A Service gets another endpoint, and what the kernel remembers of a client's datagrams stays.
    ForgottenFlow,
    /// Links take packets for which VXLAN has no room: 50 bytes too many.
    LargeMtu,
    /// A Service loses an endpoint, whose address is removed while new connections are still sent to it.
    SwappedOrder,
    /// A pod that reaches itself by a Service keeps its address on the way.
    HairpinWithoutSnat,
}

/// Longer than an agent stands still here: its node stays Ready.
const GRACE: Duration = Duration::from_secs(600);
/// The pause between the two steps of a change in the wrong order.
const BETWEEN: Duration = Duration::from_secs(1);
const VXLAN_BYTES: u32 = 50;
/// The machine of the client.
const MACHINE: u8 = 1;

/// A web server on each machine, and Services that lead to those that are chosen.
struct Ground {
    site: Site,
    pods: Vec<Pod>,
    all: Doors,
    chosen: SocketAddr,
}

/// Runs each check without a fault and with its fault, and tells whether it found what was there.
///
/// # Errors
/// [`Error`] when the cluster cannot be driven.
pub fn planted(barque: &Path, only: Option<Planted>) -> Result<bool, Error> {
    let mut ground = Ground::make(barque)?;
    let all = [Planted::ForgottenFlow, Planted::LargeMtu, Planted::SwappedOrder, Planted::HairpinWithoutSnat];
    let mut found = true;
    for fault in all.into_iter().filter(|fault| only.is_none_or(|only| only == *fault)) {
        let before = ground.check(fault, false)?;
        let after = ground.check(fault, true)?;
        match (&before, &after) {
            (Err(what), _) => println!("{fault:?}: found without a fault: {what}"),
            (Ok(()), Ok(())) => println!("{fault:?}: NOT found."),
            (Ok(()), Err(what)) => println!("{fault:?}: found: {what}"),
        }
        found &= before.is_ok() && after.is_err();
    }
    if found {
        ground.site.machines.forget_logs();
    }
    Ok(found)
}

impl Ground {
    fn make(barque: &Path) -> Result<Self, Error> {
        let site = Site::start(barque, Some(GRACE))?;
        let all = site.serve("DaemonSet", "web", None)?;
        site.apply(&service("chosen", json!({"chosen": "yes"}), "NodePort"))?;
        for machine in 1..=MACHINES {
            // As in many networks. Before the kernel puts fragments together, which it does at -400.
            let rules = "add table ip whole; add chain ip whole in { type filter hook prerouting priority -450; }; \
                add rule ip whole in ip frag-off & 0x3fff != 0 drop";
            nft(&Machines::place(machine), rules)?;
        }
        let (pods, chosen) = (site.pods("app=web")?, site.doors("chosen")?.cluster);
        if pods.len() != usize::from(MACHINES) {
            return Err(Error::Answer(format!("not a pod on each machine: {pods:?}")));
        }
        Ok(Self { site, pods, all, chosen })
    }

    /// Runs the check for a fault, with or without it.
    fn check(&self, fault: Planted, is_planted: bool) -> Result<Found, Error> {
        let [client, second, third] = &self.pods[..] else { return Err(Error::Answer("three pods".to_owned())) };
        let router = self.site.machines.router(MACHINE)?;
        let (address, port) = (self.chosen.ip(), self.chosen.port());
        let old = match fault {
            Planted::ForgottenFlow => vec![second],
            Planted::SwappedOrder => vec![second, third],
            Planted::HairpinWithoutSnat => vec![client],
            Planted::LargeMtu => Vec::new(),
        };
        self.choose(&old)?;
        if is_planted {
            self.signal(Signal::SIGSTOP)?;
        }
        let found = match fault {
            Planted::ForgottenFlow => follows(client, self.chosen, [second, third], || {
                if !is_planted {
                    return self.choose(&[third]);
                }
                let (key, to) = (format!("{address} . udp . {port}"), third.address);
                let change = format!(
                    "delete element ip barque slot-0 {{ {key} }}; add element ip barque slot-0 {{ {key} : {to} . {POD_PORT} }}"
                );
                nft(&router, &change)
            }),
            Planted::LargeMtu => {
                if is_planted {
                    self.widen(VXLAN_BYTES)?;
                }
                let found = full_size(client, second);
                if is_planted {
                    self.widen(0)?;
                }
                found
            }
            Planted::SwappedOrder => shrinks(client, self.chosen, || {
                if !is_planted {
                    return self.choose(&[second]);
                }
                let key = format!("{address} . tcp . {port}");
                nft(&router, &format!("delete element ip barque slot-1 {{ {key} }}"))?;
                std::thread::sleep(BETWEEN);
                nft(
                    &router,
                    &format!(
                        "delete element ip barque services {{ {key} }}; add element ip barque services {{ {key} : goto pick-1 }}"
                    ),
                )
            }),
            Planted::HairpinWithoutSnat => {
                if is_planted {
                    nft(&router, "flush set ip barque self")?;
                }
                hairpin(client, self.chosen)
            }
        };
        if is_planted {
            self.clear_fault(&router)?;
        }
        found
    }

    /// Leads the Service to these pods, and waits until the client's node does so.
    fn choose(&self, pods: &[&Pod]) -> Result<(), Error> {
        for pod in &self.pods {
            let label = if pods.iter().any(|one| one.name == pod.name) { "chosen=yes" } else { "chosen-" };
            self.site.kubectl(&format!("label --overwrite pod {} {label}", pod.name))?;
        }
        self.site.leads(MACHINE, self.chosen, pods)
    }

    /// Stops the agents between which packets pass, or lets them go on.
    fn signal(&self, signal: Signal) -> Result<(), Error> {
        (1..=2).try_for_each(|machine| self.site.machines.signal(machine, Role::Node, signal))
    }

    /// Makes the links of pods and routers between the client and the second pod wider than they should be.
    fn widen(&self, bytes: u32) -> Result<(), Error> {
        let mut places = vec![self.pods[0].place.clone(), self.pods[1].place.clone()];
        places.extend([self.site.machines.router(1)?, self.site.machines.router(2)?]);
        for place in places {
            let links = run(command(&place, "ip").args(["-o", "link", "show", "up"]))?;
            for link in links.lines().filter(|link| !link.contains("LOOPBACK")) {
                let name = link.split([':', '@']).nth(1).unwrap_or_default().trim();
                let mtu = (WIDTH - VXLAN_BYTES + bytes).to_string();
                run(command(&place, "ip").args(["link", "set", "dev", name, "mtu", &mtu]))?;
            }
        }
        Ok(())
    }

    /// Resumes the agents and deletes the rules, which the agents then recreate.
    fn clear_fault(&self, router: &Path) -> Result<(), Error> {
        nft(router, "delete table ip barque")?;
        self.signal(Signal::SIGCONT)?;
        self.site.reached(&self.all)
    }
}

/// The MTU of the links between machines.
const WIDTH: u32 = 1500;
