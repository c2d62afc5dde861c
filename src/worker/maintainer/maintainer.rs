//! The handle through which a master or an agent passes on the leader's asks.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base::Stopping;
use base::task::TaskGroup;
use futures::future::BoxFuture;
use maintenance_model::orders::{Ask, Report};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::stall::StallWatch;
use crate::system::{Linux, System};
use crate::worker::{Question, Worker};
use crate::{Cluster, Options};

/// The number of asks that may wait for the worker.
const QUESTIONS_MAX: usize = 16;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Answers the leader, and carries out this machine's orders.
#[derive(Clone)]
pub struct Maintainer {
    questions: mpsc::Sender<Question>,
    /// When an ask from outside was last answered.
    last_answer: watch::Sender<Instant>,
    /// Taken by [`Maintainer::run`].
    parts: Arc<Mutex<Option<(Worker, StallWatch)>>>,
}

impl Maintainer {
    /// A maintainer of the machine that this process runs on. It does nothing before [`run`](Self::run).
    pub fn new(options: Options, cluster: Arc<dyn Cluster>) -> Self {
        Self::on(Arc::new(Linux), options, cluster)
    }

    pub(crate) fn on(system: Arc<dyn System>, options: Options, cluster: Arc<dyn Cluster>) -> Self {
        let (questions, asked) = mpsc::channel(QUESTIONS_MAX);
        let (last_answer, answered) = watch::channel(Instant::now());
        let watch = StallWatch {
            system: Arc::clone(&system),
            role: options.role,
            cluster: Arc::clone(&cluster),
            questions: questions.clone(),
            last_answer: answered,
        };
        let worker = Worker::new(system, options, cluster, asked);
        Self { questions, last_answer, parts: Arc::new(Mutex::new(Some((worker, watch)))) }
    }

    /// The task that answers asks and advances orders, until `stopping`. It needs no quorum. Only the first call has work.
    pub fn run(&self, stopping: Stopping) -> BoxFuture<'static, ()> {
        let parts = self.parts.lock().unwrap_or_else(PoisonError::into_inner).take();
        Box::pin(async move {
            let Some((worker, watch)) = parts else { return };
            // In a task of its own, the watch also notices a worker that blocks its thread.
            let tasks = TaskGroup::new("maintainer");
            tasks.spawn("stall watch", watch.run());
            stopping.unless(Box::pin(worker.run())).await;
        })
    }

    /// Begins the order that the ask names, if the machine may, and reports the machine's present state.
    ///
    /// It waits for as long as that state cannot be read, because an old report could let another machine stop. So the caller
    /// sets a deadline. Dropping the future interrupts no action.
    pub async fn answer(&self, ask: Ask) -> Report {
        let asked_at = Instant::now();
        loop {
            let (reply, report) = oneshot::channel();
            // If the worker has ended, the reply is dropped with the question.
            let _ = self.questions.send(Question { begin: ask.begin.clone(), asked_at, reply }).await;
            if let Ok(report) = report.await {
                self.last_answer.send_replace(Instant::now());
                return report;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

impl fmt::Debug for Maintainer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Maintainer").finish_non_exhaustive()
    }
}
