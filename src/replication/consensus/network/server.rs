//! Incoming connections of other masters: their certificate and hello are checked, then their requests are passed to
//! the handler.
//!
//! A peer that loses power, or a firewall that forgets a connection, closes nothing. Every release pings twice a second,
//! so a connection on which nothing arrives is closed here.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use base::LogLimit;
use futures::FutureExt;
use futures::future::BoxFuture;
use identity::Epoch;
use identity::epoch::founded_as;
use tokio::io::{self, AsyncRead, AsyncWriteExt, BufReader, ReadBuf};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;
use tracing::{debug, warn};

use super::frame::{self, BUFFER_BYTES, KEEPALIVE, Kind};
use super::message::{About, Features, Hello, Process, Request, Response};
use super::peer::Peers;
use super::transport::{Accepted, Incoming, Listener, Stream};
use crate::removal::{GIVEN_UP, REMOVED};

/// Deadline for the hello after the handshake.
const HELLO_DEADLINE: Duration = Duration::from_secs(2);
/// Requests of one connection that are handled at once; further ones wait in the socket.
const WORK_MAX: usize = 512;
/// Most connections. Masters need a handful; a further one replaces the oldest whose caller is not accepted yet.
const CONNECTIONS_MAX: usize = 256;
const ANSWERS_MAX: usize = 256;
/// Interval between checks of what has arrived on a connection.
const CHECK_EVERY: Duration = Duration::from_millis(200);
/// Checks in a row without a byte, after which a connection is closed. Counting them leaves out time in which this
/// process did not run.
const SILENT_CHECKS_MAX: u32 = 25;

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
    /// Called again and again while a long frame of this master is arriving.
    pub on_long_frame: Box<dyn Fn(u64) + Send + Sync>,
}

/// Accepts connections until it is dropped.
pub async fn serve(server: Arc<Server>, mut listener: Box<dyn Listener>) {
    let mut connections = JoinSet::new();
    // Each with a value that has a second owner until its caller is accepted.
    let mut strangers: VecDeque<(AbortHandle, Arc<()>)> = VecDeque::new();
    let refusals = Arc::new(LogLimit::default());
    loop {
        let accepted = listener.accept().await;
        while connections.try_join_next().is_some() {}
        strangers.retain(|(_, stranger)| Arc::strong_count(stranger) > 1);
        if connections.len() >= CONNECTIONS_MAX {
            strangers.pop_front().inspect(|(oldest, _)| oldest.abort());
            connections.join_next().await;
        }
        match accepted {
            Ok(Incoming { from, handshake }) => {
                let (server, refusals, stranger) = (Arc::clone(&server), Arc::clone(&refusals), Arc::new(()));
                let held = Arc::clone(&stranger);
                let task = connections.spawn(async move {
                    let served = async {
                        let (master, stream) = greet(&server, &refusals, handshake.await?, &from).await?;
                        drop(held);
                        let _open = server.peers.exits().incoming(master);
                        answer_requests(&server, master, stream).await
                    };
                    if let Err(error) = served.await {
                        debug!(%from, %error, "peer connection closed");
                    }
                });
                strangers.push_back((task, stranger));
            }
            Err(error) => {
                // Out of file descriptors, for example; an immediate retry would only use the processor.
                warn!(%error, "failed to accept peer connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Checks the hello of a caller and answers it. Returns the caller's id.
async fn greet(server: &Server, refusals: &LogLimit, caller: Accepted, from: &str) -> io::Result<(u64, Stream)> {
    let mut stream = caller.stream;
    let hello = timeout(HELLO_DEADLINE, frame::read(&mut stream)).await??;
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
        stream.write_all(&frame::encode(Kind::Hello, 0, &Response::Refused(reason.clone()))?).await?;
        stream.shutdown().await?;
        return Err(io::Error::other(reason));
    }
    let about = About { level: state::level::known() };
    let welcome = (Response::Done, about, server.peers.process(), Features::ALL, versions::release());
    stream.write_all(&frame::encode(Kind::Hello, 0, &welcome)?).await?;
    stream.flush().await?;
    Ok((hello.from, stream))
}

/// Handles the requests of the master `from`, until the connection breaks or falls silent.
async fn answer_requests(server: &Server, from: u64, stream: Stream) -> io::Result<()> {
    let (arrived, (input, output)) = (Arrived::default(), io::split(stream));
    let mut input = BufReader::with_capacity(BUFFER_BYTES, Counted { input, bytes: &arrived.bytes });
    let (answers, outgoing) = mpsc::channel(ANSWERS_MAX);
    let reading = async {
        let work = Arc::new(Semaphore::new(WORK_MAX));
        let mut tasks = JoinSet::new();
        while let Some(frame) = frame::read(&mut input).await? {
            arrived.frames.fetch_add(1, Ordering::Relaxed);
            let request: Request = frame.message()?;
            // Its connection may be older than its removal; the next hello says why.
            if (server.is_removed)(from) {
                return Err(io::Error::other("the master was removed"));
            }
            let permit = Arc::clone(&work).acquire_owned().await.map_err(io::Error::other)?;
            let (mut answer, answers, number) = ((server.handler)(from, request), answers.clone(), frame.number);
            // The first poll hands an append to openraft. Done here, it keeps pipelined appends in order.
            // openraft's channel would make it wait when this task has used up its budget.
            let ready = tokio::task::unconstrained(&mut answer).now_or_never();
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
        ended = watch(server, from, &arrived, &answers) => ended,
        error = frame::write_all(output, outgoing, |_| true) => Err(error),
    }
}

/// What has arrived on a connection since the last check.
#[derive(Default)]
struct Arrived {
    bytes: AtomicU64,
    /// Complete frames.
    frames: AtomicU64,
}

/// Sends keepalives while a frame is arriving (see `link`), and fails when nothing arrives any more.
async fn watch(server: &Server, from: u64, arrived: &Arrived, answers: &mpsc::Sender<Vec<u8>>) -> io::Result<()> {
    let mut silent_checks = 0;
    while silent_checks < SILENT_CHECKS_MAX {
        tokio::time::sleep(CHECK_EVERY).await;
        let [bytes, frames] = [&arrived.bytes, &arrived.frames].map(|count| count.swap(0, Ordering::Relaxed));
        silent_checks = if bytes == 0 { silent_checks + 1 } else { 0 };
        if bytes > 0 {
            server.peers.record_request(from);
        }
        if bytes > 0 && frames == 0 {
            (server.on_long_frame)(from);
            // With a full queue the caller gets responses anyway.
            let _ = answers.try_send(frame::encode(Kind::Response, KEEPALIVE, &Response::Done)?);
        }
    }
    Err(io::Error::new(io::ErrorKind::TimedOut, "the connection has fallen silent"))
}

/// Counts the bytes that are read.
struct Counted<'a, R> {
    input: R,
    bytes: &'a AtomicU64,
}

impl<R: AsyncRead + Unpin> AsyncRead for Counted<'_, R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.input).poll_read(context, buffer))?;
        self.bytes.fetch_add((buffer.filled().len() - before) as u64, Ordering::Relaxed);
        Poll::Ready(Ok(()))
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
