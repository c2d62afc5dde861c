//! `barque api-address`: sets, shows and removes the floating address of the API.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use client::{Address, Call, Client};
use health::facts::Facts;
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::admin::{leader, status};
use crate::args::{AdministratorOptions, ApiAddressCommand, Output};
use crate::{Error, kubeconfig, refusal};

const PATH: &str = "/barque/v1/api-address";
/// How long a change may take, and then the wait for the first answer at the address.
const DEADLINE: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long this machine may take to reach the API at an address that a master holds.
const REACH_DEADLINE: Duration = Duration::from_secs(5);

/// Runs a subcommand.
pub async fn run(command: ApiAddressCommand) -> Result<(), Error> {
    let connect = |options: &AdministratorOptions| -> Result<Client, Error> {
        Ok(kubeconfig::administrator(&kubeconfig::certain_places(options.kubeconfig.clone())?)?.0)
    };
    match command {
        ApiAddressCommand::Set { address, options } => {
            let client = connect(&options)?;
            let (held, warnings) = set(&client, address).await?;
            warnings.iter().for_each(|warning| eprintln!("Warning: {warning}."));
            let text = format!(
                "{}\nNew kubeconfigs use it. To change an existing one: kubectl config set-cluster NAME --server={}",
                held.line(),
                held.url
            );
            print(&options, &json!(held), &text);
        }
        ApiAddressCommand::Show(options) => {
            let (client, _) = kubeconfig::administrator(&kubeconfig::places(options.kubeconfig.clone()))?;
            match status::api_address(&client).await? {
                Some(held) => print(&options, &json!(held), &held.line()),
                None => print(
                    &options,
                    &json!({"url": null, "holder": null}),
                    "The cluster has no API address. `barque api-address set IP` gives it one.",
                ),
            }
        }
        ApiAddressCommand::Remove(options) => {
            let client = connect(&options)?;
            let answer = match status::api_address(&client).await? {
                Some(_) => leader::ask(&client, PATH, &json!({"action": "remove"}), DEADLINE).await?,
                None => json!({"removed": null}),
            };
            let text = match answer["removed"].as_str() {
                Some(address) => format!(
                    "Removed the API address {address}. Update the kubeconfigs that name it: `barque kubeconfig --install` \
                     on members, `barque kubeconfig --update FILE` elsewhere."
                ),
                None => "The cluster has no API address.".to_owned(),
            };
            print(&options, &answer, &text);
        }
    }
    Ok(())
}

fn print(options: &AdministratorOptions, json: &Value, text: &str) {
    match options.output {
        Output::Json => println!("{json}"),
        Output::Text => println!("{text}"),
    }
}

/// Has every master check the address, sets it, and waits until the leader holds it. Also returns warnings.
pub async fn set(client: &Client, address: IpAddr) -> Result<(status::ApiAddress, Vec<String>), Error> {
    let address = address.to_canonical();
    let mut warnings = check_masters(client, address).await?;
    let answer = leader::ask(client, PATH, &json!({"action": "set", "address": address}), DEADLINE).await?;
    let holding = async {
        loop {
            match status::api_address(client).await {
                Ok(Some(held)) if held.holder.is_some() => return held,
                _ => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    };
    let held = tokio::time::timeout(DEADLINE, holding).await.map_err(|_| {
        Error::Failed(format!("the API address {address} is set, but no master holds it: `barque status` shows why"))
    })?;
    if is_held_here(client, &held).await {
        warnings.push(format!(
            "this machine holds the address, so it cannot verify that the network delivers it; most clouds do not. Run \
             `curl -k {}/livez` on another machine",
            held.url
        ));
    } else if let Ok(endpoint) = SocketAddr::deserialize(&answer["address"])
        && let Err(error) = client.request_to(&endpoint.into(), Call::get("/livez").deadline(REACH_DEADLINE)).await
    {
        warnings.push(format!(
            "this machine does not reach the API at {endpoint} ({error}). Check its route and firewalls; most cloud \
             networks ignore ARP and need a load balancer instead"
        ));
    }
    Ok((held, warnings))
}

/// Whether the holder runs on this machine, whose own connections to the address never leave it.
async fn is_held_here(client: &Client, held: &status::ApiAddress) -> bool {
    let views = status::masters(client).await.unwrap_or_default();
    let Some((_, master, _)) = views.iter().find(|(name, ..)| *name == held.holder) else { return false };
    // Only a local address can be bound.
    tokio::net::UdpSocket::bind((master.host(), 0)).await.is_ok()
}

/// Any master may become the leader, so each must be able to hold the address. Returns warnings about those that do not answer.
async fn check_masters(client: &Client, address: IpAddr) -> Result<Vec<String>, Error> {
    let views = status::masters(client).await?;
    if status::best(&views).is_some_and(|view| view["level"]["cluster"].as_u64().unwrap_or(1) < 2) {
        return Err(Error::Upgrade(
            "an API address needs a finished upgrade: upgrade all masters, and run `barque upgrade finish`".into(),
        ));
    }
    let mut warnings = Vec::new();
    for view in views {
        let route = status::route(&view);
        let (name, master, answer) = view;
        let name = name.unwrap_or_else(|| master.authority());
        if let Err(reason) = answer {
            warnings.push(format!("failed to check that master {name} can hold the address: {reason}"));
            continue;
        }
        let call = Call::new(Method::POST, PATH).json(&json!({"action": "check", "address": address}));
        match client.request_to(&route, call.deadline(DEADLINE)).await.and_then(|answer| answer.json(PATH)) {
            Ok(_) => {}
            Err(error) if refusal::is_refusal(&error) => return Err(error.into()),
            Err(error) if error.is_transient() => {
                warnings.push(format!("failed to check that master {name} can hold the address: {error}"));
            }
            Err(error) => {
                return Err(Error::Failed(format!("master {name} refuses the address: {error}. Nothing was changed")));
            }
        }
    }
    Ok(warnings)
}

/// The cluster's API address according to the views of its masters.
pub fn in_views(views: &[status::View]) -> Option<Address> {
    Some(Facts::deserialize(status::best(views)?).ok()?.api_address?.address.into())
}
