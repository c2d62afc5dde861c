//! `barque doctor`, and the preflight checks of `init` and `join`.
//!
//! Each file covers one subject: a thin probe gathers facts within a deadline, and a pure function turns them into checks.
//! A new check needs a case in its file's tests and a row in `docs/diagnose/doctor.md`. Checks change nothing.

mod bundle;
mod check;
mod daemon_json;
mod disk;
mod engine;
mod firewall;
mod kernel;
mod live_restore;
mod members;
mod network_manager;
mod ports;
mod probe;
mod selinux;
mod system;
mod target;

use std::path::Path;

use commands::args::{DoctorArgs, Output, Role};
use commands::output::print_out;
use distribution::Distribution;
use runtime::docker::DEFAULT_SOCKET;

use crate::Error;
use bundle::Bundle;
pub use check::Report;
use check::{Check, Status};
pub use kernel::drbd;
pub use live_restore::{LiveRestore, offer_live_restore};
use system::Units;
use target::Target;
pub use target::{Ports, Preflight};

/// Checks the machine and its cluster; fails if a check fails.
pub async fn run(args: DoctorArgs, output: Output) -> Result<(), Error> {
    let bundle = args.bundle.map(Bundle::begin).transpose()?;
    let host = engine::host();
    if args.live_restore {
        if host != DEFAULT_SOCKET {
            return Err(Error::Usage("--live-restore changes the system's Docker engine: unset DOCKER_HOST".into()));
        }
        eprintln!("{}", offer_live_restore(true).await?);
    }
    let units = Units::probe().await;
    let (target, mut checks) = Target::load(&args.config_dir, args.role, &units.enabled());
    let (local, cluster) = tokio::join!(
        Box::pin(check_machine(&target, &units, &host)),
        Box::pin(members::check(&target, args.kubeconfig.as_deref())),
    );
    checks.extend(local.into_iter().chain(cluster.checks.iter().cloned()));
    let report = Report { checks };
    let text = match output {
        Output::Text => report.render(),
        Output::Json => format!("{:#}\n", serde_json::json!(report)),
    };
    print_out(text.as_bytes())?;
    let is_off = report.checks.iter().any(|it| it.code == engine::LIVE_RESTORE && it.status == Status::Warning);
    if let Some(bundle) = bundle {
        let path = Box::pin(bundle.finish(&target, &report, &cluster)).await?;
        eprintln!(
            "Wrote {}. It has no secrets, but names, addresses and logs: read it before you publish it.",
            path.display()
        );
    } else if is_off && output == Output::Text && host == DEFAULT_SOCKET {
        let outcome = offer_live_restore(false).await?;
        if outcome == LiveRestore::Enabled {
            eprintln!("{outcome}");
        }
    }
    report.failures().map_or(Ok(()), |codes| Err(Error::Machine(format!("checks failed: {codes}"))))
}

/// Checks the machine for `init` or `join`.
pub async fn preflight(plan: &Preflight) -> Report {
    // The units do not inherit this shell's DOCKER_HOST.
    let mut checks = Box::pin(check_machine(&Target::planned(plan), &Units::probe().await, DEFAULT_SOCKET)).await;
    // Both commands make the offer as a step of their own.
    checks.retain(|check| check.code != engine::LIVE_RESTORE);
    Report { checks }
}

async fn check_machine(target: &Target, units: &Units, engine_host: &str) -> Vec<Check> {
    let (system, engine, network, ports, disk, firewall) = tokio::join!(
        system::check(target, units),
        Box::pin(check_engine(target, engine_host)),
        Box::pin(check_pod_network(target)),
        ports::check(target, units),
        disk::check(target),
        Box::pin(firewall::check(target)),
    );
    [system, engine, network, ports, disk, firewall].concat()
}

async fn check_pod_network(target: &Target) -> Vec<Check> {
    if target.vxlan_port.is_none() {
        return Vec::new();
    }
    let (mut checks, manager) = tokio::join!(kernel::network(), network_manager::check());
    checks.extend(manager);
    checks
}

/// The engine, and what is known best through it.
async fn check_engine(target: &Target, host: &str) -> Vec<Check> {
    if !target.has(Role::Node) {
        return Vec::new();
    }
    if target.is_simulated() {
        let remedy = "Set `runtime: docker` in node.yaml, then:\n  systemctl restart barque-node";
        return vec![Status::Warning.check("engine", "This node only simulates containers.", remedy)];
    }
    let engine = engine::probe(host).await;
    let info = engine.as_ref().ok().map(|engine| &engine.info);
    let verdicts = engine::judge(&engine, Distribution::detect(), selinux::Mode::probe());
    let mut checks = [verdicts, kernel::cgroups(info), vec![kernel::drbd().await]].concat();
    if let Some(info) = info {
        checks.push(disk::space("disk.engine", Path::new(&info.docker_root_dir)).await);
        if let Some(dir) = info.image_dir().await {
            checks.push(disk::space("disk.images", &dir).await);
        }
    }
    checks
}
