//! Changes of elements in sets and maps of nftables, sent to the kernel directly. `nft` takes ten times as long: it reads all
//! declarations first, and waits at its end until the kernel has forgotten what was deleted.

use super::Error;
use super::names::pod_link;
use super::netlink::{HEADER, kind_of, open};
use super::programs::inside;
use crate::policy::Element;
use crate::rules::{ElementGroup, Key, Value};
use netlink_sys::Socket;
use network_model::view::Protocol;
use nix::libc::NETLINK_NETFILTER;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The most elements of one change: a message must fit into the socket's buffer.
pub(super) const ELEMENTS_MAX: usize = 1_000;
/// The most elements in one message: its length is a number of 16 bits.
const ELEMENTS_PER_MESSAGE: usize = 200;
/// How long the kernel may take; other changes of its rules may come first.
const DEADLINE: Duration = Duration::from_secs(10);

/// Types of messages, and the subsystem of nftables.
const BATCH_BEGIN: u16 = 16;
const BATCH_END: u16 = 17;
const NFTABLES: u16 = 10;
const NEW_ELEMENTS: u16 = (NFTABLES << 8) | 12;
const DELETE_ELEMENTS: u16 = (NFTABLES << 8) | 14;
/// Flags: a request, one that is answered, one that creates.
const REQUEST: u16 = 1;
const ACKNOWLEDGE: u16 = 4;
const CREATE: u16 = 0x400;
/// Attributes of messages, elements and data, and the mark of those that contain others.
const TABLE: u16 = 1;
const SET: u16 = 2;
const ELEMENTS: u16 = 3;
const ELEMENT: u16 = 1;
const KEY: u16 = 1;
const DATA: u16 = 2;
const VALUE: u16 = 1;
const VERDICT: u16 = 2;
const CODE: u16 = 1;
const CHAIN: u16 = 2;
const NESTED: u16 = 0x8000;
/// Verdicts.
const DROP: i32 = 0;
const GOTO: i32 = -4;

/// The length of an interface name in a key.
const NAME_BYTES: usize = 16;

/// The key of an element.
pub(super) trait KeyBytes {
    /// The key as the kernel stores it.
    fn bytes(&self) -> Vec<u8>;
}

impl KeyBytes for Key {
    fn bytes(&self) -> Vec<u8> {
        key_bytes(self)
    }
}

impl KeyBytes for Element {
    fn bytes(&self) -> Vec<u8> {
        let link = |pod| {
            let mut name = pod_link(pod).into_bytes();
            name.resize(NAME_BYTES, 0);
            name
        };
        match self {
            Self::Plain(key) => key_bytes(key),
            Self::Link(pod) => link(*pod),
            Self::Hairpin(pod) => link(*pod).repeat(2),
        }
    }
}

/// A connection to nftables in one network namespace.
#[derive(Clone)]
pub(super) struct Connection {
    socket: Arc<Socket>,
    family: u8,
}

impl Connection {
    /// Connects in a network namespace, or in the host's, for tables of a family: `ip`, `ip6` or `inet`.
    pub async fn open(namespace: Option<&Path>, family: &str) -> Result<Self, Error> {
        let socket = match namespace {
            Some(path) => inside(path, || open(NETLINK_NETFILTER)).await?,
            None => open(NETLINK_NETFILTER),
        };
        let family = match family {
            "inet" => 1,
            "ip6" => 10,
            _ => 2,
        };
        Ok(Self { socket: Arc::new(socket.map_err(Error::Elements)?), family })
    }

    /// Changes elements of a table, all of them or none.
    pub async fn change<K: KeyBytes>(&self, table: &str, groups: &[ElementGroup<'_, K>]) -> Result<(), Error> {
        let message = transaction(self.family, table, groups);
        let socket = Arc::clone(&self.socket);
        let sending = base::spawn_blocking(move || send(&socket, &message));
        let sent = base::within(DEADLINE, "a change of elements in nftables", sending).await?;
        sent.map_err(io::Error::other).and_then(|sent| sent).map_err(Error::Elements)
    }
}

/// Sends a transaction and reads the kernel's answers to it.
fn send(socket: &Socket, message: &[u8]) -> io::Result<()> {
    socket.send(message, 0)?;
    loop {
        let (answer, _) = socket.recv_from_full()?;
        let number = |at: usize| answer.get(at..).and_then(|rest| rest.first_chunk()).map(|it| i32::from_ne_bytes(*it));
        let (Some(sequence), Some(code)) = (number(8), number(HEADER)) else {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "an answer of the kernel is cut off"));
        };
        // After an error other answers may follow: the caller does not use the socket again.
        if kind_of(&answer) == Some(2) && code != 0 {
            return Err(io::Error::from_raw_os_error(-code));
        }
        if sequence == LAST {
            return Ok(());
        }
    }
}

