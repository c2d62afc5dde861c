//! `barque rebalance`: shows the planned moves, asks the leader to make them, and follows its progress.

use std::collections::BTreeMap;
use std::time::Duration;

use client::{Call, Client};
use explain::text::{counted, printable};
use http::Method;
use rollout_model::rebalancing::{Action, Outcome, PATH, Plan, PlannedMove, Record, Request, Skipped, StartedMove};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::time::Instant;

use crate::admin::quorum;
use crate::args::{Output, RebalanceArgs, RebalanceSwitch};
use crate::output::{self, aligned};
use crate::{Error, kubeconfig};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A plan reads all pods, and waits for other plans on the same master.
const PLAN_DEADLINE: Duration = Duration::from_secs(60);

/// The result of a command, as `-o json` prints it.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    /// Whether the cluster rebalances by itself.
    enabled: bool,
    /// Why the leader holds back moves that are due.
    waiting: Option<String>,
    /// The moves that were started.
    moves: Vec<StartedMove>,
    /// The moves that are still to be made.
    planned: Vec<PlannedMove>,
    skipped: Vec<Skipped>,
}

impl Report {
    fn new(record: &Record, plan: Plan) -> Self {
        Self {
            enabled: record.enabled,
            waiting: record.waiting.clone(),
            moves: record.running().cloned().collect(),
            planned: plan.moves,
            skipped: plan.skipped,
        }
    }

    fn count(&self, outcome: Outcome) -> usize {
        self.moves.iter().filter(|started| started.outcome == outcome).count()
    }
}

/// Runs the command.
pub async fn run(args: RebalanceArgs) -> Result<(), Error> {
    let path = args.options.kubeconfig;
    let places = if args.dry_run { kubeconfig::places(path) } else { kubeconfig::certain_places(path)? };
    let (client, _) = kubeconfig::administrator(&places)?;
    let format = args.options.output;
    match args.switch {
        Some(switch) => turn(&client, switch, format).await,
        None if args.dry_run => {
            let plan = command(&client, Action::Plan).await?;
            let report = Report::new(&request(&client, Call::get(PATH)).await?, plan);
            output::show(format, &report, || describe_dry_run(&report));
            Ok(())
        }
        None => {
            if args.retry {
                command::<Record>(&client, Action::Resume).await?;
            }
            rebalance(&client, args.timeout, format).await
        }
    }
}

async fn turn(client: &Client, switch: RebalanceSwitch, format: Output) -> Result<(), Error> {
    let (action, text) = match switch {
        RebalanceSwitch::Enable => (
            Action::Enable,
            "Automatic rebalancing is on. Pods move once a node has been ready and schedulable for five minutes.\n",
        ),
        RebalanceSwitch::Disable => {
            (Action::Disable, "Automatic rebalancing is off. Moves that have begun will finish, and no other starts.\n")
        }
    };
    let record: Record = command(client, action).await?;
    output::show(format, &json!({"enabled": record.enabled}), || text.to_owned());
    Ok(())
}

async fn rebalance(client: &Client, timeout: Duration, format: Output) -> Result<(), Error> {
    let plan: Plan = command(client, Action::Plan).await?;
    let record: Record = request(client, Call::get(PATH)).await?;
    if plan.moves.is_empty() && record.running().next().is_none() {
        let report = Report::new(&record, plan);
        output::show(format, &report, || describe_no_moves(&report) + &describe_skipped(&report.skipped));
        return Ok(());
    }
    if format == Output::Text && !plan.moves.is_empty() {
        output::print_out(format!("{}\n", table_of_moves(&plan.moves)).as_bytes())?;
    }

    let mut progress = Progress::after(&record, plan.moves.len());
    let record = follow(client, &mut progress, timeout).await?;
    let mut report = Report::new(&record, command(client, Action::Plan).await?);
    report.moves = progress.moves.into_values().collect();
    output::show(format, &report, || {
        format!("Moved {}.\n{}", counted(report.count(Outcome::Moved), "pod"), describe_skipped(&report.skipped))
    });
    check_success(&report, &record).map_err(Error::Rebalance)
}

