//! Work that blocks, such as file system calls: on tokio's blocking pool, or on a thread of its own. On a simulated
//! [`Host`] both are tasks.

use std::any::Any;
use std::io;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::thread;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::Notify;
use tokio::task::{JoinError, JoinHandle};

use crate::host::{self, Host};

/// Runs `work` on a thread that may block.
///
/// # Errors
/// The text of its error, or of its panic.
pub async fn blocking<T: Send + 'static, E: ToString + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, String> {
    match spawn_blocking(work).await {
        Ok(outcome) => outcome.map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    }
}

/// As [`tokio::task::spawn_blocking`], but it also runs in a simulator, and tokio's task is compiled once for all callers.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> BlockingTask<T> {
    BlockingTask { handle: spawn_erased(Box::new(move || -> Erased { Box::new(work()) })), result: PhantomData }
}

type Erased = Box<dyn Any + Send>;

/// The pending result of [`spawn_blocking`]. The work continues if this is dropped.
pub struct BlockingTask<T> {
    handle: JoinHandle<Erased>,
    result: PhantomData<fn() -> T>,
}

impl<T: 'static> Future for BlockingTask<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.handle).poll(context).map_ok(|result| match result.downcast::<T>() {
            Ok(result) => *result,
            Err(_) => unreachable!("the task returns what its work returned"),
        })
    }
}

fn spawn_erased(work: Box<dyn FnOnce() -> Erased + Send>) -> JoinHandle<Erased> {
    match host::current() {
        None => tokio::task::spawn_blocking(work),
        Some(host) => tokio::spawn(async move { simulate(&*host, work).await }),
    }
}

async fn simulate<T>(host: &dyn Host, work: impl FnOnce() -> T) -> T {
    host.before_blocking().await;
    let result = work();
    host.after_blocking().await;
    result
}

/// A thread that runs one future, which may block it through its [`Blocker`].
#[derive(Clone)]
pub struct DedicatedThread(Target);

#[derive(Clone)]
enum Target {
    Thread(thread::Thread),
    Task(Arc<Notify>),
}

/// Lets the future of a [`DedicatedThread`] block.
pub struct Blocker(Option<(Arc<dyn Host>, Arc<Notify>)>);

impl DedicatedThread {
    /// Starts the thread. The future must not use tokio's timers or sockets.
    ///
    /// # Errors
    /// When the system refuses another thread.
    pub fn spawn(name: &str, body: impl FnOnce(Blocker) -> BoxFuture<'static, ()>) -> io::Result<Self> {
        if let Some(host) = host::current() {
            let unparked = Arc::new(Notify::new());
            tokio::spawn(body(Blocker(Some((host, Arc::clone(&unparked))))));
            return Ok(Self(Target::Task(unparked)));
        }
        let future = body(Blocker(None));
        let spawned = thread::Builder::new().name(name.into()).spawn(move || futures::executor::block_on(future))?;
        Ok(Self(Target::Thread(spawned.thread().clone())))
    }

    /// Ends the present or the next [`Blocker::park_timeout`].
    pub fn unpark(&self) {
        match &self.0 {
            Target::Thread(thread) => thread.unpark(),
            Target::Task(unparked) => unparked.notify_one(),
        }
    }
}

impl Blocker {
    /// Runs work that blocks.
    pub async fn block<T>(&self, work: impl FnOnce() -> T) -> T {
        match &self.0 {
            None => work(),
            Some((host, _)) => simulate(&**host, work).await,
        }
    }

    /// As [`std::thread::park_timeout`]: it may also end early.
    pub async fn park_timeout(&self, timeout: Duration) {
        match &self.0 {
            None => thread::park_timeout(timeout),
            Some((_, unparked)) => drop(tokio::time::timeout(timeout, unparked.notified()).await),
        }
    }
}
