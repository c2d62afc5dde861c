//! Starts an upgrade, with uploaded packages or with the release that is installed already.

use std::collections::{BTreeMap, BTreeSet};

use super::draft::{Draft, check_cluster, refused};
use super::{Origin, Start, Survey};
use crate::api::{Kind, UpgradeRequest};
use crate::orders::{Allowed, Report, Trial};
use crate::package::{Package, is_sha256, is_version};
use crate::record::{Operation, Phase, Step};
use crate::stop::Action;
use crate::{eligibility, text};

/// These releases know no level that has operations.
const EARLY_RELEASES: [&str; 4] = ["0.1.", "0.2.", "0.3.", "0.4."];
const ARCHITECTURES: [&str; 2] = ["amd64", "arm64"];

/// Answers `barque upgrade apply`. `last` is the record of the present or last operation.
pub fn upgrade(request: &UpgradeRequest, survey: &Survey, last: Option<&Operation>, origin: Origin) -> Start {
    if let Err(refusal) = check_cluster(survey, last) {
        return refused(refusal);
    }
    if request.installed != request.packages.is_empty() {
        return refused("Give either packages or --installed.".to_owned());
    }
    let mut draft = Draft::new(Kind::Upgrade, survey, &request.options, origin);
    draft.skip_nodes_that_are_down();
    let release = if request.installed { installed_release(&draft) } else { packaged_release(request, survey) };
    let release = match release {
        Ok(Some(release)) if EARLY_RELEASES.iter().any(|early| release.starts_with(early)) => {
            return refused(format!("Release {release} cannot read level {} of this cluster.", survey.level));
        }
        Ok(release) => release,
        Err(refusal) => return refused(refusal),
    };
    draft.operation.release = release;
    draft.operation.packages.clone_from(&request.packages);
    draft.operation.phase = if request.installed { Phase::Backup } else { Phase::Stage };

    for index in draft.remaining() {
        if let Err(reason) = admit(&mut draft, index) {
            draft.refuse_machine(index, &reason);
        }
    }
    for index in draft.remaining() {
        draft.add_verdict(index, &draft.judge(index, Action::Restart));
    }
    draft.finish(request.options.dry_run)
}

/// Sets the first step of a machine, or returns why it cannot take part.
fn admit(draft: &mut Draft<'_>, index: usize) -> Result<(), String> {
    let answer = draft.answer(index);
    let operation = &draft.operation;
    let is_installed = answer.report().is_some_and(|report| {
        !has_trial_units(report) && report.installed_release.as_ref().is_some_and(|release| operation.leads_to(release))
    });
    let agent = draft.node(index).and_then(|node| node.answer.report());
    if is_installed && answer.report().into_iter().chain(agent).all(|report| operation.leads_to(&report.release)) {
        draft.exempt(index, eligibility::UP_TO_DATE);
        return Ok(());
    }

    let needs_package = operation.has_trials() && !is_installed;
    let report = eligibility::check(answer, if needs_package { Allowed::All } else { Allowed::Restart })?;
    if has_trial_units(report) {
        return Err("an earlier upgrade has left a release on trial there, which a reboot ends".to_owned());
    }
    if needs_package {
        eligibility::package_for(answer, &operation.packages)?;
        // A return would start the installed release, which has never run there.
        if report.installed_release.as_ref().is_some_and(|installed| *installed != report.release) {
            return Err("it does not run the release that is installed there: restart its services first".to_owned());
        }
    } else if !is_installed {
        return Err("the release of its installed program is not known".to_owned());
    }
    draft.check_agent(index)?;
    let machine = &mut draft.operation.machines[index];
    machine.is_installed = is_installed;
    machine.step = if is_installed { Step::Queued } else { Step::Unstaged };
    Ok(())
}

fn has_trial_units(report: &Report) -> bool {
    matches!(report.trial, Some(Trial::Guarded | Trial::Confirmed | Trial::Crashed(_)))
}

/// Returns the one release that is installed on all machines; `None` if no machine tells.
fn installed_release(draft: &Draft<'_>) -> Result<Option<String>, String> {
    let mut machines_by_release: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for index in draft.remaining() {
        let release = draft.answer(index).report().and_then(|report| report.installed_release.as_deref());
        if let Some(release) = release.filter(|release| is_version(release)) {
            machines_by_release.entry(release).or_default().push(draft.operation.machines[index].name());
        }
    }
    if machines_by_release.len() <= 1 {
        return Ok(machines_by_release.into_keys().next().map(str::to_owned));
    }
    let describe = |(release, names): (&&str, &Vec<&str>)| format!("{release} on {}", text::names(names));
    let releases: Vec<String> = machines_by_release.iter().map(describe).collect();
    Err(format!(
        "Different releases are installed: {}. Install the same one everywhere, or leave machines out with --skip.",
        text::line(&releases.join("; "))
    ))
}

/// Checks the packages, and returns their release.
fn packaged_release(request: &UpgradeRequest, survey: &Survey) -> Result<Option<String>, String> {
    let Some(first) = request.packages.first() else { return Ok(None) };
    let mut kinds = BTreeSet::new();
    for package in &request.packages {
        let Package { version, architecture, format, sha256, .. } = package;
        if !is_version(version) || !is_sha256(sha256) || !ARCHITECTURES.contains(&architecture.as_str()) {
            return Err("A package has an invalid version, architecture or digest.".to_owned());
        }
        if *version != first.version {
            return Err(format!(
                "The packages are of different releases, {} and {version}: give those of one release.",
                first.version
            ));
        }
        if !kinds.insert((format, architecture)) {
            return Err(format!("The {format} for {architecture} is given twice: give one of each."));
        }
        if !request.options.dry_run && survey.missing_packages.contains(sha256) {
            return Err(format!("No master has the {format} for {architecture}: run the command again to upload it."));
        }
    }
    Ok(Some(first.version.clone()))
}
