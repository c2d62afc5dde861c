//! An established connection to another master, on which many requests wait for their responses at once.
//!
//! A large request on a slow link holds up all later ones, for longer than their deadlines, and the sender cannot see
//! that: the kernel's buffers take it at once. So the receiver sends keepalives while a frame is arriving (see
//! `server`), and a [patient](Link::send_patiently) request waits for as long as the link works off what is ahead of it.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::io::{self, AsyncRead, BufReader};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use super::frame::{self, BUFFER_BYTES, KEEPALIVE, Kind};
use super::message::{Request, Response};

/// Frames that wait to be sent; when there are more, calls wait until their own deadline.
const FRAMES_MAX: usize = 256;
/// How long after the last sign of progress a patient request still waits.
const PATIENCE: Duration = Duration::from_millis(1_500);
/// A larger frame is not sent once its caller has given up: retries would queue up faster than a slow link sends them.
const LARGE_FRAME_BYTES: usize = 64 << 10;

/// Why a call has no response.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CallError {
    /// The request was never sent.
    #[error("not sent: {0}")]
    NotSent(String),
    /// The connection broke after the request was sent.
    #[error("the connection was lost before the response")]
    Lost,
    /// There was no response in time.
    #[error("timed out waiting for a response")]
    Timeout,
}

/// The sending side of a connection. Cheap to clone.
#[derive(Clone)]
pub struct Link {
    frames: mpsc::Sender<Vec<u8>>,
    calls: Arc<Calls>,
}

#[derive(Default)]
struct Calls {
    /// Number of the last request.
    last: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_broken: bool,
    /// Callers that wait for responses, by request number.
    waiting: HashMap<u64, oneshot::Sender<Response>>,
    /// The highest request that was answered, and when.
    answered: Option<(u64, Instant)>,
    last_keepalive: Option<Instant>,
    /// The requests up to this one are [obsolete](Link::abandon_requests).
    abandoned: u64,
}

impl Calls {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// When the link last came closer to delivering a request.
    fn last_progress(&self, number: u64) -> Option<Instant> {
        self.answered.filter(|(answered, _)| *answered < number).map(|(_, at)| at).max(self.last_keepalive)
    }

    /// Whether a frame that is still arriving belongs to the abandoned requests.
    fn is_sending_abandoned(&self) -> bool {
        self.answered.map_or(0, |(answered, _)| answered) < self.abandoned
    }
}

impl Link {
    /// A link, and the future that runs it on `stream` until that breaks. `on_frame` is called for each received frame.
    pub fn new(
        stream: super::transport::Stream,
        on_frame: impl Fn() + Send,
    ) -> (Self, impl Future<Output = io::Error> + Send) {
        let (frames, outgoing) = mpsc::channel(FRAMES_MAX);
        let link = Self { frames, calls: Arc::default() };
        let breaker = Breaker(Arc::clone(&link.calls));
        let running = async move {
            let (calls, (input, output)) = (&*breaker.0, io::split(stream));
            let is_wanted = |frame: &[u8]| {
                frame.len() < LARGE_FRAME_BYTES || calls.state().waiting.contains_key(&frame::number_of(frame))
            };
            let error = tokio::select! {
                Err(error) = receive(input, calls, on_frame) => error,
                error = frame::write_all(output, outgoing, is_wanted) => error,
            };
            drop(breaker);
            error
        };
        (link, running)
    }

    /// When the other side last reported that a frame is still arriving.
    pub fn last_keepalive(&self) -> Option<Instant> {
        self.calls.state().last_keepalive
    }

    /// Breaks the connection if one of the requests so far turns out to hold up the link. Nothing else removes a request
    /// from the kernel's buffers: the next keepalive meets a closed socket, which then discards them.
    pub fn abandon_requests(&self) {
        self.calls.state().abandoned = self.calls.last.load(Ordering::Relaxed);
    }

    /// Sends a request. Its response may be awaited later, and more than once.
    ///
    /// # Errors
    /// [`CallError::NotSent`].
    pub async fn send(&self, request: &Request, deadline: Instant) -> Result<PendingResponse, CallError> {
        let lost = || CallError::NotSent("the connection was just lost".into());
        let number = self.calls.last.fetch_add(1, Ordering::Relaxed) + 1;
        let bytes =
            frame::encode(Kind::Request, number, request).map_err(|error| CallError::NotSent(error.to_string()))?;
        let (reply, answer) = oneshot::channel();
        {
            let mut state = self.calls.state();
            if state.is_broken {
                return Err(lost());
            }
            state.waiting.insert(number, reply);
        }
        let pending = PendingResponse { answer, deadline, is_patient: false, calls: Arc::clone(&self.calls), number };
        match timeout_at(deadline, self.frames.send(bytes)).await {
            Ok(Ok(())) => Ok(pending),
            Ok(Err(_)) => Err(lost()),
            Err(_) => Err(CallError::NotSent("the connection is not accepting data".into())),
        }
    }

    /// As [`Self::send`], but the deadline of the response is extended while the request may still be on its way.
    pub async fn send_patiently(&self, request: &Request, deadline: Instant) -> Result<PendingResponse, CallError> {
        let mut pending = self.send(request, deadline).await?;
        pending.is_patient = true;
        Ok(pending)
    }
}

/// Ends the wait of all callers when it is dropped.
struct Breaker(Arc<Calls>);

impl Drop for Breaker {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.is_broken = true;
        state.waiting.clear();
    }
}

/// Passes responses to their callers until the connection breaks.
async fn receive(input: impl AsyncRead + Unpin, calls: &Calls, on_frame: impl Fn()) -> io::Result<()> {
    let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
    loop {
        let frame = frame::read(&mut input).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
        let (response, now) = (frame.message::<Response>()?, Instant::now());
        on_frame();
        let reply = {
            let mut state = calls.state();
            match frame.number {
                KEEPALIVE if state.is_sending_abandoned() => {
                    return Err(io::Error::other("a large request of a former tenure was holding it up"));
                }
                KEEPALIVE => state.last_keepalive = Some(now),
                number => state.answered = state.answered.max(Some((number, now))),
            }
            state.waiting.remove(&frame.number)
        };
        if let Some(reply) = reply {
            // The caller may have been dropped.
            let _ = reply.send(response);
        }
    }
}

/// A request that was sent, whose response is pending. Dropping it removes it from the waiting callers.
pub struct PendingResponse {
    answer: oneshot::Receiver<Response>,
    deadline: Instant,
    is_patient: bool,
    calls: Arc<Calls>,
    number: u64,
}

impl PendingResponse {
    /// Waits for the response. May be called again after it was cancelled.
    ///
    /// # Errors
    /// [`CallError::Lost`] and [`CallError::Timeout`].
    pub async fn response(&mut self) -> Result<Response, CallError> {
        loop {
            if let Ok(answer) = timeout_at(self.deadline, &mut self.answer).await {
                return answer.map_err(|_| CallError::Lost);
            }
            let extended = self.calls.state().last_progress(self.number).map(|at| at + PATIENCE);
            self.deadline = extended.filter(|at| self.is_patient && *at > Instant::now()).ok_or(CallError::Timeout)?;
        }
    }
}

impl Drop for PendingResponse {
    fn drop(&mut self) {
        self.calls.state().waiting.remove(&self.number);
    }
}
