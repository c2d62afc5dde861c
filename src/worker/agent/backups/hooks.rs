//! The commands that run in a claim's pods for a backup.
//!
//! The post hooks are saved to disk before the first pre hook runs. So they also run after a failure, a revocation or the
//! agent's death, and no database stays locked.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use backup_model::Subject;
use backup_model::hooks::{Hook, Phase};
use base::Backoff;
use base::percent::encode;
use bucket::job::Dump;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::Pod;
use placement::claims;
use runtime::{ExecSpec, PodRef, Session, Source};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::context::Context;

/// How much of a command's standard error is kept for its message.
const ERRORS_BYTES_MAX: usize = 16 << 10;
const MESSAGE_CHARS_MAX: usize = 500;

/// The pods of a claim on this node, and the commands of those that run.
#[derive(Default)]
pub(super) struct Hooks {
    /// Their uids.
    pub pods: Vec<String>,
    /// That of the first pod that has one.
    pub dump: Option<Command>,
    pre: Vec<Command>,
    post: Vec<Command>,
}

/// A hook, and the container that it runs in.
#[derive(Serialize, Deserialize)]
pub(super) struct Command {
    pod: PodRef,
    container_id: String,
    hook: Hook,
}

impl Hooks {
    /// Asks a master for the pods: an agent that has just started does not know them yet, and would skip their hooks.
    pub async fn of(context: &Context, claim: &Subject) -> Result<Self, String> {
        let selector =
            encode(&format!("spec.nodeName={},metadata.namespace={}", context.options.node, claim.namespace));
        let listed = context.client.list(&format!("/api/v1/pods?fieldSelector={selector}")).await;
        let listed = listed.map_err(|error| format!("failed to list the claim's pods: {error}"))?;
        let (pods, mut hooks) = (views::items::<Pod>(&listed).map_err(|error| error.to_string())?, Self::default());
        for pod in pods.iter().filter(|pod| claims::of_pod(pod).any(|used| used.name == claim.name)) {
            let own = pods::view::pod_ref(pod);
            let mut running = context.runtime.list_pod(&own.uid).await.map_err(|error| error.to_string())?.containers;
            running.retain(|container| container.state.is_running());
            // A pod that is about to stop is the last choice for reading the volume.
            let is_last = running.is_empty() || pod.metadata.deletion_timestamp.is_some();
            hooks.pods.insert(if is_last { hooks.pods.len() } else { 0 }, own.uid.clone());
            if running.is_empty() {
                continue;
            }
            let command = |phase| {
                let Some(hook) = Hook::of(pod, phase)? else { return Ok(None) };
                match running.iter().find(|container| container.name == hook.container) {
                    Some(found) => Ok(Some(Command { pod: own.clone(), container_id: found.id.clone(), hook })),
                    None if hook.may_fail => Ok(None),
                    None => Err(format!(
                        "{} needs container {} of pod {own}, which is not running",
                        hook.annotation, hook.container
                    )),
                }
            };
            hooks.dump = hooks.dump.or(command(Phase::Dump)?);
            hooks.pre.extend(command(Phase::Pre)?);
            hooks.post.extend(command(Phase::Post)?);
        }
        Ok(hooks)
    }

    /// Saves the post hooks for [`run_pending`], and runs the pre hooks.
    pub async fn run_pre(&self, context: &Context, run: &str) -> Result<(), String> {
        if !self.post.is_empty() {
            let (folder, file) = (folder(context), file(context, run));
            let text = serde_json::to_vec(&self.post).map_err(|error| error.to_string())?;
            base::blocking(move || {
                base::files::create_private_folder(&folder).and_then(|()| base::files::replace_file(&file, &text))
            })
            .await?;
        }
        for command in &self.pre {
            command.run(context).await?;
        }
        Ok(())
    }
}

/// Runs all saved post hooks of a run, unless they have run, and returns the first error.
pub(super) async fn run_pending(context: &Context, run: &str) -> Result<(), String> {
    let (file, mut result) = (file(context, run), Ok(()));
    let Ok(text) = fs::read(&file) else { return Ok(()) };
    for command in serde_json::from_slice::<Vec<Command>>(&text).unwrap_or_default() {
        // Containers outlive a restart of the engine, and keep their locks.
        let mut backoff = Backoff::doubling(Duration::from_millis(100), Duration::from_secs(2));
        while context.runtime.ping().await.is_err() {
            backoff.wait().await;
        }
        result = result.and(command.run(context).await);
    }
    result.and(fs::remove_file(&file).map_err(|error| format!("failed to remove {}: {error}", file.display())))
}

