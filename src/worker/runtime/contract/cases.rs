//! Contract tests for every backend.

use super::fixture::{
    CHOSEN, Fixture, Kind, TIMEOUT, assert_fails, eventually, in_time, not_found, pod, read, sandbox_spec,
};
use crate::docker::Docker;
use crate::{
    AttachSpec, Change, EnvVar, Error, Event, ExecSpec, Exit, LogOptions, PidNamespace, PortMapping, Protocol,
    PullSpec, Resources, Scope, State, TerminalSize,
};
use futures::StreamExt;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const LONG: Duration = Duration::from_secs(30);

/// Runs until it is stopped, and stops at once.
const SERVER: &str = "trap 'exit 5' TERM; echo ready; sleep 1000 & wait";

pub async fn engine_reports_capacity_version_and_address_range(fixture: &Fixture) {
    let range = fixture.runtime.ensure_network().await.unwrap();
    fixture.runtime.ensure_sandbox_image().await.unwrap();
    let info = fixture.runtime.info().await.unwrap();
    assert!(info.cpu_millis >= 1000 && info.memory_bytes > 1 << 20, "{info:?}");
    assert!(!info.version.is_empty() && !info.kernel.is_empty() && !info.os_image.is_empty(), "{info:?}");
    assert!(["amd64", "arm64"].contains(&info.architecture.as_str()), "{info:?}");
    assert_eq!(info.address_range, Some(range));
}

pub async fn container_runs_and_keeps_its_exit_status(fixture: &Fixture) {
    let sandbox = fixture.sandbox("web").await;
    assert!(sandbox.state.is_running() && sandbox.address.is_some(), "{sandbox:?}");
    let mut spec = fixture.spec(&sandbox, "echo hello $WHO; exit 3");
    spec.env = vec![EnvVar::new("WHO", "world")];
    spec.attempt = 2;
    let id = fixture.runtime.create_container(spec).await.unwrap();
    let created = fixture.find(&id).await.unwrap();
    assert_eq!(created.state, State::Created);
    assert_eq!((created.pod, created.name.as_str(), created.attempt), (pod("web"), "app", 2));
    assert_eq!((created.sandbox_id, created.spec_hash.as_str()), (sandbox.id.clone(), "h1"));
    assert_eq!(created.image, fixture.image);
    assert!(created.image_id.starts_with("sha256:"));
    fixture.runtime.start_container(&id).await.unwrap();
    let exit = fixture.exit(&id).await;
    assert_eq!((exit.code, exit.signal, exit.oom_killed), (3, None, false));
    assert!(exit.started.unwrap() <= exit.finished.unwrap());
    let logs = fixture.runtime.logs(&id, LogOptions::default()).await.unwrap();
    assert_eq!(read(logs).await.0, "hello world\n");
    let listing = fixture.runtime.list().await.unwrap();
    assert_eq!(listing.sandboxes, [sandbox], "the list and the answer to the start agree");
    assert_eq!(fixture.runtime.list_pod(&pod("web").uid).await.unwrap(), listing);
    assert_eq!(fixture.runtime.list_pod("another").await.unwrap(), crate::Listing::default());
}

pub async fn new_runtime_handle_sees_existing_containers(fixture: &Fixture) {
    let id = fixture.run(SERVER).await;
    let before = fixture.runtime.list().await.unwrap();
    let other = fixture.node("n1");
    assert_eq!(other.list().await.unwrap(), before);
    other.stop_container(&id, LONG).await.unwrap();
}

