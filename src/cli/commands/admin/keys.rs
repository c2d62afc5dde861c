//! `barque keys`: the keys that seal Secrets, shown and rotated.

use std::time::Duration;

use client::{Call, Client};
use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;

use crate::admin::{key_replacement, quorum};
use crate::args::{KeysArgs, KeysCommand, Output};
use crate::progress::Progress;
use crate::{Error, kubeconfig};

const PATH: &str = "/barque/v1/keys";
/// How long re-encrypting everything may take; it goes on without this command.
const TIMEOUT: Duration = Duration::from_secs(600);
/// How often the progress is asked for.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The keys as a master shows them; the stable form of `barque keys show -o json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Keys {
    keys: Vec<Key>,
    /// Secrets from before there was a seal that still lie in the clear.
    unsealed: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Key {
    number: u32,
    made: String,
    /// Whether it seals what is written; the others only open what they have sealed.
    seals: bool,
    secrets: usize,
}

impl Keys {
    fn newest(&self) -> Option<&Key> {
        self.keys.iter().rev().find(|key| key.seals)
    }

    /// Secrets that do not lie under the newest key.
    fn left(&self) -> usize {
        let newest = self.newest().map(|key| key.number);
        self.unsealed + self.keys.iter().filter(|key| Some(key.number) != newest).map(|key| key.secrets).sum::<usize>()
    }

    /// The newest key, if it came after `old` and everything lies under it.
    fn after(&self, old: u32) -> Option<&Key> {
        self.newest().filter(|key| key.number > old && self.left() == 0)
    }
}

/// Shows or rotates the keys.
pub async fn run(args: KeysArgs) -> Result<(), Error> {
    match args.command {
        KeysCommand::Show(options) => {
            let (client, _) = kubeconfig::administrator(&kubeconfig::places(options.kubeconfig))?;
            let keys = ask(&client, Call::get(PATH)).await?;
            match options.output {
                Output::Json => println!("{}", json!(keys)),
                Output::Text => print!("{}", render(&keys)),
            }
        }
        KeysCommand::Replace(args) => key_replacement::run(args).await?,
        KeysCommand::Rotate(options) => {
            let (client, _) = kubeconfig::administrator(&kubeconfig::places(options.kubeconfig))?;
            let key = rotate(&client).await?;
            match options.output {
                Output::Json => println!("{}", json!({"key": key.number, "secrets": key.secrets})),
                Output::Text => println!(
                    "{} Secrets are now encrypted with key {}. The old key is deleted after the next history \
                     compaction, in about five minutes.",
                    key.secrets, key.number
                ),
            }
        }
    }
    Ok(())
}

async fn rotate(client: &Client) -> Result<Key, Error> {
    let mut progress = Progress::new();
    progress.begin("requesting a new key");
    let mut keys = ask(client, Call::get(PATH)).await?;
    // Without one a leader is about to make it, which is all that is wanted.
    let old = keys.newest().map_or(0, |key| key.number);
    if old > 0 {
        let call = Call::new(Method::POST, PATH).json(&json!({"number": old}));
        keys = ask(client, call.repeatable()).await?;
    }
    progress.begin("re-encryption of all Secrets");
    let began = Instant::now();
    loop {
        if let Some(key) = keys.after(old) {
            progress.done();
            return Ok(key.clone());
        }
        if began.elapsed() > TIMEOUT {
            return Err(Error::Slow {
                phase: "re-encryption of all Secrets".into(),
                seconds: TIMEOUT.as_secs(),
                hint: "it continues in the background; check the leader's log and `barque keys show`".into(),
            });
        }
        progress.news(&format!("{} left", keys.left()));
        tokio::time::sleep(POLL_INTERVAL).await;
        keys = ask(client, Call::get(PATH)).await?;
    }
}

async fn ask(client: &Client, call: Call) -> Result<Keys, Error> {
    let answer = quorum::guard(client, client.json(call.deadline(quorum::DEADLINE))).await?;
    serde_json::from_value(answer)
        .map_err(|error| Error::Parse { path: "the API response".into(), reason: error.to_string() })
}

fn render(keys: &Keys) -> String {
    use std::fmt::Write;
    let mut out = String::new();
    // Writing to a string cannot fail.
    let _ = writeln!(out, "{:<6} {:<22} {:<8} {:>8}", "KEY", "MADE", "SEALS", "SECRETS");
    for key in &keys.keys {
        let seals = if key.seals { "yes" } else { "no" };
        let _ = writeln!(out, "{:<6} {:<22} {:<8} {:>8}", key.number, key.made, seals, key.secrets);
    }
    if keys.unsealed > 0 {
        let _ =
            writeln!(out, "\n! {} Secrets are not encrypted yet; the leader will encrypt them shortly.", keys.unsealed);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(unsealed: usize, keys: &[(u32, bool, usize)]) -> Keys {
        let made = || "2026-01-01T00:00:00Z".to_owned();
        let key = |&(number, seals, secrets): &(u32, bool, usize)| Key { number, made: made(), seals, secrets };
        Keys { keys: keys.iter().map(key).collect(), unsealed }
    }

    #[test]
    fn rotation_is_complete_when_all_secrets_use_a_newer_key() {
        for (keys, left, over) in [
            (keys(0, &[(1, true, 5)]), 0, false),
            (keys(0, &[(1, false, 5)]), 5, false),
            (keys(0, &[(1, false, 3), (2, true, 2)]), 3, false),
            (keys(1, &[(1, false, 0), (2, true, 5)]), 1, false),
            (keys(0, &[(1, false, 0), (2, true, 5)]), 0, true),
            (keys(0, &[(2, true, 5)]), 0, true),
        ] {
            assert_eq!((keys.left(), keys.after(1).is_some()), (left, over), "{keys:?}");
        }
        assert!(render(&keys(2, &[(1, true, 5)])).contains("2 Secrets are not encrypted yet"));
    }
}
