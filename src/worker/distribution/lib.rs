//! This machine's Linux distribution, and its names for the packages that Barque needs.
//!
//! A message about a missing program is worded on the machine that lacks it. Events and statuses carry that text to
//! other computers, so a client must never use this crate to explain a node.

mod os_release;
mod packages;

pub use packages::{Module, Package};

/// The files that describe the operating system. The second counts only if the first is missing.
const OS_RELEASE: [&str; 2] = ["/etc/os-release", "/usr/lib/os-release"];

/// A family of distributions that share a package manager and package names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Distribution {
    /// Debian and its derivatives other than Ubuntu, such as Raspberry Pi OS.
    Debian,
    /// Ubuntu and its derivatives.
    Ubuntu,
    /// RHEL, AlmaLinux, Rocky Linux, Oracle Linux and CentOS Stream.
    Rhel {
        /// The major release, if the system states one.
        release: Option<u32>,
    },
    /// Fedora and its derivatives.
    Fedora,
    /// openSUSE and SLES.
    Suse,
    /// Any other, or one that does not describe itself.
    Other,
}

impl Distribution {
    /// Reads this machine's `os-release`.
    pub fn detect() -> Self {
        let content = OS_RELEASE.iter().find_map(|path| std::fs::read(path).ok()).unwrap_or_default();
        os_release::parse(&String::from_utf8_lossy(&content))
    }

    /// The command that installs packages of these names; `None` if the package manager is unknown.
    pub fn install_command(self, names: &[&str]) -> Option<String> {
        let manager = match self {
            Self::Debian | Self::Ubuntu => "apt",
            Self::Rhel { .. } | Self::Fedora => "dnf",
            Self::Suse => "zypper",
            Self::Other => return None,
        };
        Some(format!("{manager} install {}", names.join(" ")))
    }
}
