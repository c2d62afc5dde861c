//! `barque status`: one screen about the cluster, and whether all is well. Works without a quorum.
//!
//! The crate `health` asks the masters and judges their answers; `report` is the output.

mod group;
mod report;

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use client::{Address, Call, Client, Endpoints, Kubeconfig};
use config_model::RuntimeChoice;
use health::observation::{Local, Observation};
use health::survey::{self, Survey};
use identity::{ReloadableCert, tls};

use crate::args::{CheckLevel, Output, StatusArgs};
use crate::local::layout::{self, Layout};
use crate::local::location::{self, Origin};
use crate::local::process;
use crate::{Error, kubeconfig, refusal};

pub use health::finding::{Finding, Severity};
pub use health::survey::{View, best, is_outside, masters, route};
pub use report::ApiAddress;
use report::Report;

/// The folder of a local cluster, if none is named.
const DIR: &str = ".barque";
/// Interval between updates of the live status.
const POLL_INTERVAL: Duration = Duration::from_millis(1_000);
/// Interval between surveys while a master may have just died.
const RECHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How long the status waits for the list of backups, and for that of volumes.
const LIST_DEADLINE: Duration = Duration::from_secs(3);

const WORKLOADS_UNKNOWN: &str =
    "no master reports on workloads. Upgrade the masters to 0.5.0 or later, or try again if they have just started";

/// Shows the status once.
pub async fn run(args: StatusArgs) -> Result<(), Error> {
    let dir = layout::absolute(&args.dir)?;
    let places = kubeconfig::places(args.kubeconfig.clone());
    // If no local cluster is named or found, it is that of kubectl.
    let nothing_here = args.dir == Path::new(DIR) && Layout::load(&dir)?.is_none();
    let is_named = args.kubeconfig.is_some() || nothing_here && places.iter().any(|path| path.exists());
    let report = if is_named {
        let (client, _) = kubeconfig::administrator(&places)?;
        let survey = survey::survey(&client).await.map_err(with_alternative)?;
        report(&client, &mut observe(survey, &places), |_| None).await
    } else {
        local(&dir).await?
    };
    match args.output {
        Output::Json => {
            let text = serde_json::to_string_pretty(&report)
                .map_err(|error| Error::Parse { path: "the status".into(), reason: error.to_string() })?;
            println!("{text}");
        }
        Output::Text => print!("{}", report.render()),
    }
    let Some(level) = args.check else { return Ok(()) };
    let mut findings = report.findings;
    if args.workloads {
        let Some(of_workloads) = report.workload_findings else {
            check(&findings, level)?;
            return Err(Error::Check(WORKLOADS_UNKNOWN.to_owned()));
        };
        findings.extend(of_workloads);
    }
    check(&findings, level)
}

/// Adds to a missing permission the command that needs none.
fn with_alternative(error: client::Error) -> Error {
    if !refusal::lacks_permission(&error) {
        return error.into();
    }
    Error::Access(format!(
        "{}. `barque why` shows the problems of the objects that you may read",
        refusal::describe(&error)
    ))
}

/// The report of an observation, with the last backup and the copies of each claim if the caller may read those.
async fn report(client: &Client, seen: &mut Observation, pid: impl Fn(&str) -> Option<i32>) -> Report {
    Box::pin(observe_failovers(client, seen)).await;
    let mut report = Report::new(seen, pid);
    if seen.leader().is_some()
        && seen.cluster.backup_store.as_ref().is_some_and(|store| store.enabled)
        && let Some(store) = Box::pin(super::backup_store::overview::fetch(client, None, LIST_DEADLINE)).await
    {
        report.backups = store.subjects.into_iter().filter(|one| one.deleted.is_none()).collect();
    }
    if seen.leader().is_some()
        && seen.cluster.volumes.as_ref().is_some_and(|volumes| volumes.replicated > 0)
        && let Ok(Ok(volumes)) =
            tokio::time::timeout(LIST_DEADLINE, Box::pin(super::volume::Volumes::fetch(client))).await
    {
        report.volumes = volumes.copies().into_iter().filter(|copies| copies.wanted > 1).collect();
    }
    report
}

/// Adds the replicated volumes whose pods could not fail over. That can take a master longer than a survey waits.
async fn observe_failovers(client: &Client, seen: &mut Observation) {
    let has_leader = seen.leader().is_some();
    let Some(volumes) = seen.cluster.volumes.as_mut().filter(|volumes| has_leader && volumes.replicated > 0) else {
        return;
    };
    let call = Call::get("/barque/v1/status?failover=true").deadline(LIST_DEADLINE);
    if let Ok(mut status) = client.json(call).await
        && let Ok(blocked) = serde_json::from_value(status["volumes"]["without_failover"].take())
    {
        volumes.without_failover = blocked;
    }
}

