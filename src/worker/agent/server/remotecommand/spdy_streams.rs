//! Exec and attach over SPDY: one stream each for standard input, standard output, standard error, the terminal's size
//! and the exit status.

use super::session::{SessionOptions, exit_status};
use crate::limits::{SESSION_IDLE_MAX, SESSION_LINGER, SESSION_STREAMS_MAX, SPDY_UNREAD_MAX, STREAMS_DEADLINE};
use crate::server::upgrade::serve_spdy;
use futures::StreamExt;
use runtime::{OutputStream, Session, SessionControl, Source, Stdin, TerminalSize};
use spdy::remotecommand::{SizeDecoder, Streams, Version, wait_for_streams};
use spdy::{Limits, Stream};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;

/// Most bytes of input taken at once.
const PIECE_BYTES: usize = 16 * 1024;

/// Serves the session until the program or the client ends, or it is idle for too long.
pub(super) async fn serve<Io>(io: Io, session: Session, options: SessionOptions, version: Version)
where
    Io: AsyncRead + AsyncWrite,
{
    let limits = Limits { streams: SESSION_STREAMS_MAX, unread_in_all: SPDY_UNREAD_MAX, ..Limits::default() };
    serve_spdy(io, limits, async |mut incoming| {
        let mut streams = match wait_for_streams(&mut incoming, options.streams, version, STREAMS_DEADLINE).await {
            Ok(streams) => streams,
            Err(error) => return tracing::debug!(%error, "client did not open the session's streams"),
        };
        // Further streams are refused.
        drop(incoming);
        if let Some(code) = copy(session, &mut streams, options, SESSION_IDLE_MAX).await {
            let finished = streams.finish(version, &exit_status(code), SESSION_LINGER).await;
            if let Err(error) = finished {
                tracing::debug!(%error, "failed to send exit status to client");
            }
        }
    })
    .await;
}

/// Copies input and output until the program ends, and returns its exit code; `None` when no byte was copied for
/// `idle`, or the client takes no more output.
async fn copy(
    session: Session,
    streams: &mut Streams,
    options: SessionOptions,
    idle: Duration,
) -> Option<Result<i32, String>> {
    let Session { stdin, output, control } = session;
    let Streams { stdin: from, stdout, stderr, resize, .. } = streams;
    let moved = Notify::new();
    let lull = async { while tokio::time::timeout(idle, moved.notified()).await.is_ok() {} };
    tokio::select! {
        ended = read_output(output, stdout.as_mut(), stderr.as_mut(), &moved) => match ended {
            Ok(()) => Some(options.exit_code(&control).await),
            Err(OutputError::Program(reason)) => Some(Err(reason)),
            Err(OutputError::Client(error)) => {
                tracing::debug!(%error, "failed to send output to client");
                None
            }
        },
        never = write_input(from.as_mut(), stdin, &moved) => match never {},
        never = resize_terminal(resize.as_mut(), &control) => match never {},
        () = lull => None,
    }
}

/// Why copying the output failed.
enum OutputError {
    Program(String),
    Client(std::io::Error),
}

async fn read_output(
    mut output: OutputStream,
    mut stdout: Option<&mut Stream>,
    mut stderr: Option<&mut Stream>,
    moved: &Notify,
) -> Result<(), OutputError> {
    while let Some(piece) = output.next().await {
        let piece = piece.map_err(|error| OutputError::Program(error.to_string()))?;
        moved.notify_one();
        let stream = match piece.source {
            Source::Stdout => &mut stdout,
            Source::Stderr => &mut stderr,
        };
        // The program waits for a slow client here, as it would for a slow terminal.
        if let Some(stream) = stream {
            stream.write_all(&piece.bytes).await.map_err(OutputError::Client)?;
        }
    }
    Ok(())
}

/// Copies the client's input to the program. The end of the client's stream closes the program's input, not the
/// session.
async fn write_input(from: Option<&mut Stream>, to: Option<Stdin>, moved: &Notify) -> ! {
    if let (Some(from), Some(mut to)) = (from, to) {
        let mut piece = vec![0; PIECE_BYTES];
        loop {
            let count = from.read(&mut piece).await.unwrap_or(0);
            let Some(bytes) = piece.get(..count).filter(|bytes| !bytes.is_empty()) else { break };
            moved.notify_one();
            if to.write_all(bytes).await.is_err() || to.flush().await.is_err() {
                // The program reads no more input, but may still write output.
                std::future::pending::<!>().await;
            }
        }
        let _ = to.shutdown().await;
        // Not dropped: the engine may take that for the end of the session.
        hold(to).await;
    }
    std::future::pending().await
}

async fn hold(_kept: Stdin) -> ! {
    std::future::pending().await
}

async fn resize_terminal(from: Option<&mut Stream>, control: &SessionControl) -> ! {
    if let Some(from) = from {
        let (mut sizes, mut piece) = (SizeDecoder::default(), [0; 256]);
        while let Ok(count @ 1..) = from.read(&mut piece).await {
            let newest = piece.get(..count).and_then(|bytes| sizes.read(bytes));
            if let Some(spdy::remotecommand::TerminalSize { width, height }) = newest {
                // The program may just have ended.
                let _ = control.resize(TerminalSize { width, height }).await;
            }
        }
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::sim::{Sim, SimOptions};
    use runtime::{ContainerSpec, ExecSpec, PodRef, Runtime, SandboxSpec, Scope};
    use spdy::remotecommand::StreamOptions;
    use tokio::io::duplex;
    use tokio::time::Instant;

    async fn sleeper() -> Session {
        let sim = Sim::open(Scope::new("c", "n").unwrap(), SimOptions::default()).unwrap();
        let pod = PodRef { namespace: "ns".into(), name: "p".into(), uid: "u".into() };
        let sandbox = sim.run_sandbox(SandboxSpec { pod: pod.clone(), ..Default::default() }).await.unwrap();
        let spec = ContainerSpec {
            pod,
            name: "a".into(),
            sandbox_id: sandbox.id,
            image: "web:1".into(),
            ..Default::default()
        };
        let id = sim.create_container(spec).await.unwrap();
        sim.start_container(&id).await.unwrap();
        let command = vec!["sleep".to_owned(), "infinity".to_owned()];
        sim.exec(&id, ExecSpec { command, ..Default::default() }).await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn session_times_out_if_the_client_opens_no_streams_or_stays_idle() {
        let wishes = StreamOptions { stdout: true, ..StreamOptions::default() };
        for (opens, least) in [(false, STREAMS_DEADLINE), (true, SESSION_IDLE_MAX)] {
            let (near, far) = duplex(1024);
            let (client, _incoming, driver) = spdy::connect(near, Limits::default());
            tokio::spawn(driver.run());
            let began = Instant::now();
            let options = SessionOptions { streams: wishes, reports_exit_code: true };
            let served = tokio::spawn(serve(far, sleeper().await, options, Version::V4));
            let streams =
                if opens { Some(spdy::remotecommand::open(&client, wishes, Version::V4).await.unwrap()) } else { None };
            served.await.unwrap();
            let took = began.elapsed();
            assert!(took >= least && took < least + 3 * SESSION_LINGER, "{took:?} instead of {least:?}");
            if let Some(mut stdout) = streams.and_then(|streams| streams.stdout) {
                assert!(stdout.read_u8().await.is_err());
            }
        }
    }
}
