//! The join of a node: a token is exchanged for certificates, which are saved with the node's record.

use std::path::{Path, PathBuf};
use std::time::Duration;

use client::Endpoints;
use configuration::first_start;
use futures::future::BoxFuture;
use identity::{CaBundle, JoinToken, KeyRequest};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::Error;
use crate::folder::{agent_folder, record_path};

/// How often a node repeats its request when its name is taken.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// The status code with which a master refuses a node of another cluster.
const OTHER_CLUSTER: u16 = 412;
/// The keys of a join request whose answer is not saved yet.
const PENDING_KEYS: [&str; 2] = ["joining-client.pem", "joining-serving.pem"];

/// The record of a node that has joined.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    /// The format of this record.
    pub version: u32,
    /// The cluster's id.
    pub cluster: String,
    /// The node's name.
    pub name: String,
    /// The CA of clients at the time of the join, in PEM.
    pub clients_authority: String,
    /// The CA of servers at the time of the join, in PEM.
    pub serving_authority: String,
    /// The API addresses of the masters at that time.
    pub masters: Vec<String>,
}

/// What a node knows of the authority that a join token names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Issuer {
    /// The node trusts it.
    Trusted,
    /// The node has seen it replaced. Its key may be in other hands.
    Replaced,
    /// It is of another cluster, or of keys that this node has missed.
    Unknown,
}

impl Record {
    /// What the node in `dir` knows of the token's authority.
    pub fn issuer_of(&self, token: &JoinToken, dir: &Path) -> Result<Issuer, Error> {
        self.issuer(token.authority_hash(), agent::read_authorities(&agent_folder(dir)).as_ref())
    }

    fn issuer(&self, hash: &str, newer: Option<&agent::Authorities>) -> Result<Issuer, Error> {
        let has = |pem: &str| CaBundle::from_pem(pem.to_owned()).map(|bundle| bundle.has(hash));
        Ok(if has(newer.map_or(&self.serving_authority, |newer| &newer.serving))? {
            Issuer::Trusted
        } else if has(&self.serving_authority)? || newer.is_some_and(|newer| newer.made_token_with(hash)) {
            Issuer::Replaced
        } else {
            Issuer::Unknown
        })
    }
}

/// The record in a node's folder; `None` before it has joined.
pub fn known(dir: &Path) -> Result<Option<Record>, Error> {
    let path = record_path(dir);
    if path.exists() { Ok(Some(configuration::read(&path)?)) } else { Ok(None) }
}

/// Whether a join request from this directory may have been counted without its answer being saved.
pub fn is_joining(dir: &Path) -> bool {
    PENDING_KEYS.iter().all(|file| dir.join(file).exists())
}

/// A node that is about to join.
pub struct Joining<'a> {
    /// The node's data folder.
    pub dir: &'a Path,
    /// The node's name.
    pub name: &'a str,
    /// The cluster that the folder belongs to, if the node has joined before.
    pub cluster: Option<&'a str>,
    /// The masters to ask.
    pub masters: Endpoints,
}