/// Fails if there are findings of this level or above.
fn check(findings: &[Finding], level: CheckLevel) -> Result<(), Error> {
    let least = match level {
        CheckLevel::Warning => Severity::Warning,
        CheckLevel::Critical => Severity::Critical,
    };
    let mut codes: Vec<&str> = findings.iter().filter(|it| it.severity >= least).map(|it| it.code).collect();
    codes.dedup();
    if codes.is_empty() { Ok(()) } else { Err(Error::Check(codes.join(", "))) }
}

/// How many masters answer, if the views show that the quorum is missing; `None` during an election.
pub fn missing_quorum(masters: Vec<View>) -> Option<String> {
    let seen = observation_of(masters);
    let (reachable, voters, needed) = (seen.reachable(), seen.voters().count(), seen.needed());
    seen.lacks_quorum().then(|| {
        if reachable >= needed {
            return format!(
                "{reachable} of {voters} masters are reachable, but fewer than {needed} can reach each other"
            );
        }
        let verb = if reachable == 1 { "is reachable" } else { "are reachable" };
        format!("{reachable} of {voters} masters {verb}, {needed} are needed ({})", seen.reasons())
    })
}

/// The names of the masters that run, but that this machine cannot reach because it is outside their network.
pub fn hidden_masters(masters: &[View]) -> Vec<String> {
    let seen = observation_of(masters.to_vec());
    seen.masters.iter().filter(|master| seen.is_hidden(master)).map(|master| master.name.clone()).collect()
}

/// The name of the leader, if it is one of the [`hidden_masters`].
pub fn hidden_leader(masters: &[View]) -> Option<String> {
    let seen = observation_of(masters.to_vec());
    let leader = seen.leader()?;
    seen.is_hidden_member(leader).then(|| leader.name.clone())
}

/// The error of a command that needs one of the [`hidden_masters`].
pub fn outside_error(master: &str) -> Error {
    Error::Machine(format!(
        "this command needs master {master}, which runs but is not reachable from outside its network: run the command \
         on a master"
    ))
}

