//! The packages that have the programs and kernel modules that Barque needs. Pure.

use crate::Distribution;
use crate::Distribution::{Debian, Fedora, Other, Rhel, Suse, Ubuntu};

const RHEL_8: Distribution = Rhel { release: Some(8) };

/// A package of programs, whatever its name in a distribution.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Package {
    /// `dmsetup`.
    DeviceMapper,
    /// `drbdsetup` and `drbdmeta`.
    Drbd,
    /// `mkfs.ext4`, `e2fsck` and `resize2fs`.
    E2fsprogs,
    /// `ip` and `bridge`.
    Iproute,
    /// `iptables`, `ip6tables` and their `-restore` programs.
    Iptables,
    /// `modinfo` and `modprobe`.
    Kmod,
    /// `mount.nfs`.
    Nfs,
    /// `nft`.
    Nftables,
    /// `mount`, `losetup` and the like.
    UtilLinux,
    /// `wg`.
    WireGuard,
    /// `mkfs.xfs` and `xfs_growfs`.
    Xfsprogs,
}

/// A kernel module that some distributions leave out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Module {
    /// DRBD 8.4.
    Drbd,
    /// WireGuard.
    WireGuard,
}

impl Distribution {
    /// The name of a package. An unknown distribution gets the name of the upstream project.
    pub fn name_of(self, package: Package) -> &'static str {
        match (package, self) {
            (Package::DeviceMapper, Debian | Ubuntu) => "dmsetup",
            (Package::DeviceMapper, _) => "device-mapper",
            (Package::Drbd, Rhel { .. }) => "drbd84-utils",
            (Package::Drbd, _) => "drbd-utils",
            (Package::E2fsprogs, _) => "e2fsprogs",
            (Package::Iproute, Rhel { .. } | Fedora) => "iproute",
            (Package::Iproute, _) => "iproute2",
            (Package::Iptables, _) => "iptables",
            (Package::Kmod, _) => "kmod",
            (Package::Nfs, Debian | Ubuntu) => "nfs-common",
            (Package::Nfs, Suse) => "nfs-client",
            (Package::Nfs, _) => "nfs-utils",
            (Package::Nftables, _) => "nftables",
            (Package::UtilLinux, _) => "util-linux",
            (Package::WireGuard, _) => "wireguard-tools",
            (Package::Xfsprogs, _) => "xfsprogs",
        }
    }

    /// The name of a package for a message, with its repository if that is not the distribution's own.
    pub fn describe(self, package: Package) -> String {
        let name = self.name_of(package);
        match (package, self) {
            (Package::Drbd, Rhel { .. }) => format!("{name} from ELRepo"),
            (Package::WireGuard, RHEL_8) => format!("{name} from EPEL"),
            _ => name.to_owned(),
        }
    }

    /// The package with the running kernel's less common modules, for a shell. Without the version, the package manager
    /// would install those of a newer kernel.
    pub fn extra_modules(self) -> Option<&'static str> {
        match self {
            Ubuntu => Some("linux-modules-extra-$(uname -r)"),
            Rhel { .. } | Fedora => Some("kernel-modules-extra-$(uname -r)"),
            Debian | Suse | Other => None,
        }
    }

    /// What to do about a kernel that lacks a module.
    pub fn module_remedy(self, module: Module) -> &'static str {
        match (module, self) {
            (Module::Drbd, Rhel { .. }) => "install kmod-drbd84 from ELRepo",
            (Module::Drbd, Ubuntu) => "install linux-modules-extra-$(uname -r)",
            (Module::Drbd, _) => "use a kernel that has DRBD 8.4",
            (Module::WireGuard, RHEL_8) => "install kmod-wireguard from ELRepo",
            (Module::WireGuard, _) => "modprobe wireguard",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RHEL_9: Distribution = Rhel { release: Some(9) };

    #[test]
    fn install_command_has_the_package_manager_and_names_of_the_distribution() {
        for (distribution, expected) in [
            (Ubuntu, Some("apt install iproute2 nfs-common dmsetup")),
            (RHEL_8, Some("dnf install iproute nfs-utils device-mapper")),
            (Fedora, Some("dnf install iproute nfs-utils device-mapper")),
            (Suse, Some("zypper install iproute2 nfs-client device-mapper")),
            (Other, None),
        ] {
            let names = [Package::Iproute, Package::Nfs, Package::DeviceMapper].map(|it| distribution.name_of(it));
            assert_eq!(distribution.install_command(&names).as_deref(), expected);
        }
    }

    #[test]
    fn rhel_needs_other_repositories_for_drbd_and_before_release_9_for_wireguard() {
        assert_eq!(RHEL_9.describe(Package::Drbd), "drbd84-utils from ELRepo");
        assert_eq!(Fedora.describe(Package::Drbd), "drbd-utils");
        assert_eq!(RHEL_8.describe(Package::WireGuard), "wireguard-tools from EPEL");
        assert_eq!(RHEL_9.describe(Package::WireGuard), "wireguard-tools");
        assert!(RHEL_8.module_remedy(Module::WireGuard).contains("ELRepo"));
        assert!(!RHEL_9.module_remedy(Module::WireGuard).contains("ELRepo"));
    }
}
