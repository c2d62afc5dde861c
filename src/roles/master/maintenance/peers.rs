//! The requests of a master to the masters and agents, for reboots and upgrades.

use std::sync::Arc;
use std::time::Duration;

use client::{Address, Call, Client, Endpoints};
use consensus::Consensus;
use futures::future::{BoxFuture, join_all};
use health::observation::Observation;
use health::{stop_facts, survey};
use http::Method;
use jiff::Timestamp;
use maintenance::Environment;
use maintenance_model::orders::Ask;
use maintenance_model::{api, stop};
use objects::Status;
use plan_model::Drain;
use rustls::ClientConfig;
use serde_json::{Value, json};
use state::Stored;

/// How long a master may take to say whether it has a package.
const LOOKUP_DEADLINE: Duration = Duration::from_secs(3);
/// A simulation runs for up to 40 seconds, and may have to wait for another one.
const PLAN_DEADLINE: Duration = Duration::from_secs(60);

/// This master as a client of all machines, itself included.
pub struct Peers {
    pub consensus: Arc<Consensus>,
    /// The address of this master's API.
    pub own_api: String,
    pub master_tls: Arc<ClientConfig>,
    pub agent_tls: Arc<ClientConfig>,
}

impl Peers {
    /// A new client of these masters. A client that has once met a newer copy of the cluster refuses this one for good,
    /// so none is kept.
    pub fn client(&self, addresses: Vec<Address>) -> Result<Client, client::Error> {
        Ok(Client::new(Endpoints::in_order(addresses)?, Arc::clone(&self.master_tls)))
    }

    /// The API addresses of all masters.
    pub fn addresses(&self) -> Vec<Address> {
        self.consensus.api_urls().iter().filter_map(|url| url.parse().ok()).collect()
    }

    /// The member with this name. A dead master and its replacement can have the same one.
    pub fn member(consensus: &Consensus, name: &str) -> Result<consensus::MemberStatus, String> {
        let named = consensus.status().members.into_iter().filter(|member| member.name == name);
        let last_heard = named.min_by_key(|member| member.last_contact_ms.unwrap_or(u64::MAX));
        last_heard.ok_or_else(|| format!("the cluster has no master {name}"))
    }

    /// Sends a call to one master, once.
    async fn send(&self, address: Address, call: Call) -> Result<client::Response, client::Error> {
        self.client(vec![address.clone()])?.request_to(&address, call).await
    }

    async fn request_report(&self, url: &str, ask: &Ask) -> Result<Value, client::Error> {
        let call = Call::new(Method::POST, api::MASTER_REPORT).json(&json!(ask));
        self.send(url.parse()?, call).await?.json("the report")
    }

    async fn request_plan(&self, node: &str) -> Result<Value, client::Error> {
        let path = format!("{}?timeout={}s", plan_model::PATH, PLAN_DEADLINE.as_secs());
        let request = plan_model::Request::Drain { node: node.to_owned() };
        let call = Call::new(Method::POST, path).json(&json!(request)).deadline(PLAN_DEADLINE);
        self.send(self.own_api.parse()?, call).await?.json("the plan")
    }
}

impl Environment for Peers {
    fn now(&self) -> Timestamp {
        base::clock::now()
    }

    fn master_names(&self) -> Vec<String> {
        self.consensus.status().members.into_iter().map(|member| member.name).collect()
    }

    fn survey_masters(&self) -> BoxFuture<'_, Result<(String, stop::Cluster), String>> {
        Box::pin(async {
            let client = self.client(self.addresses()).map_err(|error| error.to_string())?;
            let survey = survey::survey(&client).await.map_err(|error| error.to_string())?;
            let observation = Observation::new(survey, self.now());
            let leader = observation.leader().map(|leader| leader.name.clone()).unwrap_or_default();
            Ok((leader, stop_facts::from_observation(&observation)))
        })
    }

    fn ask_master<'a>(&'a self, name: &'a str, ask: &'a Ask) -> BoxFuture<'a, Result<Value, Status>> {
        Box::pin(async move {
            let member = Self::member(&self.consensus, name).map_err(Status::unavailable)?;
            self.request_report(&member.api, ask).await.map_err(|error| {
                if error.is_not_found() { Status::no_such_path() } else { Status::unavailable(error.to_string()) }
            })
        })
    }

    fn ask_agent<'a>(&'a self, node: &'a Stored, ask: &'a Ask) -> BoxFuture<'a, Result<Value, Status>> {
        Box::pin(async move {
            let node = node.to_value().map_err(Status::internal)?;
            let tls = Arc::clone(&self.agent_tls);
            apiserver::post_to_agent(&node, tls, api::AGENT_REPORT, &json!(ask), api::REPORT_BYTES_MAX).await
        })
    }

    fn has_package<'a>(&'a self, sha256: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let call = Call::new(Method::HEAD, format!("{}{sha256}", api::PACKAGES)).deadline(LOOKUP_DEADLINE);
            let responses =
                join_all(self.addresses().into_iter().map(|address| self.send(address, call.clone()))).await;
            responses.into_iter().flatten().any(|response| response.status.is_success())
        })
    }

    fn plan_drain<'a>(&'a self, node: &'a str) -> BoxFuture<'a, Result<Drain, String>> {
        // The API server gives the simulation its copy of the API, and limits the number of plans.
        Box::pin(async move {
            let mut plan = self.request_plan(node).await.map_err(|error| error.to_string())?;
            serde_json::from_value(plan["drain"].take()).map_err(|_| "the simulation did not end in time".to_owned())
        })
    }
}