/// Shows the status of a local cluster until a signal comes; elsewhere than on a terminal, only when it changes.
pub async fn live(dir: &Path) -> Result<(), Error> {
    let mut signals = base::shutdown::signals()?;
    let terminal = std::io::stdout().is_terminal();
    let mut shown = String::new();
    loop {
        let text = local(dir).await?.render();
        if terminal {
            print!("\x1b[2J\x1b[H{text}\nPress Ctrl-C to exit; the cluster keeps running. `barque down` stops it.\n");
        } else if text != shown {
            println!("{text}");
        }
        shown = text;
        tokio::select! {
            _ = signals.next() => return Ok(()),
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

/// The floating address of the API with its holder, if the cluster has one.
pub async fn api_address(client: &Client) -> Result<Option<ApiAddress>, Error> {
    let seen = observation_of(masters(client).await?);
    if seen.answering().next().is_none() {
        return Err(Error::Machine(format!("no master is reachable ({}): see `barque status`", seen.reasons())));
    }
    Ok(ApiAddress::of(&seen))
}

/// The Raft group, for the dashboard, in which a slow master counts as unreachable. Fails as [`masters`].
pub async fn group(client: &Client) -> Result<dashboard::raft::Group, client::Error> {
    Ok(group::of(&Observation::new(survey::survey_quickly(client).await?, base::clock::now())))
}

/// The critical findings and the masters that are down, each with its remedy; nothing if no master answers. Fails as [`masters`].
pub async fn faults(client: &Client) -> Result<Vec<(String, String)>, client::Error> {
    let seen = settled_observation(client).await?;
    let faults = group::of(&seen).warnings.into_iter().filter(|one| one.is_fault && seen.answering().next().is_some());
    Ok(faults.map(|one| (one.message, one.remedy)).collect())
}

/// The names of the masters that are down; `None` if no master answers. Fails as [`masters`].
pub async fn dead_masters(client: &Client) -> Result<Option<Vec<String>>, client::Error> {
    let seen = settled_observation(client).await?;
    if seen.answering().next().is_none() {
        return Ok(None);
    }
    Ok(Some(group::down(&seen).map(|master| master.name.clone()).collect()))
}

/// An observation in which a master that has just died is already down. If one does not answer, this waits until the others
/// have either heard from it again or lost contact, which takes at most two seconds.
async fn settled_observation(client: &Client) -> Result<Observation, client::Error> {
    let first = Observation::new(survey::survey(client).await?, base::clock::now());
    let began = Instant::now();
    let mut is_undecided = group::has_undecided(&first, Duration::ZERO);
    while is_undecided {
        tokio::time::sleep(RECHECK_INTERVAL).await;
        let waited = began.elapsed();
        let later = observation_of(survey::masters_quickly(client).await?);
        is_undecided = group::has_undecided(&later, waited);
        if !is_undecided && group::down(&later).next().is_some() {
            // A quick survey also takes slow masters for unreachable.
            return Ok(Observation::new(survey::survey(client).await?, base::clock::now()));
        }
    }
    Ok(first)
}

fn observation_of(masters: Vec<survey::View>) -> Observation {
    Observation::new(Survey { masters, others: Vec::new() }, base::clock::now())
}

/// The status of a cluster and its masters, for `barque doctor`. Fails as [`masters`].
pub async fn diagnose(client: &Client) -> Result<(Report, Vec<health::facts::MemberFacts>), client::Error> {
    let seen = Observation::new(survey::survey(client).await?, base::clock::now());
    Ok((Report::new(&seen, |_| None), seen.cluster.members))
}

async fn local(dir: &Path) -> Result<Report, Error> {
    let layout = Layout::load(dir)?.ok_or_else(|| Error::NoCluster(dir.to_owned()))?;
    if let Origin::Copied(original) = location::origin(dir, &layout)? {
        return Err(Error::Copy { dir: dir.to_owned(), original });
    }
    let client = administrator(dir, &layout)?;
    let is_member = |name: &str| !master::was_removed(&layout::process_dir(dir, name));
    let masters = layout
        .masters
        .iter()
        .filter(|master| is_member(&master.name))
        .map(|master| Ok((Some(master.name.clone()), Address::new("127.0.0.1", master.api)?)))
        .collect::<Result<_, Error>>()?;
    let pid = |name: &str| process::running(dir, name).map(|process| process.pid);
    let mut seen = observe(survey::named(&client, masters).await?, &[layout::kubeconfig_path(dir)]);
    let is_simulated = layout.runtime == RuntimeChoice::Sim;
    seen.local = Some(Local { is_simulated, has_gateway: pid(layout::GATEWAY).is_some() });
    let mut report = report(&client, &mut seen, pid).await;
    if report.cluster.is_none() {
        report.cluster = master::cluster_id(&founder(dir, &layout));
    }
    Ok(report)
}

/// Adds this machine's time and the dates in the kubeconfig to the answers of the masters.
fn observe(survey: Survey, kubeconfigs: &[PathBuf]) -> Observation {
    let mut seen = Observation::new(survey, base::clock::now());
    if let Ok(file) = Kubeconfig::load_merged(kubeconfigs) {
        if let Some(own) = &file.credential {
            let remedy = crate::kubeconfig::renewal::remedy(own, &file.servers);
            seen.client_certificate = Some(((own.not_before(), own.not_after()).into(), remedy));
        }
        seen.trusted_authority = file.trust.newest_validity().ok().map(Into::into);
    }
    seen
}

fn founder(dir: &Path, layout: &Layout) -> PathBuf {
    let folders = layout.masters.iter().map(|master| layout::process_dir(dir, &master.name));
    folders.into_iter().find(|folder| folder.join("master.json").exists()).unwrap_or_default()
}

/// Builds a client from the local cluster's kubeconfig. If its certificate is not valid now, falls back to a credential
/// issued by the CA in the first master's data directory.
fn administrator(dir: &Path, layout: &Layout) -> Result<Client, Error> {
    match kubeconfig::administrator(&[layout::kubeconfig_path(dir)]) {
        Err(Error::Dates { .. }) => {
            let (authority, credential) = master::temporary_administrator(&founder(dir, layout))?;
            let tls = tls::api_client(&authority.serving()?, Some(ReloadableCert::new(credential)?))?;
            Ok(Client::new(Endpoints::parse(&layout.api_addresses().join(","))?, tls))
        }
        outcome => Ok(outcome?.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_fails_at_or_above_the_given_severity() {
        let fails = |severity: Severity| {
            let findings = [severity.finding("code", "", "")];
            [CheckLevel::Warning, CheckLevel::Critical].map(|level| check(&findings, level).is_err())
        };
        let outcomes = [Severity::Info, Severity::Warning, Severity::Critical].map(fails);
        assert_eq!(outcomes, [[false, false], [true, false], [true, true]]);
    }
}
