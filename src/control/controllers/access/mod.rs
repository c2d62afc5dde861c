//! The controllers of roles, service accounts, tokens, certificates and keys.

pub(crate) mod bootstrap_policy;
pub(crate) mod certificates;
pub(crate) mod cluster_authentication_trust;
pub(crate) mod cluster_role_aggregation;
pub(crate) mod data_keys;
pub(crate) mod expired_records;
pub(crate) mod service_account_tokens;
pub(crate) mod service_accounts;
pub(crate) mod signing_keys;
pub(crate) mod token_cleaner;
