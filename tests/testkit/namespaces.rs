//! Commands in new mount namespaces.
//!
//! A new namespace starts with a copy of every mount. The copy of another test's volume would keep its loop device busy
//! after that test has unmounted it, so the copies are detached first.

use std::process::Command;

/// Detaches the mounts of loop devices below the temporary directory, except those below `$KEEP_MOUNTS`.
const DETACH: &str = r#"temp=${TMPDIR:-/tmp}
findmnt --raw --noheadings --output SOURCE,TARGET | while read -r source target; do
  case "$source $target" in
    *" ${KEEP_MOUNTS:-//}"*) ;;
    "/dev/loop"*" ${temp%/}/"* | "/dev/dm-"*" ${temp%/}/"* | "/dev/mapper/barque-"*" ${temp%/}/"*)
      umount --no-mtab --lazy "$target" 2>/dev/null ;;
  esac
done
exec "$@""#;

/// `unshare --mount` with further flags. Add the program and its arguments.
#[must_use]
pub fn unshare_mounts(flags: &[&str]) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--mount", "--propagation", "private"]).args(flags).args(["--", "sh", "-c", DETACH, "sh"]);
    command
}
