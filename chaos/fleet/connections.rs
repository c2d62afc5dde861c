//! The TCP connections between masters, as the kernel of each sees them.

use std::net::SocketAddr;

use harness::fixture::run;
use harness::{Error, World};

use super::Fleet;

/// One end of a connection between two masters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Socket {
    local: SocketAddr,
    remote: SocketAddr,
}

impl Socket {
    /// The other end.
    pub fn counterpart(self) -> Self {
        Self { local: self.remote, remote: self.local }
    }
}

impl Fleet {
    /// A master's established connections to and from the peer ports of masters.
    ///
    /// # Errors
    /// [`Error::Command`] when `ss` fails.
    pub fn peer_sockets(&self, host: usize) -> Result<Vec<Socket>, Error> {
        let listed = run(self.world.command(host, "ss").args(["--tcp", "--numeric", "state", "established"]))?;
        let parse = |line: &str| {
            let mut addresses = line.split_whitespace().filter_map(|word| word.parse().ok());
            Some(Socket { local: addresses.next()?, remote: addresses.next()? })
        };
        let is_peer_port =
            |address: SocketAddr| (0..self.len()).any(|master| self.peer_address(master) == address.to_string());
        let sockets = listed.lines().filter_map(parse);
        Ok(sockets.filter(|socket| is_peer_port(socket.local) || is_peer_port(socket.remote)).collect())
    }

    /// Destroys sockets of a master without telling their other ends. Packets of these connections, resets included,
    /// are dropped until [`World::heal`]; new connections work.
    ///
    /// # Errors
    /// [`Error::Command`] when `nft` or `ss` fail, [`Error::Aborted`] when the kernel cannot destroy sockets.
    pub fn forget_sockets(&self, host: usize, sockets: &[Socket]) -> Result<(), Error> {
        for receiver in 0..self.len() {
            let ends = sockets.iter().flat_map(|socket| [*socket, socket.counterpart()]);
            let rule = |Socket { local, remote }: Socket| {
                let (from, from_port, port) = (remote.ip(), remote.port(), local.port());
                format!("add rule inet cut in ip saddr {from} tcp sport {from_port} tcp dport {port} drop;")
            };
            let rules: String = ends.filter(|end| end.local.ip() == World::address(receiver)).map(rule).collect();
            if !rules.is_empty() {
                run(self.world.command(receiver, "nft").arg(rules))?;
            }
        }
        for Socket { local, remote } in sockets {
            let filter = format!("src {local} and dst {remote}");
            run(self.world.command(host, "ss").args(["--tcp", "--numeric", "--kill", &filter]))?;
        }
        // `ss` reports no error for that.
        if self.peer_sockets(host)?.iter().any(|socket| sockets.contains(socket)) {
            return Err(Error::Aborted("failed to destroy sockets, which needs CONFIG_INET_DIAG_DESTROY".into()));
        }
        Ok(())
    }
}