pub async fn containers_of_other_nodes_are_invisible(fixture: &Fixture) {
    let id = fixture.run(SERVER).await;
    let sandbox = fixture.find(&id).await.unwrap().sandbox_id;
    let other = fixture.node("n2");
    let listing = other.list().await.unwrap();
    assert!(listing.containers.is_empty() && listing.sandboxes.is_empty());
    for id in [id.as_str(), &sandbox] {
        other.stop_container(id, Duration::ZERO).await.unwrap();
        other.remove_container(id).await.unwrap();
        other.remove_sandbox(id).await.unwrap();
        assert!(not_found(&other.kill(id, "SIGKILL").await.unwrap_err()));
        assert!(not_found(&other.start_container(id).await.unwrap_err()));
        assert!(not_found(&other.logs(id, LogOptions::default()).await.err().unwrap()));
        let exec = ExecSpec { command: vec!["true".into()], ..Default::default() };
        assert!(not_found(&other.exec(id, exec).await.unwrap_err()));
        assert!(not_found(&other.attach(id, AttachSpec::default()).await.unwrap_err()));
    }
    for odd in ["", "../images/x", "a b", "?force=1"] {
        assert!(not_found(&fixture.runtime.kill(odd, "SIGKILL").await.unwrap_err()), "{odd:?}");
    }
    assert!(fixture.find(&id).await.unwrap().state.is_running(), "another node must not touch it");
}

pub async fn repeated_create_returns_a_name_conflict(fixture: &Fixture) {
    let sandbox = fixture.sandbox("web").await;
    match fixture.runtime.run_sandbox(sandbox_spec("web")).await {
        Err(Error::NameConflict { id: Some(id), .. }) => assert_eq!(id, sandbox.id),
        other => panic!("{other:?}"),
    }
    let spec = fixture.spec(&sandbox, SERVER);
    let id = fixture.runtime.create_container(spec.clone()).await.unwrap();
    match fixture.runtime.create_container(spec.clone()).await {
        Err(Error::NameConflict { id: Some(holder), .. }) => assert_eq!(holder, id),
        other => panic!("{other:?}"),
    }
    let mut next = spec;
    next.attempt = 1;
    assert_ne!(fixture.runtime.create_container(next).await.unwrap(), id);
}

pub async fn container_joins_the_pid_namespace_of_another(fixture: &Fixture) {
    let sandbox = fixture.sandbox("web").await;
    let first = fixture.start(fixture.spec(&sandbox, SERVER)).await;
    let mut second = fixture.spec(&sandbox, SERVER);
    second.name = "second".to_owned();
    second.pid = PidNamespace::Container("0123456789abcdef".to_owned());
    assert_fails!(fixture.runtime.create_container(second.clone()).await, Error::NotFound { .. });
    second.pid = PidNamespace::Container(first);
    let id = fixture.start(second).await;
    fixture.printed(&id, "ready").await;
}

pub async fn limits_of_a_running_container_can_be_changed(fixture: &Fixture) {
    let sandbox = fixture.sandbox("web").await;
    let mut spec = fixture.spec(&sandbox, SERVER);
    let limits = |cores: i64, mebibytes: i64| Resources {
        cpu_limit_nanos: Some(cores * 1_000_000_000),
        cpu_shares: Some(cores * 1024),
        memory_limit_bytes: Some(mebibytes << 20),
        ..Default::default()
    };
    spec.resources = limits(1, 32);
    let id = fixture.start(spec).await;
    fixture.printed(&id, "ready").await;
    assert!(!fixture.find(&id).await.unwrap().resources.differ_from(&limits(1, 32)));
    fixture.runtime.resize_container(&id, limits(2, 64)).await.unwrap();
    let memory = Resources { memory_limit_bytes: Some(48 << 20), ..Default::default() };
    fixture.runtime.resize_container(&id, memory).await.unwrap();
    let after = fixture.find(&id).await.unwrap();
    assert!(after.state.is_running() && !after.resources.differ_from(&limits(2, 48)), "{after:?}");
    assert!(not_found(&fixture.runtime.resize_container("0123456789abcdef", limits(1, 32)).await.unwrap_err()));
}

pub async fn missing_image_has_a_distinct_error(fixture: &Fixture) {
    // A registry that is not there, on a port that is this test's.
    let [port] = base::ports::for_process().unwrap();
    let missing = &*format!("127.0.0.1:{port}/barque-test/missing:1");
    let sandbox = fixture.sandbox("web").await;
    let mut spec = fixture.spec(&sandbox, SERVER);
    spec.image = missing.to_owned();
    assert_fails!(fixture.runtime.create_container(spec.clone()).await, Error::ImageMissing { .. });
    assert_eq!(fixture.runtime.image_present(missing).await.unwrap(), None);
    let pull = |reference: &str| {
        let pull = PullSpec { reference: reference.to_owned(), credentials: None };
        fixture.runtime.pull_image(pull, None)
    };
    assert_fails!(pull(missing).await, Error::ImagePull { .. });
    assert_fails!(pull("not an image").await, Error::Invalid { .. });
    spec.image = "../images".to_owned();
    assert_fails!(fixture.runtime.create_container(spec).await, Error::Invalid { .. });
    let image = fixture.runtime.image_present(&fixture.image).await.unwrap().unwrap();
    assert!(image.id.starts_with("sha256:"), "{image:?}");
}

