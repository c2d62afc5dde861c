//! A cgroup that limits the memory of a process, as a small machine would. Needs root.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Error;

const V1_ROOT: &str = "/sys/fs/cgroup/memory";
const V2_ROOT: &str = "/sys/fs/cgroup";

/// A cgroup with a memory limit and without swap. Drop it after its processes: only an empty cgroup can be removed.
#[derive(Debug)]
pub struct MemoryCgroup {
    path: PathBuf,
}

impl MemoryCgroup {
    /// Creates a cgroup with a limit in MiB.
    ///
    /// # Errors
    /// [`Error::System`] without root, or without the memory controller.
    pub fn create(mib: u64) -> Result<Self, Error> {
        let (parent, limit_file, swap_file) = match own_v1_cgroup() {
            Some(own) => (own, "memory.limit_in_bytes", "memory.swappiness"),
            // In cgroup v2, only the root can have both processes and limited children.
            None => (PathBuf::from(V2_ROOT), "memory.max", "memory.swap.max"),
        };
        let path = parent.join(format!("barque-test-{}", base::random::suffix(8)));
        fs::create_dir(&path).map_err(Error::system(format!("create the cgroup {}", path.display())))?;
        let cgroup = Self { path };
        cgroup.write(limit_file, mib << 20)?;
        if cgroup.path.join(swap_file).exists() {
            cgroup.write(swap_file, 0)?;
        }
        Ok(cgroup)
    }

    /// A command that runs `program` in this cgroup from its first instruction.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", r#"echo $$ > "$0" && exec "$@""#]).arg(self.path.join("cgroup.procs")).arg(program);
        command
    }

    fn write(&self, file: &str, value: u64) -> Result<(), Error> {
        let path = self.path.join(file);
        fs::write(&path, value.to_string()).map_err(Error::system(format!("write {}", path.display())))
    }
}

impl Drop for MemoryCgroup {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir(&self.path) {
            eprintln!("failed to remove the cgroup {}: {error}", self.path.display());
        }
    }
}

/// The directory of this process's memory cgroup, if the machine uses cgroup v1.
fn own_v1_cgroup() -> Option<PathBuf> {
    let cgroups = fs::read_to_string("/proc/self/cgroup").ok()?;
    let (_, relative) = cgroups.lines().find_map(|line| line.split_once(":memory:/"))?;
    let own = Path::new(V1_ROOT).join(relative);
    // A container sees its own cgroup at the root.
    Some(if own.is_dir() { own } else { PathBuf::from(V1_ROOT) })
}
