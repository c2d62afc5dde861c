//! Sets and removes the record of the API address, at an administrator's request.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use client::Address;
use consensus::{Consensus, Leadership};
use objects::records::api_address::{ApiAddress, record_key};
use objects::{Resource, Status};
use serde_json::{Value, json};
use state::{Change, Precondition, State};
use store::{FencedStore, Store};
use tokio::time::Instant;
use tracing::info;

use super::machine;
use super::rules::{self, InUse};

/// Checks an address as far as any master can: against its own state and its own machine. Changes nothing.
pub async fn check(consensus: &Consensus, store: &Store, listen: SocketAddr, address: IpAddr) -> Result<Value, Status> {
    validate(consensus, &store.current(), listen, address).await.map(|record| json!({"address": record.endpoint()}))
}

/// Gives the cluster an API address, if this master leads. A cluster that has this address already is no error.
pub async fn set(consensus: &Consensus, store: &Store, listen: SocketAddr, address: IpAddr) -> Result<Value, Status> {
    let (fenced, state) = lead(consensus, store).await?;
    let record = validate(consensus, &state, listen, address).await?;
    if registry::api_address(&state).is_none() {
        machine::check_unanswered(address).await.map_err(refused)?;
        let object = Arc::new(record.record(&base::random::uid(), base::clock::now()).map_err(Status::internal)?);
        let changes = vec![Change::Put { key: record_key(), object }];
        fenced.transact(vec![Precondition::Absent(record_key())], changes).await.map_err(unavailable)?;
        info!(address = %record.endpoint(), "set the API address");
    }
    Ok(json!({"address": record.endpoint()}))
}

/// Removes the API address, if this master leads. A cluster without one is no error.
pub async fn remove(consensus: &Consensus, store: &Store) -> Result<Value, Status> {
    let (fenced, state) = lead(consensus, store).await?;
    if let Some(stored) = state.get(&record_key()) {
        let unchanged = Precondition::Unchanged { key: record_key(), revision: stored.revision };
        fenced.transact(vec![unchanged], vec![Change::Delete { key: record_key() }]).await.map_err(unavailable)?;
        info!("removed the API address");
    }
    Ok(json!({"removed": registry::api_address(&state).map(|record| record.endpoint())}))
}

/// The store of this master's tenure, and the present state.
async fn lead(consensus: &Consensus, store: &Store) -> Result<(FencedStore, State), Status> {
    let Leadership::Leader { token } = *consensus.leadership().borrow() else {
        return Err(Status::unavailable("this master is not the leader: send the request to the leader"));
    };
    let state = store.fresh(Instant::now() + store::DEADLINE).await.map_err(unavailable)?;
    Ok((FencedStore::new(store.clone(), token), state))
}

/// The record that the cluster would have.
async fn validate(
    consensus: &Consensus,
    state: &State,
    listen: SocketAddr,
    address: IpAddr,
) -> Result<ApiAddress, Status> {
    let record = requested(state, address, listen.port())?;
    let network = registry::network(state)
        .ok_or_else(|| Status::unavailable("the cluster's address ranges are not recorded yet: try again"))?;
    let mut machines = Vec::new();
    for member in consensus.status().members {
        let addresses =
            [&member.api, &member.peer].map(|text| text.parse::<Address>().ok()?.host().parse::<IpAddr>().ok());
        machines.extend(addresses.into_iter().flatten().map(|own| (own, format!("master {}", member.name))));
    }
    for node in state.list(&Resource::from("nodes")) {
        let value = node.to_value().unwrap_or_default();
        let listed = value["status"]["addresses"].as_array().into_iter().flatten();
        let addresses = listed.filter_map(|entry| entry["address"].as_str()?.parse::<IpAddr>().ok());
        machines.extend(addresses.map(|own| (own, format!("node {}", node.key.name))));
    }
    rules::check_unused(address, &InUse { network, machines, pool: registry::address_pool_of(state, address) })
        .map_err(refused)?;
    machine::check_capable(record.endpoint(), listen).await.map_err(refused)?;
    Ok(record)
}

/// The record for a request, unless the cluster's level or another address rules it out.
fn requested(state: &State, address: IpAddr, port: u16) -> Result<ApiAddress, Status> {
    if state.level() < state::level::FLOATING_ADDRESSES {
        return Err(refused("an API address needs a finished upgrade: run `barque upgrade finish` first"));
    }
    match registry::api_address(state) {
        Some(present) if present.address == address => Ok(present),
        Some(present) => Err(refused(format!(
            "the cluster already has the API address {}, which kubeconfigs may use: run `barque api-address remove` first",
            present.address
        ))),
        None => Ok(ApiAddress { address, port }),
    }
}

fn refused(reason: impl Into<String>) -> Status {
    Status::new(409, "Conflict", reason.into())
}

fn unavailable(error: store::Error) -> Status {
    Status::unavailable(format!("failed to change the API address: {error}"))
}

#[cfg(test)]
mod tests {
    use store::testing::DirectProposer;

    use super::*;

    #[tokio::test]
    async fn setting_the_api_address_needs_cluster_level_2_and_no_other_address_set() {
        let (store, direct) = DirectProposer::start();
        let (one, other) = (IpAddr::from([192, 0, 2, 100]), IpAddr::from([192, 0, 2, 101]));
        let request = |address, port| requested(&store.current(), address, port).map_err(|status| status.message);
        assert!(request(one, 6443).unwrap_err().contains("barque upgrade finish"));

        let level = objects::records::level::record(2, "u", base::clock::now()).unwrap();
        direct.write(vec![Change::Put { key: objects::records::level::record_key(), object: Arc::new(level) }]);
        let record = request(one, 6443).unwrap();
        let object = Arc::new(record.record("u", base::clock::now()).unwrap());
        direct.write(vec![Change::Put { key: record_key(), object }]);
        assert_eq!(request(one, 7000), Ok(record), "a leader with another port keeps that of the record");
        assert!(request(other, 6443).unwrap_err().contains("already has the API address 192.0.2.100"));
    }
}
