//! Compares this build with an earlier release, and fails if it is clearly worse in one of the main figures.
//!
//! It runs small sizes of other benchmarks, each several times in alternation, and compares the medians. No result is saved.

use std::fs::{File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use harness::Error;
use harness::figures::table;

use crate::options::System;
use crate::results::{Data, Key, Results, number, summary};

/// A figure may be worse by this factor. Equal builds differ by up to 5%, and by more in short runs.
const TOLERANCE: f64 = 1.15;

/// The benchmarks, with sizes for about ten minutes in all, and how many times `--runs` each is repeated.
const SUITE: [(&str, u32); 4] = [
    ("requests --verbs get,watch,create --clients 16 --seconds 2", 1),
    // A run takes three seconds, and on a shared host two runs of one build can differ by a third.
    ("scheduling --nodes 100 --pods 5000 --constraints plain --singles 1", 3),
    ("operations --cases idle --idle-seconds 1", 1),
    ("cluster --nodes 50 --services 150 --rolled 300 --steady-seconds 10 --no-agent", 1),
];

/// A figure that is compared. Each is a cost, so that lower is better.
struct Figure {
    what: &'static str,
    benchmark: &'static str,
    case: &'static str,
    metric: &'static str,
}

const FIGURES: [Figure; 10] = [
    Figure { what: "CPU per get, µs", benchmark: "requests", case: "get", metric: "cpu_us" },
    Figure { what: "CPU per watch event, µs", benchmark: "requests", case: "watch", metric: "cpu_us" },
    Figure { what: "CPU per create, µs", benchmark: "requests", case: "create", metric: "cpu_us" },
    Figure { what: "median latency of a create, ms", benchmark: "requests", case: "create", metric: "p50" },
    Figure { what: "CPU per bound pod, ms", benchmark: "scheduling", case: "plain", metric: "cpu_ms" },
    Figure { what: "memory with 5,000 pods, MB", benchmark: "scheduling", case: "plain", metric: "memory_mb" },
    Figure { what: "memory when idle, MB", benchmark: "operations", case: "idle", metric: "memory_mb" },
    Figure { what: "CPU of a steady cluster, s", benchmark: "cluster", case: "steady", metric: "cpu_s" },
    Figure { what: "CPU of a rollout, s", benchmark: "cluster", case: "rollout", metric: "cpu_s" },
    Figure { what: "bytes sent in a rollout, MB", benchmark: "cluster", case: "rollout", metric: "sent_mb" },
];

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The program of the earlier release, which may be compressed with xz; `make` passes that of the last release
    #[arg(long, value_name = "PROGRAM")]
    beside: PathBuf,
    /// Runs of each benchmark; scheduling has three times as many
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    runs: u16,
}

/// Runs the benchmarks and prints the comparison.
pub fn measure(arguments: &Arguments) -> Result<(), Error> {
    let folder = tempfile::Builder::new().prefix("bench-").tempdir().map_err(Error::system("make a folder"))?;
    let released = unpacked(&arguments.beside, folder.path())?;
    for (line, factor) in SUITE {
        let runs = (u32::from(arguments.runs) * factor).to_string();
        let mut words: Vec<&std::ffi::OsStr> = line.split(' ').chain(["--runs", &runs]).map(AsRef::as_ref).collect();
        words.extend(["--beside".as_ref(), released.as_os_str(), "--out".as_ref(), folder.path().as_os_str()]);
        crate::run_command(&words)?;
    }
    let (rows, worse) = compare(&Results::open(folder.path(), false)?.data)?;
    println!("\n{}", table(&["The masters'", "Release", "This build", "Ratio"], &rows));
    if worse.is_empty() {
        return Ok(());
    }
    Err(Error::Aborted(format!("over {TOLERANCE} times the release's: {}", worse.join("; "))))
}

/// The path of a program, which is unpacked into `folder` if its name ends in `.xz`.
fn unpacked(program: &Path, folder: &Path) -> Result<PathBuf, Error> {
    if program.extension().is_none_or(|extension| extension != "xz") {
        return Ok(program.to_owned());
    }
    let path = folder.join("barque");
    let file = File::create(&path).map_err(Error::system(format!("create {}", path.display())))?;
    file.set_permissions(Permissions::from_mode(0o755)).map_err(Error::system("make the release executable"))?;
    let status = Command::new("xz").arg("-dc").arg(program).stdout(file).status().map_err(Error::system("run xz"))?;
    if !status.success() {
        return Err(Error::Aborted(format!("failed to unpack {}: check BARQUE_RELEASED", program.display())));
    }
    Ok(path)
}

/// A row for each figure, and the names of the figures that are beyond the tolerance.
fn compare(data: &Data) -> Result<(Vec<Vec<String>>, Vec<&'static str>), Error> {
    let mut rows = Vec::new();
    let mut worse = Vec::new();
    for figure in FIGURES {
        let median = |system: System| {
            let is_wanted =
                |key: &Key| key.benchmark == figure.benchmark && key.case == figure.case && key.system == system;
            let found = data.iter().find(|(key, _)| is_wanted(key));
            let missing = || Error::Answer(format!("{} has no result for: {}", system.name(), figure.what));
            found.and_then(|(_, metrics)| summary(metrics, figure.metric)).ok_or_else(missing)
        };
        let released = median(System::Beside)?;
        let own = median(System::Barque)?;
        if own > released * TOLERANCE {
            worse.push(figure.what);
        }
        rows.push(vec![figure.what.to_owned(), number(released), number(own), number(own / released)]);
    }
    Ok((rows, worse))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn only_figures_beyond_the_tolerance_are_worse_and_a_missing_one_is_an_error() {
        let mut data = Data::new();
        for (index, figure) in FIGURES.iter().enumerate() {
            let own = [120.0, 110.0].get(index).copied().unwrap_or(50.0);
            for (system, value) in [(System::Beside, 100.0), (System::Barque, own)] {
                let metrics = data.entry(Key::new(figure.benchmark, figure.case, 1, system)).or_default();
                metrics.insert(figure.metric.to_owned(), vec![value]);
            }
        }
        assert_eq!(compare(&data).unwrap().1, [FIGURES[0].what]);
        data.pop_first();
        assert!(compare(&data).is_err());
    }

    #[test]
    fn suite_has_valid_command_lines() {
        for (line, _) in SUITE {
            crate::Cli::try_parse_from(["bench"].into_iter().chain(line.split(' '))).unwrap();
        }
    }
}
