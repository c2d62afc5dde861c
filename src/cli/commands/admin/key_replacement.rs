//! `barque keys replace`: all keys that masters hold are replaced, in two steps. In between both generations are valid, so that
//! kubeconfigs and pods can get the new one.

use std::time::Duration;

use client::Client;
use identity::CaBundle;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::admin::{leader, status};
use crate::args::{KeysReplaceArgs, Output};
use crate::progress::Progress;
use crate::{Error, kubeconfig, refusal};

const PATH: &str = "/barque/v1/keys/replace";
/// How long one step may take.
const DEADLINE: Duration = Duration::from_secs(30);
/// How long nodes may take to use the new keys.
const PATIENCE: Duration = Duration::from_secs(60);
/// How often they are asked.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What is left to do between both steps.
const BETWEEN: &str = "Key replacement has started: the new keys are in use, and the old ones are still valid. Next steps:\n\n  \
     1. Create new kubeconfigs on a master: barque kubeconfig --servers HOST:PORT\n     \
     (barque up does this for a local cluster)\n  \
     2. Restart pods that use the API, such as operators: kubectl rollout restart\n  \
     3. Export the new keys to a new file and create a backup:\n     \
     barque backup file keys --to FILE; barque backup file create\n  \
     4. Revoke the old keys: barque keys replace --finish\n\n\
     If the keys were stolen and you use a backup store, run `barque backup disable` now, and enable a new\n\
     store. The thief can read the old one, and its next backup would contain the new keys.\n";

/// What is left to do at the end.
const FINISHED: &str = "The old keys are revoked. Existing kubeconfigs and running pods still trust the old CA:\n\
     create new kubeconfigs and restart those pods once more when convenient.\n";

/// Begins or finishes the replacement.
pub async fn run(args: KeysReplaceArgs) -> Result<(), Error> {
    let places = kubeconfig::certain_places(args.options.kubeconfig)?;
    let (client, trust) = kubeconfig::administrator(&places)?;
    let answer = if args.finish { finish(&client, &trust, args.dry_run).await? } else { begin(&client).await? };
    match args.options.output {
        Output::Json => println!("{answer}"),
        Output::Text if args.finish => print!("{}", finished(&answer, args.dry_run)),
        Output::Text => print!("{BETWEEN}"),
    }
    Ok(())
}

/// Has new keys take over, and waits until all nodes use them.
pub async fn begin(client: &Client) -> Result<Value, Error> {
    let mut progress = Progress::new();
    progress.begin("distributing new keys to all masters");
    leader::ask(client, PATH, &json!({"finish": false}), DEADLINE).await.map_err(|error| match error {
        Error::Client(error) if error.is_not_found() => Error::Upgrade(
            "the leader's release does not support key replacement: upgrade all masters first (barque upgrade check)"
                .into(),
        ),
        error => error,
    })?;
    progress.begin("waiting for all nodes to use the new keys");
    let end = Instant::now() + PATIENCE;
    loop {
        match leader::ask(client, PATH, &json!({"finish": true, "dryRun": true}), DEADLINE).await {
            Ok(answer) => {
                progress.done();
                return Ok(answer);
            }
            Err(error @ Error::NoQuorum(_)) => return Err(error),
            Err(Error::Client(error)) if refusal::is_refusal(&error) => return Err(error.into()),
            // The reason is what is left to do.
            Err(error) if Instant::now() > end => return Err(error),
            Err(error) => progress.news(&error.to_string()),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// What is left to do after [`begin`].
pub fn next_steps() -> &'static str {
    BETWEEN
}

async fn finish(client: &Client, trust: &CaBundle, dry_run: bool) -> Result<Value, Error> {
    let planned = leader::ask(client, PATH, &json!({"finish": true, "dryRun": true}), DEADLINE).await?;
    if planned["replacing"] != true {
        return Err(Error::Usage("no key replacement is in progress: start one with `barque keys replace`".into()));
    }
    if !planned["serving"].as_str().is_some_and(|newest| trust.has(newest)) {
        return Err(Error::Usage(
            "this kubeconfig has only the old keys and would stop working: create a new one on a master (barque \
             kubeconfig --servers HOST:PORT) and use that"
                .into(),
        ));
    }
    if dry_run {
        return Ok(planned);
    }
    let answer = leader::ask(client, PATH, &json!({"finish": true}), DEADLINE).await?;
    // Each master drops the former keys a moment after the log says so; one that is away does when it is back.
    let end = Instant::now() + DEADLINE;
    while let Some(master) = with_former_keys(&status::masters(client).await?, &planned["serving"]) {
        if Instant::now() > end {
            eprint!("{}", nodes_away(&answer));
            return Err(Error::Usage(format!(
                "key replacement is finished, but master {master} still accepts the old keys: check its log, and stop \
                 it until the cause is fixed"
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(answer)
}

/// A master that answers, and whose authority for serving is not the `newest` one yet.
fn with_former_keys(views: &[status::View], newest: &Value) -> Option<String> {
    let lags = |(_, _, view): &&status::View| view.as_ref().is_ok_and(|view| view["serving_authority"] != *newest);
    views.iter().find(lags).map(|(name, address, _)| name.clone().unwrap_or_else(|| address.authority()))
}

fn finished(answer: &Value, dry_run: bool) -> String {
    let text = if dry_run { "The old keys can be revoked; nothing was changed.\n" } else { FINISHED };
    format!("{text}{}", nodes_away(answer))
}

fn nodes_away(answer: &Value) -> String {
    let away: Vec<&str> = answer["missed"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    if away.is_empty() {
        return String::new();
    }
    format!(
        "These nodes are unreachable: {}. A node that missed the whole replacement must rejoin: write\n\
         a new token to its token file (`barque token create --role node`).\n",
        away.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacement_waits_for_masters_that_still_serve_the_old_ca() {
        let view = |name: &str, hash: Option<&str>| {
            let view = hash.map(|hash| json!({"serving_authority": hash})).ok_or_else(|| "refused".to_owned());
            (Some(name.to_owned()), "https://m:6443".parse().unwrap(), view)
        };
        let views = [view("m1", Some("new")), view("m2", None), view("m3", Some("former"))];
        assert_eq!(with_former_keys(&views, &json!("new")).as_deref(), Some("m3"));
        assert_eq!(with_former_keys(&views[..2], &json!("new")), None);
    }

    #[test]
    fn replacement_summary_lists_unreachable_nodes() {
        let text = finished(&json!({"missed": ["n1", "n2"]}), true);
        assert!(
            text.contains("nothing was changed") && text.contains("These nodes are unreachable: n1, n2."),
            "{text}"
        );
        assert_eq!(finished(&json!({"missed": []}), false), FINISHED);
    }
}
