//! The plan of a seed. Each seed draws small limits and its own subset of the kinds of faults (swarm testing), because
//! with all kinds at once some faults keep others from mattering.

use rand::RngExt;
use rand::rngs::SmallRng;
use state::level::LEVEL;

use super::{Action, Moment, Plan, Settings, Step, Target, Trigger};
use crate::shared::random_stream;

/// Kinds of faults with their weights in a plan that has them.
const WEIGHTS: [(Action, u32); 38] = [
    (Action::Kill, 8),
    (Action::PowerCut, 12),
    (Action::Stop, 4),
    (Action::Freeze, 5),
    (Action::PauseVm, 3),
    (Action::ClockAhead, 1),
    (Action::ClockBehind, 1),
    (Action::Move, 2),
    (Action::Clone, 1),
    (Action::Delay, 5),
    (Action::Throttle, 4),
    (Action::Stall, 6),
    (Action::Partition, 10),
    (Action::Block, 4),
    (Action::Refuse, 3),
    (Action::Reset, 5),
    (Action::HalfOpen, 3),
    (Action::SlowDisk, 6),
    (Action::HangDisk, 6),
    (Action::FailDisk, 2),
    (Action::RollBack, 6),
    (Action::DamageSnapshot, 2),
    (Action::LoseSnapshot, 2),
    (Action::LoseRow, 4),
    (Action::CorruptDisk, 4),
    (Action::Diverge, 2),
    (Action::GainObject, 2),
    (Action::LoseFiles, 4),
    (Action::Add, 3),
    (Action::Remove, 3),
    (Action::Replace, 2),
    (Action::RaiseLevel, 2),
    (Action::Compact, 3),
    (Action::Recover, 1),
    (Action::WriteObject, 2),
    (Action::WriteEvent, 3),
    (Action::Burst, 3),
    (Action::Idle, 2),
];

/// Faults under which a master is alive but cannot do its job.
const GRAY_FAILURES: [Action; 9] = [
    Action::HangDisk,
    Action::HangDisk,
    Action::SlowDisk,
    Action::Stall,
    Action::Block,
    Action::Refuse,
    Action::Partition,
    Action::Delay,
    Action::Throttle,
];
/// A duration beyond the end of every plan.
const FOREVER: u64 = 60_000;
/// The largest jump of a clock in seconds: ten years.
const CLOCK_JUMP_MAX: u64 = 10 * 365 * 86_400;

/// The plan of a seed of the log.
pub fn generate(seed: u64) -> Plan {
    let random = &mut random_stream(seed, "plan");
    let settings = Settings { schedule: seed & u64::from(u32::MAX), ..settings(random) };
    let mut steps = faults(random, &settings, settings.duration / 400);
    if settings.level > 1 && random.random_bool(0.2) {
        steps.extend(compound_damage(random, &settings));
        steps.sort_by_key(|step| step.at);
    }
    if random.random_bool(0.12) {
        steps.extend(api_address_faults(random, &settings));
    }
    steps.extend(large_clock_jumps(seed, &settings));
    steps.sort_by_key(|step| step.at);
    Plan { settings, steps, expectations: Vec::new() }
}

