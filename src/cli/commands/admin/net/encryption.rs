//! `barque net encryption`: shows and turns the switch for encryption of pod traffic between machines.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use client::{Call, Client};
use explain::text::{names, paragraph};
use http::Method;
use network_model::pod_encryption::{NodeStatus, PATH, Phase, Reason, Status};
use serde_json::json;
use tokio::time::Instant;

use crate::admin::quorum;
use crate::args::{EncryptionAction, NetEncryptionArgs, Output};
use crate::{Error, kubeconfig};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often a request is sent that collides with a step of the leader.
const ATTEMPTS: usize = 5;
/// How long nodes may take to notice that a refused change was taken back.
const REVERT_DEADLINE: Duration = Duration::from_secs(15);
/// How many characters of a key the table shows.
const KEY_WIDTH: usize = 12;

/// Runs the command.
pub async fn run(args: NetEncryptionArgs) -> Result<(), Error> {
    let path = args.options.kubeconfig;
    let status = match args.action {
        EncryptionAction::Show => {
            request(&kubeconfig::administrator(&kubeconfig::places(path))?.0, Call::get(PATH)).await?
        }
        action => {
            let (client, _) = kubeconfig::administrator(&kubeconfig::certain_places(path)?)?;
            change(&client, action == EncryptionAction::Enable, args.timeout).await?
        }
    };
    match args.options.output {
        Output::Json => println!("{}", json!(status)),
        Output::Text => print!("{}", render(&status)),
    }
    Ok(())
}

async fn request(client: &Client, call: Call) -> Result<Status, Error> {
    let answer = match quorum::guard(client, client.json(call)).await {
        Err(Error::Client(error)) if error.is_not_found() => {
            let message = "a master is too old for encryption: upgrade all masters, and run `barque upgrade finish`";
            return Err(Error::Upgrade(message.to_owned()));
        }
        answer => answer?,
    };
    serde_json::from_value(answer).map_err(|error| {
        Error::Network(format!("failed to read the state of encryption: {error}. Use the masters' release of barque"))
    })
}

async fn turn(client: &Client, enabled: bool) -> Result<Status, Error> {
    let mut attempts = 1;
    loop {
        let call = Call::new(Method::POST, PATH).json(&json!({"enabled": enabled})).repeatable();
        match request(client, call).await {
            Err(Error::Client(error)) if (error.is_conflict() || error.is_already_exists()) && attempts < ATTEMPTS => {
                attempts += 1
            }
            outcome => return outcome,
        }
    }
}

/// Turns the switch and waits until all nodes have followed.
async fn change(client: &Client, enabled: bool, timeout: Duration) -> Result<Status, Error> {
    let word = if enabled { "on" } else { "off" };
    let failed = |reason: String| Error::Network(format!("failed to turn encryption {word}: {reason}"));
    let (mut status, mut shown) = (turn(client, enabled).await?, String::new());
    let began = Instant::now();
    loop {
        if status.switch.enabled != enabled {
            return Err(failed("another administrator has reversed the change".to_owned()));
        }
        if status.done {
            return Ok(status);
        }
        if let Some(refusal) = refusal(&status) {
            revert(client).await?;
            return Err(failed(format!("{refusal}. Encryption stays off")));
        }
        if began.elapsed() >= timeout {
            return Err(failed(format!(
                "timed out in phase {}: {}. The cluster continues by itself once that is resolved; `barque net \
                 encryption show` shows its progress",
                status.switch.phase,
                status.waiting.as_deref().unwrap_or("the leader has not begun the next phase")
            )));
        }
        let progress = progress(&status);
        if progress != shown {
            eprintln!("{progress}");
            shown = progress;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        status = poll(client, status).await?;
    }
}

/// The current status, or the last one while no master answers: the change goes on after an election.
async fn poll(client: &Client, last: Status) -> Result<Status, Error> {
    match request(client, Call::get(PATH)).await {
        Err(Error::Client(error)) if error.is_transient() => Ok(Status { waiting: Some(error.to_string()), ..last }),
        outcome => outcome,
    }
}

/// Turns the switch off again. Waits for the nodes, so that another attempt does not read their outdated reports.
async fn revert(client: &Client) -> Result<(), Error> {
    let (mut status, began) = (turn(client, false).await?, Instant::now());
    while !status.done && began.elapsed() < REVERT_DEADLINE {
        tokio::time::sleep(POLL_INTERVAL).await;
        status = poll(client, status).await?;
    }
    Ok(())
}

/// Why encryption cannot begin, once all nodes have checked their machines.
fn refusal(status: &Status) -> Option<String> {
    let blocking = || status.nodes.iter().filter(|node| node.blocks);
    let cannot = |node: &NodeStatus| matches!(node.reason, Some(Reason::AgentTooOld | Reason::WireGuardUnavailable));
    let is_refused = status.switch.phase == Phase::Off && blocking().next().is_some() && blocking().all(cannot);
    is_refused.then(|| problems(blocking()).join("; "))
}

/// The problems of these nodes, each once.
fn problems<'a>(nodes: impl Iterator<Item = &'a NodeStatus>) -> Vec<String> {
    let mut all: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for node in nodes {
        if let Some(message) = &node.message {
            all.entry(message).or_default().push(&node.name);
        }
    }
    all.into_iter().map(|(message, nodes)| format!("{}: {message}", names(&nodes))).collect()
}