/// Runs the post hooks that an earlier agent has saved.
pub(super) async fn run_all_pending(context: &Context) {
    for entry in fs::read_dir(folder(context)).into_iter().flatten().flatten() {
        if let Err(error) = run_pending(context, &entry.file_name().to_string_lossy()).await {
            tracing::warn!(error, "failed to run the post hook of an interrupted backup");
        }
    }
}

fn folder(context: &Context) -> PathBuf {
    context.options.dir.join("backup-hooks")
}

/// Named by the run's id, because its whole name can be too long for a file.
fn file(context: &Context, run: &str) -> PathBuf {
    folder(context).join(backup_model::api::parse_run_name(run).map_or(run, |(_, id)| id))
}

impl Command {
    async fn run(&self, context: &Context) -> Result<(), String> {
        match self.output(context).try_for_each(|_| std::future::ready(Ok(()))).await {
            Err(message) if self.hook.may_fail => {
                context.record_event(&self.pod, None, true, "BackupHookFailed", message);
                Ok(())
            }
            result => result,
        }
    }

    /// Runs the command. Its standard output ends with an error unless it exits with 0 in time.
    pub fn output<'a>(&'a self, context: &'a Context) -> Dump<'a> {
        let process = Process { session: None, errors: Vec::new(), started: Instant::now() };
        let pieces = futures::stream::try_unfold(process, move |mut process| async move {
            let left = self.hook.timeout.saturating_sub(process.started.elapsed());
            let reason = match tokio::time::timeout(left, process.next(context, self)).await {
                Ok(Ok(Ok(bytes))) if !left.is_zero() => return Ok(Some((bytes, process))),
                Ok(Ok(Err(0))) => return Ok(None),
                Ok(Ok(Err(code))) => format!("exited with {code}"),
                Ok(Err(error)) => format!("could not run: {error}"),
                _ => format!("timed out after {:?}", self.hook.timeout),
            };
            if let Some(session) = process.session.take() {
                // It must not take a lock after the post hook has run. It may have exited already.
                let _ = session.control.kill().await;
            }
            let errors = match context.pod_with_files(&self.pod.uid) {
                Some(pod) => context.redact(&pod, String::from_utf8_lossy(&process.errors).trim()).await,
                None => String::new(),
            };
            let errors: String = errors.chars().take(MESSAGE_CHARS_MAX).collect();
            let separator = if errors.is_empty() { "" } else { ": " };
            Err(format!("{} of pod {} {reason}{separator}{errors}", self.hook.annotation, self.pod.name))
        });
        pieces.boxed()
    }
}

/// A command's process. It is killed when this is dropped: a dump that nobody reads would keep its transaction open.
struct Process {
    session: Option<Session>,
    errors: Vec<u8>,
    started: Instant,
}

impl Process {
    /// The next piece of standard output, or the exit code.
    async fn next(&mut self, context: &Context, command: &Command) -> runtime::Result<Result<Bytes, i32>> {
        let session = match &mut self.session {
            Some(session) => session,
            unstarted => {
                let spec = ExecSpec { command: command.hook.command.clone(), tty: false, stdin: false };
                unstarted.insert(context.runtime.exec(&command.container_id, spec).await?)
            }
        };
        while let Some(piece) = session.output.try_next().await? {
            if piece.source == Source::Stdout {
                return Ok(Ok(piece.bytes));
            }
            self.errors.extend(piece.bytes.iter().take(ERRORS_BYTES_MAX - self.errors.len()));
        }
        let code = session.control.exit_code().await?;
        self.session = None;
        Ok(Err(code))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let (Some(Session { control, .. }), Ok(runtime)) =
            (self.session.take(), tokio::runtime::Handle::try_current())
        {
            runtime.spawn(async move { control.kill().await.is_ok() });
        }
    }
}
