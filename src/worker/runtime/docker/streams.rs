//! Logs, exec, attach and events of a Docker engine.

use super::convert::label_filter;
use super::engine::Docker;
use super::errors;
use super::exec_control::ExecControl;
use super::followed_log;
use super::resumed_log::ResumePoint;
use super::timestamps::TimestampFilter;
use crate::labels::{CLUSTER, Identity, NODE};
use crate::limits::{
    EVENTS_PING_INTERVAL, EVENTS_REFUSAL, EVENTS_RETRY, LOG_END_MESSAGES, QUERY_DEADLINE, START_DEADLINE,
};
use crate::session::{Control, bounded};
use crate::{
    Answer, AttachSpec, Change, Error, Event, EventStream, ExecSpec, ImageEvent, ImageEventStream, LogOptions, Output,
    OutputStream, Result, Session, SessionControl, Source, TerminalSize,
};
use bollard::container::LogOutput;
use bollard::errors::Error as Bollard;
use bollard::exec::{StartExecOptions, StartExecResults};
use bollard::models::{ContainerInspectResponse, EventMessage, ExecConfig};
use bollard::query_parameters::{
    AttachContainerOptions, EventsOptions, LogsOptions, ResizeContainerTTYOptions, WaitContainerOptions,
};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, Stream, StreamExt};
use jiff::Timestamp;
use tracing::debug;

impl Docker {
    pub(super) async fn read_logs(&self, id: &str, options: LogOptions) -> Result<OutputStream> {
        self.check_owned(id).await?;
        let LogOptions { follow, timestamps, .. } = options;
        // The engine counts `since` in whole seconds.
        let since = options.since.map_or(0, |time| i32::try_from(time.as_second()).unwrap_or(i32::MAX).max(0));
        let tail = options.tail.map_or_else(|| "all".to_owned(), |lines| lines.to_string());
        // With `tail`, what is older than the request and does not come at once was not asked for.
        let floor = if options.tail.is_some() { base::clock::now() } else { Timestamp::MIN };
        let found = self.inspect(id).await?;
        let client = self.connection().await?.client;
        // A request is sent when its stream is first polled.
        let read = |follow, timestamps, tail| {
            let request =
                LogsOptions { follow, stdout: true, stderr: true, since, timestamps, tail, ..Default::default() };
            self.outputs(client.logs(id, Some(request)))
        };
        // A terminal's output is not divided into messages, so it cannot be resumed at one.
        let output = if follow && is_running(&found) && !has_terminal(&found) {
            let point = ResumePoint::new(since.max(i32::try_from(floor.as_second()).unwrap_or(0)));
            let followed = point.track(read(true, true, tail));
            let end = stream::iter([read(false, true, LOG_END_MESSAGES.to_string())]);
            followed_log::complete(followed, self.resume_log(id, point).chain(end).boxed(), floor, timestamps)
        } else {
            read(follow, timestamps, tail)
        };
        let output = if timestamps { one_timestamp_per_line(output) } else { output };
        Ok(bounded(output, options.limit_bytes))
    }

    pub(super) async fn inspect(&self, id: &str) -> Result<ContainerInspectResponse> {
        let call = |client: bollard::Docker| async move { client.inspect_container(id, None).await };
        self.call("inspecting a container", QUERY_DEADLINE, call).await
    }

    pub(super) async fn execute(&self, id: &str, spec: ExecSpec) -> Result<Session> {
        self.check_owned(id).await?;
        if spec.command.is_empty() {
            return Err(Error::invalid("there is no command to execute"));
        }
        let config = ExecConfig {
            attach_stdin: Some(spec.stdin),
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            tty: Some(spec.tty),
            cmd: Some(spec.command),
            ..Default::default()
        };
        let create = |client: bollard::Docker| async move { client.create_exec(id, config).await };
        let exec = self.call("preparing a command", QUERY_DEADLINE, create).await?.id;
        let start = StartExecOptions { detach: false, tty: spec.tty, output_capacity: None };
        let call = |client: bollard::Docker| {
            let exec = exec.clone();
            async move { client.start_exec(&exec, Some(start)).await }
        };
        match self.call("starting a command", START_DEADLINE, call).await? {
            StartExecResults::Attached { output, input } => Ok(Session {
                stdin: spec.stdin.then_some(input),
                output: self.outputs(output),
                control: SessionControl::new(ExecControl { docker: self.clone(), exec }),
            }),
            StartExecResults::Detached => Err(Error::Engine {
                what: "starting a command".to_owned(),
                status: 0,
                message: "the engine did not attach to it".to_owned(),
            }),
        }
    }

