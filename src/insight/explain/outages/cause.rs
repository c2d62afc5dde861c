//! Finds the cause of an outage as `barque why` does, but for readers whose permissions are unknown.

use jiff::Timestamp;
use objects::Key;
use state::{State, Stored};

use super::facts::Explanation;
use crate::finding::{Cause, Finding, Severity};
use crate::inspector::{Access, Inspector, Placement, Purpose};
use crate::walk::Walk;

/// May read all objects, but no logs, and may run no checks.
pub(crate) struct ObjectReader;

impl Access for ObjectReader {
    fn allows(&self, verb: &str, _target: &Key, subresource: &str) -> bool {
        matches!(verb, "get" | "list") && subresource.is_empty()
    }
}

/// Returns the first finding of `barque why` about a workload, in words that anybody may read, with its cause if it is
/// a problem and not only a notice.
pub(super) fn explain(
    state: &State,
    placement: &dyn Placement,
    workload: &Stored,
    now: Timestamp,
) -> Option<(Explanation, Option<Cause>)> {
    let mut view = Inspector::new(state, &[], &ObjectReader, placement, now);
    view.is_discreet = true;
    let mut walk = Walk::new(&view, Purpose::Object);
    walk.omits_harmless = true;
    walk.visit(workload, 0);
    // The evidence is left out: it has termination messages, and the output of probes.
    let Finding { cause, severity, summary, mut remedy, command, command_fixes, .. } =
        walk.into_report(Severity::Notice).findings.into_iter().next()?;
    if let Some(command) = command
        && command_fixes
        && !has_values(&command)
    {
        remedy = format!("{remedy} Run `{command}`.").trim_start().to_owned();
    }
    let problem = (severity == Severity::Problem).then_some(cause);
    Some((Explanation { cause: without_values(cause, &summary), remedy }, problem))
}

/// Removes from a summary what can repeat a password from a pod's spec: the queries of URLs, and the reason for a refusal if
/// it quotes a value.
fn without_values(cause: Cause, summary: &str) -> String {
    let is_refusal = matches!(cause, Cause::PodRefused | Cause::WebhookDenied | Cause::PolicyDenied);
    if is_refusal
        && let Some((refusal, reason)) = summary.split_once(": ")
        && reason.contains(['"', '\''])
    {
        return format!("{refusal}.");
    }
    let words = summary.split(' ').map(|word| word.split_once('?').map_or(word, |(path, _query)| path));
    words.collect::<Vec<_>>().join(" ")
}

/// Whether a command has a patch or an assignment, which can repeat a password from a pod's spec.
fn has_values(command: &str) -> bool {
    command.contains(['\'', '"']) || command.split(' ').any(|word| word.contains('=') && !word.starts_with("--"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_and_refused_values_are_removed() {
        let probe = "the probe gets /health?token=hunter2 at port 80.";
        assert_eq!(without_values(Cause::NotReady, probe), "the probe gets /health at port 80.");
        let refusal = "Its pods are refused: env: Invalid value: \"hunter2\".";
        assert_eq!(without_values(Cause::PodRefused, refusal), "Its pods are refused.");
        assert!(has_values("kubectl set env deployment/web PASSWORD=hunter2"));
        assert!(!has_values("kubectl rollout undo deployment/web --to-revision=2"));
    }
}
