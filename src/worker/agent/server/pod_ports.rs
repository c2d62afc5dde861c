//! Connections to the ports of a pod.

use super::state::ServerState;
use crate::context::Context;
use runtime::{Connection, ProbeOutcome, Sandbox};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{self, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{Notify, OwnedSemaphorePermit};

/// The ports of one pod.
pub(super) struct PodPorts {
    server: ServerState,
    uid: String,
    /// Notified whenever a connection is made or carries bytes.
    activity: Arc<Notify>,
}

impl PodPorts {
    /// The ports of the pod with this uid.
    pub fn of(server: ServerState, uid: String) -> Self {
        Self { server, uid, activity: Arc::default() }
    }

    /// Is notified whenever a connection is made or carries bytes.
    pub fn activity(&self) -> &Arc<Notify> {
        &self.activity
    }

    /// Connects to a port as a program in the pod does, by its loopback address too.
    pub async fn dial_from_inside(&self, port: u16) -> Result<PodConnection, String> {
        let (permit, sandbox) = self.permit_and_sandbox()?;
        let connection = self.server.context.runtime.dial(&sandbox, port).await;
        Ok(self.connection(permit, connection.map_err(|error| error.to_string())?))
    }

    /// Connects to a port as other machines do: at the pod's address, not at its loopback address.
    pub async fn dial_from_outside(&self, port: u16) -> Result<PodConnection, String> {
        let (permit, sandbox) = self.permit_and_sandbox()?;
        let context: &Context = &self.server.context;
        match context.runtime.probe(&sandbox, context.host_address(), port).await.map_err(|error| error.to_string())? {
            ProbeOutcome::Open(connection) => Ok(self.connection(permit, connection)),
            ProbeOutcome::Healthy => {
                Err(format!("port {port}: connection refused: no simulated program listens there"))
            }
        }
    }

    /// A permit for one more connection, and the pod's present sandbox: it may have been replaced since the last call.
    /// The address is the one that the engine reports, never one from the pod's status, which others may write.
    fn permit_and_sandbox(&self) -> Result<(OwnedSemaphorePermit, Sandbox), String> {
        let permit = Arc::clone(&self.server.pod_connections)
            .try_acquire_owned()
            .map_err(|_| "too many port-forward connections on this node".to_owned())?;
        let sandbox = self.server.context.sandbox(&self.uid).ok_or("the pod is not running")?;
        Ok((permit, sandbox))
    }

    fn connection(&self, permit: OwnedSemaphorePermit, connection: Connection) -> PodConnection {
        self.activity.notify_one();
        PodConnection { connection, activity: Arc::clone(&self.activity), _permit: permit }
    }
}

/// A connection to a pod's port that notifies when it carries bytes.
pub(super) struct PodConnection {
    connection: Connection,
    activity: Arc<Notify>,
    _permit: OwnedSemaphorePermit,
}

impl AsyncRead for PodConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut task::Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.connection.as_mut().poll_read(context, into))?;
        self.activity.notify_one();
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for PodConnection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut task::Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let count = ready!(self.connection.as_mut().poll_write(context, bytes))?;
        self.activity.notify_one();
        Poll::Ready(Ok(count))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut task::Context<'_>) -> Poll<io::Result<()>> {
        self.connection.as_mut().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut task::Context<'_>) -> Poll<io::Result<()>> {
        self.connection.as_mut().poll_shutdown(context)
    }
}
