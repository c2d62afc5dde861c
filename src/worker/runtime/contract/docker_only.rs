//! Contract tests for engines that really run programs.

use super::fixture::{CHOSEN, Fixture, eventually, in_time, read, sandbox_spec};
use crate::{
    AttachSpec, ContainerSpec, ExecSpec, LogOptions, Mount, MountSource, PidNamespace, PortMapping, Propagation,
    Protocol, Resources, SandboxSpec,
};
use futures::StreamExt;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Serves a page with its host name on port 80.
const WEB: &str = "hostname > /tmp/index.html; exec httpd -f -p 80 -h /tmp";

async fn output(fixture: &Fixture, id: &str, script: &str) -> (String, i32) {
    let command = ["/bin/sh", "-c", script].map(str::to_owned).into();
    let session = fixture.runtime.exec(id, ExecSpec { command, ..Default::default() }).await.unwrap();
    let (out, err) = read(session.output).await;
    (out + &err, in_time("the exit code", session.control.exit_code()).await.unwrap())
}

pub async fn pods_of_two_nodes_reach_each_other(fixture: &Fixture) {
    let sandbox = fixture.sandbox("server").await;
    fixture.start(fixture.spec(&sandbox, WEB)).await;
    let other = fixture.node("n2");
    let client = other.run_sandbox(sandbox_spec("client")).await.unwrap();
    let address = sandbox.address.unwrap();
    let script = format!("until wget -q -O - http://{address}/; do sleep 0.1; done");
    let id = other.create_container(fixture.spec(&client, &script)).await.unwrap();
    other.start_container(&id).await.unwrap();
    let logs = other.logs(&id, LogOptions { follow: true, ..Default::default() }).await.unwrap();
    let (out, _) = read(logs).await;
    assert!(out.contains("server\n"), "{out}");
    let range = fixture.runtime.info().await.unwrap().address_range.unwrap();
    let prefix: Vec<&str> = range.split('.').take(2).collect();
    assert!(address.to_string().starts_with(&prefix.join(".")), "{address} is not in {range}");
}

pub async fn containers_of_a_pod_share_localhost_hostname_and_hosts(fixture: &Fixture) {
    let sandbox = fixture.sandbox("web").await;
    fixture.start(fixture.spec(&sandbox, WEB)).await;
    let mut second = fixture.spec(&sandbox, "sleep 1000");
    second.name = "second".to_owned();
    let id = fixture.start(second).await;
    let page = eventually("the other container serves on localhost", async || {
        let (text, code) = output(fixture, &id, "wget -q -O - http://127.0.0.1/").await;
        (code == 0).then_some(text)
    });
    assert_eq!(page.await, "web\n");
    let (hosts, _) = output(fixture, &id, "cat /etc/hosts; hostname").await;
    assert!(hosts.contains("\tweb\n"), "{hosts}");
    assert!(hosts.ends_with("web\n"), "{hosts}");
}

pub async fn containers_of_a_pod_share_their_ipc(fixture: &Fixture) {
    let (sandbox, stranger) = (fixture.sandbox("web").await, fixture.sandbox("stranger").await);
    let first = fixture.start(fixture.spec(&sandbox, "sleep 1000")).await;
    let mut second = fixture.spec(&sandbox, "sleep 1000");
    second.name = "second".to_owned();
    let second = fixture.start(second).await;
    let other = fixture.start(fixture.spec(&stranger, "sleep 1000")).await;
    let done = async |id: &str, script: &str| {
        let (text, code) = output(fixture, id, script).await;
        assert_eq!(code, 0, "{script}: {text}");
        text
    };
    done(&first, "echo ahoy > /dev/shm/word").await;
    assert_eq!(done(&second, "cat /dev/shm/word").await, "ahoy\n");
    assert_eq!(done(&other, "ls -A /dev/shm").await, "", "another pod's memory is its own");
    // Semaphores and queues are the kernel's, known by the namespace.
    let namespace = async |id: &str| {
        let line = done(id, "ls -l /proc/self/ns/ipc").await;
        line.trim().rsplit(' ').next().map(str::to_owned).unwrap()
    };
    let own = namespace(&first).await;
    assert!(own.starts_with("ipc:["), "{own}");
    assert_eq!(namespace(&second).await, own);
    assert_ne!(namespace(&other).await, own);
}

