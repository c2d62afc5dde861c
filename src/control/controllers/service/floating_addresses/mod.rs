//! Floating addresses: their kinds, the status of pools, allocation to Services, and the node that holds each address.
//!
//! The decisions are in `network_model::floating`. Allocation is a step of the controller of load balancers, so that a
//! Service's status has one writer.

mod allocator;
mod definitions;
mod holders;
mod pools;
mod views;

pub(super) use allocator::Allocator;
pub(crate) use definitions::FloatingAddressKinds;
pub(crate) use holders::AddressHolders;
pub(crate) use pools::AddressPools;
