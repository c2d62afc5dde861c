//! Host ports at 127.0.0.1. Their relays listen on spare ports, to which the kernel redirects. A relay on the port itself
//! would keep a program of the machine that starts later, or restarts, from binding it at any wildcard address.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener, UdpSocket};

use network_model::ports_in_use::Socket;
use network_model::view::Protocol;
use router::rules::HostPort;

use crate::relays::Targets;

const LOCALHOST: Ipv4Addr = Ipv4Addr::LOCALHOST;

/// The spare port of each host port.
#[derive(Default)]
pub(crate) struct Redirects(BTreeMap<(Protocol, u16), u16>);

impl Redirects {
    /// Moves the relays at 127.0.0.1 to spare ports, and returns what the kernel has to redirect. A relay keeps its spare
    /// port unless another program has `taken` it.
    pub fn apply(&mut self, targets: &mut Targets, taken: &BTreeSet<Socket>) -> Vec<HostPort> {
        let (known, mut redirected) = (std::mem::take(&mut self.0), Vec::new());
        for ((protocol, mut listen), target) in std::mem::take(targets) {
            if *listen.ip() == LOCALHOST && protocol != Protocol::Sctp {
                let port = listen.port();
                let kept = known.get(&(protocol, port)).copied();
                let kept = kept.filter(|spare| !taken.contains(&(LOCALHOST.into(), protocol, *spare)));
                let spare = match kept.map_or_else(|| spare_port(protocol), Ok) {
                    Ok(spare) if !targets.contains_key(&(protocol, SocketAddrV4::new(LOCALHOST, spare))) => spare,
                    outcome => {
                        tracing::warn!(%listen, %protocol, ?outcome, "failed to find a spare port for a relay, retrying");
                        continue;
                    }
                };
                self.0.insert((protocol, port), spare);
                listen.set_port(spare);
                redirected.push(HostPort {
                    host: None,
                    port,
                    protocol,
                    pod: LOCALHOST,
                    ipv6_pod: None,
                    pod_port: spare,
                });
            }
            targets.insert((protocol, listen), target);
        }
        redirected
    }
}

fn spare_port(protocol: Protocol) -> io::Result<u16> {
    let bound = if protocol == Protocol::Udp {
        UdpSocket::bind((LOCALHOST, 0))?.local_addr()
    } else {
        TcpListener::bind((LOCALHOST, 0))?.local_addr()
    };
    Ok(bound?.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relay_at_localhost_keeps_its_spare_port_unless_that_is_taken() {
        let relay = |address: &str| ((Protocol::Tcp, address.parse().unwrap()), "10.1.1.2:80".parse().unwrap());
        let mut redirects = Redirects([((Protocol::Tcp, 22), 1)].into());
        let mut spare = |taken: BTreeSet<Socket>| {
            let mut targets = Targets::from([relay("127.0.0.1:22"), relay("127.0.0.11:22")]);
            let [redirected]: [HostPort; 1] = redirects.apply(&mut targets, &taken).try_into().unwrap();
            let moved = relay(&format!("127.0.0.1:{}", redirected.pod_port));
            assert_eq!((redirected.port, targets), (22, Targets::from([moved, relay("127.0.0.11:22")])));
            redirected.pod_port
        };
        assert_eq!(spare(BTreeSet::new()), 1);
        let replaced = spare([(LOCALHOST.into(), Protocol::Tcp, 1)].into());
        assert!(replaced > 22 && spare(BTreeSet::new()) == replaced);
    }
}
