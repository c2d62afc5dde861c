//! The engine's cgroup driver. Pure.

use bollard::models::{SystemInfo, SystemInfoCgroupDriverEnum, SystemInfoCgroupVersionEnum};

/// How an engine creates cgroups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Driver {
    pub systemd: bool,
    pub version: u8,
}

impl Driver {
    /// `None` for an engine that cannot use a cgroup below the root: a rootless one, or one without cgroups.
    pub fn of(info: &SystemInfo) -> Option<Self> {
        let systemd = match info.cgroup_driver? {
            SystemInfoCgroupDriverEnum::SYSTEMD => true,
            SystemInfoCgroupDriverEnum::CGROUPFS => false,
            _ => return None,
        };
        let version = if info.cgroup_version == Some(SystemInfoCgroupVersionEnum::_2) { 2 } else { 1 };
        let is_rootless = info.security_options.iter().flatten().any(|option| option == "name=rootless");
        (!is_rootless).then_some(Self { systemd, version })
    }
}
