//! A file system of a test's own. Needs root and a loop device.

use std::path::PathBuf;
use std::process::Command;
use std::{fs, io};

/// An ext4 file system in a sparse file; unmounted when it is dropped.
#[derive(Debug)]
pub struct LoopDisk(tempfile::TempDir);

impl LoopDisk {
    /// Formats and mounts one of `mib` MiB.
    ///
    /// # Errors
    /// What the system, `mkfs.ext4` or `mount` reported.
    pub fn mount(mib: u64) -> io::Result<Self> {
        let disk = Self(tempfile::Builder::new().prefix("barque-").tempdir()?);
        let image = disk.0.path().join("image");
        fs::File::create(&image)?.set_len(mib << 20)?;
        fs::create_dir(disk.point())?;
        run(Command::new("mkfs.ext4").args(["-q", "-m", "0"]).arg(&image))?;
        run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(disk.point()))?;
        Ok(disk)
    }

    /// The mount point.
    #[must_use]
    pub fn point(&self) -> PathBuf {
        self.0.path().join("disk")
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        if let Err(error) = run(Command::new("umount").arg("--lazy").arg(self.point())) {
            eprintln!("{error}");
        }
    }
}

fn run(command: &mut Command) -> io::Result<()> {
    let reason = match command.output() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).into_owned(),
        Err(error) => error.to_string(),
    };
    Err(io::Error::other(format!("{command:?} failed: {reason}")))
}
