//! `barque kubeconfig --update`: replaces the addresses of masters that have left or moved in a kubeconfig.
//!
//! This file asks the cluster and reports. `plan.rs` chooses the new addresses, and `edit.rs` changes the file's text, so
//! that its comments and other clusters stay as they are.
//!
//! A `status::View` is one master's name, its address, and its status if it has answered. An *entry* (`Server`) is one
//! context of the file, with the name and the address of its cluster entry.

mod edit;
mod plan;

use std::path::Path;
use std::time::Duration;

use client::kubeconfig::Server;
use client::{Address, Call, Client, Endpoints, Kubeconfig, TokenSource};
use futures::future::join_all;
use objects::CompactSort;

use self::edit::LoginPlugin;
use self::plan::{Change, Replacements};
use super::{check_dates, servers};
use crate::Error;
use crate::admin::status;

/// How long a server may take to answer before it counts as unreachable.
const PROBE_DEADLINE: Duration = Duration::from_secs(3);

/// Updates the file. The cluster is asked at `given_servers`, and at the addresses in the file.
pub async fn run(path: &Path, given_servers: &[String]) -> Result<(), Error> {
    let file = Kubeconfig::load(path)?;
    check_dates(&file, &[path.to_owned()])?;
    let in_file = file.endpoints()?.addresses();
    let client = file.client(endpoints_to_ask(given_servers, &in_file)?)?;
    let masters = ask_masters(&client, path).await?;
    let gone = find_gone(&client, &masters, &in_file).await;

    let entries = entries_by_priority(&file);
    let replacements = Replacements::new(&masters, &entries);
    let changes = replacements.plan(&entries, &gone);

    report_kept(&gone, &changes);
    if let Some(first_entry) = entries.first() {
        suggest_translated_address(&masters, first_entry, &in_file, &changes);
    }
    if changes.is_empty() {
        let reason = if gone.is_empty() { ": all of its servers are current masters or proxies to them" } else { "" };
        println!("{} is unchanged{reason}.", path.display());
        return Ok(());
    }
    edit::rewrite(path, &changes, login_plugin(&file))?;
    report_replaced(&gone, &changes);
    Ok(())
}

/// Returns where to ask the cluster: first at the servers from the command line, and then at those in the file.
fn endpoints_to_ask(given_servers: &[String], in_file: &[Address]) -> Result<Endpoints, Error> {
    let mut addresses = given_servers.iter().map(|server| server.parse()).collect::<Result<Vec<Address>, _>>()?;
    addresses.extend_from_slice(in_file);
    let endpoints = Endpoints::in_order(addresses)?;
    Ok(endpoints)
}

/// Returns the file's addresses that are *gone*: the cluster does not have them, and nothing answers there.
async fn find_gone(client: &Client, masters: &[status::View], in_file: &[Address]) -> Vec<Address> {
    // An address that the cluster still has is kept even if it does not answer now, as during an election.
    // `defaults` returns all addresses that a new kubeconfig would get.
    let cluster_addresses = servers::defaults(masters);
    let unknown: Vec<&Address> = in_file.iter().filter(|address| !cluster_addresses.contains(address)).collect();
    unreachable_among(client, &unknown).await
}

/// Returns the file's entries with the current context first. If several entries have the same address, the first keeps
/// it and the others may change, so this order spares the current context.
fn entries_by_priority(file: &Kubeconfig) -> Vec<&Server> {
    let mut entries: Vec<&Server> = file.servers.iter().collect();
    // The key of the current context is `false`, which sorts first.
    entries.compact_sort_by_key(|server| server.name != file.current);
    entries
}

/// Prints the addresses that are gone but have no replacement, as a public one is never replaced by a private one.
fn report_kept(gone: &[Address], changes: &[Change<'_>]) {
    let is_replaced = |address: &Address| changes.iter().any(|change| change.entry.address == *address);
    for address in gone.iter().filter(|address| !is_replaced(address)) {
        println!(
            "{address} is unreachable, but was kept: the cluster's other addresses may not work where that one does. To \
             replace it, run `barque api-name add HOST` and then this command, or `kubectl config set-cluster`."
        );
    }
}

/// Prints each change with its reason.
fn report_replaced(gone: &[Address], changes: &[Change<'_>]) {
    for Change { entry, to } in changes {
        let from = &entry.address;
        let reason =
            if gone.contains(from) { "is unreachable and no longer a master" } else { "is listed more than once" };
        println!("{from} {reason}: replaced with {to} in cluster entry {}.", entry.cluster);
    }
}

/// Returns the status of all masters. Fails if none answers.
async fn ask_masters(client: &Client, path: &Path) -> Result<Vec<status::View>, Error> {
    let masters = status::masters(client).await?;
    // `best` returns the most reliable of the masters' answers.
    if status::best(&masters).is_some() {
        return Ok(masters);
    }
    let reasons: Vec<String> = masters.into_iter().filter_map(|(_name, _address, status)| status.err()).collect();
    Err(Error::Usage(format!(
        "{} is unchanged: no master is reachable ({}); pass a running one with --servers HOST:PORT",
        path.display(),
        reasons.join("; ")
    )))
}

/// Returns the addresses at which nothing answers. The others may be gateways, load balancers, or other names of masters.
async fn unreachable_among(client: &Client, addresses: &[&Address]) -> Vec<Address> {
    let probe = |address| client.request_to(address, Call::get("/livez").deadline(PROBE_DEADLINE));
    let answers = join_all(addresses.iter().copied().map(probe)).await;
    let mut unreachable = Vec::new();
    for (&address, answer) in addresses.iter().zip(answers) {
        if answer.is_err() {
            unreachable.push(address.clone());
        }
    }
    unreachable
}

/// If this machine reaches the cluster only through NAT, and the file will lack the address that has worked (the
/// *translated* address), prints the kubectl command that puts this address into `entry`.
fn suggest_translated_address(masters: &[status::View], entry: &Server, in_file: &[Address], changes: &[Change<'_>]) {
    let translated = servers::translated(masters);
    let Some(address) = translated.first() else { return };
    if in_file.contains(address) || changes.iter().any(|change| change.to == address) {
        return;
    }
    // Unless the masters' certificates have this host, kubectl must verify them under another name.
    let flag = if servers::is_certified(address, masters) {
        String::new()
    } else {
        format!(" --tls-server-name={}", servers::TLS_SERVER_NAME)
    };
    println!(
        "This machine is outside the masters' network. To use the address that has answered:\n  \
         kubectl config set-cluster {} --server={address}{flag}",
        entry.cluster
    );
}

/// Returns the arguments of the file's credential plugin, if `barque login` has written the file.
fn login_plugin(file: &Kubeconfig) -> Option<LoginPlugin<'_>> {
    let Some(TokenSource::Plugin(plugin)) = &file.token else { return None };
    // The plugin's arguments are `login SERVERS --ca-hash HASH`, and `value_of` returns the one after a given word.
    Some(LoginPlugin { servers: plugin.value_of("login")?, ca_hash: plugin.value_of("--ca-hash")? })
}
