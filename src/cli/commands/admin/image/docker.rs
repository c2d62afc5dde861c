//! Gets an image from the Docker of this computer. It runs the `docker` program, which knows the user's contexts, DOCKER_HOST
//! and Docker Desktop. Those calls have no deadline: an engine may prepare a large image for minutes, and ssh may ask for a
//! password.

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use explain::text::printable;

use super::source::directory_remedy;
use super::spool;
use crate::Error;
use crate::progress::Progress;

/// What Docker and Podman say of an image that they do not have, in lowercase.
const ABSENT: [&str; 2] = ["no such image", "image not known"];

pub struct Saved {
    /// A spool with the output of `docker save`.
    pub file: File,
    /// The image's name with its tag or digest, unless the user gave an ID.
    pub name: Option<String>,
}

/// Saves the image with the name or ID `argument`.
pub fn save(argument: &str, progress: &mut Progress) -> Result<Saved, Error> {
    let inspected = docker(&["image", "inspect", "--format", "{{.Id}} {{.Size}}", argument]).output();
    let inspected = check(argument, inspected)?;
    let (id, size) = inspected.trim().split_once(' ').unwrap_or_default();
    let name = name_of(argument, id);

    let mut saving = docker(&["save", name.as_deref().unwrap_or(argument)]);
    let mut child = saving.spawn().map_err(|error| not_run(argument, &error))?;
    let filled = match child.stdout.take() {
        Some(mut output) => spool::fill(&mut output, size.parse().ok(), progress),
        None => Ok(Err(io::ErrorKind::BrokenPipe.into())),
    };
    // The pipe is closed by now, which ends the program if the spool has failed.
    let ended = child.wait_with_output();
    let file = filled?.map_err(|error| not_run(argument, &error))?;
    check(argument, ended)?;
    Ok(Saved { file, name })
}

fn docker(arguments: &[&str]) -> Command {
    let mut command = Command::new("docker");
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// The name of one image that `argument` stands for. Without a tag, `docker save` would write all tags of the repository.
fn name_of(argument: &str, id: &str) -> Option<String> {
    let is_id = id.trim_start_matches("sha256:").starts_with(argument.trim_start_matches("sha256:"));
    // Docker also takes shorter prefixes, but `db` or `cafe` is more likely a name that matches the ID by chance.
    if is_id && argument.len() >= 6 {
        return None;
    }
    let has_tag = argument.rsplit('/').next().is_some_and(|last| last.contains(':'));
    Some(if has_tag { argument.to_owned() } else { format!("{argument}:latest") })
}

/// The standard output of a `docker` that has succeeded.
fn check(argument: &str, outcome: io::Result<Output>) -> Result<String, Error> {
    let output = outcome.map_err(|error| not_run(argument, &error))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let said = printable(String::from_utf8_lossy(&output.stderr).trim());
    if ABSENT.iter().any(|words| said.to_lowercase().contains(words)) {
        return Err(absent(argument, "Docker has no such image", "Build or pull it first; see `docker image ls`"));
    }
    let reason = if said.is_empty() { output.status.to_string() } else { said };
    Err(Error::Image(format!(
        "failed to get {argument} from Docker: {reason}. Check that `docker save {argument}` works for this user, or import \
         an archive"
    )))
}

fn not_run(argument: &str, error: &io::Error) -> Error {
    if error.kind() == io::ErrorKind::NotFound {
        let remedy = "Install Docker, or import an archive, as in `podman save NAME | barque image import -`";
        return absent(argument, "the program `docker` is not in the PATH", remedy);
    }
    Error::Image(format!("failed to get {argument} from Docker: {error}; check that `docker version` works"))
}

/// The error for an argument that is neither a file nor an image.
fn absent(argument: &str, reason: &str, remedy: &str) -> Error {
    let path = Path::new(argument);
    Error::Image(if path.is_dir() {
        format!("failed to import {argument}: it is a directory, and {reason}. {}", directory_remedy(path))
    } else {
        format!("failed to import {argument}: it is not a file, and {reason}. {remedy}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_gets_a_tag_and_an_id_is_no_name() {
        let id = "sha256:db0123456789abcdef";
        for (argument, expected) in [
            ("app", Some("app:latest")),
            ("host:5000/app", Some("host:5000/app:latest")),
            ("host:5000/app:1", Some("host:5000/app:1")),
            ("db", Some("db:latest")),
            ("db0123456789", None),
            (id, None),
        ] {
            assert_eq!(name_of(argument, id).as_deref(), expected);
        }
    }
}
