//! Pods as clients and servers, through the network namespaces of their containers: also while no master answers.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::Error;
use crate::fixture::run;

/// How long a connection or an answer may take. The kernel repeats a lost first packet after one second and after three.
pub const DEADLINE: Duration = Duration::from_secs(5);
/// How often a resolver asks, and how long it waits each time, as in resolv.conf(5).
const QUESTIONS: usize = 2;
const WAIT: Duration = Duration::from_secs(5);

/// A running pod.
#[derive(Debug, Clone)]
pub struct Pod {
    /// Its name.
    pub name: String,
    /// The number of its machine.
    pub machine: u8,
    /// Its address.
    pub address: Ipv4Addr,
    /// Its network namespace.
    pub place: PathBuf,
}

impl Pod {
    /// From what the API says of it.
    pub fn read(object: &Value) -> Result<Self, Error> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let odd = |what: &str| Error::Answer(format!("a running pod without {what}: {object}"));
        let container = text(&object["status"]["containerStatuses"][0]["containerID"]);
        let container = container.strip_prefix("docker://").ok_or_else(|| odd("a container"))?;
        let process = run(Command::new("docker").args(["inspect", "--format", "{{.State.Pid}}", container]))?;
        let machine = text(&object["spec"]["nodeName"]).strip_prefix("node-").and_then(|number| number.parse().ok());
        Ok(Self {
            name: text(&object["metadata"]["name"]),
            machine: machine.ok_or_else(|| odd("a node"))?,
            address: text(&object["status"]["podIP"]).parse().map_err(|_| odd("an address"))?,
            place: Path::new("/proc").join(process.trim()).join("ns/net"),
        })
    }
}

/// Reads a page on a new connection from this thread's network.
pub fn page(address: SocketAddr, path: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, DEADLINE)?;
    stream.set_read_timeout(Some(DEADLINE))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    content(&mut stream)
}

/// The page of the answer on a connection.
pub fn content(stream: &mut TcpStream) -> io::Result<String> {
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    match answer.split_once("\r\n\r\n") {
        Some((head, page)) if head.contains(" 200 ") && !page.is_empty() => Ok(page.to_owned()),
        _ => Err(io::Error::other(format!("an incomplete answer: {answer:?}"))),
    }
}

/// Asks a name server for the IPv4 address of a name, as the resolver of a C library does: an answer that is late or
/// refused is asked for again, once.
pub fn resolve(server: Ipv4Addr, name: &str) -> io::Result<()> {
    let asked = || {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.set_read_timeout(Some(WAIT))?;
        socket.connect((server, 53))?;
        socket.send(&question(name))?;
        let mut answer = [0; 512];
        let length = socket.recv(&mut answer)?;
        // No error, and at least one record.
        match answer[..length] {
            [_, _, _, flags, _, _, high, low, ..] if flags & 0x0f == 0 && (high, low) != (0, 0) => Ok(()),
            _ => Err(io::Error::new(ErrorKind::InvalidData, format!("no address in {:?}", &answer[..length.min(12)]))),
        }
    };
    (1..QUESTIONS).fold(asked(), |outcome, _| match outcome {
        // What the server says counts; only its silence is asked again.
        Err(error) if error.kind() != ErrorKind::InvalidData => asked(),
        said => said,
    })
}

/// A question to a name server for the IPv4 address of a name.
pub fn question(name: &str) -> Vec<u8> {
    // An id, one question, recursion desired.
    let mut message = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        message.extend(u8::try_from(label.len()));
        message.extend(label.bytes());
    }
    // The root, type A, class IN.
    message.extend([0, 0, 1, 0, 1]);
    message
}
