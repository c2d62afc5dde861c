//! `barque drain`: shows the plan and the outages, guards what would be lost for good, and empties the node.

use std::io::IsTerminal;
use std::time::Duration;

use client::Client;
use explain::text::{self, names, paragraph, printable};
use k8s_openapi::api::core::v1::{Node, Pod};
use maintenance_model::stop::Verdict;
use plan_model::kept_in_empty_dirs;

use super::{Caller, Drained, Evicted, Patience, evictions, is_daemon, is_ending, is_unmanaged, pods, readiness};
use crate::admin::quorum;
use crate::admin::volume::{is_ready, list};
use crate::args::DrainArgs;
use crate::insight::request;
use crate::progress::{self, Progress};
use crate::{Error, kubeconfig};

type Plan = plan_model::Plan<String>;

pub async fn run(args: DrainArgs) -> Result<(), Error> {
    let (client, _) = kubeconfig::administrator(&kubeconfig::certain_places(args.kubeconfig.clone())?)?;
    let name = args.node.strip_prefix("node/").unwrap_or(&args.node);
    let nodes: Vec<Node> = quorum::guard(&client, list(&client, "/api/v1/nodes")).await?;
    let node = find(&nodes, name)?;

    let question = plan_model::Request::Drain { node: name.to_owned() };
    let planned = match quorum::guard(&client, request::ask::<Plan>(&client, plan_model::PATH, &question)).await {
        Ok(plan) => {
            print!("{}", describe(&plan));
            plan.drain
        }
        Err(error @ Error::NoQuorum(_)) => return Err(error),
        Err(error) if args.dry_run => return Err(error),
        // A node may have to be emptied even if no master can simulate that.
        Err(error) => {
            eprintln!("Warning: draining without a plan: {error}");
            None
        }
    };
    let before = verdict(&client, node, planned.as_ref()).await;
    print!("{}{}", readiness::outages(&before), readiness::obstacles(&before));

    let losses = losses(&pods(&client, name).await?);
    if !losses.is_empty() {
        let lines: String = losses.iter().map(|loss| paragraph("  - ", loss)).collect();
        println!("Lost for good\n{lines}");
    }
    let needs_consent = !losses.is_empty() && !args.accept_data_loss;
    if args.dry_run {
        println!("Nothing was changed.{}", if needs_consent { " The drain needs --accept-data-loss." } else { "" });
        return Ok(());
    }
    if needs_consent && !(std::io::stdin().is_terminal() && progress::confirm("Drain all the same?")) {
        return Err(Error::Failed(format!(
            "the drain of node {name} would lose these for good, so nothing was changed. Save what you need, and add \
             --accept-data-loss"
        )));
    }

    // As in kubectl, a timeout of zero means none.
    let timeout = if args.timeout.is_zero() { Duration::MAX } else { args.timeout };
    // Without an agent, evicted pods stay Terminating.
    let patience = Patience {
        timeout,
        idle_timeout: timeout,
        wait_for_exit: is_ready(node),
        spares_last_working_pods: !args.accept_outage,
    };
    let drained = drain(&client, name, patience).await?;
    // A volume whose pod has moved is synchronized again.
    let after = verdict(&client, node, None).await;
    print!("{}{}", readiness::obstacles(&after), conclusion(name, is_ready(node), &drained, after.may_stop()));
    Ok(())
}

/// Returns whether the node's machine may stop. The drain does not depend on that, so a failure is only a warning.
async fn verdict(client: &Client, node: &Node, plan: Option<&plan_model::Drain>) -> Verdict {
    Box::pin(readiness::of_machine(client, node, plan)).await.unwrap_or_else(|error| {
        eprintln!("Warning: failed to check whether the machine may stop: {error}");
        Verdict::default()
    })
}

fn find<'a>(nodes: &'a [Node], name: &str) -> Result<&'a Node, Error> {
    if let Some(node) = nodes.iter().find(|node| node.metadata.name.as_deref() == Some(name)) {
        return Ok(node);
    }
    let known: Vec<&str> = nodes.iter().filter_map(|node| node.metadata.name.as_deref()).collect();
    let hint = match text::nearest(name, known.iter().copied()) {
        Some(similar) => format!("Did you mean {similar}?"),
        None if known.is_empty() => "The cluster has no nodes.".to_owned(),
        None => format!("The nodes are {}.", names(&known)),
    };
    Err(Error::Failed(printable(&format!("node {name} was not found. {hint}"))))
}

