//! Staging: downloads and unpacks a package, and checks all that can be known before a restart.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use maintenance_model::package::{BYTES_MAX, Package, is_sha256, is_version};
use package_archive::{Inspected, MASTER_UNIT, NODE_UNIT, PROGRAM};

use crate::files::{self, PACKAGE, PARTIAL, STAGED, failed};
use crate::installed::Installed;
use crate::system::{QUICK, System, reason_of};
use crate::systemd::Unit;
use crate::{CHECK_COMMAND, Cluster, Role, cleanup, package_manager, trial_units};

/// The deadline of all attempts of a download together.
const DOWNLOAD_DEADLINE: Duration = Duration::from_secs(600);
const DOWNLOAD_ATTEMPTS_MAX: u32 = 4;
const DOWNLOAD_PAUSE: Duration = Duration::from_secs(5);
/// An upper estimate of the size of a package together with its program, as a multiple of the package's size.
const EXPANSION: u64 = 6;
const CHECK_DEADLINE: Duration = Duration::from_secs(60);

/// The machine's architecture, as packages name it.
pub(crate) const ARCHITECTURE: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };

/// An order to stage a package, with what the machine has now.
pub(crate) struct Staging {
    pub package: Package,
    pub level: u32,
    pub installed: Installed,
    /// The services that run.
    pub services: Vec<Unit>,
}

impl Staging {
    /// Stages the package. After a failure nothing of it remains.
    pub async fn run(&self, system: &dyn System, cluster: &dyn Cluster) -> Result<(), String> {
        self.check_order()?;
        self.check_machine(system)?;
        package_manager::check_not_held(system, self.package.format).await?;
        cleanup::remove_unused(system, None)?;
        let result = self.unpack_and_check(system, cluster).await;
        let keep = result.is_ok().then_some(&self.package);
        if let Err(error) = cleanup::remove_unused(system, keep) {
            tracing::warn!(error, "failed to remove staged files");
        }
        result
    }

    fn check_order(&self) -> Result<(), String> {
        let Package { version, architecture, format, sha256, bytes } = &self.package;
        if !is_version(version) || !is_sha256(sha256) || *bytes > BYTES_MAX {
            return Err("the order describes no valid package".to_owned());
        }
        if architecture != ARCHITECTURE || self.installed.format != Some(*format) {
            return Err(format!("the machine's release was not installed from a {format} for {architecture}"));
        }
        Ok(())
    }

    fn check_machine(&self, system: &dyn System) -> Result<(), String> {
        const REMEDY: &str = "restart it first, with `barque upgrade apply --installed` or `barque reboot`";
        if trial_units::exist(system) {
            return Err(format!("the machine still has the trial of an earlier upgrade: {REMEDY}"));
        }
        let running = system.release();
        if self.installed.release.as_ref() != Some(&running) {
            let installed = self.installed.release.as_deref().unwrap_or("an unknown release");
            return Err(format!(
                "the machine runs {running} but has {installed} installed, so a trial could not return: {REMEDY}"
            ));
        }
        self.services.iter().try_for_each(|unit| trial_units::check_overridable(system, unit))
    }

    async fn unpack_and_check(&self, system: &dyn System, cluster: &dyn Cluster) -> Result<(), String> {
        let partial = system.path(STAGED).join(PARTIAL);
        fs::create_dir_all(&partial).map_err(failed("create", &partial))?;
        files::check_space(system, STAGED, self.package.bytes * EXPANSION)?;
        base::within(DOWNLOAD_DEADLINE, "the download of the package", self.download(cluster, &partial.join(PACKAGE)))
            .await
            .map_err(|elapsed| elapsed.to_string())??;
        let inspected = self.unpack(system, &partial).await?;
        let file = format!("{}/{PACKAGE}", files::staged_dir(&self.package));
        package_manager::check_installable(system, &file, &inspected).await?;
        self.check_program(system).await
    }

    async fn download(&self, cluster: &dyn Cluster, file: &Path) -> Result<(), String> {
        let mut attempts = 0;
        while let Err(error) = cluster.download(&self.package, file).await {
            attempts += 1;
            if attempts == DOWNLOAD_ATTEMPTS_MAX {
                return Err(format!("failed to download the package: {error}"));
            }
            tokio::time::sleep(DOWNLOAD_PAUSE).await;
        }
        Ok(())
    }

    /// Unpacks the package in `partial`, and moves the files to their place if it is the ordered one.
    async fn unpack(&self, system: &dyn System, partial: &Path) -> Result<Inspected, String> {
        let expected = self.package.clone();
        let source = partial.to_owned();
        let target = system.path(&files::staged_dir(&self.package));
        // An earlier upgrade with the same package may have left the same program, which still runs.
        let keeps_program = cleanup::is_in_use(system, &target);
        let inspected = base::blocking(move || {
            let inspected = package_archive::extract(&source.join(PACKAGE), &source)
                .map_err(|error| format!("failed to unpack the downloaded package: {error}"))?;
            if inspected.package != expected {
                return Err(format!("the downloaded package is not the one with SHA-256 {}", expected.sha256));
            }
            for unit in [MASTER_UNIT, NODE_UNIT] {
                let path = source.join(unit);
                trial_units::for_trial(&fs::read_to_string(&path).map_err(failed("read", &path))?, &expected)?;
            }
            move_durably(&source, &target, keeps_program).map_err(failed("write", &target))?;
            Ok(inspected)
        })
        .await?;
        if system.path("/sys/fs/selinux/enforce").exists() {
            // With the label of a library, systemd could not start the program as an unconfined service.
            let program = files::staged_program(&self.package);
            if let Err(error) = system.run(&["chcon", "--type=bin_t", &program], QUICK).await {
                tracing::warn!(error, "failed to set the SELinux label of the staged program");
            }
        }
        Ok(inspected)
    }

    /// Lets the new program check the configuration, the data format and the level.
    async fn check_program(&self, system: &dyn System) -> Result<(), String> {
        let version = &self.package.version;
        let program = files::staged_program(&self.package);
        let level = self.level.to_string();
        let mut command = vec![program.as_str(), CHECK_COMMAND, &level];
        for unit in &self.services {
            let is_master = unit.name == Role::Master.unit();
            command.push(if is_master { "master=/etc/barque/master.yaml" } else { "node=/etc/barque/node.yaml" });
        }
        let output = system.output(&command, CHECK_DEADLINE).await?;
        if !output.is_success() {
            return Err(format!("release {version} cannot run on the machine: {}", reason_of(&output)));
        }
        if output.stdout.trim() != version {
            return Err(format!("the package is of release {version}, but its program is not"));
        }
        Ok(())
    }
}

/// A reboot must find these files: an installation that it has interrupted is repeated from them.
fn move_durably(source: &Path, target: &Path, keeps_program: bool) -> std::io::Result<()> {
    File::open(source.join(PACKAGE))?.sync_all()?;
    fs::create_dir_all(target)?;
    for name in [PACKAGE, MASTER_UNIT, NODE_UNIT, PROGRAM] {
        if name != PROGRAM || !keeps_program {
            fs::rename(source.join(name), target.join(name))?;
        }
    }
    target.ancestors().take(3).try_for_each(|directory| File::open(directory)?.sync_all())
}