/// What the kernel was told about a container, as the container sees it: cgroups of version 2 or 1.
async fn limit(fixture: &Fixture, id: &str, new: &str, old: &[&str]) -> String {
    let read = async |file: &str| output(fixture, id, &format!("cat /sys/fs/cgroup/{file}")).await;
    if let (text, 0) = read(new).await {
        return text.trim().to_owned();
    }
    let mut parts = Vec::new();
    for file in old {
        let (text, code) = read(file).await;
        assert_eq!(code, 0, "neither {new} nor {file}: {text}");
        parts.push(text.trim().to_owned());
    }
    parts.join(" ")
}

pub async fn the_sandbox_reaps_orphans_and_stops_at_once(fixture: &Fixture) {
    let sandbox = fixture.sandbox("web").await;
    // The subshell ends at once and leaves its child to process 1, which is the sandbox.
    let mut spec = fixture.spec(&sandbox, "(sleep 0.2 & ); echo ready; exec sleep 1000");
    spec.pid = PidNamespace::Sandbox;
    let id = fixture.start(spec).await;
    fixture.printed(&id, "ready").await;
    let processes = || async { output(fixture, &id, "ps -o pid,stat,args").await.0 };
    let first = processes().await;
    assert!(first.contains("/sandbox"), "the sandbox is process 1: {first}");
    eventually("the orphan is gone", async || {
        let now = processes().await;
        (!now.contains("sleep 0.2") && !now.contains('Z')).then_some(())
    })
    .await;
    fixture.runtime.remove_container(&id).await.unwrap();
    let before = tokio::time::Instant::now();
    fixture.runtime.stop_sandbox(&sandbox.id, Duration::from_secs(600)).await.unwrap();
    assert!(before.elapsed() < Duration::from_secs(60), "{:?}", before.elapsed());
    let listing = fixture.runtime.list().await.unwrap();
    assert_eq!(listing.sandboxes[0].state.exit().map(|exit| exit.code), Some(0));
}

pub async fn a_killed_exec_leaves_no_children(fixture: &Fixture) {
    let id = fixture.run("exec sleep 1000").await;
    let command = ["/bin/sh", "-c", "sleep 777 & echo forked; wait"].map(str::to_owned).into();
    let mut session = fixture.runtime.exec(&id, ExecSpec { command, ..Default::default() }).await.unwrap();
    in_time("its output", session.output.next()).await.unwrap().unwrap();
    assert!(session.control.started().await.unwrap() && session.control.kill().await.unwrap());
    eventually("the child is gone", async || {
        let (processes, code) = output(fixture, &id, "ps -o args").await;
        (code == 0 && !processes.contains("sleep 777")).then_some(())
    })
    .await;
}