pub async fn container_is_created_from_the_image_id_and_reports_the_name(fixture: &Fixture) {
    let image = fixture.runtime.image_present(&fixture.image).await.unwrap().unwrap();
    let name = format!("{}-moved", fixture.image);
    let sandbox = fixture.sandbox("web").await;
    let mut spec = fixture.spec(&sandbox, SERVER);
    (spec.image, spec.image_id) = (name.clone(), Some(image.id.clone()));
    let id = fixture.runtime.create_container(spec).await.unwrap();
    let container = fixture.find(&id).await.unwrap();
    assert_eq!((container.image, container.image_id), (name, image.id));
}

pub async fn stop_signals_first_and_kills_after_the_grace_period(fixture: &Fixture) {
    let polite = fixture.run(SERVER).await;
    fixture.printed(&polite, "ready").await;
    let before = tokio::time::Instant::now();
    fixture.runtime.stop_container(&polite, Duration::from_secs(600)).await.unwrap();
    assert!(before.elapsed() < TIMEOUT, "it must not wait for the whole grace period");
    assert_eq!(fixture.exit(&polite).await.code, 5);

    let deaf = fixture.run("trap '' TERM; echo ready; sleep 1000").await;
    fixture.printed(&deaf, "ready").await;
    fixture.runtime.stop_container(&deaf, Duration::from_millis(900)).await.unwrap();
    let exit = fixture.exit(&deaf).await;
    assert_eq!((exit.code, exit.signal, exit.oom_killed), (137, Some(9), false));
}

pub async fn kill_delivers_a_valid_signal_only_to_a_running_container(fixture: &Fixture) {
    let id = fixture.run(SERVER).await;
    fixture.printed(&id, "ready").await;
    assert_fails!(fixture.runtime.kill(&id, "SIGNONSENSE").await, Error::Invalid { .. });
    fixture.runtime.kill(&id, "SIGTERM").await.unwrap();
    assert_eq!(fixture.exit(&id).await.code, 5);
    assert_fails!(fixture.runtime.kill(&id, "SIGTERM").await, Error::NotRunning { .. });
}

pub async fn start_failure_is_reported(fixture: &Fixture) {
    let sandbox = fixture.sandbox("web").await;
    let mut spec = fixture.spec(&sandbox, "");
    spec.command = vec!["/nonexistent/program".to_owned()];
    let id = fixture.runtime.create_container(spec).await.unwrap();
    match fixture.runtime.start_container(&id).await {
        Err(Error::StartFailed { reason }) => assert!(reason.contains("/nonexistent/program"), "{reason}"),
        other => panic!("{other:?}"),
    }
    // Also after the agent's restart it is known as failed, not as still to be started.
    let exit = fixture.exit(&id).await;
    assert!(exit.code != 0 && exit.started.is_none() && !exit.message.is_empty(), "{exit:?}");
}

pub async fn oom_kill_is_reported(fixture: &Fixture) {
    let neighbour = fixture.run("trap 'exit 137' TERM; echo ready; sleep 1000 & wait").await;
    fixture.printed(&neighbour, "ready").await;
    let sandbox = fixture.sandbox("web").await;
    let mut spec = fixture.spec(&sandbox, "");
    spec.command = vec!["tail".to_owned(), "/dev/zero".to_owned()];
    spec.resources.memory_limit_bytes = Some(16 << 20);
    let id = fixture.start(spec).await;
    let exit = fixture.exit(&id).await;
    assert_eq!((exit.code, exit.signal, exit.oom_killed), (137, Some(9), true), "{exit:?}");
    if fixture.kind == Kind::Docker {
        // As if the engine had seen the exit first.
        let docker = Docker::new(Scope::new(&fixture.cluster, "n1").unwrap(), None).unwrap();
        assert!(docker.oom_killed(&id, &Exit { oom_killed: false, ..exit }).await, "the engine's events tell");
    }
    fixture.runtime.kill(&neighbour, "SIGTERM").await.unwrap();
    let exit = fixture.exit(&neighbour).await;
    assert_eq!((exit.code, exit.oom_killed), (137, false), "neither the code tells, nor another container's event");
}

