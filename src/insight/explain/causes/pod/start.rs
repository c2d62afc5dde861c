//! Containers that the node cannot create or start.

use k8s_openapi::api::core::v1::Container;
use objects::quantity::Quantity;
use serde_json::json;

use super::clue::{Clue, explained};
use super::examined::Examined;
use super::log::mentions;
use super::{command, config_errors, environment, files, image};
use crate::causes::diagnosis::Diagnosis;
use crate::causes::replicas;
use crate::finding::Cause;
use crate::text::between;

/// No program runs with less memory, so a smaller limit has the wrong unit.
const MEMORY_BYTES_MIN: i64 = 1 << 20;
/// A smaller number was not meant as mebibytes, which would still be too few for most programs.
const MEANT_MEBIBYTES_MIN: u16 = 16;

/// Why a container waits, if that is a failure.
pub(super) fn diagnose<'a>(one: &Examined<'_, 'a>) -> Option<Diagnosis<'a>> {
    let (reason, message) = one.waiting()?;
    Some(match reason {
        "ErrImagePull" | "ImagePullBackOff" | "InvalidImageName" | "ErrImageNeverPull" => {
            image::diagnose(one, reason, message)
        }
        "CreateContainerConfigError" => config_error(one, message),
        "PostStartHookError" => hook_failure(one, message),
        "CreateContainerError" | "RunContainerError" => failure(one, message),
        _ => return None,
    })
}

fn config_error<'a>(one: &Examined<'_, 'a>, message: &str) -> Diagnosis<'a> {
    let Some(clue) = config_errors::of_container(one, message) else { return failure(one, message) };
    let is_missing = mentions(message, "\" not found|couldn't find key");
    let cause = if is_missing { Cause::ConfigMissing } else { Cause::StartFailed };
    let finding = cause.problem(format!("{} does not start.", one.title));
    explained(one.view, finding.because(message).run(one.edit()), Some(clue))
}

pub(super) fn hook_failure<'a>(one: &Examined<'_, 'a>, message: &str) -> Diagnosis<'a> {
    let why = message.trim_start_matches("PostStartHook failed: ").trim_end_matches([':', ' ']);
    let finding =
        Cause::StartFailed.problem(format!("{} is killed because its postStart hook fails: {why}.", one.title));
    finding.fix("Correct the hook. It runs at once, and does not wait for the program.").run(one.edit()).into()
}

pub(super) fn failure<'a>(one: &Examined<'_, 'a>, message: &str) -> Diagnosis<'a> {
    if let Some(finding) = replicas::not_served(one.subject, message) {
        return finding.into();
    }
    let is_missing =
        mentions(message, "executable file not found") || message.contains("exec:") && message.contains("no such file");
    let clue = command::not_a_program(one, message)
        .filter(|_| is_missing)
        .or_else(|| files::of_start(one, message))
        .or_else(|| environment::unexpanded_value(one).filter(|clue| is_missing && clue.why.contains("variable PATH ")))
        .or_else(|| memory_unit(one).filter(|_| mentions(message, "memory|oom")))
        .unwrap_or_else(|| reported(one, message, is_missing));
    let finding = Cause::StartFailed.problem(format!("{} does not start.", one.title));
    explained(one.view, finding.because(message).run(one.edit()), Some(clue))
}

fn reported(one: &Examined<'_, '_>, message: &str, is_missing: bool) -> Clue {
    let program =
        command::line(one.spec).first().copied().filter(|word| one.spec.command.is_some() || message.contains(word));
    let program = program.map_or_else(|| "its command".to_owned(), |word| format!("its command {word:?}"));
    let why = match message {
        _ if is_missing => format!("{program} is not in the image"),
        _ if message.contains("exec") && message.contains("permission denied") => {
            format!("{program} is not executable")
        }
        _ if message.contains("exec format error") => {
            format!("{program} is for another CPU architecture, or is a script without a shebang line")
        }
        _ if message.contains("non-numeric user") => {
            let user = between(message, "non-numeric user (", ")").unwrap_or_default();
            return Clue::new(
                format!("it has runAsNonRoot, which cannot be verified for the image's non-numeric user {user:?}"),
                "Set runAsUser to the number of that user.",
            );
        }
        _ if mentions(message, "runasnonroot|non-root policy") => {
            return Clue::new(
                "it has runAsNonRoot, but may run as root",
                "Set runAsUser to the number of a user other than root.",
            );
        }
        _ => {
            // The runtime's layers each add a prefix.
            let message = message.trim_end_matches(": unknown");
            message[message.rmatch_indices(": ").nth(1).map_or(0, |(at, _)| at + 2)..].to_owned()
        }
    };
    Clue::new(why, "Correct the container's command, image or security context.")
}

pub(super) fn memory_limit(container: &Container) -> Option<&str> {
    Some(&container.resources.as_ref()?.limits.as_ref()?.get("memory")?.0)
}

/// A memory limit such as `512m` or `512`.
pub(super) fn memory_unit(one: &Examined<'_, '_>) -> Option<Clue> {
    let limit = memory_limit(one.spec)?;
    limit.parse::<Quantity>().ok().filter(|it| (1..MEMORY_BYTES_MIN).contains(&it.to_bytes()))?;
    let number = limit.trim_end_matches('m').parse::<u16>().ok()?;
    let is_plausible = number >= MEANT_MEBIBYTES_MIN;
    let meant = format!("{number}{}", if is_plausible { "Mi" } else { "Gi" });
    let unit = if limit.ends_with('m') { "thousandths of a byte (millibytes)" } else { "bytes" };
    let repair = one.patch(json!({"resources": {"limits": {"memory": meant}}})).filter(|_| is_plausible);
    Some(
        Clue::new(format!("its memory limit of {limit} is too low, as its unit is {unit}"), format!("Write {meant}."))
            .repair(repair),
    )
}
