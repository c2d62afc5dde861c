//! The record of the API's floating address. The leader answers for the address, and every master has it in its serving
//! certificate.
//!
//! It is an object of a resource that the API does not serve, and exists only from cluster level 2 on.

use std::net::{IpAddr, SocketAddr};
use std::sync::LazyLock;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{Error, Key, Kind, Object, allocation};

/// Resource of the record. A group without a dot cannot be a custom resource's.
const API_ADDRESSES: &str = "apiaddresses.barque";
const NAME: &str = "cluster";

static KIND: LazyLock<Kind> = LazyLock::new(|| Kind::undeclared("barque", "v1", "APIAddress", "apiaddresses", false));

/// The floating address of the API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiAddress {
    /// The IP address.
    pub address: IpAddr,
    /// The port that clients use. Each master forwards it to its own API port, which may differ.
    pub port: u16,
}

/// The key of the record.
pub fn record_key() -> Key {
    Key::new(API_ADDRESSES, "", NAME)
}

impl ApiAddress {
    /// Address and port.
    pub fn endpoint(&self) -> SocketAddr {
        SocketAddr::new(self.address, self.port)
    }

    /// Its record.
    ///
    /// # Errors
    /// [`Error`] when it is no valid object, which it always is.
    pub fn record(&self, uid: &str, now: Timestamp) -> Result<Object, Error> {
        allocation::hidden_record(&KIND, NAME, json!(self), uid, now)
    }

    /// The address in a record; `None` if the record is damaged.
    pub fn recorded(record: &Value) -> Option<Self> {
        Self::deserialize(&record["spec"]).ok()
    }
}
