//! The cluster as an OAuth client of its identity provider.

use std::sync::Arc;

use access_model::login::form;
use access_model::{IssuerDocuments, Login, digest};
use base::percent::encode;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Method, Request};
use k8s_openapi::api::core::v1::Secret;
use objects::{Key, Status};
use oidc::{Configuration, Discovery};
use registry::access::{authentication, records};
use serde::Deserialize;
use serde_json::Value;
use state::State;

use super::request::{conflict, provider_failed};
use crate::access::issuers;
use crate::api::Api;
use crate::outbound::provider;

pub struct OAuthClient {
    pub login: Login,
    pub discovery: Discovery,
    configuration: Arc<Configuration>,
}

impl OAuthClient {
    pub fn of(state: &State) -> Result<Self, Status> {
        let read = || {
            let login = authentication(state)?.login.clone()?;
            let documents = records::get::<IssuerDocuments>(state, &digest(&login.issuer))?;
            let discovery = Discovery::deserialize(&documents.discovery).ok()?;
            Some(Self { login, discovery, configuration: issuers::configuration(state)? })
        };
        read()
            .ok_or_else(|| conflict("this cluster has no login: an administrator turns it on with `barque auth oidc`"))
    }

    pub fn scope(&self) -> String {
        self.login.scope(&self.discovery.scopes_supported)
    }

    /// The client secret, if it is that of this issuer and client.
    fn secret(&self, state: &State) -> Option<String> {
        let secret: Secret = state.get(&Key::new("secrets", "kube-system", Login::SECRET))?.decode().ok()?;
        let field = |name: &str| String::from_utf8(secret.data.as_ref()?.get(name)?.0.clone()).ok();
        let is_own = field("issuer")? == self.login.issuer && field("clientId")? == self.login.client_id;
        field("clientSecret").filter(|secret| is_own && !secret.is_empty())
    }

    /// Posts a form to one of the provider's endpoints. Returns its answer, which has `error` if it is a refusal.
    pub async fn post(&self, api: &Api, endpoint: Option<&str>, fields: &[(&str, &str)]) -> Result<Value, Status> {
        let (Some(url), Some(issuer)) = (endpoint, self.configuration.issuer(&self.login.issuer)) else {
            return Err(conflict("the identity provider does not offer this way to log in: try without --device"));
        };
        let mut request =
            Request::builder().method(Method::POST).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let id = self.login.client_id.as_str();
        if let Some(secret) = self.secret(&api.store.shared()) {
            // Every provider must support this method (RFC 6749, section 2.3.1).
            let basic = STANDARD.encode(format!("{}:{}", encode(id), encode(&secret)));
            request = request.header(AUTHORIZATION, format!("Basic {basic}"));
        }
        let body = form(&[fields, &[("client_id", id)]].concat());
        let response = provider::send(&api.outbound, issuer, url, request, body.into()).await;
        let response =
            response.map_err(|error| provider_failed(format!("failed to reach the identity provider: {error}")))?;
        let answer = objects::json::parse(response.body()).unwrap_or_default();
        if answer["error"].is_string() || response.status().is_success() && answer.is_object() {
            return Ok(answer);
        }
        Err(provider_failed(format!("{url} has answered {} without an OAuth response: see its log", response.status())))
    }
}
