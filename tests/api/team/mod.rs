//! A cluster that a team shares: revocation, OIDC and logins, with real masters, kubectl, Glewlwyd and Canaille.

mod canaille;
mod former_users;
mod id_tokens;
mod login;
mod members;
pub mod person;
mod provider_differences;
mod proxies;
mod reauthentication;
mod revocation;
mod scripted_login;
mod scripted_provider;
mod tenants;
mod users;
