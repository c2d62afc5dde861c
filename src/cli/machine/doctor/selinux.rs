//! The check of SELinux. Barque has no policy of its own, and is not tested where SELinux is enforcing.

use super::check::Check;
use super::check::Status::Warning;
use super::probe;

/// `1` or `0`; missing if SELinux is disabled.
const ENFORCE: &str = "/sys/fs/selinux/enforce";

/// What SELinux does about an access that its policy forbids.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Enforcing,
    Permissive,
    Disabled,
}

impl Mode {
    /// Asks the kernel.
    pub fn probe() -> Self {
        Self::parse(&probe::read(ENFORCE))
    }

    fn parse(enforce: &str) -> Self {
        match enforce.trim() {
            "1" => Self::Enforcing,
            "0" => Self::Permissive,
            _ => Self::Disabled,
        }
    }
}

/// The verdict on the machine's mode.
pub fn judge(mode: Mode) -> Check {
    match mode {
        Mode::Enforcing => Warning.check(
            "selinux",
            "SELinux is enforcing, which Barque is not tested with.",
            "If a service or pod fails with \"Permission denied\", look for denials:\n  ausearch -m avc -ts recent\n\
             To have SELinux only log them, run `setenforce 0` and set SELINUX=permissive in /etc/selinux/config.",
        ),
        Mode::Permissive => Check::ok("selinux", "SELinux is permissive: it logs, but denies nothing."),
        Mode::Disabled => Check::ok("selinux", "SELinux is disabled."),
    }
}

/// The verdict on Docker's `selinux-enabled`, if there is anything to say.
pub fn judge_engine(mode: Mode, has_labels: bool) -> Option<Check> {
    let code = "engine.selinux";
    match (mode, has_labels) {
        (Mode::Disabled, false) => None,
        (_, false) => Some(Check::ok(code, "Docker runs without selinux-enabled, so SELinux does not confine pods.")),
        (Mode::Permissive, true) => Some(Check::ok(code, "Docker has selinux-enabled, but SELinux denies nothing.")),
        // In a container, doctor may not see the SELinux that the engine sees.
        (Mode::Enforcing | Mode::Disabled, true) => Some(Warning.check(
            code,
            "Docker enforces SELinux labels, which Barque is not tested with: pods may be denied their volumes.",
            "If they are, remove selinux-enabled from Docker's flags and from /etc/docker/daemon.json, then:\n  systemctl \
             restart docker",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::super::check::Status;
    use super::*;

    #[test]
    fn only_enforcing_selinux_warns() {
        judge(Mode::parse("1")).assert(Warning, "not tested");
        judge(Mode::parse("0")).assert(Status::Ok, "permissive");
        judge(Mode::parse("")).assert(Status::Ok, "disabled");
    }

    #[test]
    fn dockers_labels_warn_unless_selinux_is_permissive() {
        judge_engine(Mode::Enforcing, true).unwrap().assert(Warning, "remove selinux-enabled");
        judge_engine(Mode::Permissive, true).unwrap().assert(Status::Ok, "denies nothing");
        judge_engine(Mode::Enforcing, false).unwrap().assert(Status::Ok, "does not confine");
        assert_eq!(judge_engine(Mode::Disabled, false), None);
    }
}
