//! Incoming connections of other masters: their certificate and hello are checked, then their requests are passed to
//! the handler.

use std::sync::Arc;
use std::time::Duration;

use base::LogLimit;
use futures::FutureExt;
use futures::future::BoxFuture;
use identity::Epoch;
use identity::epoch::founded_as;
use tokio::io::{self, AsyncWriteExt, BufReader};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use tracing::{debug, warn};

use super::frame::{self, Kind};
use super::message::{About, Features, Hello, Process, Request, Response};
use super::peer::{Peers, write_frames};
use super::transport::{Accepted, Incoming, Listener};
use crate::removal::{GIVEN_UP, REMOVED};

/// Deadline for the hello after the handshake.
const HELLO_DEADLINE: Duration = Duration::from_secs(2);
/// Requests of one connection that are handled at once; further ones wait in the socket.
const WORK_MAX: usize = 512;
/// Most connections: those of a handful of masters, and some of theirs that are half closed.
const CONNECTIONS_MAX: usize = 64;
const ANSWERS_MAX: usize = 256;
const READ_BYTES: usize = 256 << 10;

/// Handles a request of a master.
pub type Handler = Arc<dyn Fn(u64, Request) -> BoxFuture<'static, Response> + Send + Sync>;

/// This master, and how it accepts connections.
pub struct Server {
    pub cluster: String,
    pub id: u64,
    pub handler: Handler,
    pub peers: Arc<Peers>,
    /// Whether the master with this id was removed, and is no longer a member.
    pub is_removed: Box<dyn Fn(u64) -> bool + Send + Sync>,
}

/// Accepts connections until it is dropped.
pub async fn serve(server: Arc<Server>, mut listener: Box<dyn Listener>) {
    let mut connections = tokio::task::JoinSet::new();
    let refusals = Arc::new(LogLimit::default());
    loop {
        while connections.try_join_next().is_some() {}
        if connections.len() >= CONNECTIONS_MAX {
            // Waits for the end of one of them.
            connections.join_next().await;
        }
        match listener.accept().await {
            Ok(Incoming { from, handshake }) => {
                let (server, refusals) = (Arc::clone(&server), Arc::clone(&refusals));
                connections.spawn(async move {
                    let served = async { connection(server, &refusals, handshake.await?, &from).await };
                    if let Err(error) = served.await {
                        debug!(%from, %error, "peer connection closed");
                    }
                });
            }
            Err(error) => {
                // Out of file descriptors, for example; an immediate retry would only use the processor.
                warn!(%error, "failed to accept peer connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn connection(server: Arc<Server>, refusals: &LogLimit, caller: Accepted, from: &str) -> io::Result<()> {
    let (input, mut output) = io::split(caller.stream);
    let mut input = BufReader::with_capacity(READ_BYTES, input);
    let hello = timeout(HELLO_DEADLINE, frame::read(&mut input)).await??;
    let hello = hello.filter(|frame| frame.kind == Kind::Hello).ok_or_else(|| frame::invalid("no hello received"))?;
    let process = hello.message::<(Hello, Process)>().ok().map(|(_, process)| process);
    let hello: Hello = hello.message()?;
    let checked = check_hello(&hello, &server.cluster, server.id, caller.master);
    let checked = checked.and_then(|()| if (server.is_removed)(hello.from) { Err(REMOVED.into()) } else { Ok(()) });
    let checked = match checked {
        Ok(()) => server.peers.check_caller(hello.from, process.as_ref()).await,
        refused => refused,
    };
    if let Err(reason) = checked {
        refusals.line(|left_out| {
            let (id, user) = (hello.from, &caller.user);
            warn!(%from, id, %user, %reason, left_out, "rejected peer connection");
        });
        output.write_all(&frame::encode(Kind::Hello, 0, &Response::Refused(reason.clone()))?).await?;
        output.shutdown().await?;
        return Err(io::Error::other(reason));
    }
    let about = About { level: state::level::known() };
    let welcome = (Response::Done, about, server.peers.process(), Features { usage: true });
    output.write_all(&frame::encode(Kind::Hello, 0, &welcome)?).await?;
    output.flush().await?;

    let (answers, outgoing) = mpsc::channel(ANSWERS_MAX);
    let reading = async {
        let work = Arc::new(Semaphore::new(WORK_MAX));
        let mut tasks = tokio::task::JoinSet::new();
        while let Some(frame) = frame::read(&mut input).await? {
            let request: Request = frame.message()?;
            // Its connection may be older than its removal; the next hello says why.
            if (server.is_removed)(hello.from) {
                return Err(io::Error::other("the master was removed"));
            }
            let permit = Arc::clone(&work).acquire_owned().await.map_err(io::Error::other)?;
            let (mut answer, answers, number) = ((server.handler)(hello.from, request), answers.clone(), frame.number);
            // The first poll hands an append to openraft. Done here, it keeps pipelined appends in order.
            let ready = (&mut answer).now_or_never();
            while tasks.try_join_next().is_some() {}
            tasks.spawn(async move {
                let response = match ready {
                    Some(response) => response,
                    None => answer.await,
                };
                let bytes = frame::encode(Kind::Response, number, &response)
                    .or_else(|error| frame::encode(Kind::Response, number, &Response::Refused(error.to_string())));
                if let Ok(bytes) = bytes {
                    // The connection may have ended; the caller notices by itself.
                    let _ = answers.send(bytes).await;
                }
                drop(permit);
            });
        }
        Ok(())
    };
    tokio::select! {
        ended = reading => ended,
        error = write_frames(output, outgoing) => Err(error),
    }
}

/// Checks a caller: it must be a master of this cluster, have the id of its certificate, and mean this master.
fn check_hello(hello: &Hello, cluster: &str, id: u64, certified: Option<u64>) -> Result<(), String> {
    if certified != Some(hello.from) {
        return Err(format!("the certificate does not belong to master {}", hello.from));
    }
    if founded_as(&hello.cluster) == founded_as(cluster)
        && Epoch::of_cluster(cluster).is_after(&Epoch::of_cluster(&hello.cluster))
    {
        return Err(GIVEN_UP.into());
    }
    if hello.cluster != cluster {
        return Err(format!("this is cluster {cluster}, not {}", hello.cluster));
    }
    if hello.to != id {
        return Err(format!("this is master {id}, not {}", hello.to));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_certified_master_of_this_cluster_is_accepted() {
        let hello = Hello { cluster: "c".into(), from: 1, to: 2 };
        assert!(check_hello(&hello, "c", 2, Some(1)).is_ok());
        for (cluster, id, certified) in [("d", 2, Some(1)), ("c", 3, Some(1)), ("c", 2, Some(9)), ("c", 2, None)] {
            check_hello(&hello, cluster, id, certified).unwrap_err();
        }
        let refusal = |from: &str, to: &str| {
            let hello = Hello { cluster: from.into(), ..hello.clone() };
            check_hello(&hello, to, 2, Some(1)).unwrap_err()
        };
        assert_eq!([refusal("c", "c.9-a-1"), refusal("c.8-a-1", "c.9-a-1")], [GIVEN_UP, GIVEN_UP]);
        for (from, to) in [("c.9-a-1", "c"), ("c.9-a-1", "c.9-b-1"), ("d", "c.9-a-1")] {
            assert!(refusal(from, to).starts_with("this is cluster"), "{from} {to}");
        }
    }
}
