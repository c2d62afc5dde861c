//! `barque status`: one screen about the cluster, and whether all is well. Works without a quorum.
//!
//! The crate `health` asks the masters and judges their answers; `report` is the output.

mod group;
mod report;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use client::{Call, Client, Kubeconfig};
use health::observation::Observation;
use health::survey::{self, Survey};

use crate::args::{CheckLevel, Output, StatusArgs};
use crate::{Error, Host, kubeconfig, paths, refusal};

pub use health::finding::{Finding, Severity};
pub use health::survey::{View, best, is_outside, masters, route};
pub use report::{ApiAddress, Report};

/// Interval between surveys while a master may have just died.
const RECHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How long the status waits for the list of backups, and for that of volumes.
const LIST_DEADLINE: Duration = Duration::from_secs(3);

const WORKLOADS_UNKNOWN: &str =
    "no master reports on workloads. Upgrade the masters to 0.5.0 or later, or try again if they have just started";

/// Shows the status once.
pub async fn run(args: StatusArgs, host: Host) -> Result<(), Error> {
    let report = match local_report(&args, host).await? {
        Some(report) => report,
        None => {
            let places = kubeconfig::places(args.kubeconfig.clone());
            let (client, _) = kubeconfig::administrator(&places)?;
            let survey = survey::survey(&client).await.map_err(with_alternative)?;
            report(&client, &mut observe(survey, &places), |_| None).await
        }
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

/// The report of the local cluster, which `barque up` runs; `None` if the command is about the cluster of a kubeconfig.
async fn local_report(args: &StatusArgs, host: Host) -> Result<Option<Report>, Error> {
    let is_dir_named = args.dir != Path::new(paths::LOCAL_CLUSTER_DIR);
    if args.kubeconfig.is_some() || (matches!(host, Host::Workstation) && !is_dir_named) {
        return Ok(None);
    }
    host.machine("status --dir")?.local_status(&args.dir).await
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
pub async fn report(client: &Client, seen: &mut Observation, pid: impl Fn(&str) -> Option<i32>) -> Report {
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
    Error::Failed(format!(
        "this command needs master {master}, which runs but is not reachable from outside its network: run the command \
         on a master"
    ))
}

/// The floating address of the API with its holder, if the cluster has one.
pub async fn api_address(client: &Client) -> Result<Option<ApiAddress>, Error> {
    let seen = observation_of(masters(client).await?);
    if seen.answering().next().is_none() {
        return Err(Error::Failed(format!("no master is reachable ({}): see `barque status`", seen.reasons())));
    }
    Ok(ApiAddress::of(&seen))
}

/// The Raft group, for the dashboard, in which a slow master counts as unreachable. Fails as [`masters`].
pub async fn group(client: &Client) -> Result<dashboard::raft::Group, client::Error> {
    Ok(group::of(&Observation::new(survey::survey_quickly(client).await?, base::clock::now())))
}

/// The critical findings, a halted operation and the masters that are down, each with its remedy; nothing if no master
/// answers. Fails as [`masters`].
///
/// If a later restore has superseded the client's cluster, the findings say so, and the client then asks the later one.
pub async fn faults(client: &Client) -> Result<Vec<(String, String)>, client::Error> {
    let first = survey::survey(client).await?;
    let successors = first.successors(client);
    let seen = settled_observation(client, first).await?;
    if !successors.is_empty() {
        client.endpoints().replace(successors)?;
    }
    let faults = group::of(&seen).warnings.into_iter().filter(|one| one.is_fault && seen.answering().next().is_some());
    Ok(faults.map(|one| (one.message, one.remedy)).collect())
}

/// The names of the masters that are down; `None` if no master answers. Fails as [`masters`].
pub async fn dead_masters(client: &Client) -> Result<Option<Vec<String>>, client::Error> {
    let seen = settled_observation(client, survey::survey(client).await?).await?;
    if seen.answering().next().is_none() {
        return Ok(None);
    }
    Ok(Some(group::down(&seen).map(|master| master.name.clone()).collect()))
}

/// An observation in which a master that has just died is already down. If one does not answer, this waits until the others
/// have either heard from it again or lost contact, which takes at most two seconds.
async fn settled_observation(client: &Client, first: Survey) -> Result<Observation, client::Error> {
    let first = Observation::new(first, base::clock::now());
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

/// Decodes the views of the masters.
pub fn observation_of(masters: Vec<survey::View>) -> Observation {
    Observation::new(Survey { masters, others: Vec::new() }, base::clock::now())
}

/// The status of a cluster and its masters, for `barque doctor`. Fails as [`masters`].
pub async fn diagnose(client: &Client) -> Result<(Report, Vec<health::facts::MemberFacts>), client::Error> {
    let seen = Observation::new(survey::survey(client).await?, base::clock::now());
    Ok((Report::new(&seen, |_| None), seen.cluster.members))
}

/// Adds this machine's time and the dates in the kubeconfig to the answers of the masters.
pub fn observe(survey: Survey, kubeconfigs: &[PathBuf]) -> Observation {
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
