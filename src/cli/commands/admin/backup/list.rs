//! `barque backup list` without a claim: shows both kinds of backups.
//!
//! - The *backup store* is an S3 bucket or a shared directory. Its overview has one row for each *subject*: a
//!   PersistentVolumeClaim, or the cluster's state.
//! - *Backup files* have only the cluster's state, and are on each master's own disk.
//!
//! Either part is shown if the other cannot be read. The overview needs a Raft quorum while the list of files does not,
//! and a user may have permission for only one of the two.

use std::time::Duration;

use backup_model::Overview;
use client::{Call, Client};
use serde_json::{Value, json};

use super::{PATH, table};
use crate::admin::backup_store::args::SelectionArgs;
use crate::admin::backup_store::errors::refused;
use crate::admin::backup_store::{images, overview};
use crate::admin::status;
use crate::args::Output;
use crate::{Error, kubeconfig, refusal};

/// How long a master may take to list the backups.
const DEADLINE: Duration = Duration::from_secs(5);

/// The backups on the masters and in the store, as far as they could be read.
struct Listing {
    /// One entry for each master, with its backup files or an error.
    masters: Vec<Value>,
    /// `None` if the cluster has no backup store, or if the store cannot be read.
    store: Option<Overview>,
    /// Why the store cannot be read. The command fails with this error after it has shown the files.
    store_error: Option<Error>,
}

pub async fn run(args: SelectionArgs) -> Result<(), Error> {
    let (client, _) = kubeconfig::administrator(&kubeconfig::places(args.cluster.kubeconfig))?;
    let namespace = args.namespace.as_deref();

    let Listing { masters, store, store_error } = fetch_listing(&client, namespace).await?;

    // An empty list may be due to a misspelled namespace.
    if let Some(namespace) = namespace
        && store_error.is_none()
        && store.as_ref().is_none_or(|store| store.subjects.is_empty())
    {
        overview::check_namespace(&client, namespace).await?;
    }

    let has_answer = store.is_some() || masters.iter().any(|master| master["error"].is_null());
    match args.output {
        Output::Json => println!("{}", to_json(masters, store.as_ref())),
        Output::Text => print!("{}", to_text(&masters, store.as_ref())),
    }
    match store_error {
        Some(error) => Err(explain_store_error(&client, error).await),
        None if has_answer => Ok(()),
        None => Err(Error::Backup("no master has listed its backups: see `barque status`".into())),
    }
}

/// Reads the files and the store. Fails if neither can be shown.
async fn fetch_listing(client: &Client, namespace: Option<&str>) -> Result<Listing, Error> {
    let files = list_files(client).await;
    let store = overview::try_fetch(client, namespace, DEADLINE).await;
    match (files, store) {
        (Ok(masters), Ok(store)) => Ok(Listing { masters, store, store_error: None }),
        // A user who may list only the files gets a remark, and no failure.
        (Ok(masters), Err(Error::Client(error))) if refusal::lacks_permission(&error) => {
            eprintln!("The backup store is not shown: {}", refusal::describe(&error));
            Ok(Listing { masters, store: None, store_error: None })
        }
        (Ok(masters), Err(error)) => Ok(Listing { masters, store: None, store_error: Some(error) }),
        // Only the store could be read. The JSON output puts it into each master's entry, so there must be an entry.
        (Err(error), Ok(Some(store))) => {
            let entry = failed_entry(&client.endpoints().current().authority(), &refusal::describe(&error));
            Ok(Listing { masters: vec![entry], store: Some(store), store_error: None })
        }
        // The masters have refused to list their files, and there is no store to show either.
        (Err(error), Ok(None)) => Err(error.into()),
        (Err(_), Err(error)) => Err(error),
    }
}

/// Returns the error to show for a store that could not be listed. If the quorum is missing, `error` repeats the
/// refusal of every master that was asked, so a short message replaces it.
async fn explain_store_error(client: &Client, error: Error) -> Error {
    let Ok(masters) = status::masters(client).await else { return error };
    match status::missing_quorum(masters) {
        Some(reason) => refused(format!(
            "failed to list the backups in the store: no quorum: {reason}. Restart the missing masters (see `barque \
             status`)"
        )),
        None => error,
    }
}

/// Returns one entry for each master, with its backup files or the reason why it has not listed them. Fails only if the
/// masters refuse the caller.
async fn list_files(client: &Client) -> Result<Vec<Value>, client::Error> {
    let mut entries = Vec::new();
    for master in status::masters(client).await? {
        // The address at which this machine reaches the master. Behind NAT, that is not the master's own address.
        let route = status::route(&master);
        let (name, address, master_status) = master;
        let name = name.unwrap_or_else(|| address.authority());
        if let Err(reason) = master_status {
            entries.push(failed_entry(&name, &reason));
            continue;
        }
        let response = client.request_to(&route, Call::get(PATH).deadline(DEADLINE)).await;
        match response.and_then(|response| response.json("the backups")) {
            Ok(entry) => entries.push(entry),
            Err(error) if refusal::is_refusal(&error) => return Err(error),
            Err(error) => entries.push(failed_entry(&name, &error.to_string())),
        }
    }
    Ok(entries)
}

fn failed_entry(master: &str, reason: &str) -> Value {
    json!({"master": master, "error": reason})
}

fn to_json(mut masters: Vec<Value>, store: Option<&Overview>) -> Value {
    if let Some(store) = store {
        for master in &mut masters {
            master["store"] = json!(store);
        }
    }
    Value::Array(masters)
}

fn to_text(masters: &[Value], store: Option<&Overview>) -> String {
    let Some(store) = store else { return table::render(masters) };
    let store_section = format!("{}\n{}{}", store.headline(), overview::table(&store.subjects), images::section(store));
    // With a store, it is not worth a warning that the masters have written no file yet.
    if table::is_empty(masters) { store_section } else { format!("{store_section}\n{}", table::render(masters)) }
}