/// The plan of a seed of the control plane.
pub fn generate_with_nodes(seed: u64) -> Plan {
    let random = &mut random_stream(seed, "plan with nodes");
    let default = Settings::default();
    let mut settings = Settings {
        schedule: seed & u64::from(u32::MAX),
        duration: pick(random, &[6_000, 9_000, 12_000]),
        level: LEVEL.into(),
        // So that only controllers write in the name of a tenure.
        clients: 0,
        nodes: pick(random, &[2, 3, 3, 4]),
        node_cpu: pick(random, &[1_000, 1_500, 3_000]),
        node_grace: pick(random, &[1_500, 1_500, default.node_grace]),
        users: pick(random, &[1, 1, 2]),
        user_pause: pick(random, &[150, 300, 600]),
        // The state is a hundred times as large as that of the log's clients.
        snapshot_every: pick(random, &[60, 200, 1_000]),
        log_bytes: pick(random, &[1 << 20, default.log_bytes]),
        scrub_page_bytes: default.scrub_page_bytes,
        ..settings(random)
    };
    // With less, an append carries one entry, and a distant follower cannot catch up with the controllers.
    settings.append_bytes = settings.append_bytes.max(64 << 10);
    // Controllers need longer than the log to get anywhere between two faults.
    let mut steps = faults(random, &settings, settings.duration / 800);
    // A write times out, and is applied later all the same.
    if random.random_bool(0.15) {
        let (at, duration) = (log_uniform(random, 10, 3_000), store::DEADLINE.as_millis() as u64 + 1_000);
        let (masters, target) =
            pick(random, &[(1, Target::All), (1, Target::All), (3, Target::All), (3, Target::Others)]);
        steps = vec![Step { at, trigger: None, action: Action::HangDisk, targets: vec![target], value: 0, duration }];
        (settings.masters, settings.duration) = (masters, at + duration + 2_000);
    }
    for _ in 0..random.random_range(1..=3) {
        steps.push(Step {
            at: random.random_range(0..settings.duration / 2),
            trigger: None,
            action: pick(random, &[Action::KillNode, Action::KillNode, Action::Drain]),
            targets: Vec::new(),
            value: random.random_range(1..=settings.nodes),
            duration: log_uniform(random, 2_000, 16_000),
        });
    }
    steps.extend(large_clock_jumps(seed, &settings));
    steps.sort_by_key(|step| step.at);
    Plan { settings, steps, expectations: Vec::new() }
}

/// Up to so many steps for the masters, and a few permanent faults.
fn faults(random: &mut SmallRng, settings: &Settings, most: u64) -> Vec<Step> {
    let share = pick(random, &[0.15, 0.3, 0.6]);
    let mut kinds: Vec<(Action, u32)> = WEIGHTS.into_iter().filter(|_| random.random_bool(share)).collect();
    // Without a fault that changes the leader, the others meet only a quiet cluster.
    kinds.push((pick(random, &[Action::Kill, Action::PowerCut, Action::Partition]), 6));
    let actions: Vec<Action> = kinds.iter().flat_map(|(action, weight)| vec![*action; *weight as usize]).collect();
    let triggered = pick(random, &[0.0, 0.3, 0.6]);
    let mut steps: Vec<Step> =
        (0..random.random_range(3..=most)).map(|_| step(random, settings, &actions, triggered)).collect();
    // Faults that are still there when liveness is checked.
    for _ in 0..pick(random, &[0, 1, 1, 2]) {
        let at = settings.duration - log_uniform(random, 50, 2_000);
        steps.push(Step { at, ..permanent_fault(random, settings, &GRAY_FAILURES, Target::Leader) });
    }
    // Without a spare master, fewer defects are hidden by an election.
    if random.random_bool(0.3) {
        let step = permanent_fault(random, settings, &[Action::Kill, Action::PowerCut], Target::Follower(2));
        steps.push(Step { at: pick(random, &[0, step.at]), ..step });
    }
    steps.sort_by_key(|step| step.at);
    steps
}

/// In a quarter of the plans, clocks are wrong by hours to years, and are corrected.
fn large_clock_jumps(seed: u64, settings: &Settings) -> Vec<Step> {
    let random = &mut random_stream(seed, "clock jumps");
    if !random.random_bool(0.25) {
        return Vec::new();
    }
    let mut steps = Vec::new();
    for _ in 0..random.random_range(1..=3) {
        steps.push(Step {
            at: random.random_range(0..settings.duration),
            trigger: None,
            action: pick(random, &[Action::ClockAhead, Action::ClockBehind]),
            targets: vec![pick(random, &[Target::All, Target::All, Target::Leader, Target::Follower(1)])],
            value: log_uniform(random, 3_600, CLOCK_JUMP_MAX),
            duration: random.random_range(500..6_000),
        });
    }
    steps
}