pub async fn logs_separate_streams_and_can_be_limited(fixture: &Fixture) {
    let id = fixture.run("echo one; echo two; echo bad >&2; echo three").await;
    fixture.exit(&id).await;
    let logs = async |options| read(fixture.runtime.logs(&id, options).await.unwrap()).await;
    let whole = logs(LogOptions::default()).await;
    assert_eq!(whole, ("one\ntwo\nthree\n".to_owned(), "bad\n".to_owned()));
    let (out, err) = logs(LogOptions { tail: Some(2), ..Default::default() }).await;
    assert_eq!(out.lines().count() + err.lines().count(), 2, "{out:?} {err:?}");
    let future = base::clock::now() + jiff::SignedDuration::from_hours(1);
    assert_eq!(logs(LogOptions { since: Some(future), ..Default::default() }).await, (String::new(), String::new()));
    let cut = LogOptions { tail: Some(1), limit_bytes: Some(3), ..Default::default() };
    let (out, err) = logs(cut).await;
    assert_eq!(out.len() + err.len(), 3, "{out:?} {err:?}");
    let (out, _) = logs(LogOptions { timestamps: true, ..Default::default() }).await;
    for line in out.lines() {
        let (time, _) = line.split_once(' ').unwrap();
        assert!(time.parse::<jiff::Timestamp>().is_ok() && time.len() == 30, "{line:?}");
    }
}

pub async fn a_followed_log_ends_with_its_container(fixture: &Fixture) {
    let id = fixture.run("echo one; sleep 0.3; echo two; exit 1").await;
    let logs = fixture.runtime.logs(&id, LogOptions { follow: true, ..Default::default() }).await.unwrap();
    assert_eq!(read(logs).await.0, "one\ntwo\n");
    assert_eq!(fixture.exit(&id).await.code, 1);
    let endless = fixture.run(SERVER).await;
    let cut = LogOptions { follow: true, limit_bytes: Some(4), ..Default::default() };
    let logs = fixture.runtime.logs(&endless, cut).await.unwrap();
    let pieces = in_time("the cut log's end", logs.map(|piece| piece.unwrap().bytes.len()).collect::<Vec<_>>()).await;
    assert_eq!(pieces.iter().sum::<usize>(), 4);
}

pub async fn exec_runs_in_a_running_container(fixture: &Fixture) {
    let id = fixture.run(SERVER).await;
    let exec = async |script: &str| {
        let command = ["/bin/sh", "-c", script].map(str::to_owned).into();
        let session = fixture.runtime.exec(&id, ExecSpec { command, ..Default::default() }).await.unwrap();
        let output = read(session.output).await;
        (output, in_time("the exit code", session.control.exit_code()).await.unwrap())
    };
    assert_eq!(exec("echo out; echo err >&2; exit 7").await, (("out\n".to_owned(), "err\n".to_owned()), 7));
    assert_eq!(exec("true").await.1, 0);
    let absent = ExecSpec { command: vec!["/nonexistent/program".to_owned()], ..Default::default() };
    let session = fixture.runtime.exec(&id, absent).await.unwrap();
    let _ = read(session.output).await;
    let code = in_time("the exit code", session.control.exit_code()).await.unwrap();
    assert!([126, 127].contains(&code), "{code}");
    assert_fails!(fixture.runtime.exec(&id, ExecSpec::default()).await, Error::Invalid { .. });
    fixture.runtime.stop_container(&id, LONG).await.unwrap();
    let late = ExecSpec { command: vec!["true".to_owned()], ..Default::default() };
    assert_fails!(fixture.runtime.exec(&id, late).await, Error::NotRunning { .. });
}

