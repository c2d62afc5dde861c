//! `barque master remove`: removes a master for good.

use std::time::Duration;

use client::{Address, Client};
use serde_json::{Value, json};

use crate::admin::{key_replacement, leader, status};
use crate::args::{MasterRemoveArgs, Output};
use crate::{Error, kubeconfig};

/// How long the removal may take: a leader hands over first.
const DEADLINE: Duration = Duration::from_secs(30);

/// How long a removed master may take to end, where its keys are replaced. One that does not end changes nothing.
const ENDING: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Removes the master, or says what would happen.
pub async fn run(args: MasterRemoveArgs) -> Result<(), Error> {
    let MasterRemoveArgs { name, dry_run, untrusted, options } = args;
    let (client, _) = kubeconfig::administrator(&kubeconfig::certain_places(options.kubeconfig)?)?;
    let views = status::masters(&client).await?;
    check_releases(&views)?;
    // The name is looked up once: a repeated request must not reach a new master of this name.
    let mut answer = request(&client, &name, true).await?;
    if !dry_run {
        answer = request(&client, &answer["id"].to_string(), false).await?;
    }
    if untrusted && dry_run {
        answer["keyObstacles"] = json!(key_obstacles(&views, &name));
    }
    if untrusted && !dry_run {
        let removed = views.iter().find(|(_, _, view)| view.as_ref().is_ok_and(|view| view["id"] == answer["id"]));
        if let Some((_, address, _)) = removed {
            ended(&client, address).await;
        }
        let replaced = key_replacement::begin(&client).await;
        answer["keys"] = replaced.map_err(|error| {
            Error::Usage(format!(
                "master {name} was removed, but replacing its keys failed: {error}. Fix that, then run `barque keys replace`"
            ))
        })?;
    }
    let count = |field: &str| answer[field].as_u64().unwrap_or_default();
    match options.output {
        Output::Json => println!("{answer}"),
        Output::Text => {
            print!("{}", text(&name, dry_run, count("voters"), count("tolerates")));
            if untrusted && !dry_run {
                print!("\n{}", key_replacement::next_steps());
            }
            for obstacle in answer["keyObstacles"].as_array().into_iter().flatten().filter_map(Value::as_str) {
                println!("! The keys cannot be replaced yet: {obstacle}.");
            }
        }
    }
    Ok(())
}

/// Fails if a master runs a release that knows no removal.
pub fn check_releases(views: &[status::View]) -> Result<(), Error> {
    if let Some((old, address, _)) =
        views.iter().find(|(_, _, view)| view.as_ref().is_ok_and(|view| view["level"].is_null()))
    {
        let old = old.clone().unwrap_or_else(|| address.authority());
        return Err(Error::Upgrade(format!(
            "master {old} runs a release that cannot remove masters: upgrade it first (barque upgrade check). To \
             replace a failed master, join a new one under its name"
        )));
    }
    Ok(())
}

/// Asks the leader to remove the master of this name or id, or only to check that. A request by id may be repeated.
pub async fn request(client: &Client, name: &str, dry_run: bool) -> Result<Value, Error> {
    leader::ask(client, "/barque/v1/masters/remove", &json!({"name": name, "dryRun": dry_run}), DEADLINE).await
}

/// What would keep the keys from being replaced once the master of this name is removed. The removal need not wait for that.
fn key_obstacles(views: &[status::View], removed: &str) -> Vec<String> {
    let hidden = status::hidden_masters(views);
    let mut found = Vec::new();
    for (name, _, view) in views {
        let Some(name) = name else { continue };
        if name != removed && view.is_err() && !hidden.contains(name) {
            found.push(format!("master {name} is unreachable; start it or remove it"));
        }
    }
    if status::best(views).is_some_and(|view| view["replaces_keys"] == true) {
        found.push("an earlier key replacement is not finished (barque keys replace --finish)".to_owned());
    }
    found
}

/// Waits a moment for the end of a removed master: it learns from the others that it was removed, whom it no longer recognizes once
/// their keys are replaced.
async fn ended(client: &Client, address: &Address) {
    // A slow answer says nothing: only a closed port does.
    let closed = async {
        while client.is_listening(address, ENDING).await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let _in_time = tokio::time::timeout(ENDING, closed).await;
}

fn text(name: &str, dry_run: bool, voters: u64, tolerates: u64) -> String {
    let left = match (voters, tolerates) {
        (1, _) => "one voting master is left, so the cluster tolerates no failure. Join two more.".to_owned(),
        (voters, 0) => {
            format!("{voters} masters are left, so the cluster tolerates no failure. Join another one.")
        }
        (voters, more) => format!("{voters} masters are left, of which {more} may fail."),
    };
    if dry_run {
        return format!("Master {name} can be removed; nothing was changed. After removal, {left}\n");
    }
    format!(
        "Master {name} was removed: {left}\n\
         Disable barque-master on its machine and empty its data directory. Update kubeconfigs that list it: barque \
         kubeconfig --update FILE\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removal_summary_states_the_fault_tolerance() {
        assert!(text("m", false, 4, 1).contains("m was removed: 4 masters are left, of which 1 may fail"));
        assert!(text("m", false, 2, 0).contains("2 masters are left, so the cluster tolerates no failure"));
        assert!(
            text("m", true, 1, 0)
                .starts_with("Master m can be removed; nothing was changed. After removal, one voting master")
        );
    }
}
