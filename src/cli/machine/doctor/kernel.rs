//! Checks of a node's kernel: cgroup controllers, modules and nftables.

use std::path::Path;

use distribution::{Distribution, Package};
use router::kernel::Router;

use super::check::Check;
use super::check::Status::{Failure, Warning};
use super::engine::Info;
use super::probe;
use crate::root;

/// Where Raspberry Pi OS keeps the kernel's command line, since Bookworm and before it.
const PI_COMMAND_LINES: [&str; 2] = ["/boot/firmware/cmdline.txt", "/boot/cmdline.txt"];

/// Checks the cgroup controllers. The engine's view counts, if there is one: it applies the limits.
pub fn cgroups(engine: Option<&Info>) -> Vec<Check> {
    let unified = std::fs::read_to_string("/sys/fs/cgroup/cgroup.controllers").ok();
    let enabled = controllers(unified.as_deref(), &probe::read("/proc/cgroups"));
    let has = |name: &str| enabled.iter().any(|it| it == name);
    let available = engine.map_or_else(
        || [has("memory"), has("cpu"), has("pids")],
        |info| [info.memory_limit, info.cpu_cfs_quota, info.pids_limit],
    );
    let pi_file = PI_COMMAND_LINES.into_iter().find(|file| Path::new(file).exists());
    judge_cgroups(if unified.is_some() { 2 } else { 1 }, available, pi_file)
}

/// The enabled controllers, from the root of cgroup v2 or else from `/proc/cgroups`.
fn controllers(unified: Option<&str>, legacy: &str) -> Vec<String> {
    let mounted = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [name, hierarchy, _, "1"] if hierarchy != "0" => Some(name.to_owned()),
        _ => None,
    };
    match unified {
        Some(list) => list.split_whitespace().map(str::to_owned).collect(),
        None => legacy.lines().filter_map(mounted).collect(),
    }
}

fn judge_cgroups(version: u8, [memory, cpu, pids]: [bool; 3], pi_file: Option<&str>) -> Vec<Check> {
    let missing = [("memory", memory, "memory limits"), ("cpu", cpu, "CPU limits"), ("pids", pids, "process limits")];
    let warn = |(name, _, limits): (&str, bool, &str)| {
        let remedy = match pi_file {
            Some(file) if name == "memory" => {
                format!(
                    "Enable it and reboot:\n  sed -i '1 s/\\s*$/ cgroup_enable=memory cgroup_memory=1/' {file}\n  reboot"
                )
            }
            _ => format!(
                "Remove cgroup_disable={name} from the kernel's command line (/proc/cmdline) and reboot. In a container, \
                 have the host delegate the controller."
            ),
        };
        let message = format!("The {name} controller of cgroup v{version} is missing: {limits} are not enforced.");
        Warning.check(format!("cgroups.{name}"), message, remedy)
    };
    let warnings: Vec<Check> = missing.into_iter().filter(|(_, is_there, _)| !is_there).map(warn).collect();
    if warnings.is_empty() {
        return vec![Check::ok("cgroups", format!("cgroup v{version} with the memory, cpu and pids controllers."))];
    }
    warnings
}

/// Tries links and nftables rules in a temporary network namespace, as the agent does when it starts.
pub async fn network() -> Vec<Check> {
    if !root::is_root() {
        return vec![Check::needs_root("kernel.network"), Check::needs_root("kernel.modules")];
    }
    let (missing, has_socket_match) =
        tokio::join!(probe::blocking(Router::missing), probe::blocking(Router::sees_sockets));
    let release = probe::read("/proc/sys/kernel/osrelease");
    let modules = Path::new("/lib/modules");
    let is_replaced = modules.exists() && !modules.join(release.trim()).exists();
    let distribution = Distribution::detect();
    match missing {
        Ok(missing) if missing.is_empty() => vec![
            Check::ok("kernel.network", format!("Linux {} has veth, VXLAN and nftables.", release.trim())),
            judge_modules(has_socket_match.unwrap_or(true), Path::new("/dev/loop-control").exists(), distribution),
        ],
        Ok(missing) => vec![judge_missing(&missing, is_replaced, distribution)],
        Err(reason) => vec![Check::skipped("kernel.network", reason)],
    }
}

/// Checks whether the machine can have replicas. They are optional, so what is missing is no warning.
pub async fn drbd() -> Check {
    match probe::within(probe::DEADLINE, volumes::drbd_version()).await {
        Ok(version) => {
            Check::ok("kernel.drbd", format!("DRBD {version} is available for the storage class \"replicated\"."))
        }
        Err(reason) => {
            Check::ok("kernel.drbd", format!("The storage class \"replicated\" is not available here: {reason}."))
        }
    }
}

