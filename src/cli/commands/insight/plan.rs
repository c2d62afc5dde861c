//! `barque plan`: reads the files, asks a master to simulate the change, and shows the result.

use std::io::Read;
use std::path::{Path, PathBuf};

use client::Client;
use explain::text::{counted, printable};
use explain::{Cause, Finding};
use plan_model::{Apply, File, Request};
use serde::Serialize;
use serde_json::json;

use crate::admin::{quorum, status};
use crate::insight::args::{PlanArgs, Tool};
use crate::insight::request;
use crate::progress::Progress;
use crate::{Error, refusal};

/// The most bytes of all files together.
const BYTES_MAX: u64 = 12 << 20;
/// How deep `--recursive` goes; symbolic links can form a cycle.
const DEPTH_MAX: usize = 16;

type Plan = plan_model::Plan<String>;

/// One row of `--lose-each`.
#[derive(Serialize)]
struct Loss {
    node: String,
    plan: Plan,
}

/// Shows what would happen.
pub async fn run(args: PlanArgs) -> Result<(), Error> {
    let files = read_all(&args.filename, args.recursive)?;
    let (client, default_namespace) = request::connect(args.cluster.kubeconfig)?;
    let request = match args.drain {
        Some(node) => Request::Drain { node },
        None if args.filename.is_empty() => {
            Request::Lose { nodes: args.lose, dead_masters: dead_masters(&client).await? }
        }
        None => Request::Apply(Apply {
            files,
            namespace: args.namespace,
            default_namespace,
            tool: args.tool.map(|tool| match tool {
                Tool::Kubectl => plan_model::Tool::Kubectl,
                Tool::Helm => plan_model::Tool::Helm,
            }),
            server_side: args.server_side,
            force_conflicts: args.force_conflicts,
        }),
    };
    let is_ok = if args.lose_each {
        let losses = quorum::guard(&client, Box::pin(lose_each(&client))).await?;
        request::show(args.cluster.output, &losses, || table(&losses));
        losses.iter().all(|loss| loss.plan.ok)
    } else {
        let plan: Plan = quorum::guard(&client, request::ask(&client, plan_model::PATH, &request)).await?;
        // Earlier releases ignore these flags.
        if plan.tool.is_none() && (args.tool.is_some() || args.server_side.is_some() || args.force_conflicts) {
            return Err(Error::Insight(request::TOO_OLD.to_owned()));
        }
        request::show(args.cluster.output, &plan, || plan.render());
        plan.ok
    };
    if is_ok { Ok(()) } else { Err(Error::ProblemsFound) }
}

async fn dead_masters(client: &Client) -> Result<Vec<String>, Error> {
    let reason = match status::dead_masters(client).await {
        Ok(Some(names)) => return Ok(names),
        Ok(None) => "No master has sent its status",
        Err(error) if refusal::lacks_permission(&error) => "You may not get /barque/v1/status",
        Err(error) => return Err(error.into()),
    };
    eprintln!("{reason}, so the plan assumes that all masters are up.");
    Ok(Vec::new())
}

/// One request for each node, so that no plan holds a master for long.
async fn lose_each(client: &Client) -> Result<Vec<Loss>, Error> {
    let nodes = client.list("/api/v1/nodes").await?;
    let names = nodes["items"].as_array().into_iter().flatten().filter_map(|node| node["metadata"]["name"].as_str());
    let (names, mut losses, mut progress) = (names.collect::<Vec<_>>(), Vec::new(), Progress::new());
    let dead_masters = dead_masters(client).await?;
    progress.begin("Simulating the loss of each node");
    for node in &names {
        progress.news(&format!("{} of {}", losses.len() + 1, names.len()));
        let request = Request::Lose { nodes: vec![(*node).to_owned()], dead_masters: dead_masters.clone() };
        let plan = request::ask(client, plan_model::PATH, &request).await;
        losses.push(Loss { node: (*node).to_owned(), plan: plan.inspect_err(|_| progress.fail())? });
    }
    progress.done();
    Ok(losses)
}

/// Whether all workloads would run again, and the only problem is a replicated volume without its second copy.
fn loses_only_copies(plan: &Plan) -> bool {
    let is_lost_copy = |finding: &Finding<String>| json!(Cause::VolumeDegraded) == finding.cause;
    plan.shortfalls.is_empty() && plan.obstacles.is_empty() && plan.findings.iter().all(is_lost_copy)
}