/// An early repair, rollback or move of one master, and more damage during or after it.
fn compound_damage(random: &mut SmallRng, settings: &Settings) -> Vec<Step> {
    let victim = Target::Master(random.random_range(1..=settings.masters as usize));
    let first = step(random, settings, &[Action::GainObject, Action::CorruptDisk, Action::RollBack, Action::Move], 0.0);
    let first = Step { at: first.at / 4, targets: vec![victim], duration: first.duration.min(400), ..first };
    let mut steps = Vec::new();
    for _ in 0..random.random_range(1..=3) {
        let mut next = step(random, settings, &[Action::CorruptDisk, Action::LoseRow, Action::LoseFiles], 0.0);
        next.targets = vec![pick(random, &[victim, victim, Target::Leader, Target::Others])];
        if first.action != Action::Move && random.random_bool(0.7) {
            next.at = first.at;
            next.trigger = Some(Trigger { moment: Moment::Refill, of: victim, after: log_uniform(random, 1, 200) });
        }
        steps.push(next);
    }
    steps.push(first);
    steps
}

/// Links to the network of the API address that flap, and masters that never announce it again.
fn api_address_faults(random: &mut SmallRng, settings: &Settings) -> Vec<Step> {
    let mut steps: Vec<Step> =
        (0..random.random_range(0..8)).map(|_| step(random, settings, &[Action::Unplug], 0.3)).collect();
    for victim in [Target::Leader, pick(random, &[Target::Leader, Target::Follower(1), Target::All])] {
        steps.push(permanent_fault(random, settings, &[Action::Unplug, Action::FailAnnouncing], victim));
    }
    steps
}

fn permanent_fault(random: &mut SmallRng, settings: &Settings, actions: &[Action], victim: Target) -> Step {
    let mut step = step(random, settings, actions, 0.0);
    let position = random.random_range(0..step.targets.len());
    step.targets[position] = victim;
    Step { duration: FOREVER, ..step }
}

fn settings(random: &mut SmallRng) -> Settings {
    let default = Settings::default();
    Settings {
        schedule: 0,
        masters: pick(random, &[1, 3, 3, 3, 3, 3, 3, 3, 3, 5, 5, 5]),
        duration: pick(random, &[4_000, 6_000, 9_000]),
        clients: pick(random, &[1, 1, 2, 3]),
        client_pause: pick(random, &[60, 150, 150, 500]),
        object_bytes: pick(random, &[0, 0, 200, 2_000]),
        link_delay: pick(random, &[0, 0, 1, 3, 15]),
        link_jitter: pick(random, &[0, 0, 2, 10]),
        socket_bytes: pick(random, &[64 << 10, default.socket_bytes, 4 << 20]),
        sync_time: pick(random, &[1, 3, 10, 20]),
        sync_spread: pick(random, &[0, 0, 30]),
        snapshot_every: pick(random, &[5, 15, 50, 200, 200]),
        log_bytes: pick(random, &[20_000, 1 << 20, default.log_bytes]),
        tail_bytes: pick(random, &[1_000, 20_000, default.tail_bytes]),
        append_bytes: pick(random, &[1_500, 20_000, default.append_bytes]),
        append_entries: pick(random, &[2, 8, default.append_entries]),
        snapshot_chunk_bytes: pick(random, &[16_000, 100_000, default.snapshot_chunk_bytes]),
        waiting_writes: pick(random, &[2, 16, default.waiting_writes]),
        level: pick(random, &[1, LEVEL.into(), LEVEL.into()]),
        scrub_page_bytes: pick(random, &[2_000, default.scrub_page_bytes]),
        scrub_pause: pick(random, &[500, 2_000, default.scrub_pause]),
        ..default
    }
}