pub async fn exec_can_be_killed(fixture: &Fixture) {
    let id = fixture.run(SERVER).await;
    let exec = async |command: &[&str]| {
        let command = command.iter().map(|word| (*word).to_owned()).collect();
        fixture.runtime.exec(&id, ExecSpec { command, ..Default::default() }).await.unwrap()
    };
    let hanging = exec(&["/bin/sh", "-c", "sleep 1000; true"]).await;
    assert!(hanging.control.started().await.unwrap());
    assert!(hanging.control.kill().await.unwrap());
    let _ = read(hanging.output).await;
    assert_eq!(in_time("the exit code", hanging.control.exit_code()).await.unwrap(), 137);
    assert!(!hanging.control.kill().await.unwrap(), "it has exited");
    assert!(fixture.find(&id).await.unwrap().state.is_running());
    let absent = exec(&["/nonexistent/program"]).await;
    assert!(!absent.control.started().await.unwrap());
}

pub async fn exec_receives_stdin_and_eof(fixture: &Fixture) {
    let id = fixture.run(SERVER).await;
    let spec = ExecSpec { command: vec!["cat".to_owned()], stdin: true, ..Default::default() };
    let mut session = fixture.runtime.exec(&id, spec).await.unwrap();
    let mut stdin = session.stdin.take().unwrap();
    let text = "0123456789abcdef\n".repeat(20_000);
    let sent = text.clone();
    // Beside the reading: more than fits into any buffer on the way, so that both ends must move.
    let writing = tokio::spawn(async move {
        stdin.write_all(sent.as_bytes()).await.unwrap();
        stdin.shutdown().await.unwrap();
    });
    let (out, _) = read(session.output).await;
    assert!(out == text, "{} of {} bytes came back", out.len(), text.len());
    writing.await.unwrap();
    assert_eq!(in_time("the exit code", session.control.exit_code()).await.unwrap(), 0);
}

pub async fn exec_with_a_terminal_can_be_resized(fixture: &Fixture) {
    let id = fixture.run(SERVER).await;
    let spec = ExecSpec { command: vec!["cat".to_owned()], tty: true, stdin: true };
    let mut session = fixture.runtime.exec(&id, spec).await.unwrap();
    let size = TerminalSize { width: 120, height: 40 };
    // An engine may not have started the command yet when it already answers.
    eventually("the terminal is resized", async || session.control.resize(size).await.ok()).await;
    let mut stdin = session.stdin.take().unwrap();
    stdin.write_all(b"hello\n").await.unwrap();
    let mut seen = String::new();
    while !seen.contains("hello") {
        let output = in_time("the echo", session.output.next()).await.unwrap().unwrap();
        seen.push_str(&String::from_utf8_lossy(&output.bytes));
    }
}

pub async fn attach_connects_to_the_main_process(fixture: &Fixture) {
    let sandbox = fixture.sandbox("web").await;
    let mut spec = fixture.spec(&sandbox, "");
    spec.command = vec!["cat".to_owned()];
    (spec.stdin, spec.stdin_once) = (true, true);
    let id = fixture.start(spec).await;
    let mut session = fixture.runtime.attach(&id, AttachSpec { stdin: true }).await.unwrap();
    let mut stdin = session.stdin.take().unwrap();
    stdin.write_all(b"hello\n").await.unwrap();
    stdin.shutdown().await.unwrap();
    assert_eq!(read(session.output).await.0, "hello\n");
    assert_eq!(in_time("the exit code", session.control.exit_code()).await.unwrap(), 0);
    assert_fails!(fixture.runtime.attach(&id, AttachSpec::default()).await, Error::NotRunning { .. });
}

