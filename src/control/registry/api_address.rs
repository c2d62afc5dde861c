//! Reads the floating address of the API from the state.

use objects::records::api_address::{ApiAddress, record_key};
use serde_json::Value;
use state::{State, Stored};

/// The floating address of the API, if the cluster has one.
pub fn api_address(state: &State) -> Option<ApiAddress> {
    struct Recorded(Option<ApiAddress>);
    let read = |record: &Stored| Recorded(record.decode::<Value>().ok().as_ref().and_then(ApiAddress::recorded));
    state.get(&record_key())?.summary(read).0
}
