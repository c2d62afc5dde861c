//! The controllers of API extensions: CRDs, aggregated APIs and admission policies.

pub(crate) mod api_services;
pub(crate) mod crd;
pub(crate) mod custom_resources;
pub(crate) mod validating_policy_status;