pub async fn mounts_and_limits_are_applied(fixture: &Fixture) {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("fact"), "42\n").unwrap();
    let host = |container_path: &str, read_only| Mount {
        container_path: container_path.to_owned(),
        read_only,
        recursive_read_only: false,
        source: MountSource::Host { path: folder.path().to_owned(), propagation: Propagation::Private },
    };
    let tmpfs = MountSource::Tmpfs { size_bytes: Some(1 << 20), mode: 0o1777 };
    let sandbox = fixture.sandbox("web").await;
    let mut spec = fixture.spec(&sandbox, "sleep 1000");
    spec.mounts = vec![
        host("/ro", true),
        host("/rw", false),
        Mount { container_path: "/cache".to_owned(), read_only: false, recursive_read_only: false, source: tmpfs },
    ];
    spec.security.user = Some("1000:1001".to_owned());
    spec.security.groups = vec!["1002".to_owned()];
    spec.security.read_only_root = true;
    spec.security.cap_drop = vec!["ALL".to_owned()];
    spec.security.no_new_privileges = true;
    spec.resources.cpu_limit_nanos = Some(500_000_000);
    spec.resources.cpu_shares = Some(512);
    spec.resources.pids_limit = Some(64);
    spec.resources.memory_limit_bytes = Some(32 << 20);
    spec.working_dir = Some("/ro".to_owned());
    let id = fixture.start(spec).await;
    let code = async |script: &str| output(fixture, &id, script).await.1;
    assert_eq!(output(fixture, &id, "cat fact; id -u; id -G").await.0, "42\n1000\n1001 1002\n");
    assert_ne!(code("echo x > /ro/fact").await, 0);
    assert_ne!(code("echo x > /new").await, 0, "the root is read-only");
    assert_eq!(code("echo x > /cache/x").await, 0);
    assert_eq!(output(fixture, &id, "cat /rw/fact").await.0, "42\n");
    let (caps, _) = output(fixture, &id, "grep -E '^(CapEff|NoNewPrivs)' /proc/self/status").await;
    assert!(caps.contains("CapEff:\t0000000000000000") && caps.contains("NoNewPrivs:\t1"), "{caps}");
    let cpu = limit(fixture, &id, "cpu.max", &["cpu/cpu.cfs_quota_us", "cpu/cpu.cfs_period_us"]).await;
    assert_eq!(cpu, "50000 100000", "half a processor");
    assert_eq!(limit(fixture, &id, "pids.max", &["pids/pids.max"]).await, "64");
    let memory = limit(fixture, &id, "memory.max", &["memory/memory.limit_in_bytes"]).await;
    assert_eq!(memory, (32 << 20).to_string());
    let more =
        Resources { cpu_limit_nanos: Some(750_000_000), memory_limit_bytes: Some(64 << 20), ..Default::default() };
    fixture.runtime.resize_container(&id, more).await.unwrap();
    let cpu = limit(fixture, &id, "cpu.max", &["cpu/cpu.cfs_quota_us", "cpu/cpu.cfs_period_us"]).await;
    assert_eq!(cpu, "75000 100000", "without a restart");
    assert_eq!(limit(fixture, &id, "memory.max", &["memory/memory.limit_in_bytes"]).await, (64 << 20).to_string());
    let mut absent = fixture.spec(&sandbox, "true");
    absent.attempt = 1;
    absent.mounts = vec![Mount {
        source: MountSource::Host { path: folder.path().join("absent"), propagation: Propagation::Private },
        ..host("/x", false)
    }];
    // An engine refuses it at creation or at the start, and never makes the folder.
    let outcome = match fixture.runtime.create_container(absent).await {
        Ok(id) => fixture.runtime.start_container(&id).await,
        Err(error) => Err(error),
    };
    let error = outcome.unwrap_err();
    assert!(error.to_string().contains("absent"), "{error}");
    assert!(!folder.path().join("absent").exists());
}