fn progress(status: &Status) -> String {
    let stage = match (status.switch.enabled, status.switch.phase) {
        (true, Phase::Off) => "Checking the machines".to_owned(),
        (_, phase) => format!("Phase {phase}"),
    };
    let stuck = problems(status.nodes.iter().filter(|node| node.blocks && status.switch.phase != Phase::Off));
    match stuck.first() {
        Some(problem) => format!("{stage}: waiting for {problem}"),
        None => format!("{stage} ..."),
    }
}

fn render(status: &Status) -> String {
    let (word, phase) = (if status.switch.enabled { "on" } else { "off" }, status.switch.phase);
    let mut out = if status.nodes.iter().any(|node| node.reason == Some(Reason::SwitchLost)) {
        "The cluster has lost its encryption setting.\n\n".to_owned()
    } else if status.done {
        format!("Encryption is {word}.\n\n")
    } else {
        format!("Encryption is being turned {word} (phase {phase}).\n\n")
    };
    for problem in problems(status.nodes.iter()) {
        out += &(paragraph("! ", &format!("{problem}.")) + "\n");
    }
    let is_explained = status.nodes.iter().any(|node| node.blocks && node.reason.is_some());
    if let Some(waiting) = status.waiting.as_ref().filter(|_| !is_explained) {
        out += &(paragraph("- ", &format!("Waiting: {waiting}.")) + "\n");
    }
    if status.nodes.is_empty() {
        return out + "No node has a router.\n";
    }
    let width = status.nodes.iter().map(|node| node.name.len()).max().unwrap_or(0).max(4);
    // Writing to a string cannot fail.
    let _ = writeln!(out, "{:<width$}  READY  PHASE      {:<KEY_WIDTH$}  PROBLEM", "NODE", "KEY");
    for node in &status.nodes {
        let (name, ready) = (&node.name, if node.ready { "yes" } else { "NO" });
        let phase = node.phase.map_or("-", Phase::as_str);
        let key = node.public_key.as_deref().unwrap_or("-");
        let reason = node.reason.map_or_else(|| "-".to_owned(), |reason| format!("{reason:?}"));
        let _ = writeln!(out, "{name:<width$}  {ready:<5}  {phase:<9}  {key:<KEY_WIDTH$.KEY_WIDTH$}  {reason}");
    }
    out
}

#[cfg(test)]
mod tests {
    use network_model::pod_encryption::{Member, Report, Role, Switch};

    use super::*;

    fn status(phase: Phase, reports: &[Report]) -> Status {
        let member = |report: &Report| Member { ready: true, role: Role::Router, report: Some(report.clone()) };
        let members: Vec<Member> = reports.iter().map(member).collect();
        let named: Vec<(&str, &Member)> = ["a", "b", "c"].into_iter().zip(&members).collect();
        Status::new(Switch { enabled: true, phase, step: 7 }, &named)
    }

    fn report(phase: Phase) -> Report {
        let public_key = (phase > Phase::Off).then(|| "0123456789abcdefghijklmnopqrstuvwxyzABCDEFE=".to_owned());
        Report { step: 7, phase, public_key, ..Report::default() }
    }

    #[test]
    fn status_shows_the_encryption_phase_and_a_row_per_node() {
        assert_eq!(
            render(&status(Phase::Required, &[report(Phase::Required)])),
            "Encryption is on.\n\nNODE  READY  PHASE      KEY           PROBLEM\na     yes    Required   0123456789ab  -\n"
        );
        let never = render(&Status::new(Switch::default(), &[]));
        assert_eq!(never, "Encryption is off.\n\nNo node has a router.\n");
        let late = render(&status(Phase::Prepared, &[Report { step: 6, ..report(Phase::Off) }]));
        assert!(
            late.starts_with("Encryption is being turned on (phase Prepared).\n\n- Waiting: node a has not"),
            "{late}"
        );
        let lost = render(&status(Phase::Off, &[Report { step: 9, ..report(Phase::Required) }]));
        assert!(lost.starts_with("The cluster has lost") && lost.ends_with("SwitchLost\n"), "{lost}");
    }

    #[test]
    fn blocked_port_is_reported_with_its_node_pair() {
        let blocked = Report { checking: true, unreached: vec!["c".into()], ..report(Phase::Prepared) };
        let status = status(Phase::Prepared, &[report(Phase::Prepared), blocked]);
        for text in [render(&status), progress(&status)] {
            assert!(text.contains("b: no WireGuard handshake with c: open UDP port 51871"), "{text}");
        }
        assert_eq!(refusal(&status), None);
    }

    #[test]
    fn enable_error_waits_for_all_nodes_and_lists_each_cause_once() {
        let lacking = Report { missing: Some("install wireguard-tools".into()), ..report(Phase::Off) };
        let mut reports = [lacking.clone(), Report::default(), lacking];
        assert_eq!(refusal(&status(Phase::Off, &reports)), None);
        reports[1] = report(Phase::Off);
        assert_eq!(refusal(&status(Phase::Off, &reports)).unwrap(), "a and c: install wireguard-tools");
        assert_eq!(refusal(&status(Phase::Preferred, &reports[..1])), None, "a node that joined later");
    }
}
