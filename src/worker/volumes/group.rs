//! The group of a pod's volumes (`fsGroup`).

use crate::tree::{change_all, path_of};
use k8s_openapi::api::core::v1::Pod;
use nix::fcntl::AtFlags;
use nix::sys::stat::{SFlag, fstat};
use nix::unistd::{Gid, fchownat};
use pods::view;
use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

/// Gives a volume to the pod's `fsGroup`: the whole tree, unless its root belongs to the group already and the pod's policy
/// is `OnRootMismatch` (`pkg/volume/volume_linux.go`). What the file system refuses to change is left as it is, as upstream:
/// NFS servers with `root_squash` refuse everything.
pub(crate) fn give_to_group(root: &Path, pod: &Pod) -> io::Result<()> {
    let context = view::spec(pod).security_context.as_ref();
    let Some(group) = context.and_then(|context| context.fs_group).and_then(|group| u32::try_from(group).ok()) else {
        return Ok(());
    };
    let found = fs::metadata(root)?;
    let fits = found.gid() == group && found.mode() & 0o2060 == 0o2060;
    let policy = context.and_then(|context| context.fs_group_change_policy.as_deref());
    if policy == Some("OnRootMismatch") && fits {
        return Ok(());
    }
    if let Some(error) = change_all(root, |entry| give(entry, group))? {
        tracing::warn!(pod = %view::pod_ref(pod), volume = %root.display(), %error, "failed to apply fsGroup to all files");
    }
    Ok(())
}

/// Changes group and mode of an opened entry.
fn give(entry: &OwnedFd, group: u32) -> io::Result<()> {
    let found = fstat(entry)?;
    if found.st_gid != group {
        fchownat(entry.as_fd(), "", None, Some(Gid::from_raw(group)), AtFlags::AT_EMPTY_PATH)?;
    }
    let kind = SFlag::from_bits_truncate(found.st_mode) & SFlag::S_IFMT;
    if kind == SFlag::S_IFLNK {
        return Ok(());
    }
    let is_folder = kind == SFlag::S_IFDIR;
    let wanted = found.st_mode | if is_folder { 0o2770 } else { 0o660 };
    if wanted != found.st_mode {
        fs::set_permissions(path_of(entry), fs::Permissions::from_mode(wanted & 0o7777))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn fs_group_permissions_follow_the_change_policy() {
        let dir = tempfile::tempdir().unwrap();
        let (root, inner) = (dir.path().join("v"), dir.path().join("v/inner"));
        fs::create_dir_all(&inner).unwrap();
        fs::write(inner.join("file"), "x").unwrap();
        std::os::unix::fs::symlink("/etc/passwd", inner.join("link")).unwrap();
        let group = fs::metadata(dir.path()).unwrap().gid();
        let pod = |policy: &str| -> Pod {
            let context = json!({"fsGroup": group, "fsGroupChangePolicy": policy});
            serde_json::from_value(json!({"spec": {"securityContext": context, "containers": []}})).unwrap()
        };
        let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o7777;
        fs::set_permissions(&root, fs::Permissions::from_mode(0o2770)).unwrap();
        fs::set_permissions(inner.join("file"), fs::Permissions::from_mode(0o600)).unwrap();
        give_to_group(&root, &pod("OnRootMismatch")).unwrap();
        assert_eq!(mode(&inner.join("file")), 0o600, "the root fits already");
        give_to_group(&root, &pod("Always")).unwrap();
        assert_eq!((mode(&inner.join("file")), mode(&inner) & 0o2070), (0o660, 0o2070));
        give_to_group(&root, &Pod::default()).unwrap();
    }

    #[test]
    fn volume_of_another_group_is_given_to_the_fs_group_without_following_links() {
        testkit::require!(testkit::precondition::is_root(), "root");
        for policy in ["Always", "OnRootMismatch"] {
            let dir = tempfile::tempdir().unwrap();
            let (root, outside) = (dir.path().join("v"), dir.path().join("outside"));
            fs::create_dir_all(root.join("inner")).unwrap();
            fs::write(root.join("inner/file"), "x").unwrap();
            fs::write(&outside, "x").unwrap();
            std::os::unix::fs::symlink(&outside, root.join("inner/link")).unwrap();
            // The mode of the root matches, so only its group differs.
            fs::set_permissions(&root, fs::Permissions::from_mode(0o2770)).unwrap();
            let group_of = |path: &Path| fs::symlink_metadata(path).unwrap().gid();
            let before = group_of(&outside);
            let group = before + 1;
            let context = json!({"fsGroup": group, "fsGroupChangePolicy": policy});
            let pod = json!({"spec": {"securityContext": context, "containers": []}});
            give_to_group(&root, &serde_json::from_value(pod).unwrap()).unwrap();
            for path in [".", "inner", "inner/file", "inner/link"] {
                assert_eq!(group_of(&root.join(path)), group, "{policy}: {path}");
            }
            assert_eq!(group_of(&outside), before, "{policy}: the target of the link");
        }
    }

    #[test]
    fn fs_group_on_a_read_only_volume_is_not_an_error() {
        use nix::mount::{MsFlags, mount};
        let dir = tempfile::tempdir().unwrap();
        let mounted = mount(Some("barque"), dir.path(), Some("tmpfs"), MsFlags::MS_RDONLY, None::<&str>);
        testkit::require!(mounted.is_ok(), "the permission to mount");
        let pod = json!({"spec": {"securityContext": {"fsGroup": 7}, "containers": []}});
        let outcome = give_to_group(dir.path(), &serde_json::from_value(pod).unwrap());
        crate::mounts::tmpfs::unmount(dir.path()).unwrap();
        outcome.unwrap();
    }
}