    pub(super) async fn join(&self, id: &str, spec: AttachSpec) -> Result<Session> {
        self.check_owned(id).await?;
        let client = self.connection().await?.client;
        let check_running = async || {
            if is_running(&self.inspect(id).await?) { Ok(()) } else { Err(Error::NotRunning { id: id.to_owned() }) }
        };
        check_running().await?;
        let options = AttachContainerOptions {
            stream: true,
            stdin: spec.stdin,
            stdout: true,
            stderr: true,
            ..Default::default()
        };
        let call = |client: bollard::Docker| async move { client.attach_container(id, Some(options)).await };
        let attached = self.call("attaching to a container", START_DEADLINE, call).await?;
        // The engine also attaches to a container that has ended meanwhile, and waits for its next start.
        if let Err(ended @ (Error::NotRunning { .. } | Error::NotFound { .. })) = check_running().await {
            return Err(ended);
        }
        let control = SessionControl::new(AttachControl { docker: self.clone(), client, id: id.to_owned() });
        Ok(Session { stdin: spec.stdin.then_some(attached.input), output: self.outputs(attached.output), control })
    }

    pub(super) fn outputs(
        &self,
        stream: impl Stream<Item = std::result::Result<LogOutput, Bollard>> + Send + 'static,
    ) -> OutputStream {
        let docker = self.clone();
        let translated = stream.then(move |item| {
            let docker = docker.clone();
            async move {
                match item {
                    Ok(output) => Ok(output_of(output)),
                    Err(error) => Err(docker.handle_error("reading output", error)),
                }
            }
        });
        bounded(translated.boxed(), None)
    }

    pub(super) fn watch(&self) -> EventStream {
        let mut filters = label_filter(&[(CLUSTER, &self.scope.cluster), (NODE, &self.scope.node)]);
        filters.extend(event_filters("container", &["start", "die", "oom", "destroy"]));
        let docker = self.clone();
        let events = self.watch_engine(filters).filter_map(move |message| {
            let event = message.map_or(Some(Event::Resync), event);
            // The engine's list shows neither a restart at once nor the cause of an exit.
            if let Some(Event::Changed { id, change: Change::Exited { .. } | Change::OutOfMemory, .. }) = &event {
                docker.outdate(id);
            }
            std::future::ready(event)
        });
        events.boxed()
    }

    pub(super) fn watch_images(&self) -> ImageEventStream {
        let filters = event_filters("image", &["pull", "load", "import", "create", "tag", "untag", "delete"]);
        let events = self.watch_engine(filters).map(|message| match message {
            None => ImageEvent::Resync,
            Some(message) if matches!(message.action.as_deref(), Some("untag" | "delete")) => ImageEvent::Removed,
            Some(_) => ImageEvent::Added,
        });
        events.boxed()
    }

    /// The engine's events that match `filters`, with a `None` after each new connection.
    fn watch_engine(&self, filters: Filters) -> BoxStream<'static, Option<EventMessage>> {
        let watch = Watch {
            docker: self.clone(),
            filters,
            backoff: base::Backoff::doubling(EVENTS_RETRY.0, EVENTS_RETRY.1),
            connected: None,
        };
        stream::unfold(watch, |mut watch| async move { Some((watch.next().await, watch)) }).boxed()
    }
}

type Filters = std::collections::HashMap<String, Vec<String>>;

fn event_filters(kind: &str, actions: &[&str]) -> Filters {
    let actions = actions.iter().map(|action| (*action).to_owned()).collect();
    Filters::from([("type".to_owned(), vec![kind.to_owned()]), ("event".to_owned(), actions)])
}

pub(super) fn is_running(found: &ContainerInspectResponse) -> bool {
    found.state.as_ref().is_some_and(|state| state.running == Some(true))
}

fn has_terminal(found: &ContainerInspectResponse) -> bool {
    found.config.as_ref().is_some_and(|config| config.tty == Some(true))
}

/// Leaves one timestamp to each line of both outputs.
fn one_timestamp_per_line(output: OutputStream) -> OutputStream {
    let (mut stdout, mut stderr) = (TimestampFilter::new(), TimestampFilter::new());
    let passed = output.map(move |item| {
        item.map(|Output { source, bytes }| {
            let filter = if source == Source::Stdout { &mut stdout } else { &mut stderr };
            Output { source, bytes: filter.pass(&bytes) }
        })
    });
    passed.boxed()
}

fn output_of(output: LogOutput) -> Output {
    let source = if matches!(output, LogOutput::StdErr { .. }) { Source::Stderr } else { Source::Stdout };
    Output { source, bytes: output.into_bytes() }
}

struct AttachControl {
    docker: Docker,
    client: bollard::Docker,
    id: String,
}

impl Control for AttachControl {
    fn resize(&self, size: TerminalSize) -> Answer<'_, ()> {
        let options = ResizeContainerTTYOptions { h: i32::from(size.height), w: i32::from(size.width) };
        let call = move |client: bollard::Docker| async move { client.resize_container_tty(&self.id, options).await };
        Box::pin(self.docker.call("resizing a terminal", QUERY_DEADLINE, call))
    }

    fn exit_code(&self) -> BoxFuture<'_, Result<i32>> {
        Box::pin(async {
            let options = WaitContainerOptions { condition: "not-running".to_owned() };
            let mut waiting = self.client.wait_container(&self.id, Some(options)).boxed();
            match waiting.next().await {
                Some(Ok(ended)) => Ok(i32::try_from(ended.status_code).unwrap_or(-1)),
                Some(Err(Bollard::DockerContainerWaitError { code, .. })) => Ok(i32::try_from(code).unwrap_or(-1)),
                Some(Err(error)) => Err(self.docker.handle_error("waiting for a container", error)),
                None => Err(Error::not_found(&self.id)),
            }
        })
    }
}

