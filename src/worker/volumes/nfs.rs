//! Volumes on NFS servers.
//!
//! Whoever touches the files of a server that does not answer waits until it does, and cannot be interrupted. So only programs of
//! their own touch them, each with a deadline: the agent and the other pods go on.

use crate::mounts::is_listed;
use crate::programs::run_within;
use distribution::{Distribution, Package};
use k8s_openapi::api::core::v1::NFSVolumeSource;
use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

/// Where `mount` looks for its helper.
const HELPERS: [&str; 2] = ["/sbin/mount.nfs", "/usr/sbin/mount.nfs"];
const MOUNT_DEADLINE: Duration = Duration::from_secs(60);
const ANSWER_DEADLINE: Duration = Duration::from_secs(10);

/// Mounts a folder of a server, unless it is mounted already.
///
/// # Errors
/// With a message that names the server.
pub(crate) async fn mount(
    point: &Path,
    source: &NFSVolumeSource,
    options: &[String],
    read_only: bool,
) -> Result<(), String> {
    if is_listed(point).map_err(|error| error.to_string())? {
        return check(point, source).await;
    }
    fs::create_dir_all(point).map_err(|error| format!("{}: {error}", point.display()))?;
    let [from, options] = mount_arguments(source, options, read_only);
    let arguments = ["-t", "nfs", "-o", &options, "--source", &from, "--target", &point.display().to_string()];
    let mounted = run_within(MOUNT_DEADLINE, "mount", &arguments).await;
    mounted.map_err(|reason| {
        let has_helper = HELPERS.iter().any(|path| Path::new(path).exists());
        let hint = if has_helper {
            "check that the server is reachable".to_owned()
        } else {
            format!("install {}, which provides mount.nfs", Distribution::detect().describe(Package::Nfs))
        };
        format!("failed to mount {from}: {reason}; {hint}")
    })?;
    check(point, source).await
}

/// What is mounted, and with which options. Of two options the later one counts.
fn mount_arguments(source: &NFSVolumeSource, options: &[String], read_only: bool) -> [String; 2] {
    let from = match source.server.parse::<std::net::Ipv6Addr>() {
        Ok(address) => format!("[{address}]:{}", source.path),
        Err(_) => format!("{}:{}", source.server, source.path),
    };
    let options = std::iter::once("rw").chain(options.iter().map(String::as_str)).chain(read_only.then_some("ro"));
    [from, options.collect::<Vec<_>>().join(",")]
}

/// Whether the server of a mounted folder answers.
///
/// # Errors
/// With a message that names the server.
pub(crate) async fn check(point: &Path, source: &NFSVolumeSource) -> Result<(), String> {
    stat(point).await.map_err(|reason| format!("the NFS server {} is not responding: {reason}", source.server))
}

/// Whether the file system of a path answers, of whatever kind it is. That the path is missing is an answer.
///
/// # Errors
/// With a message.
pub(crate) async fn look_at(path: &Path) -> Result<(), String> {
    match stat(path).await {
        Err(reason) if !reason.ends_with("No such file or directory") => {
            Err(format!("the file system of {} is not responding: {reason}", path.display()))
        }
        _ => Ok(()),
    }
}

async fn stat(path: &Path) -> Result<(), String> {
    run_within(ANSWER_DEADLINE, "stat", &["--file-system", &path.display().to_string()]).await.map(drop)
}

/// Unmounts a folder, whether or not its server answers. Containers that still have it mounted keep it.
///
/// # Errors
/// With a message.
pub(crate) async fn unmount(point: &Path) -> Result<(), String> {
    while is_listed(point).map_err(|error| error.to_string())? {
        let path = point.display().to_string();
        run_within(ANSWER_DEADLINE, "umount", &["--lazy", "--no-canonicalize", &path]).await?;
    }
    // Never with contents: if it were still mounted, those would be the server's.
    match fs::remove_dir(point) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(format!("{}: {error}", point.display())),
    }
    let _ = point.parent().map(fs::remove_dir);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_gets_the_server_and_the_options_of_the_volume() {
        for (server, options, read_only, expected) in [
            ("nas", &[][..], false, ["nas:/export", "rw"]),
            ("10.0.0.9", &["hard", "nfsvers=4.1"], false, ["10.0.0.9:/export", "rw,hard,nfsvers=4.1"]),
            ("fd00::9", &[], false, ["[fd00::9]:/export", "rw"]),
            ("[fd00::9]", &[], false, ["[fd00::9]:/export", "rw"]),
            ("nas", &["rw"], true, ["nas:/export", "rw,rw,ro"]),
        ] {
            let source = NFSVolumeSource { server: server.into(), path: "/export".into(), read_only: None };
            let options: Vec<String> = options.iter().map(|option| (*option).to_owned()).collect();
            assert_eq!(mount_arguments(&source, &options, read_only), expected);
        }
    }
}