pub async fn events_report_container_lifecycle(fixture: &Fixture) {
    let mut events = fixture.runtime.events();
    assert_eq!(in_time("the first event", events.next()).await, Some(Event::Resync));
    let sandbox = fixture.sandbox("web").await;
    let id = fixture.start(fixture.spec(&sandbox, "exit 4")).await;
    fixture.exit(&id).await;
    fixture.runtime.remove_container(&id).await.unwrap();
    let mut seen = Vec::new();
    while seen.len() < 4 {
        match in_time("an event", events.next()).await {
            Some(Event::Changed { id, pod: of, container, change }) => {
                assert_eq!(of, pod("web"));
                // An engine may need a second try for the sandbox.
                if id == sandbox.id || container.is_some() {
                    seen.push((id, container, change));
                }
            }
            other => panic!("{other:?}"),
        }
    }
    let app = || Some("app".to_owned());
    let expected = [
        (sandbox.id, None, Change::Started),
        (id.clone(), app(), Change::Started),
        (id.clone(), app(), Change::Exited { code: 4 }),
        (id, app(), Change::Removed),
    ];
    assert_eq!(seen, expected);
}

pub async fn host_port_conflict_is_reported(fixture: &Fixture) {
    let [host_port] = base::ports::for_process().unwrap();
    let with_port = |name: &str, host_port| {
        let host_ip = Some("127.0.0.1".parse().unwrap());
        let port = PortMapping { host_ip, host_port, container_port: 80, protocol: Protocol::Tcp };
        crate::SandboxSpec { ports: vec![port], ..sandbox_spec(name) }
    };
    fixture.runtime.run_sandbox(with_port("first", host_port)).await.unwrap();
    match fixture.runtime.run_sandbox(with_port("second", host_port)).await {
        Err(Error::PortInUse { port, .. }) => assert_eq!(port, Some(host_port)),
        other => panic!("{other:?}"),
    }
    let left = fixture.runtime.list().await.unwrap().sandboxes;
    assert_eq!(left.len(), 1, "a sandbox that cannot start is removed: {left:?}");
    let clash = crate::SandboxSpec { host_network: true, ..with_port("third", host_port) };
    assert_fails!(fixture.runtime.run_sandbox(clash).await, Error::Invalid { .. });
}

pub async fn sandbox_with_an_assigned_address_reports_it_and_maps_no_host_ports(fixture: &Fixture) {
    let [host_port] = base::ports::for_process().unwrap();
    let port = PortMapping { host_ip: None, host_port, container_port: 80, protocol: Protocol::Tcp };
    let chosen = |name| crate::SandboxSpec { address: Some(CHOSEN), ports: vec![port.clone()], ..sandbox_spec(name) };
    let sandbox = fixture.runtime.run_sandbox(chosen("first")).await.unwrap();
    assert_eq!(sandbox.address, Some(CHOSEN.into()));
    assert_eq!(sandbox.namespace.is_some(), fixture.kind == Kind::Docker);
    assert_eq!(fixture.node("n1").list().await.unwrap().sandboxes, std::slice::from_ref(&sandbox));
    fixture.runtime.stop_sandbox(&sandbox.id, LONG).await.unwrap();
    let stopped = fixture.runtime.list().await.unwrap().sandboxes.remove(0);
    assert_eq!((stopped.address, stopped.namespace), (None, None));
    // The ports are not mapped: no other pod is in their way.
    for name in ["second", "third"] {
        fixture.runtime.run_sandbox(chosen(name)).await.unwrap();
    }
    let on_host = crate::SandboxSpec { host_network: true, ports: Vec::new(), ..chosen("fourth") };
    assert_fails!(fixture.runtime.run_sandbox(on_host).await, Error::Invalid { .. });
}

pub async fn a_port_of_a_pod_can_be_dialed(fixture: &Fixture) {
    let script = match fixture.kind {
        Kind::Docker => "echo web > /tmp/index.html; exec httpd -f -p 80 -h /tmp",
        Kind::Sim => "exec listen 80",
    };
    let sandbox = fixture.sandbox("web").await;
    let id = fixture.start(fixture.spec(&sandbox, script)).await;
    let mut connection = eventually("the port is open", async || fixture.runtime.dial(&sandbox, 80).await.ok()).await;
    connection.write_all(b"GET /index.html HTTP/1.0\r\n\r\n").await.unwrap();
    connection.shutdown().await.unwrap();
    let mut answer = String::new();
    in_time("an answer and its end", connection.read_to_string(&mut answer)).await.unwrap();
    assert!(answer.contains("HTTP/1."), "{answer}");
    match fixture.runtime.dial(&sandbox, 81).await {
        Err(error @ Error::PortClosed { .. }) => {
            let address = sandbox.address.unwrap();
            let text = error.to_string();
            assert!(text.starts_with(&format!("dial tcp {address}:81: connect: connection refused")), "{text}");
        }
        Err(other) => panic!("{other:?}"),
        Ok(_) => panic!("nothing listens there"),
    }
    // A connection that is open ends with its container.
    let mut connection = fixture.runtime.dial(&sandbox, 80).await.unwrap();
    fixture.runtime.stop_container(&id, Duration::ZERO).await.unwrap();
    let mut rest = Vec::new();
    // By an end or by a reset, as the program was killed.
    let _ = in_time("the end of the connection", connection.read_to_end(&mut rest)).await;
    assert!(fixture.runtime.dial(&sandbox, 80).await.is_err());
}

