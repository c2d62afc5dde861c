//! One run, in this process: forms the cluster, carries out the plan, checks liveness and what the clients observed.

use std::sync::{Arc, Mutex, PoisonError};

use check::Verdict;
use check::history::History;
use database::engine::Family;
use identity::Authority;

use crate::clients::Clients;
use crate::disk::Image;
use crate::expectations::{Probes, Totals, longest_outage};
use crate::invariants::state::Reference;
use crate::liveness::quorum_lost;
use crate::machine::{CLUSTER, Machine, Master};
use crate::operator::Request;
use crate::outcome::{Checked, Outcome, Path, ensure, violation};
use crate::plan::Plan;
use crate::shared::{Shared, begin_plan, now};
use crate::steps::Script;
use crate::trace::{self, Detail};
use crate::world::{World, start_callers};

/// Time in which a cluster without faults must be formed.
const FORMATION_DEADLINE: u64 = 20_000;
/// By how much a log may exceed its limit, beside its largest entry.
const LOG_SLACK_BYTES: u64 = 256 << 10;

/// The first panic of a task since it was last taken.
static PANIC: Mutex<Option<String>> = Mutex::new(None);

pub fn take_panic() -> Option<String> {
    PANIC.lock().unwrap_or_else(PoisonError::into_inner).take()
}

/// Runs a plan. Virtual time and the trace belong to the process, so it can be called only once.
pub fn run(plan: &Plan, detail: Detail) -> Outcome {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        PANIC.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert_with(|| panic.to_string());
        report(panic);
    }));
    trace::begin(detail);
    let mut world = World::new(plan);
    let ending = phases(&mut world, plan, detail).err();
    collect_paths(&mut world);
    let (trace, entries, reached) = (trace::digest(), world.logs.applied.len() as u64, world.reached.clone());
    // Dropping it would run the destructors of all tasks, outside their machines.
    std::mem::forget(world);
    Outcome { ending, trace, virtual_ms: now(), entries, reached }
}

fn phases(world: &mut World, plan: &Plan, detail: Detail) -> Checked {
    let has_control_plane = plan.settings.has_control_plane();
    if has_control_plane {
        world.authority = Some(Arc::new(Authority::generate(CLUSTER).map_err(|error| violation("simulator", error))?));
    }
    form_cluster(world)?;
    if has_control_plane {
        world.create_workloads()?;
    }
    begin_plan();
    trace::show(detail);
    let clients = world.clients.insert(Shared::default()).clone();
    world.machines.iter().for_each(|machine| start_callers(&clients, machine, &plan.settings));
    let terms = world.logs.leaders.len();
    world.script = Script::new(&plan.steps);
    let mut probes = Probes::new(&plan.expectations);
    (0..plan.settings.duration).try_for_each(|_| world.step().and_then(|()| probes.step(world)))?;
    probes.finish()?;
    let installs = std::mem::take(&mut world.script).installs;
    let (elections, outage) = ((world.logs.leaders.len() - terms) as u64, longest_outage(&clients.lock().history));
    let totals = Totals { elections, installs, outage };
    if !plan.settings.checks_invariants() {
        check_same_state(world)?;
        collect_paths(world);
        return totals.check(world, &plan.expectations);
    }

    let liveness = world.check_quorum_serves().and_then(|()| world.check_convergence());
    if liveness.as_ref().is_err_and(|ending| *ending == quorum_lost()) {
        check_safety(world, &clients)?;
    }
    liveness?;
    if world.has_api_address {
        world.check_api_address()?;
    }
    if has_control_plane {
        world.check_workloads()?;
        world.check_revocations()?;
    }
    world.run_until(60_000, |world| Ok(world.network.lock().dead_connections().next().is_none()))?;
    check_safety(world, &clients)?;
    world.masters().try_for_each(|machine| check_log_size(machine, plan, &world.reference))?;

    collect_paths(world);
    totals.check(world, &plan.expectations)
}