impl Joining<'_> {
    /// Asks the cluster for certificates. The record is written last, so that half a folder counts as none.
    pub async fn join(&self, token: &JoinToken, deadline: Duration) -> Result<Record, Error> {
        self.join_as_machine(token, None, deadline).await
    }

    /// As [`Self::join`]. With the `secret` of this machine, a token for masters is accepted too.
    pub fn join_as_machine<'a>(
        &'a self,
        token: &'a JoinToken,
        secret: Option<&'a str>,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<Record, Error>> {
        Box::pin(async move {
            // Kept until the answer is: a node that has to ask again must be known by its keys, its token may be used up.
            let asked = PENDING_KEYS.map(|file| self.dir.join(file));
            let [client_key, serving_key] = [0, 1].map(|which| KeyRequest::load_or_generate(&asked[which], self.name));
            let (client_key, serving_key) = (client_key?, serving_key?);
            let request = json!({
                "role": "node", "name": self.name, "cluster": self.cluster, "secret": secret.unwrap_or_default(),
                "csr": client_key.request_pem(), "servingCsr": serving_key.request_pem(),
            });
            let answer = self.ask(token, &request, deadline).await;
            // Masters of an older release do not compare the clusters.
            let is_other = |cluster: &&str| match &answer {
                Ok(answer) => answer["cluster"] != **cluster,
                Err(error) => error.code() == Some(OTHER_CLUSTER),
            };
            if let Some(cluster) = self.cluster.filter(is_other) {
                remove_keys(&asked);
                return Err(configuration::Error::OtherCluster {
                    dir: self.dir.to_owned(),
                    cluster: cluster.to_owned(),
                }
                .into());
            }
            let answer = answer?;
            let text = |field: &'static str| answer[field].as_str().map(str::to_owned).ok_or(Error::JoinAnswer(field));
            let masters = answer["masters"].as_array().map(Vec::as_slice).unwrap_or_default();
            let record = Record {
                version: 1,
                cluster: text("cluster")?,
                name: self.name.to_owned(),
                clients_authority: text("clientsAuthority")?,
                serving_authority: text("servingAuthority")?,
                masters: masters.iter().filter_map(|master| master.as_str().map(str::to_owned)).collect(),
            };
            first_start::check_agent_folder(self.dir, &agent_folder(self.dir), &record.cluster)?;
            let client = client_key.complete(text("certificate")?)?;
            let serving = serving_key.complete(text("servingCertificate")?)?;
            remove_keys(
                &["client.json", "serving.json"]
                    .map(|file| agent::StoredCertificate::previous_file(&self.dir.join(file))),
            );
            serving.save(&self.dir.join("serving.json"))?;
            client.save(&self.dir.join("client.json"))?;
            // A node that joins again has those of before.
            agent::forget_authorities(&agent_folder(self.dir))?;
            configuration::write(&record_path(self.dir), &record)?;
            remove_keys(&asked);
            info!(node = %record.name, cluster = %record.cluster, "joined");
            Ok(record)
        })
    }

    /// Sends the join request, again while the name is taken: a node that was just replaced still counts as alive for
    /// some seconds.
    async fn ask(&self, token: &JoinToken, request: &Value, deadline: Duration) -> Result<Value, client::Error> {
        let end = Instant::now() + deadline;
        let mut told = false;
        loop {
            let left = end.saturating_duration_since(Instant::now());
            match client::join(&self.masters, token, request, left).await {
                Err(refused) if refused.is_conflict() && left > 2 * ASK_AGAIN && self.cluster.is_none() => {
                    if !told {
                        warn!(%refused, seconds = left.as_secs(), "join request refused, retrying");
                        told = true;
                    }
                    tokio::time::sleep(ASK_AGAIN).await;
                }
                outcome => return outcome,
            }
        }
    }
}

fn remove_keys(files: &[PathBuf]) {
    for file in files {
        // A leftover would do no harm.
        let _ = std::fs::remove_file(file);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_from_a_replaced_ca_is_distinguished_from_one_from_an_unknown_ca() {
        let [joined, current, missed] = [0; 3].map(|_| identity::Authority::generate("c").unwrap().serving().unwrap());
        let record = Record {
            version: 1,
            cluster: "c".into(),
            name: "n".into(),
            clients_authority: String::new(),
            serving_authority: joined.pem().to_owned(),
            masters: Vec::new(),
        };
        let newer = agent::Authorities { serving: current.pem().to_owned(), ..Default::default() };
        let issuers =
            |newer| [&joined, &current, &missed].map(|one| record.issuer(&one.hash().unwrap(), newer).unwrap());
        assert_eq!(issuers(None), [Issuer::Trusted, Issuer::Unknown, Issuer::Unknown]);
        assert_eq!(issuers(Some(&newer)), [Issuer::Replaced, Issuer::Trusted, Issuer::Unknown]);
    }
}
