//! Half-open connections: one master forgets its connections to the others, who must notice and close their ends.

use std::time::Duration;

use harness::{Error, wait_paced};

use super::Flaw;
use super::promises::{self, COVERAGE, PATIENCE, QUESTION};
use crate::Fleet;
use crate::fleet::{Socket, wait};

pub const RULE: &str = "half-open";

/// Masters close a connection after five seconds of silence.
const CLOSED_WITHIN: Duration = Duration::from_secs(10);

/// Destroys all peer sockets of a master. Its packets are dropped until the campaign clears its faults.
pub async fn inflict(fleet: &mut Fleet, host: usize, flaw: Option<Flaw>) -> Result<(), Error> {
    let (others, forgotten) = (fleet.others(host), fleet.peer_sockets(host)?);
    fleet.forget_sockets(host, &forgotten)?;
    if flaw == Some(Flaw::KeptConnection) {
        fleet.freeze(others[0])?;
    }
    let half_open = || {
        let lists = others.iter().map(|other| fleet.peer_sockets(*other)).collect::<Result<Vec<_>, _>>()?;
        let is_forgotten = |socket: &Socket| forgotten.contains(&socket.counterpart());
        Ok::<Vec<_>, Error>(lists.into_iter().flatten().filter(is_forgotten).collect())
    };
    if half_open()?.is_empty() {
        return Err(Error::broken(COVERAGE, format!("no connection of master {} became half-open", host + 1)));
    }
    let closed = wait_paced("the closing of half-open connections", CLOSED_WITHIN, async || match half_open()? {
        open if open.is_empty() => Ok(Some(())),
        open => Err(Error::Answer(format!("still established: {open:?}"))),
    });
    closed.await.map_err(Error::breaks(RULE))?;
    for master in 0..fleet.len() {
        let client = fleet.client(master)?;
        let written = async || promises::write(&client, QUESTION).await.map(Some);
        wait("a write over new connections", PATIENCE, written).await.map_err(Error::breaks(RULE))?;
    }
    Ok(())
}
