//! Pools of floating addresses, for checks of other allocations against them.

use std::net::IpAddr;

use network_model::floating::{POOLS, PoolSpec};
use serde::Deserialize;
use state::State;

/// The name of a pool that lists an address, whether the pool is Ready or not.
pub fn address_pool_of(state: &State, address: IpAddr) -> Option<String> {
    #[derive(Deserialize)]
    struct Pool {
        spec: PoolSpec,
    }

    impl views::View for Pool {}

    let found = state.list(&POOLS.into()).find(|pool| pool.decode::<Pool>().is_ok_and(|pool| pool.spec.lists(address)));
    found.map(|pool| pool.key.name.to_string())
}
