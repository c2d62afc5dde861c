//! A node whose certificate the masters no longer accept: it has expired, is not valid yet, was revoked, or is of keys that were
//! replaced. The node joins again as soon as it has a usable token, and logs how to get one. Its pods run on meanwhile.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use client::endpoints::Condition;
use client::{Address, Call, Client, Endpoints};
use identity::{JoinToken, ReloadableCert, tls};
use tokio::time::Instant;
use tracing::error;

use crate::Error;
use crate::folder::record_path;
use crate::join::{Issuer, Joining, Record};

/// The pause between two checks. They send nothing while any master answers the agent.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long a master may take to answer a check.
const PROBE_DEADLINE: Duration = Duration::from_secs(3);
/// How long one attempt to join may take.
const JOIN_DEADLINE: Duration = Duration::from_secs(10);
/// How often the same message is logged again, and a refused token is tried again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// What a node needs to join again.
pub(crate) struct Rejoin<'a> {
    pub dir: &'a Path,
    pub record: &'a Record,
    /// The token at the start of the process.
    pub token: Option<&'a JoinToken>,
    /// Its file, which may have a newer one.
    pub token_file: Option<&'a Path>,
    /// A client with the agent's list of masters and its certificate.
    pub client: Client,
    pub certificate: Arc<ReloadableCert>,
}

impl Rejoin<'_> {
    /// Waits until the node is locked out and has joined again, and returns its new record.
    pub async fn when_locked_out(self) -> Record {
        let mut was_locked_out = false;
        let mut logged: Option<(Instant, String)> = None;
        let mut refused: Option<(Instant, String)> = None;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let lockout = self.lockout().await;
            // A master that starts or stops between two probes looks the same once.
            let is_certain = std::mem::replace(&mut was_locked_out, lockout.is_some());
            let Some(lockout) = lockout.filter(|_| is_certain) else { continue };
            let obstacle = match self.usable_token() {
                Err(obstacle) => obstacle,
                Ok(token) if is_recent(refused.as_ref(), token.id()) => continue,
                Ok(token) => match self.join_again(&token).await {
                    Ok(record) => return record,
                    Err(Error::Client(error)) if error.is_conflict() => {
                        "waiting for the cluster to mark this node NotReady".to_owned()
                    }
                    Err(error) => {
                        if !matches!(&error, Error::Client(error) if error.is_transient()) {
                            refused = Some((Instant::now(), token.id().to_owned()));
                        }
                        error.to_string()
                    }
                },
            };
            if !is_recent(logged.as_ref(), &obstacle) {
                error!(obstacle, "{lockout}: this node must join again. {}", remedy(self.token_file));
                logged = Some((Instant::now(), obstacle));
            }
        }
    }

    /// One attempt to get new certificates from the cluster that the node belongs to.
    pub async fn join_again(&self, token: &JoinToken) -> Result<Record, Error> {
        // A list of its own: the health of the agent's masters is about the agent's certificate.
        let masters = Endpoints::in_order(self.client.endpoints().candidates())?;
        let joining = Joining { dir: self.dir, name: &self.record.name, cluster: Some(&self.record.cluster), masters };
        joining.join(token, JOIN_DEADLINE).await
    }

    /// Whether any master and this node accept each other's certificates.
    pub async fn is_accepted(&self) -> bool {
        // An open connection outlives its certificates.
        self.client.reconnect();
        any_answers(&self.client, self.client.endpoints().addresses()).await
    }

    /// Why the node is locked out; `None` if it is not, or if the masters are only unreachable.
    async fn lockout(&self) -> Option<String> {
        let masters = self.client.endpoints();
        if masters.is_unauthorized() {
            return Some("this node's certificate was revoked".to_owned());
        }
        if masters.view().masters.iter().any(|master| master.condition == Condition::Good) {
            return None;
        }
        // This client verifies nothing, and sends nothing but the question whether a server is there.
        let stranger = Client::new(masters.clone(), tls::insecure_client().ok()?);
        let dates = self.certificate.credential().check_dates(base::clock::now());
        if (dates.is_ok() && !any_answers(&stranger, masters.addresses()).await) || self.is_accepted().await {
            return None;
        }
        Some(match dates {
            Err(error) => format!("{error} (check this machine's clock)"),
            Ok(()) => {
                "masters are reachable, but the TLS handshake with this node's certificate fails (the cluster's keys \
                 were replaced, a clock is wrong, or they belong to another cluster)"
                    .to_owned()
            }
        })
    }

    /// The newest token, or why there is none to try.
    fn usable_token(&self) -> Result<JoinToken, String> {
        let token = match self.token_file {
            Some(path) => configuration::read_token(path).map_err(|error| error.to_string())?,
            None => self.token.cloned().ok_or("no join token is configured")?,
        };
        match self.record.issuer_of(&token, self.dir).map_err(|error| error.to_string())? {
            // Whoever has the former keys could pose as the cluster.
            Issuer::Replaced => Err(format!(
                "the join token was issued before the cluster's keys were replaced. If the cluster was restored from a \
                 backup with the old keys, stop the agent, remove {} and start it again",
                record_path(self.dir).display()
            )),
            Issuer::Trusted | Issuer::Unknown => Ok(token),
        }
    }
}

async fn any_answers(client: &Client, masters: Vec<Address>) -> bool {
    for master in masters {
        if client.request_to(&master, Call::get("/livez").deadline(PROBE_DEADLINE)).await.is_ok() {
            return true;
        }
    }
    false
}

/// Whether `last` is this text, and younger than [`REPEAT_INTERVAL`].
fn is_recent(last: Option<&(Instant, String)>, text: &str) -> bool {
    last.is_some_and(|(at, last)| last == text && at.elapsed() < REPEAT_INTERVAL)
}

fn remedy(token_file: Option<&Path>) -> String {
    let create = "Run `barque token create --role node` on a machine with a kubeconfig";
    match token_file {
        Some(path) => format!("{create}, and write the token to {}; no restart is needed", path.display()),
        None => format!("{create}, and restart the agent with --token TOKEN"),
    }
}