fn step(random: &mut SmallRng, settings: &Settings, actions: &[Action], triggered: f64) -> Step {
    let action = pick(random, actions);
    let shape = action.shape();
    let trigger = random.random_bool(triggered).then(|| Trigger {
        // Most of Raft's rules concern a change of leader.
        moment: if random.random_bool(0.2) { Moment::Elected } else { pick(random, Moment::ALL) },
        of: pick(random, &[Target::All, Target::All, Target::All, Target::Leader, Target::Others]),
        after: if random.random_bool(0.6) { 0 } else { log_uniform(random, 1, 100) },
    });
    let first = match trigger {
        Some(_) if random.random_bool(0.7) => Target::It,
        _ => target(random, settings, action),
    };
    let second = match random.random_range(0..3) {
        0 => target(random, settings, action),
        _ => Target::All,
    };
    let mut targets = [first, second][..shape.targets].to_vec();
    if random.random_bool(0.4) {
        targets.reverse();
    }
    let value = match action {
        Action::ClockAhead | Action::ClockBehind => log_uniform(random, 1, CLOCK_JUMP_MAX),
        Action::Delay => log_uniform(random, 2, 400),
        Action::Throttle => log_uniform(random, 1_000, 50_000),
        Action::SlowDisk => log_uniform(random, 10, 1_500),
        Action::RollBack => log_uniform(random, 200, 3_000),
        Action::WriteObject | Action::WriteEvent => pick(random, &[100, 500, 1_100, 1_500, 1_500]),
        Action::Burst => log_uniform(random, 3, 40),
        _ => 0,
    };
    let duration = match action {
        _ if !shape.lasts => 0,
        Action::Throttle => pick(random, &[2_000, FOREVER]),
        _ => match random.random_range(0..20) {
            0 => FOREVER,
            1..7 => log_uniform(random, 30, 400),
            7..16 => random.random_range(400..1_500),
            _ => random.random_range(1_500..4_000),
        },
    };
    Step { at: random.random_range(0..settings.duration), trigger, action, targets, value, duration }
}

fn target(random: &mut SmallRng, settings: &Settings, action: Action) -> Target {
    let takes_several = matches!(
        action,
        Action::Kill | Action::PowerCut | Action::SlowDisk | Action::Move | Action::Partition | Action::Freeze
    );
    let masters = settings.masters as usize;
    match random.random_range(0..10) {
        0..2 if takes_several => pick(random, &[Target::All, Target::Others, Target::Others]),
        0..4 if action == Action::LoseFiles => pick(random, &[Target::All, Target::Others]),
        0 if action == Action::CorruptDisk => pick(random, &[Target::All, Target::Others, Target::Others]),
        0..4 if action == Action::RollBack => Target::Follower(1),
        0..6 => Target::Leader,
        6..9 => Target::Follower(random.random_range(1..masters.max(2))),
        _ => Target::Master(random.random_range(1..=masters)),
    }
}

fn pick<T: Copy>(random: &mut SmallRng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())]
}

/// A number between the bounds, with each doubling as likely as any other.
fn log_uniform(random: &mut SmallRng, low: u64, high: u64) -> u64 {
    let from = low << random.random_range(0..=(high / low).ilog2());
    random.random_range(from..=(2 * from).min(high))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn seeds_generate_every_action_and_every_trigger() {
        let kinds = |generate: fn(u64) -> Plan| {
            let steps: Vec<Step> = (0..300).flat_map(|seed| generate(seed).steps).collect();
            let actions: BTreeSet<Action> = steps.iter().map(|step| step.action).collect();
            let moments: BTreeSet<Moment> = steps.iter().filter_map(|step| Some(step.trigger?.moment)).collect();
            (actions.len(), moments.len())
        };
        // `copy-disk` and `restore-disk` are for handwritten plans, and the two of the API address for seeds of the log.
        assert_eq!(kinds(generate_with_nodes), (Action::ALL.len() - 4, Moment::ALL.len()));
        // Those lack the two for nodes instead.
        assert_eq!(kinds(generate), (Action::ALL.len() - 4, Moment::ALL.len()));
    }
}
