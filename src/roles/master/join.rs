//! Join requests of nodes and masters: the join token is checked against its record, then certificates are issued.

mod node_name;
pub mod precheck;
mod token;

use identity::epoch::founded_as;
use identity::token::joiner;
use identity::{Epoch, JoinRole, JoinToken};
use objects::Status;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;
use tracing::info;

use crate::cluster::Serving;
use crate::exclusions::{self, Exclusive};
use crate::{level, memory};
use token::{check, unauthorized, use_up};

/// Shortest secret of a joining master, in characters; this release sends 32.
const SECRET_LENGTH_MIN: usize = 16;

/// The request of a joining node or master.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Request {
    token: String,
    role: String,
    name: String,
    /// Nodes: signing request for the client certificate.
    #[serde(default)]
    csr: String,
    /// Nodes: signing request for the certificate of the agent's own port.
    #[serde(default)]
    serving_csr: String,
    /// Nodes that join again: the cluster that their folder belongs to.
    #[serde(default)]
    cluster: Option<String>,
    /// Masters: the Raft id that it has drawn.
    #[serde(default)]
    id: u64,
    /// Masters: drawn with the id and sent only here; a repeated request proves with it that it comes from the same
    /// master. A node sends one to join with a token for masters.
    #[serde(default)]
    secret: String,
    /// Masters: `host:port` for other masters.
    #[serde(default)]
    peer: String,
    /// Masters: URL of its API.
    #[serde(default)]
    api: String,
    /// Masters: the newest level of the cluster that it knows.
    #[serde(default)]
    level: u32,
    /// Masters: the size of the state that it has room for.
    #[serde(default)]
    state_bytes_max: Option<u64>,
}

/// Answers a join request.
pub async fn answer(serving: &Serving, request: Value) -> Result<Value, Status> {
    if request["role"] == precheck::ROLE {
        return precheck::answer(serving, request).await;
    }
    let request: Request = serde_json::from_value(request)
        .map_err(|error| Status::bad_request(format!("invalid join request: {error}")))?;
    let role: JoinRole = request.role.parse().map_err(|_| {
        Status::bad_request(format!("unknown role \"{}\": join as \"node\" or \"master\"", request.role))
    })?;
    let token: JoinToken = request.token.parse().map_err(unauthorized)?;
    let counted_as = request.counted_as(role, &token);
    let joiner = request.joiner(counted_as);
    // Checked before the token's use is counted, so that a refused request does not use it up.
    check(&serving.store, &token, counted_as, &joiner).await?;
    let mut answer = request.prepare(serving, role)?;
    if role == JoinRole::Node {
        node_name::check_not_revoked(&serving.store.current(), &request.name, &token)?;
        node_name::check_free(&serving.store, &request.name).await?;
    }
    {
        // Join requests to this master take turns; those to other masters are detected by the revision of the record.
        let _turn = serving.joining.lock().await;
        use_up(&serving.store, &token, counted_as, &joiner).await?;
    }
    if role == JoinRole::Master {
        // The level may have been raised since.
        let state = serving.store.fresh(Instant::now() + store::DEADLINE).await;
        level::check_joining(&state.map_err(|error| Status::unavailable(error.to_string()))?, request.level)?;
        let member = consensus::Member { name: request.name.clone(), peer: request.peer, api: request.api };
        serving.consensus.add_member(request.id, member).await.map_err(|error| match error {
            consensus::Error::Refused(reason) => Status::new(409, "Conflict", reason),
            error => Status::unavailable(format!("failed to add the master: {error}")),
        })?;
    }
    if role == JoinRole::Master {
        // As they are now that it is a member: a replacement of the keys reaches every member.
        answer["authority"] = json!(serving.authority.export());
    }
    answer["masters"] = json!(serving.masters_known());
    info!(%role, name = %request.name, "joined");
    Ok(answer)
}

impl Request {
    /// The role that the token must allow. A machine that could join as a master may ask to be a node instead, or first;
    /// both requests carry the same secret and count as one use.
    fn counted_as(&self, role: JoinRole, token: &JoinToken) -> JoinRole {
        let is_machine = token.role() == JoinRole::Master && self.secret.len() >= SECRET_LENGTH_MIN;
        if is_machine { JoinRole::Master } else { role }
    }

    /// Identifies the joining node or master: the same for a repeated request, and unique to it.
    fn joiner(&self, role: JoinRole) -> String {
        match role {
            JoinRole::Node => joiner(&["node", &self.name, &self.csr, &self.serving_csr]),
            JoinRole::Master => joiner(&["master", &self.secret]),
        }
    }

    /// The answer without the list of masters. Changes nothing.
    fn prepare(&self, serving: &Serving, role: JoinRole) -> Result<Value, Status> {
        let authority = &serving.authority;
        let refused = |error: identity::Error| Status::bad_request(error.to_string());
        match role {
            JoinRole::Node if self.cluster.as_ref().is_some_and(|cluster| cluster != founded_as(&serving.id)) => {
                Err(Status::new(412, "PreconditionFailed", "the node's directory belongs to another cluster"))
            }
            JoinRole::Node => {
                identity::names::check_node_name(&self.name).map_err(refused)?;
                Ok(json!({
                    "cluster": founded_as(&serving.id),
                    "certificate": authority.node_client(&self.csr, &self.name).map_err(refused)?,
                    "servingCertificate": authority.agent_serving(&self.serving_csr, &self.name).map_err(refused)?,
                    "clientsAuthority": authority.clients().map_err(refused)?.pem(),
                    "servingAuthority": authority.serving().map_err(refused)?.pem(),
                }))
            }
            JoinRole::Master if self.id == 0 || self.peer.is_empty() || self.api.is_empty() => {
                Err(Status::bad_request("a master's join request must include its ID, peer address and API URL"))
            }
            // It receives the keys of the cluster: knowing its id must not be enough.
            JoinRole::Master if self.secret.len() < SECRET_LENGTH_MIN => Err(Status::bad_request(
                "a master's join request must include its own secret: check that it runs the same release",
            )),
            // Agents and gateways would take it for one of before.
            JoinRole::Master if self.level == 0 && !Epoch::of_cluster(&serving.id).is_first() => {
                Err(Status::bad_request(
                    "the cluster was rebuilt or restored, which the joining master's release does not support: install \
                     the same release as on the other masters",
                ))
            }
            JoinRole::Master => {
                level::check_joining(&serving.store.current(), self.level)?;
                memory::check_joining(&serving.store.current(), self.state_bytes_max)?;
                // A member repeats a request whose answer was lost.
                if serving.consensus.status().members.iter().all(|member| member.id != self.id) {
                    exclusions::check(&serving.store.shared(), &serving.id, Exclusive::AddMaster)?;
                }
                Ok(json!({"cluster": serving.id, "id": self.id}))
            }
        }
    }
}