/// Runs the `docker` command, for what an administrator or the engine itself does.
async fn docker(arguments: &[&str]) -> String {
    let output = tokio::process::Command::new("docker").args(arguments).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

pub async fn a_low_default_for_open_files_is_raised_to_the_hard_limit(fixture: &Fixture) {
    testkit::require!(testkit::precondition::is_root(), "root");
    let sandbox = fixture.sandbox("web").await;
    // As if it had inherited these limits from the engine. Its own user may lower them without CAP_SYS_RESOURCE.
    let pid = docker(&["inspect", "--format={{.State.Pid}}", &sandbox.id]).await;
    let mut prlimit = tokio::process::Command::new("prlimit");
    prlimit.uid(65535).gid(65535).args(["--pid", &pid, "--nofile=1024:4096"]);
    assert!(prlimit.status().await.unwrap().success());
    let id = fixture.start(fixture.spec(&sandbox, "sleep 1000")).await;
    let (limits, _) = output(fixture, &id, "grep 'open files' /proc/1/limits").await;
    assert_eq!(limits.split_whitespace().collect::<Vec<_>>(), ["Max", "open", "files", "4096", "4096", "files"]);
}

pub async fn the_engine_honors_the_stop_timeout(fixture: &Fixture) {
    let spec = SandboxSpec { shutdown_delay_seconds: Some(600), ..sandbox_spec("web") };
    let sandbox = fixture.runtime.run_sandbox(spec).await.unwrap();
    let mut spec = fixture.spec(&sandbox, "trap 'exit 7' TERM; echo ready; sleep 1000 & wait");
    (spec.pid, spec.stop_timeout_seconds) = (PidNamespace::Sandbox, Some(600));
    let id = fixture.start(spec).await;
    fixture.printed(&id, "ready").await;
    assert_eq!(docker(&["inspect", "--format={{.Config.StopTimeout}}", &sandbox.id, &id]).await, "600\n600");
    // An engine that shuts down sends each container its stop signal, in any order.
    let signal = docker(&["inspect", "--format={{.Config.StopSignal}}", &sandbox.id]).await;
    fixture.runtime.kill(&sandbox.id, &signal).await.unwrap();
    docker(&["stop", &id]).await;
    assert_eq!(fixture.exit(&id).await.code, 7, "the sandbox outlives the container");
    in_time("the stop of the sandbox", fixture.runtime.stop_sandbox(&sandbox.id, Duration::ZERO)).await.unwrap();
}

pub async fn host_network_sandbox_shares_the_host_namespace_and_has_no_pod_ip(fixture: &Fixture) {
    let spec = SandboxSpec { host_network: true, ..sandbox_spec("web") };
    let sandbox = fixture.runtime.run_sandbox(spec).await.unwrap();
    assert_eq!((sandbox.address, sandbox.host_network), (None, true));
    let id = fixture.start(fixture.spec(&sandbox, "sleep 1000")).await;
    // The machine's own network namespace, which is this test's as well: each has a number of its own.
    let machine = std::fs::read_link("/proc/self/ns/net").unwrap();
    let (namespace, _) = output(fixture, &id, "readlink /proc/self/ns/net").await;
    assert_eq!(namespace.trim(), machine.to_str().unwrap());
    let listed = fixture.runtime.list().await.unwrap().sandboxes;
    assert_eq!(listed, [sandbox]);
}

pub async fn nodes_that_start_together_agree_on_one_network(fixture: &Fixture) {
    // What can go wrong here depends on the engine's timing alone, so that once proves little.
    for round in 0..8 {
        let nodes: Vec<_> = (0..4).map(|n| fixture.node(&format!("n{n}"))).collect();
        let starting = nodes.iter().map(|node| node.run_sandbox(sandbox_spec("web")));
        for (n, outcome) in futures::future::join_all(starting).await.into_iter().enumerate() {
            outcome.unwrap_or_else(|error| panic!("round {round}: the pod of node {n} does not start: {error}"));
        }
        let ranges = futures::future::join_all(nodes.iter().map(|node| node.ensure_network())).await;
        let ranges: Vec<String> = ranges.into_iter().map(Result::unwrap).collect();
        assert!(ranges.iter().all(|range| *range == ranges[0]), "{ranges:?}");
        let removed =
            crate::remove_cluster(fixture.backend(), None, &fixture.sim_folder, &fixture.cluster).await.unwrap();
        assert_eq!((removed.containers, removed.networks), (4, 1), "round {round}");
    }
}

pub async fn host_port_reaches_the_pod(fixture: &Fixture) {
    let [host_port] = base::ports::for_process().unwrap();
    let host_ip = Some("127.0.0.1".parse().unwrap());
    let port = PortMapping { host_ip, host_port, container_port: 80, protocol: Protocol::Tcp };
    let sandbox = fixture.runtime.run_sandbox(SandboxSpec { ports: vec![port], ..sandbox_spec("web") }).await.unwrap();
    fixture.start(fixture.spec(&sandbox, WEB)).await;
    let page = eventually("the mapped port answers", async || {
        let mut stream = tokio::net::TcpStream::connect(("127.0.0.1", host_port)).await.ok()?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await.ok()?;
        let mut page = String::new();
        stream.read_to_string(&mut page).await.ok()?;
        page.contains("200 OK").then_some(page)
    });
    assert!(page.await.ends_with("web\n"));
}

/// What looks like the head of a frame that promises two gigabytes, as any binary may begin.
const BINARY: &str = "\u{1}\0\0\0\u{7f}\u{7f}\u{7f}\u{7f}\r\n";

pub async fn tty_passes_binary_output_without_delay(fixture: &Fixture) {
    let print = format!(r"printf '{}'", r"\001\000\000\000\177\177\177\177\n");
    let sandbox = fixture.sandbox("web").await;
    // Once somebody listens, and then the program goes on.
    let mut spec = fixture.spec(&sandbox, &format!("{print}; read go; {print}; sleep 1000"));
    (spec.tty, spec.stdin) = (true, true);
    let id = fixture.start(spec).await;
    let shown = async |session: &mut crate::OutputStream, wanted: &str| {
        let mut seen = Vec::new();
        while seen.len() < wanted.len() {
            seen.extend(in_time("output", session.next()).await.unwrap().unwrap().bytes);
        }
        assert_eq!(String::from_utf8(seen).unwrap(), wanted);
    };
    let mut logs = fixture.runtime.logs(&id, LogOptions { follow: true, ..Default::default() }).await.unwrap();
    shown(&mut logs, BINARY).await;
    let mut attached = fixture.runtime.attach(&id, AttachSpec { stdin: true }).await.unwrap();
    let mut stdin = attached.stdin.take().unwrap();
    stdin.write_all(b"\n").await.unwrap();
    // The terminal shows what is typed.
    shown(&mut attached.output, &format!("\r\n{BINARY}")).await;
    let command = ["/bin/sh", "-c", &format!("{print}; sleep 1000")].map(str::to_owned).into();
    let mut session = fixture.runtime.exec(&id, ExecSpec { command, tty: true, stdin: true }).await.unwrap();
    shown(&mut session.output, BINARY).await;
    let absent =
        fixture.runtime.exec(&id, ExecSpec { command: vec!["/none".into()], tty: true, stdin: false }).await.unwrap();
    let _ = read(absent.output).await;
    let code = in_time("the exit code", absent.control.exit_code()).await.unwrap();
    assert!([126, 127].contains(&code), "{code}");
}

pub async fn long_log_line_has_one_timestamp(fixture: &Fixture) {
    for tty in [false, true] {
        let sandbox = fixture.sandbox(if tty { "tty" } else { "plain" }).await;
        let line = "a=0123456789abcdef; for i in 1 2 3 4 5 6 7 8 9 10 11 12; do a=$a$a; done; echo $a; echo end";
        let mut spec = fixture.spec(&sandbox, line);
        spec.tty = tty;
        let id = fixture.start(spec).await;
        fixture.exit(&id).await;
        let logs = fixture.runtime.logs(&id, LogOptions { timestamps: true, ..Default::default() }).await.unwrap();
        let (out, _) = read(logs).await;
        let lines: Vec<(&str, &str)> = out.lines().map(|line| line.split_once(' ').unwrap()).collect();
        assert!(lines.iter().all(|(time, _)| time.parse::<jiff::Timestamp>().is_ok()), "{tty}");
        let lengths: Vec<usize> = lines.iter().map(|(_, text)| text.trim_end().len()).collect();
        assert_eq!(lengths, [16 << 12, 3], "{tty}");
    }
}

pub async fn followed_log_includes_a_last_line_that_lacks_a_newline(fixture: &Fixture) {
    // 40 KiB, so that it is several messages. The engine loses the last one in most runs.
    let last = "0123456789".repeat(1 << 12);
    let sandbox = fixture.sandbox("web").await;
    for (attempt, tail) in (0..).zip([None, Some(1), None, Some(1)]) {
        let script = format!("echo old; echo one; read go; echo bad >&2; printf {last}");
        let id = fixture.start(ContainerSpec { attempt, stdin: true, ..fixture.spec(&sandbox, &script) }).await;
        fixture.printed(&id, "one").await;
        let mut logs =
            fixture.runtime.logs(&id, LogOptions { follow: true, tail, ..Default::default() }).await.unwrap();
        let first = in_time("the first line", logs.next()).await.unwrap().unwrap();
        let mut session = fixture.runtime.attach(&id, AttachSpec { stdin: true }).await.unwrap();
        session.stdin.as_mut().unwrap().write_all(b"\n").await.unwrap();
        let (out, err) = read(logs).await;
        let out = format!("{}{out}", String::from_utf8_lossy(&first.bytes));
        let expected = format!("{}one\n{last}", if tail.is_none() { "old\n" } else { "" });
        assert!(out == expected && err == "bad\n", "{tail:?}: {} of {} bytes, and {err:?}", out.len(), expected.len());
    }
}

pub async fn very_large_and_very_small_cpu_limits_are_accepted(fixture: &Fixture) {
    let sandbox = fixture.sandbox("web").await;
    let cores = |nanos| Resources { cpu_limit_nanos: Some(nanos), ..Default::default() };
    let mut spec = fixture.spec(&sandbox, "sleep 1000");
    // A thousand processors, and a thousandth of one.
    let (many, few) = (cores(1_000_000_000_000), cores(1_000_000));
    spec.resources = many.clone();
    let id = fixture.start(spec).await;
    let quota = async || limit(fixture, &id, "cpu.max", &["cpu/cpu.cfs_quota_us", "cpu/cpu.cfs_period_us"]).await;
    assert_eq!(quota().await, "100000000 100000");
    fixture.runtime.resize_container(&id, cores(2_000_000_000_000)).await.unwrap();
    assert_eq!(quota().await, "200000000 100000");
    fixture.runtime.resize_container(&id, few.clone()).await.unwrap();
    let after = fixture.find(&id).await.unwrap();
    assert!(!after.resources.differ_from(&few) && after.resources.differ_from(&many), "{after:?}");
}

pub async fn pod_mtu_matches_the_host(fixture: &Fixture) {
    // Without a default route, the engine's default.
    let mtu = crate::docker::link_mtu().unwrap_or(1500);
    let id = fixture.run("sleep 1000").await;
    assert_eq!(output(fixture, &id, "cat /sys/class/net/eth0/mtu").await.0, format!("{mtu}\n"));
}

pub async fn a_port_forward_reaches_the_pods_own_loopback_address(fixture: &Fixture) {
    testkit::require!(testkit::precondition::is_root(), "root");
    let script = "hostname > /tmp/index.html; exec httpd -f -p 127.0.0.1:80 -h /tmp";
    for (name, address) in [("web", None), ("unlinked", Some(CHOSEN))] {
        let spec = SandboxSpec { address, ..sandbox_spec(name) };
        let sandbox = fixture.runtime.run_sandbox(spec).await.unwrap();
        fixture.start(fixture.spec(&sandbox, script)).await;
        let page = eventually("the port is open", async || {
            let mut stream = fixture.runtime.dial(&sandbox, 80).await.ok()?;
            stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await.ok()?;
            let mut page = String::new();
            stream.read_to_string(&mut page).await.ok()?;
            Some(page)
        });
        assert!(page.await.ends_with(&format!("{name}\n")));
        let node = "127.0.0.1".parse().unwrap();
        assert!(fixture.runtime.probe(&sandbox, node, 80).await.is_err(), "a probe is no program of the pod");
    }
}

pub async fn restarted_sandbox_keeps_its_address_in_a_new_network_namespace(fixture: &Fixture) {
    let spec = SandboxSpec { address: Some(CHOSEN), ..sandbox_spec("web") };
    let sandbox = fixture.runtime.run_sandbox(spec).await.unwrap();
    let id = fixture.start(fixture.spec(&sandbox, "sleep 1000")).await;
    assert_eq!(output(fixture, &id, "test -e /sys/class/net/eth0").await.1, 1, "the engine gives it no link");
    assert_eq!(output(fixture, &id, "test \"$(hostname)\" = \"$(cat /etc/hostname)\"").await.1, 0);
    if nix::unistd::geteuid().is_root() {
        let inode = nix::sys::stat::stat(sandbox.namespace.as_ref().unwrap()).unwrap().st_ino;
        assert_eq!(
            output(fixture, &id, &format!("busybox readlink /proc/self/ns/net | busybox grep -w {inode}")).await.1,
            0
        );
    }
    fixture.runtime.stop_sandbox(&sandbox.id, Duration::from_secs(30)).await.unwrap();
    fixture.runtime.start_container(&sandbox.id).await.unwrap();
    let again = fixture.runtime.list().await.unwrap().sandboxes.remove(0);
    assert!(again.namespace.is_some() && again.namespace != sandbox.namespace, "{again:?}");
    assert_eq!(again.address, sandbox.address);
    let crate::State::Running { started } = again.state else { panic!("{again:?}") };
    assert!(fixture.find(&id).await.unwrap().created < started, "the container is in the former namespace");
}

pub async fn memory_limit_below_the_usage_is_refused_with_and_without_engine_stats(fixture: &Fixture) {
    for (name, needs_engine_stats) in [("quick", false), ("measured", true)] {
        let spec = SandboxSpec { address: Some(CHOSEN), needs_engine_stats, ..sandbox_spec(name) };
        let sandbox = fixture.runtime.run_sandbox(spec).await.unwrap();
        let limit = |mib: i64| Resources { memory_limit_bytes: Some(mib << 20), ..Resources::default() };
        let id = fixture.start(ContainerSpec { resources: limit(100), ..fixture.spec(&sandbox, "sleep 1000") }).await;
        assert_eq!(output(fixture, &id, "busybox dd if=/dev/zero of=/dev/shm/data bs=1M count=20").await.1, 0);
        let refusal = fixture.runtime.resize_container(&id, limit(10)).await.unwrap_err();
        assert!(refusal.to_string().contains("below current usage"), "{name}: {refusal}");
        fixture.runtime.resize_container(&id, limit(50)).await.unwrap();
        if needs_engine_stats {
            let mut stats = std::process::Command::new("docker");
            let shown = stats.args(["stats", "--no-stream", "--format", "{{.MemUsage}}", &id]).output().unwrap();
            assert!(shown.stdout.ends_with(b"/ 50MiB\n"), "{shown:?}");
        }
    }
}

/// A folder whose mounts are shared, as all are under systemd.
struct SharedMount(tempfile::TempDir);

impl Drop for SharedMount {
    fn drop(&mut self) {
        let _ = std::process::Command::new("umount").arg("--lazy").arg(self.0.path()).status();
    }
}

pub async fn bidirectional_mount_propagates_to_the_host(fixture: &Fixture) {
    let folder = SharedMount(tempfile::tempdir().unwrap());
    let mut mount = std::process::Command::new("mount");
    assert!(mount.args(["-t", "tmpfs", "--make-shared", "shared"]).arg(folder.0.path()).status().unwrap().success());
    let sandbox = fixture.sandbox("driver").await;
    let mut spec = fixture.spec(&sandbox, "sleep 1000");
    let source = MountSource::Host { path: folder.0.path().to_owned(), propagation: Propagation::Bidirectional };
    spec.mounts =
        vec![Mount { container_path: "/kubelet".to_owned(), read_only: false, recursive_read_only: false, source }];
    spec.security.cap_add = vec!["SYS_ADMIN".to_owned()];
    spec.security.apparmor = Some("unconfined".to_owned());
    let id = fixture.start(spec).await;
    let script = "mkdir /kubelet/v && busybox mount -t tmpfs v /kubelet/v && echo row > /kubelet/v/row";
    assert_eq!(output(fixture, &id, script).await, (String::new(), 0));
    assert_eq!(std::fs::read_to_string(folder.0.path().join("v/row")).unwrap(), "row\n");
}