/// The effects on the workloads and the problems of a plan, each block followed by an empty line.
fn describe(plan: &Plan) -> String {
    let Some(mut drain) = plan.drain.clone() else {
        // The master runs release 0.4.0 or an earlier one.
        return format!("{}\n{}\n", plan.render(), paragraph("Warning: ", plan_model::NO_MOVES));
    };
    // These pods are listed with the other losses.
    drain.workloads.retain(|workload| workload.effect != plan_model::Effect::Lost);
    let mut blocks = drain.blocks();
    blocks.extend(plan.obstacles.iter().map(|obstacle| paragraph("Warning: ", obstacle)));
    blocks.extend(plan.findings.iter().map(explain::render_finding));
    blocks.into_iter().map(|block| block + "\n").collect()
}

/// The pods and the data that no controller brings back.
fn losses(pods: &[Pod]) -> Vec<String> {
    let mut losses = Vec::new();
    for pod in pods.iter().filter(|pod| !is_daemon(pod) && !is_ending(pod)) {
        let volumes = kept_in_empty_dirs(pod);
        if is_unmanaged(pod) {
            losses.push(format!("pod {}, which has no controller to replace it", Evicted::of(pod)));
        } else if !volumes.is_empty() {
            losses.push(format!("the emptyDir {} of pod {}", names(&volumes), Evicted::of(pod)));
        }
    }
    losses
}

async fn drain(client: &Client, node: &str, patience: Patience) -> Result<Drained, Error> {
    let mut progress = Progress::new();
    progress.begin(&format!("drain node {node}"));
    let outcome = tokio::select! {
        outcome = quorum::guard(client, evictions::run(client, node, Caller::Administrator, patience, &mut progress)) => outcome,
        Ok(()) = tokio::signal::ctrl_c() => {
            Err(Error::Failed("interrupted; moves that have begun go on".to_owned()))
        }
    };
    match outcome {
        Ok(drained) => {
            progress.done();
            Ok(drained)
        }
        Err(error) => {
            progress.fail();
            Err(Error::Failed(format!(
                "failed to drain node {node}: {error}\nSee `barque why node/{node}`. Run `barque drain {node}` again to \
                 continue, or `kubectl uncordon {node}` to cancel"
            )))
        }
    }
}

fn conclusion(node: &str, is_ready: bool, drained: &Drained, may_stop: bool) -> String {
    let mut text = String::new();
    if !is_ready {
        text += &paragraph("Warning: ", "The node is not Ready, so its pods stay Terminating until it is back.");
    }
    if !drained.newcomers.is_empty() {
        let pods: Vec<String> = drained.newcomers.iter().map(Evicted::to_string).collect();
        text += &paragraph("Warning: ", &format!("Pods have come to the node despite the cordon: {}.", names(&pods)));
    }
    text += &format!("Node {node} is drained. ");
    if !may_stop {
        text += &format!("Wait until `barque drain {node} --dry-run` lets its machine stop.\n");
    }
    text += "Reboot or service its machine, and then run:\n";
    text + &format!("  kubectl uncordon {node}\n  barque rebalance\n")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_bare_pods_and_empty_dirs_on_disk_need_consent() {
        let owned = |kind: &str| json!({"ownerReferences": [{"kind": kind, "controller": true}]});
        let mut disposable = owned("ReplicaSet");
        disposable["annotations"] = json!({"barque.io/rebalance": "true"});
        let mut built_in = owned("ReplicaSet");
        built_in["namespace"] = json!("kube-system");
        built_in["labels"] = json!({"app.kubernetes.io/name": "barque-ingress"});
        for (metadata, empty_dir, phase, expected) in [
            (owned("ReplicaSet"), Value::Null, "Running", ""),
            (owned("ReplicaSet"), json!({}), "Running", "the emptyDir cache of pod /"),
            (owned("ReplicaSet"), json!({"medium": "Memory"}), "Running", ""),
            (owned("Job"), json!({}), "Succeeded", ""),
            (owned("DaemonSet"), json!({}), "Running", ""),
            (disposable, json!({}), "Running", ""),
            (built_in, json!({}), "Running", ""),
            (json!({}), json!({}), "Pending", "pod /, which has no controller to replace it"),
        ] {
            let spec = json!({"volumes": [{"name": "cache", "emptyDir": empty_dir}]});
            let pod = json!({"metadata": metadata, "spec": spec, "status": {"phase": phase}});
            assert_eq!(losses(&[views::from_value(pod.clone()).unwrap()]).concat(), expected, "{pod}");
        }
    }
}
