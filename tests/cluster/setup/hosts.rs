//! Test hosts for `init`, `join`, `leave` and `doctor`.
//!
//! Each has its own network, mount, PID and UTS namespaces, its own /etc, /run, /var/lib, /var/log and home directory, and a stand-in
//! for systemd (`systemctl.py`). They share the real Docker engine: never change its configuration from a test.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use testkit::precondition;

/// What [`is_supported`] checks.
pub const REQUIREMENTS: &str = "root, Docker, nftables and Python";

/// Whether this machine can run test hosts.
pub fn is_supported() -> bool {
    precondition::is_root()
        && ["nft", "python3"].iter().all(|program| precondition::program(program).is_some())
        && Command::new("docker").arg("version").output().is_ok_and(|output| output.status.success())
}

/// A process that keeps namespaces alive. It exits when its input is closed, also if the test is killed.
struct Holder(Child);

impl Holder {
    fn start(command: &mut Command) -> Self {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("unshare starts");
        let mut line = String::new();
        BufReader::new(child.stdout.take().expect("a pipe")).read_line(&mut line).expect("a line");
        assert_eq!(line, "ready\n", "{command:?}");
        Self(child)
    }

    fn stop(&mut self) {
        // Closes the input first.
        let _ = self.0.wait();
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        self.stop();
    }
}

/// An isolated network, 192.0.2.0/24.
pub struct Lan(Holder);

impl Lan {
    pub fn new() -> Self {
        let script = "ip link add lan up type bridge forward_delay 0 && echo ready && cat >/dev/null";
        Self(Holder::start(Command::new("unshare").args(["--net", "sh", "-c", script])))
    }

    /// Boots a host with the address 192.0.2.`number`.
    pub fn host(&self, number: u8, name: &str) -> Host {
        let dir = tempfile::tempdir().expect("a directory");
        let mut boot = testkit::unshare_mounts(&["--net", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"]);
        boot.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/setup/boot.sh"));
        let holder = Holder::start(boot.arg(dir.path()).args([name, env!("CARGO_BIN_EXE_barque")]));
        let plug = format!("ip link add port{number} up master lan type veth peer name eth0 netns {}", holder.0.id());
        Run::of(Command::new("nsenter").args(["--net", "--target", &self.0.0.id().to_string(), "sh", "-c", &plug]))
            .ok();
        let host = Host { holder, dir };
        host.sh(&format!("ip address add 192.0.2.{number}/24 dev eth0 && ip link set eth0 up")).ok();
        testkit::until("the link is up", || host.sh("ip link show eth0").stdout.contains("state UP"));
        host
    }
}

/// A host. Dropping it kills all of its processes.
pub struct Host {
    holder: Holder,
    dir: tempfile::TempDir,
}

impl Host {
    /// A command on this host, as root.
    pub fn command(&self, program: &str) -> Command {
        let pid = self.holder.0.id();
        let mut command = Command::new("nsenter");
        command.args(["--target", &pid.to_string(), "--net", "--mount", "--uts"]);
        command.arg(format!("--pid=/proc/{pid}/ns/pid_for_children")).args(["--", program]);
        let path = format!("/run/bin:{}", std::env::var("PATH").unwrap_or_default());
        command.env_clear().env("PATH", path).env("HOME", self.dir.path().join("home")).stdin(Stdio::null());
        command
    }

    pub fn barque(&self, args: &[&str]) -> Run {
        Run::of(self.command("barque").args(args))
    }

    pub fn sh(&self, script: &str) -> Run {
        Run::of(self.command("sh").args(["-c", script]))
    }

    /// Where the test finds an absolute path of this host.
    pub fn path(&self, path: &str) -> PathBuf {
        format!("/proc/{}/root{path}", self.holder.0.id()).into()
    }

    /// Kills all processes at once.
    pub fn power_off(mut self) {
        self.holder.stop();
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.sh("cat /proc/sys/kernel/hostname; tail -n 30 /run/units/*.log").stdout);
        }
    }
}

/// The result of a command.
#[derive(Debug)]
pub struct Run {
    /// `None` if it was killed.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Run {
    pub fn of(command: &mut Command) -> Self {
        let output = command.output().expect("the command starts");
        let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        Self { code: output.status.code(), stdout, stderr }
    }

    /// Asserts success, and returns the standard output.
    #[track_caller]
    pub fn ok(self) -> String {
        assert_eq!(self.code, Some(0), "{}{}", self.stdout, self.stderr);
        self.stdout
    }

    /// Asserts exit code 1 with this text in the standard error.
    #[track_caller]
    pub fn refused(self, fragment: &str) {
        let Self { code, stdout, stderr } = self;
        assert!(code == Some(1) && stderr.contains(fragment), "expected {fragment:?}, got {code:?}:\n{stdout}{stderr}");
    }
}