fn form_cluster(world: &mut World) -> Checked {
    let masters = world.settings.masters as usize;
    world.add_machine(Image::default());
    (1..masters).for_each(|_| world.join(None));
    // A second master gets its vote only with the third.
    let voters = if masters == 2 { 1 } else { masters };
    let is_formed = world.run_until(FORMATION_DEADLINE, |world| {
        Ok(world.machines.iter().all(|machine| {
            machine.status().is_some_and(|status| {
                let votes = status.members.iter().filter(|member| member.voter).count();
                status.quorum && !status.changing && (votes, status.members.len()) == (voters, masters)
            })
        }))
    })?;
    ensure!(is_formed, "no-cluster", "{masters} masters have not formed a cluster in {FORMATION_DEADLINE} ms");
    if world.settings.level > 1 {
        let compares = |machine: &Machine| machine.status().is_some_and(|status| status.agreed_at.is_some());
        let is_raised = world.run_until(FORMATION_DEADLINE, |world| {
            // The leader refuses while it has no connection to a master.
            if world.operator.pending().next().is_none() && world.reference.newest().level() == 1 {
                world.operator.submit(Request::RaiseLevel);
            }
            Ok(world.reference.newest().level() > 1 && (masters == 1 || world.machines.iter().all(compares)))
        })?;
        ensure!(is_raised, "no-cluster", "the masters have not compared their states in {FORMATION_DEADLINE} ms");
    }
    Ok(())
}

/// Checks the state on every disk, and what the clients observed.
fn check_safety(world: &World, clients: &Shared<Clients>) -> Checked {
    // `check_convergence` covers a damaged master.
    for machine in world.masters().filter(|machine| !world.is_damaged(machine.id)) {
        world.reference.check_stored(machine.id, machine.disk().lock().durable())?;
    }
    let mut history = std::mem::take(&mut clients.lock().history);
    history.watches.push(world.reference.watching.clone());
    check_history(&history)
}

/// Checks that the masters which still run have applied the same changes.
fn check_same_state(world: &World) -> Checked {
    let summary = |master: &Master| (master.replica.shared().revision(), master.replica.shared().chain());
    let states: Vec<_> = world.machines.iter().filter_map(|machine| machine.with_master(summary)).collect();
    ensure!(states.windows(2).all(|pair| pair[0] == pair[1]), "states-differ", "the masters end with {states:?}");
    Ok(())
}

/// A log has at most two intervals between snapshots, and what is kept for a follower that gets a snapshot. Entries that
/// were written while a snapshot was being built are left over until the next one.
fn check_log_size(machine: &Machine, plan: &Plan, reference: &Reference) -> Checked {
    let disk = machine.disk().lock();
    let image = disk.durable();
    let snapshot = image.files.values().map(|file| file.lock().bytes.len()).max().unwrap_or(0) as u64;
    let (bytes, entries) =
        (image.bytes_of(Family::Log) as u64, image.keys.get(&Family::Log).map_or(0, |log| log.len()));
    let largest = image.keys.get(&Family::Log).and_then(|log| log.values().map(|entry| entry.len()).max());
    let limit = plan.settings.log_bytes.max(snapshot).max(reference.newest().bytes());
    let most = 4 * limit + largest.unwrap_or(0) as u64 + LOG_SLACK_BYTES;
    ensure!(bytes <= most, "log-too-large", "m{} keeps {entries} entries with {bytes} bytes", machine.id);
    Ok(())
}

fn check_history(history: &History) -> Checked {
    match check::all(history) {
        Verdict::Holds => Ok(()),
        Verdict::Violated(findings) => findings.first().map_or(Ok(()), |first| {
            Err(violation(first.rule, format_args!("{}\n    {}", first.text, first.excerpt.join("\n    "))))
        }),
        Verdict::Undecided(reason) => Err(violation("undecided-history", reason)),
    }
}

fn collect_paths(world: &mut World) {
    (0..world.machines.len()).for_each(|number| world.count_paths(number));
    world.reached.extend(world.clients.as_ref().filter(|clients| clients.lock().was_fenced).map(|_| Path::Fencing));
    world.reached.extend(world.logs.reached.iter().chain(&world.reference.reached));
    world.reached.extend(world.reference.cluster.iter().flat_map(|cluster| &cluster.reached));
}