/// Asks the leader to rebalance, and returns the record once it has finished or `timeout` has passed.
async fn follow(client: &Client, progress: &mut Progress, timeout: Duration) -> Result<Record, Error> {
    let began = Instant::now();
    let mut record: Record = command(client, Action::Start).await?;
    loop {
        for line in progress.update(&record) {
            eprintln!("{line}");
        }
        if is_finished(&record) || began.elapsed() >= timeout {
            return Ok(record);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        match request(client, Call::get(PATH)).await {
            Ok(newer) => record = newer,
            // The next leader continues after an election.
            Err(Error::Client(error)) if error.is_transient() => {}
            Err(error) => return Err(error),
        }
    }
}

fn is_finished(record: &Record) -> bool {
    !record.requested && record.running().next().is_none()
}

/// Checks that a rebalancing has left nothing to do.
fn check_success(report: &Report, record: &Record) -> Result<(), String> {
    if !is_finished(record) {
        let reason = record.waiting.as_deref().unwrap_or("pods are still moving");
        return Err(format!(
            "timed out waiting for rebalancing: {}. The cluster continues by itself: follow it with `barque rebalance`, \
             or stop it with `barque rebalance disable`",
            printable(reason)
        ));
    }
    let unsuccessful = report.count(Outcome::Failed) + report.count(Outcome::LandedElsewhere);
    if unsuccessful > 0 {
        return Err(format!(
            "failed to make {}; the affected Deployments keep running, and are left alone for an hour. To retry sooner, \
             fix the cause, and run `barque rebalance --retry`",
            counted(unsuccessful, "move")
        ));
    }
    if !report.planned.is_empty() {
        return Err(format!(
            "rebalancing stopped with {} left: see `barque status`, and run `barque rebalance` again",
            counted(report.planned.len(), "move")
        ));
    }
    Ok(())
}

async fn command<T: DeserializeOwned>(client: &Client, action: Action) -> Result<T, Error> {
    let mut call = Call::new(Method::POST, PATH).json(&json!(Request { action })).repeatable();
    if action == Action::Plan {
        call = call.deadline(PLAN_DEADLINE);
    }
    request(client, call).await
}

async fn request<T: DeserializeOwned>(client: &Client, call: Call) -> Result<T, Error> {
    let answer = match quorum::guard(client, client.json(call)).await {
        Err(Error::Client(error)) if error.is_not_found() => {
            let message = "a master is too old for rebalancing: upgrade all masters, and run `barque upgrade finish`";
            return Err(Error::Upgrade(message.to_owned()));
        }
        answer => answer?,
    };
    serde_json::from_value(answer).map_err(|error| {
        Error::Rebalance(format!(
            "failed to read the state of rebalancing: {error}. Use the masters' release of barque"
        ))
    })
}

/// The moves that have ended while this command waited.
struct Progress {
    /// The number of the first move that had not ended when the command began.
    first_number: u64,
    expected: usize,
    moves: BTreeMap<u64, StartedMove>,
    waiting: Option<String>,
}

impl Progress {
    fn after(record: &Record, planned: usize) -> Self {
        let running = record.running().map(|started| (started.number, started.clone()));
        let moves: BTreeMap<u64, StartedMove> = running.collect();
        Self { first_number: record.next_number, expected: planned + moves.len(), moves, waiting: None }
    }

    /// Reads a newer record, and returns a line for each piece of news.
    fn update(&mut self, record: &Record) -> Vec<String> {
        let mut lines = Vec::new();
        for started in &record.moves {
            let is_news = match self.moves.get(&started.number) {
                Some(known) => known.is_running(),
                None => started.number >= self.first_number,
            };
            if !is_news {
                continue;
            }
            self.moves.insert(started.number, started.clone());
            if let Some(ending) = describe_ending(started) {
                let ended = self.moves.values().filter(|known| !known.is_running()).count();
                lines.push(printable(&format!("[{ended}/{}] {ending}", self.expected.max(self.moves.len()))));
            }
        }
        if self.waiting != record.waiting {
            self.waiting.clone_from(&record.waiting);
            lines.extend(self.waiting.as_deref().map(|reason| format!("Waiting: {}.", printable(reason))));
        }
        lines
    }
}

/// `None` while the move is running.
fn describe_ending(started: &StartedMove) -> Option<String> {
    let PlannedMove { namespace, pod, to, .. } = &started.planned;
    let detail = &started.detail;
    match started.outcome {
        Outcome::Running => None,
        Outcome::Moved => Some(format!("{namespace}/{pod} moved to {to}")),
        Outcome::LandedElsewhere | Outcome::Cancelled => {
            Some(format!("{namespace}/{pod} did not reach {to}: {detail}"))
        }
        Outcome::Failed => Some(format!("{namespace}/{pod} stays where it is: {detail}")),
    }
}

fn table_of_moves(moves: &[PlannedMove]) -> String {
    let row = |PlannedMove { namespace, pod, from, to, reason, .. }: &PlannedMove| {
        [namespace, pod, from, to, reason].map(|cell| printable(cell))
    };
    aligned(["namespace", "pod", "from", "to", "reason"], moves.iter().map(row).collect())
}

fn describe_no_moves(report: &Report) -> String {
    let text = if report.skipped.is_empty() {
        "No pod needs to move.\nNo move would spread replicas better, or narrow a gap in requests between nodes.\n"
    } else {
        "No pod can move now.\n"
    };
    text.to_owned()
}

fn describe_skipped(skipped: &[Skipped]) -> String {
    if skipped.is_empty() {
        return String::new();
    }
    let mut text = "\nSkipped:\n".to_owned();
    for Skipped { namespace, object, reason } in skipped {
        let place = if namespace.is_empty() { String::new() } else { format!(" in {namespace}") };
        text += &format!("  {}\n", printable(&format!("{object}{place}: {reason}")));
    }
    text
}

fn describe_dry_run(report: &Report) -> String {
    let mut text = if report.planned.is_empty() {
        describe_no_moves(report)
    } else {
        format!("{}\nWould move {}.\n", table_of_moves(&report.planned), counted(report.planned.len(), "pod"))
    };
    if !report.moves.is_empty() {
        text += &format!("Moving now: {}.\n", counted(report.moves.len(), "pod"));
    }
    if report.enabled {
        text += "Automatic rebalancing is on.\n";
    }
    if let Some(reason) = &report.waiting {
        text += &format!("Waiting: {}.\n", printable(reason));
    }
    text + &describe_skipped(&report.skipped)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn started(number: u64, outcome: Outcome) -> StartedMove {
        let value = json!({"number": number, "namespace": "shop", "deployment": "api", "pod": format!("api-{number}"),
            "from": "a", "to": "b", "goal": "spread", "reason": "2 replicas share a", "podUid": "p",
            "replicaSetUid": "s", "outcome": outcome, "detail": "no \u{1b}[2Jimage"});
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn progress_shows_each_ending_once_and_ignores_earlier_runs() {
        let moves = vec![started(0, Outcome::Running), started(1, Outcome::Failed)];
        let mut record = Record { moves, next_number: 2, ..Record::default() };
        let mut progress = Progress::after(&record, 1);
        assert!(progress.update(&record).is_empty());

        record.moves[0].outcome = Outcome::Moved;
        record.moves.push(started(2, Outcome::Failed));
        let lines = progress.update(&record);
        assert_eq!(lines.len(), 2, "{lines:?}");
        assert_eq!(lines[0], "[1/2] shop/api-0 moved to b");
        assert!(lines[1].starts_with("[2/2] shop/api-2 stays where it is: no ") && !lines[1].contains('\u{1b}'));
        assert!(progress.update(&record).is_empty());
    }

    #[test]
    fn empty_plan_says_what_was_checked() {
        let text = describe_dry_run(&Report::default());
        assert!(text.starts_with("No pod needs to move.\nNo move would spread replicas better"), "{text}");
    }

    #[test]
    fn command_fails_unless_nothing_is_left_to_do() {
        let with_move = |outcome| Report { moves: vec![started(0, outcome)], ..Report::default() };
        let finished = Record::default();
        assert_eq!(check_success(&with_move(Outcome::Moved), &finished), Ok(()));
        assert!(
            check_success(&with_move(Outcome::Failed), &finished).unwrap_err().starts_with("failed to make 1 move")
        );

        let stopped = Report { planned: vec![started(1, Outcome::Running).planned], ..with_move(Outcome::Moved) };
        assert!(check_success(&stopped, &finished).unwrap_err().contains("1 move left"));
        let unfinished = Record { requested: true, waiting: Some("a reason".into()), ..Record::default() };
        assert!(
            check_success(&stopped, &unfinished).unwrap_err().contains("timed out waiting for rebalancing: a reason")
        );
    }
}