pub async fn stop_and_remove_are_idempotent(fixture: &Fixture) {
    let sandbox = fixture.sandbox("web").await;
    let id = fixture.start(fixture.spec(&sandbox, SERVER)).await;
    for _ in 0..2 {
        fixture.runtime.stop_container(&id, LONG).await.unwrap();
        fixture.runtime.stop_sandbox(&sandbox.id, LONG).await.unwrap();
    }
    let listing = fixture.runtime.list().await.unwrap();
    assert_eq!(listing.sandboxes[0].state.exit().map(|exit| exit.code), Some(0), "the sandbox ends by itself");
    assert_eq!(listing.sandboxes[0].address, None);
    for _ in 0..2 {
        fixture.runtime.remove_container(&id).await.unwrap();
        fixture.runtime.remove_sandbox(&sandbox.id).await.unwrap();
        fixture.runtime.stop_container(&id, LONG).await.unwrap();
        fixture.runtime.stop_sandbox(&sandbox.id, LONG).await.unwrap();
    }
    let listing = fixture.runtime.list().await.unwrap();
    assert!(listing.containers.is_empty() && listing.sandboxes.is_empty(), "{listing:?}");
    // Running ones are removed as well.
    let sandbox = fixture.sandbox("web").await;
    let id = fixture.start(fixture.spec(&sandbox, SERVER)).await;
    fixture.runtime.remove_container(&id).await.unwrap();
    fixture.runtime.remove_sandbox(&sandbox.id).await.unwrap();
    assert_eq!(fixture.runtime.list().await.unwrap(), crate::Listing::default());
}

pub async fn cluster_removal_covers_all_nodes_of_only_that_cluster(fixture: &Fixture) {
    fixture.run(SERVER).await;
    fixture.node("n2").run_sandbox(sandbox_spec("other")).await.unwrap();
    let remove_cluster =
        async |cluster: &str| crate::remove_cluster(fixture.backend(), None, &fixture.sim_folder, cluster).await;
    assert_eq!(remove_cluster("test-nobody").await.unwrap(), crate::Removed::default());
    assert_eq!(remove_cluster(&fixture.cluster).await.unwrap().containers, 3);
    for node in ["n1", "n2"] {
        assert_eq!(fixture.node(node).list().await.unwrap(), crate::Listing::default());
    }
    assert_eq!(
        remove_cluster(&fixture.cluster).await.unwrap(),
        crate::Removed::default(),
        "repeating it changes nothing"
    );
    assert_fails!(remove_cluster("../up").await, Error::Invalid { .. });
}

pub async fn sandbox_gets_the_requested_handler_or_is_refused(fixture: &Fixture) {
    let spec = |handler: &str| crate::SandboxSpec { handler: Some(handler.to_owned()), ..sandbox_spec(handler) };
    assert!(fixture.runtime.info().await.unwrap().handlers.contains(&"runc".to_owned()));
    assert_fails!(fixture.runtime.run_sandbox(spec("absent")).await, Error::Invalid { .. });
    let requested = fixture.runtime.run_sandbox(spec("runc")).await.unwrap().handler;
    assert!(requested.is_requested && requested.name == "runc", "{requested:?}");
    let default = fixture.sandbox("web").await.handler;
    assert!(!default.is_requested && !default.name.is_empty(), "{default:?}");
}