fn verdict(losses: &[Loss]) -> String {
    let nodes = counted(losses.len(), "node");
    let failing = losses.iter().map(|loss| &loss.plan).filter(|plan| !plan.ok);
    let (degrading, harmful): (Vec<&Plan>, Vec<&Plan>) = failing.partition(|plan| loses_only_copies(plan));
    match (harmful.len(), degrading.len()) {
        (0, 0) => format!("The cluster would recover from the loss of any one of its {nodes}."),
        (0, count) => {
            format!("The loss of {count} of {nodes} would leave replicated volumes with one copy; see --lose NODE.")
        }
        (count, _) => format!("The loss of {count} of {nodes} would leave workloads unavailable; see --lose NODE."),
    }
}

fn table(losses: &[Loss]) -> String {
    let mut out = format!("{}\n\n", verdict(losses));
    let width = losses.iter().map(|loss| loss.node.len()).chain(["NODE".len()]).max().unwrap_or(0);
    out += &format!("{:<width$}  {:>8}  RESULT\n", "NODE", "REPLACED");
    for Loss { node, plan } in losses {
        let replaced: usize = plan.nodes.iter().flat_map(|node| &node.pods).map(|group| group.start).sum();
        let result = plan.summary.split_once(": ").map_or("", |(_, problem)| problem);
        out += &printable(&format!("{node:<width$}  {replaced:>8}  {}", if plan.ok { "recovers" } else { result }));
        out.push('\n');
    }
    out
}

fn read_all(paths: &[PathBuf], recursive: bool) -> Result<Vec<File>, Error> {
    let mut found = Vec::new();
    for path in paths {
        collect(path, if recursive { DEPTH_MAX } else { 1 }, &mut found)?;
    }
    let mut left = BYTES_MAX;
    let read = |path: &PathBuf| {
        let is_stdin = path == Path::new("-");
        let source: Box<dyn Read> = if is_stdin {
            Box::new(std::io::stdin())
        } else {
            Box::new(std::fs::File::open(path).map_err(Error::file("read", path))?)
        };
        let (name, mut bytes) =
            (if is_stdin { "standard input".to_owned() } else { path.display().to_string() }, Vec::new());
        source.take(left + 1).read_to_end(&mut bytes).map_err(Error::file("read", path))?;
        let too_large =
            || Error::Usage(format!("the files have more than {} MiB: plan them in parts", BYTES_MAX >> 20));
        left = left.checked_sub(bytes.len() as u64).ok_or_else(too_large)?;
        let text = crate::text_file::decode(&bytes)
            .map_err(|why| Error::Usage(printable(&format!("{name}: {why}: save it as UTF-8"))))?;
        Ok(File { name, text })
    };
    found.iter().map(read).collect()
}

/// A file, or the manifests of a folder by name, as kubectl takes them.
fn collect(path: &Path, depth: usize, found: &mut Vec<PathBuf>) -> Result<(), Error> {
    if path == Path::new("-") || !path.is_dir() {
        found.push(path.to_owned());
    } else if depth > 0 {
        let entries = std::fs::read_dir(path).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        let mut entries: Vec<PathBuf> = entries.map_err(Error::file("read", path))?;
        entries.retain(|one| {
            one.is_dir() || one.extension().is_some_and(|it| it == "yaml" || it == "yml" || it == "json")
        });
        entries.sort();
        entries.iter().try_for_each(|one| collect(one, depth - 1, found))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn loss(causes: &[&str]) -> Loss {
        let finding = |cause: &&str| {
            json!({
                "cause": cause, "severity": "problem", "summary": "", "evidence": [], "log": [], "remedy": "",
                "affected": [], "affectedCount": 0,
            })
        };
        let findings: Vec<Value> = causes.iter().map(finding).collect();
        let plan = json!({
            "revision": 1, "ok": causes.is_empty(), "summary": "", "objects": [], "nodes": [], "peak": 0,
            "shortfalls": [], "findings": findings, "obstacles": [], "notes": [],
        });
        Loss { node: "n".to_owned(), plan: serde_json::from_value(plan).unwrap() }
    }

    #[test]
    fn lost_copy_of_a_replicated_volume_is_not_called_an_outage() {
        let degrading = || loss(&["volume-degraded"]);
        let copies = verdict(&[loss(&[]), degrading(), degrading()]);
        assert!(copies.contains("2 of 3 nodes would leave replicated volumes with one copy"), "{copies}");
        let outage = verdict(&[loss(&[]), degrading(), loss(&["volume-degraded", "volume-on-dead-node"])]);
        assert!(outage.contains("1 of 3 nodes would leave workloads unavailable"), "{outage}");
    }
}
