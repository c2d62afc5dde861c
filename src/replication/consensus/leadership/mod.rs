//! Leadership of this master: elections, the tenure while it leads, and the transfer of leadership when it stops.

pub mod api_address;
pub mod connectivity;
pub mod election;
pub mod leader_contact;
mod leader_exit;
pub mod tenure;
pub mod transfer;

pub use tenure::{Leadership, Tenure};