/// The event stream's state: connected, or about to connect.
struct Watch {
    docker: Docker,
    filters: Filters,
    backoff: base::Backoff,
    connected: Option<BoxStream<'static, std::result::Result<EventMessage, Bollard>>>,
}

impl Watch {
    async fn next(&mut self) -> Option<EventMessage> {
        loop {
            let Some(events) = &mut self.connected else {
                match self.connect().await {
                    Ok(()) => return None,
                    Err(error) => {
                        debug!(%error, "failed to watch engine events, retrying");
                        self.backoff.wait().await;
                        continue;
                    }
                }
            };
            match tokio::time::timeout(EVENTS_PING_INTERVAL, events.next()).await {
                Ok(Some(Ok(message))) => {
                    self.backoff.reset();
                    return Some(message);
                }
                Ok(ended) => {
                    debug!(error = ?ended.and_then(|end| end.err()), "engine event stream ended");
                    self.connected = None;
                    self.backoff.wait().await;
                }
                // Silence: a frozen engine keeps the stream open, so ask it for a sign of life.
                Err(_) => {
                    if let Err(error) = self.docker.ping().await {
                        debug!(%error, "engine is not responding, reconnecting its event stream");
                        self.connected = None;
                    }
                }
            }
        }
    }

    async fn connect(&mut self) -> Result<()> {
        let client = self.docker.connection().await?.client;
        // The engine replays what happened since then (it shares our clock: the socket is local), so nothing falls
        // between the caller's look at everything and the engine's taking up of this request.
        let since = (base::clock::millis() / 1000 - 1).to_string();
        let options = EventsOptions { filters: Some(self.filters.clone()), since: Some(since), until: None };
        let mut events = client.events(Some(options)).boxed();
        // The request is sent at the first poll; one that fails at once is not a connection.
        let first = tokio::time::timeout(EVENTS_REFUSAL, events.next()).await;
        match first {
            Err(_) => self.connected = Some(events),
            Ok(Some(Ok(message))) => {
                self.connected = Some(stream::once(async { Ok(message) }).chain(events).boxed());
            }
            Ok(Some(Err(error))) => return Err(self.docker.handle_error("listening for events", error)),
            Ok(None) => return Err(errors::translate("", "listening for events", Bollard::RequestTimeoutError)),
        }
        Ok(())
    }
}

/// Reads an event; `None` for one of a container whose labels are incomplete.
fn event(message: EventMessage) -> Option<Event> {
    let actor = message.actor?;
    let attributes = actor.attributes?;
    let identity = Identity::read(&attributes)?;
    let change = match message.action?.as_str() {
        "start" => Change::Started,
        "die" => Change::Exited { code: attributes.get("exitCode").and_then(|code| code.parse().ok()).unwrap_or(-1) },
        "oom" => Change::OutOfMemory,
        "destroy" => Change::Removed,
        _ => return None,
    };
    Some(Event::Changed { id: actor.id?, pod: identity.pod, container: identity.container, change })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docker::fake_engine::{Facts, FakeEngine, ID};
    use serde_json::json;

    #[tokio::test]
    async fn damaged_log_ends_with_an_error_of_the_engine() {
        for follow in [false, true] {
            // The stream 3 carries the engine's own errors.
            let log = "\x01\0\0\0\0\0\0\x172027-01-01T00:00:00Z a\n\x03\0\0\0\0\0\0\x05Error";
            let state = json!({"Status": "running", "Running": true});
            let engine = FakeEngine::start(Facts { state, log, ..Default::default() });
            let mut output = engine.docker.read_logs(ID, LogOptions { follow, ..Default::default() }).await.unwrap();
            assert!(output.next().await.unwrap().unwrap().bytes.ends_with(b"a\n"));
            let error = tokio::time::timeout(testkit::PATIENCE, output.next()).await.unwrap().unwrap().unwrap_err();
            assert!(matches!(error, Error::Engine { .. }) && error.to_string().contains("docker logs"), "{error}");
        }
    }

    #[tokio::test]
    async fn an_attach_that_comes_just_after_the_exit_is_refused() {
        let running = json!({"Status": "running", "Running": true});
        for (state_at_attach, refused) in [(running.clone(), false), (json!({"Status": "exited"}), true)] {
            let engine = FakeEngine::start(Facts { state: running.clone(), state_at_attach, ..Default::default() });
            let error = engine.docker.join(ID, AttachSpec::default()).await.err();
            assert_eq!(error.map(|error| matches!(error, Error::NotRunning { .. })), refused.then_some(true));
        }
    }
}
