//! Connections for port-forwards, made within a pod's network namespace: a port on the pod's loopback address cannot be
//! reached from outside of it.

use super::engine::Docker;
use super::{convert, network};
use crate::limits::DIAL_DEADLINE;
use crate::{Connection, Error, Result, Sandbox};
use nix::sched::{CloneFlags, setns};
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;

/// The result of an attempt.
enum Attempt {
    Connected(TcpStream),
    /// Nothing listens there.
    Closed,
    /// This process may not enter the pod's network namespace.
    Denied(io::Error),
}

impl Docker {
    /// Connects to a port of a sandbox on its loopback address, else at the pod's own.
    pub(super) async fn dial_in_namespace(&self, sandbox: &Sandbox, port: u16) -> Result<Connection> {
        if !sandbox.host_network {
            match self.dial_loopback(sandbox, port).await? {
                Attempt::Connected(stream) => {
                    let closed = |error: io::Error| Error::PortClosed {
                        address: format!("localhost:{port}"),
                        reason: error.to_string(),
                    };
                    stream.set_nonblocking(true).map_err(closed)?;
                    return network::opened(tokio::net::TcpStream::from_std(stream).map_err(closed)?).map_err(closed);
                }
                Attempt::Closed => {}
                Attempt::Denied(error) => {
                    if !self.namespace_warned().swap(true, Ordering::Relaxed) {
                        tracing::warn!(
                            %error,
                            "failed to enter pod network namespace, so port-forward cannot reach ports on a pod's \
                             loopback address; run the agent as root on the engine's host"
                        );
                    }
                }
            }
        }
        network::dial(sandbox, Ipv4Addr::LOCALHOST.into(), port).await
    }

    async fn dial_loopback(&self, sandbox: &Sandbox, port: u16) -> Result<Attempt> {
        // Not that of `sandbox`: it may have been started again since.
        let found = self.inspect(&sandbox.id).await?;
        let Some(namespace) = convert::namespace(&found) else { return Ok(Attempt::Closed) };
        let (sender, receiver) = oneshot::channel();
        // A thread of its own, which ends with the attempt: it never returns to the node's network namespace.
        let begun = std::thread::Builder::new().name("port-forward".to_owned()).spawn(move || {
            // The caller may have given up.
            let _ = sender.send(attempt(namespace, port));
        });
        Ok(match begun {
            Ok(_) => receiver.await.unwrap_or(Attempt::Closed),
            Err(error) => Attempt::Denied(error),
        })
    }
}

/// Moves the calling thread into a network namespace, and connects there. The connection stays in it wherever it is
/// used.
fn attempt(namespace: PathBuf, port: u16) -> Attempt {
    let entered = File::open(namespace).and_then(|file| Ok(setns(file, CloneFlags::CLONE_NEWNET)?));
    if let Err(error) = entered {
        return Attempt::Denied(error);
    }
    let loopback: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    let connected = loopback
        .into_iter()
        .find_map(|address| TcpStream::connect_timeout(&SocketAddr::new(address, port), DIAL_DEADLINE).ok());
    connected.map_or(Attempt::Closed, Attempt::Connected)
}
