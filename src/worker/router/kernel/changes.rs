//! Whether a network namespace may have changed since it was last looked at. The kernel tells it for next to nothing, so
//! that a machine on which nothing happens needs no program to list links, routes and rules.

use super::Error;
use super::netlink::{ask, kind_of, open};
use super::programs::inside;
use netlink_sys::Socket;
use nix::libc::{NETLINK_NETFILTER, NETLINK_ROUTE};
use std::io;
use std::path::Path;

/// The kernel's groups of news: links; addresses and routes of both families; rules that choose a table of routes.
const GROUPS: [u32; 7] = [1, 5, 7, 8, 9, 11, 19];
/// The group of news of neighbours and of forwarding entries, of which a link to pods has many.
const NEIGHBOURS: u32 = 3;
/// Types of messages about neighbours.
const OF_NEIGHBOURS: [u16; 2] = [28, 29];
/// The question for the number of the last change of nftables, and where the answer has it.
const GET_GENERATION: u16 = (10 << 8) | 16;
const GENERATION: std::ops::Range<usize> = 8..12;

/// What the kernel says about changes in one network namespace.
pub(super) struct Changes {
    /// Gets news of links and routes. It is read at each look only; if there are too many, the kernel says so.
    news: Socket,
    rules: Socket,
    generation: Option<[u8; 4]>,
}

impl Changes {
    /// Begins to listen in a network namespace, or in the host's.
    pub async fn listen(namespace: Option<&Path>) -> Result<Self, Error> {
        let begun = match namespace {
            Some(path) => inside(path, || begin(true)).await?,
            None => begin(false),
        };
        begun.map_err(Error::Changes)
    }

    /// Whether links, addresses, routes or rules may have changed since the last call, by whomever. Of neighbours only
    /// those behind the link with the index `device` count.
    pub fn any(&mut self, device: u64) -> bool {
        let mut any = false;
        loop {
            match self.news.recv_from_full() {
                Ok((message, _)) => any |= counts(&message, device),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // There was more than the socket can keep. An error is told once, so this ends.
                Err(_) => any = true,
            }
        }
        let generation = generation(&self.rules);
        any |= generation.is_none() || generation != self.generation;
        self.generation = generation;
        any
    }
}

fn begin(with_neighbours: bool) -> io::Result<Changes> {
    let news = open(NETLINK_ROUTE)?;
    for group in GROUPS.into_iter().chain(with_neighbours.then_some(NEIGHBOURS)) {
        news.add_membership(group)?;
    }
    news.set_nonblocking(true)?;
    Ok(Changes { news, rules: open(NETLINK_NETFILTER)?, generation: None })
}

/// The number of the last change of nftables.
fn generation(socket: &Socket) -> Option<[u8; 4]> {
    let answer = ask(socket, GET_GENERATION, &[0; 4]).ok()?;
    answer.get(GENERATION)?.first_chunk().copied()
}

fn counts(message: &[u8], device: u64) -> bool {
    let is_neighbour = kind_of(message).is_some_and(|kind| OF_NEIGHBOURS.contains(&kind));
    let link = message.get(20..).and_then(|rest| rest.first_chunk()).map(|index| u32::from_ne_bytes(*index));
    !is_neighbour || link.is_none_or(|link| u64::from(link) == device)
}
