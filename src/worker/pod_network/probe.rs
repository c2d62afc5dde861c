//! Questions of a node's router to others: packets that want an answer, and connections.

use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use identity::handshake;
use network_model::findings::Probe;
use router::kernel::{Router, connect_from};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout};

/// How long an answer may take, and how often a question is repeated: a single packet may be lost.
const ANSWER_DEADLINE: Duration = Duration::from_millis(500);
const ATTEMPTS: usize = 3;
/// How long a connection may take. The kernel repeats its first packet after one second.
const CONNECT_DEADLINE: Duration = Duration::from_millis(2500);
/// The longest answer to a short question.
const ANSWER_BYTES_MAX: usize = 1232;

/// Sends a question by a connected socket until an answer comes.
pub(crate) async fn ask(socket: &UdpSocket, question: &[u8], is_answer: impl Fn(&[u8]) -> bool) -> Probe {
    let mut packet = vec![0; question.len().max(ANSWER_BYTES_MAX)];
    let mut outcome = Probe::Failed("no response".to_owned());
    for _ in 0..ATTEMPTS {
        let began = Instant::now();
        let answered = async {
            socket.send(question).await?;
            loop {
                let length = socket.recv(&mut packet).await?;
                if is_answer(&packet[..length]) {
                    return io::Result::Ok(());
                }
            }
        };
        match timeout(ANSWER_DEADLINE, answered).await {
            Ok(Ok(())) => return since(began),
            Ok(Err(error)) => outcome = failure(&error),
            Err(_) => {}
        }
    }
    outcome
}

/// Connects to a TCP port from a pod's network namespace, so that the pod's NetworkPolicies apply; `None` is the machine's.
pub(crate) async fn connect(namespace: Option<PathBuf>, address: SocketAddr) -> Probe {
    let began = Instant::now();
    match timeout(CONNECT_DEADLINE, connect_from(namespace.as_deref(), address)).await {
        Ok(Ok(_)) => since(began),
        Ok(Err(error)) => failure(&error),
        Err(_) => Probe::Failed("no response".to_owned()),
    }
}

/// Connects from a router to a TCP port and does a TLS handshake there, in which the server has to prove its address.
pub(crate) async fn connect_tls(router: &Router, address: SocketAddrV4, config: Arc<ClientConfig>) -> Probe {
    let began = Instant::now();
    let stream = match timeout(CONNECT_DEADLINE, router.connect(address)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return failure(&error),
        Err(_) => return Probe::Failed("no response".to_owned()),
    };
    match handshake::connect(config, ServerName::from(*address.ip()), stream, CONNECT_DEADLINE).await {
        Ok(_) => since(began),
        Err(error) => Probe::Failed(error.to_string()),
    }
}

fn since(began: Instant) -> Probe {
    Probe::Micros(u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX))
}

/// The outcome for an error of a socket.
pub(crate) fn failure(error: &io::Error) -> Probe {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => Probe::Refused,
        _ => Probe::Failed(error.to_string()),
    }
}
