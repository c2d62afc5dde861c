//! The session of a process, by which Linux shares out the processors between programs (`sched(7)`, autogrouping).
//!
//! All processes of one session together get as much of a busy machine as one endless loop in another. A master that waits behind
//! such loops sends its heartbeats late, and the others elect a new leader. So each process of a local cluster leads a session of its
//! own, and masters ask for more weight. systemd does the same for its services, by `CPUWeight` in the unit.

use std::fs;
use std::io::ErrorKind;
use std::time::Duration;

use nix::unistd::{Pid, getpgid, getppid, setpgid, setsid};

/// Set by the process that starts a cluster's processes: each is to lead a session of its own.
pub const OWN: &str = "BARQUE_OWN_SESSION";
/// Holds the weight of this process's session, as a nice value.
const AUTOGROUP: &str = "/proc/self/autogroup";
/// About ten times the weight of others.
const NICE: &str = "-10";
/// Attempts to set it, and the pause between two.
const ATTEMPTS_MAX: usize = 5;
const PAUSE: Duration = Duration::from_millis(110);

/// Begins a session where [`OWN`] asks for one, with more weight than others where `is_preferred` says so. The process leaves the
/// terminal's session by that: Ctrl-C there is for the command that started it.
pub fn begin(is_preferred: bool) {
    if std::env::var_os(OWN).is_none() {
        return;
    }
    // The leader of a process group cannot begin a session, so this process first returns to the group that it was started from.
    let _ = getpgid(Some(getppid())).and_then(|group| setpgid(Pid::from_raw(0), group));
    if setsid().is_ok() && is_preferred {
        prefer();
    }
}

/// Asks for more of the processors than other sessions get. Without the capability `CAP_SYS_NICE` the share stays as it is.
fn prefer() {
    for _ in 0..ATTEMPTS_MAX {
        match fs::write(AUTOGROUP, NICE) {
            // The kernel takes one such change in a tenth of a second from others than root.
            Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(PAUSE),
            _ => return,
        }
    }
}