/// The numbers of messages: only the last one is always answered.
const OTHERS: i32 = 1;
const LAST: i32 = 2;

fn transaction<K: KeyBytes>(family: u8, table: &str, groups: &[ElementGroup<'_, K>]) -> Vec<u8> {
    let mut messages = Vec::new();
    for group in groups {
        for elements in group.elements.chunks(ELEMENTS_PER_MESSAGE) {
            let mut list = Vec::new();
            for (key, value) in elements {
                nested(&mut list, ELEMENT, |element| {
                    nested(element, KEY, |data| attribute(data, VALUE, &key.bytes()));
                    write_data(element, value);
                });
            }
            let mut content = vec![family, 0, 0, 0];
            attribute(&mut content, TABLE, &text(table));
            attribute(&mut content, SET, &text(group.set));
            attribute(&mut content, ELEMENTS | NESTED, &list);
            messages.push((if group.adds { NEW_ELEMENTS } else { DELETE_ELEMENTS }, content));
        }
    }
    let subsystem = [0, 0, 0, NFTABLES.to_be_bytes()[1]];
    let mut whole = Vec::new();
    write_message(&mut whole, BATCH_BEGIN, REQUEST, OTHERS, &subsystem);
    let count = messages.len();
    for (position, (kind, content)) in messages.into_iter().enumerate() {
        let flags = if kind == NEW_ELEMENTS { REQUEST | CREATE } else { REQUEST };
        if position + 1 == count {
            write_message(&mut whole, kind, flags | ACKNOWLEDGE, LAST, &content);
        } else {
            write_message(&mut whole, kind, flags, OTHERS, &content);
        }
    }
    write_message(&mut whole, BATCH_END, REQUEST, OTHERS, &subsystem);
    whole
}

fn write_message(out: &mut Vec<u8>, kind: u16, flags: u16, sequence: i32, content: &[u8]) {
    // A message has at most some elements: its length fits.
    let length = u32::try_from(HEADER + content.len()).unwrap_or(u32::MAX);
    out.extend(length.to_ne_bytes());
    out.extend(kind.to_ne_bytes());
    out.extend(flags.to_ne_bytes());
    out.extend(sequence.to_ne_bytes());
    out.extend([0; 4]);
    out.extend(content);
    pad(out);
}

/// What a map says for a key; nothing for a set.
fn write_data(element: &mut Vec<u8>, value: &Value) {
    let verdict = |element: &mut Vec<u8>, code: i32, chain: Option<&str>| {
        nested(element, DATA, |data| {
            nested(data, VERDICT, |verdict| {
                attribute(verdict, CODE, &code.to_be_bytes());
                if let Some(chain) = chain {
                    attribute(verdict, CHAIN, &text(chain));
                }
            });
        });
    };
    match value {
        Value::Member => {}
        Value::Drop => verdict(element, DROP, None),
        Value::Goto(chain) => verdict(element, GOTO, Some(chain)),
        Value::To(address, port) => {
            let mut bytes = address_bytes(*address);
            part(&mut bytes, &port.to_be_bytes());
            nested(element, DATA, |data| attribute(data, VALUE, &bytes));
        }
    }
}

fn key_bytes(key: &Key) -> Vec<u8> {
    match key {
        Key::Port(address, protocol, port) => {
            let mut bytes = address_bytes(*address);
            let number = match protocol {
                Protocol::Tcp => 6,
                Protocol::Udp => 17,
                Protocol::Sctp => 132,
            };
            part(&mut bytes, &[number]);
            part(&mut bytes, &port.to_be_bytes());
            bytes
        }
        Key::Pair(address) => address_bytes(*address).repeat(2),
        Key::Address(address) => address_bytes(*address),
    }
}

fn address_bytes(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

/// Adds a part of a key or value; each part takes a multiple of four bytes.
fn part(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend(bytes);
    pad(out);
}

fn pad(out: &mut Vec<u8>) {
    out.resize(out.len().next_multiple_of(4), 0);
}

fn text(text: &str) -> Vec<u8> {
    [text.as_bytes(), &[0]].concat()
}

fn attribute(out: &mut Vec<u8>, kind: u16, content: &[u8]) {
    let length = u16::try_from(4 + content.len()).unwrap_or(u16::MAX);
    out.extend(length.to_ne_bytes());
    out.extend(kind.to_ne_bytes());
    part(out, content);
}

fn nested(out: &mut Vec<u8>, kind: u16, fill: impl FnOnce(&mut Vec<u8>)) {
    let mut content = Vec::new();
    fill(&mut content);
    attribute(out, kind | NESTED, &content);
}