/// `is_replaced`: the modules of the running kernel are gone, as after an upgrade without a reboot.
fn judge_missing(missing: &[String], is_replaced: bool, distribution: Distribution) -> Check {
    let packages = [Package::Iproute, Package::Nftables].map(|package| distribution.name_of(package));
    let mut remedy = match distribution.install_command(&packages) {
        Some(command) => format!("Install the programs and load the modules:\n  {command}"),
        None => format!("Install {}, and load the modules:", packages.join(" and ")),
    };
    remedy += "\n  modprobe -a veth vxlan nf_tables nft_chain_nat nft_nat nft_reject_ipv4 nft_numgen";
    remedy += &extra_modules(distribution);
    if distribution == (Distribution::Rhel { release: Some(8) }) {
        remedy += "\nRHEL 8 has Linux 4.18 with backports. If its latest update fails too, use release 9 for nodes.";
    }
    if is_replaced {
        remedy += "\nThe running kernel has no modules in /lib/modules: reboot after an upgrade.";
    }
    Failure.check("kernel.network", format!("The pod network cannot work: {}.", missing.join("; ")), remedy)
}

/// The line of a remedy that names the distribution's package of further modules; empty if it has none.
fn extra_modules(distribution: Distribution) -> String {
    let line = |package| format!("\nIf a module is not found, install {package}.");
    distribution.extra_modules().map(line).unwrap_or_default()
}

fn judge_modules(has_socket_match: bool, has_loop_devices: bool, distribution: Distribution) -> Check {
    let optional = [
        (has_socket_match, "nft_socket nft_fib_ipv4 nft_hash", "pods have no DNS while their node's agent restarts"),
        (has_loop_devices, "loop", "volumes with a size limit cannot be mounted"),
    ];
    let (modules, effects): (Vec<&str>, Vec<&str>) =
        optional.into_iter().filter(|(is_there, ..)| !is_there).map(|(_, module, effect)| (module, effect)).unzip();
    if modules.is_empty() {
        return Check::ok("kernel.modules", "nft_socket, nft_fib_ipv4, nft_hash and loop are available.");
    }
    let message = format!("Kernel modules are missing: {}.", effects.join("; "));
    let remedy = format!("Load them:\n  modprobe -a {}{}", modules.join(" "), extra_modules(distribution));
    Warning.check("kernel.modules", message, remedy)
}

#[cfg(test)]
mod tests {
    use distribution::Distribution::{Debian, Other, Rhel, Ubuntu};

    use super::super::check::Status;
    use super::*;

    #[test]
    fn cgroup_v1_and_v2_controllers_are_detected() {
        let legacy = "#subsys_name\thierarchy\tnum_cgroups\tenabled\ncpu\t1\t1\t1\nmemory\t0\t1\t0\npids\t0\t1\t1\n";
        assert_eq!(controllers(None, legacy), ["cpu"]);
        assert_eq!(controllers(Some("cpu io pids\n"), legacy), ["cpu", "io", "pids"]);
    }

    #[test]
    fn a_missing_controller_names_the_boot_parameter() {
        judge_cgroups(1, [true; 3], None)[0].assert(Status::Ok, "cgroup v1");
        let pi = judge_cgroups(2, [false, true, true], Some(PI_COMMAND_LINES[0]));
        pi[0].assert(Warning, "cgroup_enable=memory cgroup_memory=1/' /boot/firmware/cmdline.txt");
        let codes: Vec<String> = judge_cgroups(2, [false; 3], None).into_iter().map(|check| check.code).collect();
        assert_eq!(codes, ["cgroups.memory", "cgroups.cpu", "cgroups.pids"]);
    }

    #[test]
    fn required_modules_fail_and_optional_ones_warn() {
        judge_missing(&["no VXLAN".to_owned()], false, Debian).assert(Failure, "no VXLAN");
        judge_missing(&["no VXLAN".to_owned()], true, Debian).assert(Failure, "reboot");
        judge_modules(true, true, Debian).assert(Status::Ok, "loop");
        judge_modules(true, false, Debian).assert(Warning, "modprobe -a loop");
        judge_modules(false, false, Debian).assert(Warning, "modprobe -a nft_socket nft_fib_ipv4 nft_hash loop");
    }

    #[test]
    fn remedies_name_the_packages_of_the_distribution() {
        for (distribution, words) in [
            (Debian, "apt install iproute2 nftables"),
            (Ubuntu, "linux-modules-extra-$(uname -r)"),
            (Rhel { release: Some(9) }, "dnf install iproute nftables"),
            (Rhel { release: Some(9) }, "kernel-modules-extra-$(uname -r)"),
            (Rhel { release: Some(8) }, "Linux 4.18"),
            (Other, "Install iproute2 and nftables, and load"),
        ] {
            judge_missing(&["no VXLAN".to_owned()], false, distribution).assert(Failure, words);
        }
    }
}
