//! kubectl commands that reach into containers: files, ports, terminals, debugging, logs.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use harness::{Cluster, Error, IMAGE};
use serde_json::json;
use testkit::require;

use super::{PATIENCE, apply, cluster, ok, pod, text, until, until_phase, wait};

/// Runs kubectl on a terminal of 33 lines and 101 columns on which this is typed; gives its exit code and what was shown.
fn on_a_terminal(cluster: &Cluster, arguments: &[&str], typed: &str) -> (Option<i32>, String) {
    let line = format!("stty rows 33 cols 101; exec {:?}", cluster.kubectl_command(arguments));
    let mut terminal = Command::new("timeout")
        .args(["--foreground", "60", "script", "--quiet", "--return", "--command", &line, "/dev/null"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("script, of util-linux");
    let mut typing = terminal.stdin.take().expect("piped");
    typing.write_all(typed.as_bytes()).expect("it reads");
    let ended = terminal.wait_with_output().expect("it ends");
    // Not earlier: the end of what is typed would hang up.
    drop(typing);
    (ended.status.code(), text(&ended.stdout))
}

/// Files go there and back, and connections to a port, by way of this context, by WebSocket or by SPDY.
fn files_and_connections_pass(cluster: &Cluster, context: &str, websockets: &str) {
    let way = format!("{context}, websockets {websockets}");
    let folder = tempfile::tempdir().expect("a folder");
    let sent: Vec<u8> = (0..300_000_u32).flat_map(u32::to_le_bytes).collect();
    std::fs::write(folder.path().join("sent"), &sent).expect("a file");
    let kubectl = |arguments: &[&str]| {
        let mut command = cluster.kubectl_command(&[&["--context", context][..], arguments].concat());
        command.current_dir(folder.path());
        command.env("KUBECTL_REMOTE_COMMAND_WEBSOCKETS", websockets);
        command.env("KUBECTL_PORT_FORWARD_WEBSOCKETS", websockets);
        command
    };
    for arguments in [["cp", "sent", "served:/tmp/kept"], ["cp", "served:/tmp/kept", "back"]] {
        let output = kubectl(&arguments).output().expect("kubectl starts");
        assert!(output.status.success(), "{arguments:?}, {way}: {}", text(&output.stderr));
    }
    assert!(std::fs::read(folder.path().join("back")).expect("a file") == sent, "{way}");

    let mut forwarding = kubectl(&["port-forward", "--address", "127.0.0.1", "pod/served", ":8080"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("kubectl starts");
    let mut lines = BufReader::new(forwarding.stdout.take().expect("piped")).lines();
    let line = lines.next().expect("a line").expect("text");
    let address = line.strip_prefix("Forwarding from ").and_then(|rest| rest.split(' ').next()).expect("an address");
    for _ in 0..3 {
        let mut stream = TcpStream::connect(address).expect("a connection");
        stream.set_read_timeout(Some(PATIENCE)).expect("a deadline");
        stream.write_all(b"GET /page HTTP/1.0\r\n\r\n").expect("it reads");
        let mut page = String::new();
        stream.read_to_string(&mut page).expect("an answer");
        assert!(page.ends_with("served\n"), "{way}: {page}");
    }
    forwarding.kill().expect("it runs");
    forwarding.wait().expect("it ends");
}

#[test]
fn cp_port_forward_and_tty_attach_work() {
    require!(let Some(mut cluster) = cluster(), "a Docker engine");
    // `kubectl cp` runs tar, which this image has under its other name only.
    let script = "busybox ln -s busybox /bin/tar; echo served > /tmp/page; exec httpd -f -p 8080 -h /tmp";
    apply(&cluster, &pod("served", &["sh", "-c", script]));
    let mut shell = pod("shell", &["sh"]);
    shell["spec"]["restartPolicy"] = json!("Never");
    shell["spec"]["containers"][0]["stdin"] = json!(true);
    shell["spec"]["containers"][0]["tty"] = json!(true);
    apply(&cluster, &shell);
    until_phase(&cluster, "served", "Running");
    until_phase(&cluster, "shell", "Running");
    wait(&cluster, "the page", || {
        let page = cluster.kubectl(&["exec", "served", "--", "wget", "-qO-", "http://127.0.0.1:8080/page"])?;
        Ok((page == "served\n").then_some(()))
    });

    let masters = cluster.masters().expect("the masters");
    let follower = masters.into_iter().find(|master| master.role != "leader").expect("a follower").name;
    for client in ["kubectl-1.32", "kubectl-1.37"] {
        require!(let Some(client) = harness::fetched_client(client), "{client}, which `make test` fetches");
        cluster = cluster.with_kubectl(client);
        for context in ["barque", follower.as_str()] {
            for websockets in ["true", "false"] {
                files_and_connections_pass(&cluster, context, websockets);
            }
        }
    }

    // The container's own shell: what is typed reaches it, and whoever is attached sees it end in order.
    let (code, shown) = on_a_terminal(&cluster, &["attach", "-it", "shell"], "busybox tty\nexit 7\n");
    assert_eq!(code, Some(0), "{shown}");
    assert!(shown.contains("/dev/"), "{shown}");
    until(&cluster, "shell", "{.status.containerStatuses[0].state.terminated.exitCode}", "7");
}

#[test]
fn running_pod_gets_a_debug_container_and_is_resized_without_a_restart() {
    require!(let Some(cluster) = cluster(), "a Docker engine");
    let mut served = pod("served", &["sleep", "1000001"]);
    served["spec"]["containers"][0]["resources"] = json!({"limits": {"cpu": "100m", "memory": "32Mi"}});
    apply(&cluster, &served);
    until_phase(&cluster, "served", "Running");
    let prints = |pod: &str, container: &str, words: &str| {
        wait(&cluster, &format!("{container} of {pod} prints {words:?}"), || {
            let text = cluster.kubectl(&["logs", pod, "-c", container])?;
            if text.contains(words) { Ok(Some(())) } else { Err(Error::Answer(text)) }
        });
    };

    // It sees the processes of the container that it was made for.
    let debug =
        ["debug", "served", "--image", IMAGE, "--target", "main", "--container", "tools", "--profile", "general"];
    ok(&cluster, &[&debug[..], &["--", "sh", "-c", "busybox ps; exec sleep 1000002"]].concat());
    prints("served", "tools", "sleep 1000001");
    assert_eq!(ok(&cluster, &["exec", "served", "-c", "tools", "--", "echo", "inside"]), "inside\n");

    // A node's own files. Not as `sysadmin`: an engine that runs in a container itself has not all capabilities to give.
    let debug = ["debug", "node/node-1", "--image", IMAGE, "--profile", "general"];
    let said = ok(&cluster, &[&debug[..], &["--", "sh", "-c", "ls /host; exec sleep 1000003"]].concat());
    let name = said.split_whitespace().find(|word| word.starts_with("node-debugger-")).expect("a name");
    prints(name, "debugger", "etc\n");

    // More memory, and the same program.
    let more = r#"{"spec": {"containers": [{"name": "main", "resources": {"requests": {"memory": "64Mi"}, "limits": {"memory": "64Mi"}}}]}}"#;
    ok(&cluster, &["patch", "pod", "served", "--subresource", "resize", "--patch", more]);
    until(&cluster, "served", "{.status.containerStatuses[0].resources.limits.memory}", "64Mi");
    let limit = "cat /sys/fs/cgroup/memory.max || cat /sys/fs/cgroup/memory/memory.limit_in_bytes";
    let found = ok(&cluster, &["exec", "served", "-c", "main", "--", "sh", "-c", limit]);
    assert_eq!(found.trim(), (64 << 20).to_string());
    until(&cluster, "served", "{.status.containerStatuses[0].restartCount}", "0");
}

#[test]
fn a_terminal_and_a_followed_log_pass_through_the_gateway() {
    require!(let Some(cluster) = cluster(), "a Docker engine");
    apply(&cluster, &pod("steady", &["sleep", "1000000"]));
    // Each line waits to be asked for: whoever reads it before the end was following.
    let script = "echo one; until [ -e /tmp/two ]; do sleep 0.1; done; echo two; \
                  until [ -e /tmp/end ]; do sleep 0.1; done; echo end; exit 3";
    let mut told = pod("told", &["sh", "-c", script]);
    told["spec"]["restartPolicy"] = json!("Never");
    apply(&cluster, &told);
    until_phase(&cluster, "steady", "Running");
    until_phase(&cluster, "told", "Running");

    // A shell on a terminal: it is one, it has the size of ours, and it ends with its own code.
    // What is typed comes back as well, so the words to look for are typed in pieces.
    let typed =
        "busybox tty\nuntil busybox stty size | busybox grep -x '33 101'; do sleep 0.1; done; echo si''zed\nexit 7\n";
    let (code, shown) = on_a_terminal(&cluster, &["exec", "-it", "steady", "--", "sh"], typed);
    assert_eq!(code, Some(7), "{shown}");
    assert!(shown.contains("\n/dev/pts/") && shown.contains("\nsized"), "{shown}");

    // A log that is followed: line by line, to the end of its container.
    let mut following =
        cluster.kubectl_command(&["logs", "-f", "told"]).stdout(Stdio::piped()).spawn().expect("kubectl starts");
    let mut lines = BufReader::new(following.stdout.take().expect("piped")).lines();
    let mut next = || lines.next().map(|line| line.expect("text"));
    assert_eq!(next().as_deref(), Some("one"));
    ok(&cluster, &["exec", "told", "--", "sh", "-c", "> /tmp/two"]);
    assert_eq!(next().as_deref(), Some("two"));
    // The container's end kills this command if it is still there.
    if let Err(error) = cluster.kubectl(&["exec", "told", "--", "sh", "-c", "> /tmp/end"]) {
        assert!(error.to_string().contains("exit code 137"), "{error}");
    }
    assert_eq!(next().as_deref(), Some("end"));
    assert_eq!(next(), None, "the log ends with its container");
    assert!(following.wait().expect("kubectl ends").success());
    until(&cluster, "told", "{.status.containerStatuses[0].state.terminated.exitCode}", "3");
}
