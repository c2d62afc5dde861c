//! The agent's certificates, renewed before they expire by CertificateSigningRequests that the cluster approves
//! automatically.
//!
//! A certificate that is issued while clocks are wrong is invalid after their correction, and the node could not ask for
//! another. So the agent keeps the previous one, and goes back to it.

use crate::limits::{CERTIFICATE_DEADLINE, CERTIFICATES_CHECK_MAX, CERTIFICATES_RETRY};
use base::{Backoff, Stopping};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::Client;
use identity::{CaBundle, Credential, KeyRequest, ReloadableCert, ReloadableTrust, signers};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const PATH: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";

/// How far the node's clock may lag, as by a wrong time zone, without a new certificate counting as misdated.
const SKEW_MAX: Duration = Duration::from_secs(24 * 3600);

/// The certificates of an agent.
#[derive(Debug, Clone)]
pub struct Certificates {
    /// The client certificate for the API.
    pub client: StoredCertificate,
    /// The certificate of the agent's server.
    pub serving: StoredCertificate,
}

/// What the agent trusts, in its TLS configurations.
#[derive(Debug, Clone)]
pub struct Trust {
    /// Authorities of callers, for the agent's server.
    pub clients: Arc<ReloadableTrust>,
    /// Authorities of servers: of masters and other agents.
    pub serving: Arc<ReloadableTrust>,
}

/// The authorities as the cluster names them, and as they are saved.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authorities {
    /// Empty for those that the node has joined with.
    pub version: String,
    /// Certificates of those that certify masters and agents as callers (PEM), the newest last.
    pub clients: String,
    /// The same for servers.
    pub serving: String,
    /// Hashes of those for servers that were replaced: the token with which the node has joined may have one.
    #[serde(default)]
    pub replaced: Vec<String>,
}

impl Authorities {
    /// Whether a join token with this hash was made for the same cluster.
    pub fn made_token_with(&self, hash: &str) -> bool {
        self.replaced.iter().any(|replaced| replaced == hash) || hashes(&self.serving).iter().any(|own| own == hash)
    }

    /// Keeps the hashes of what was trusted before.
    pub(crate) fn remember(&mut self, before: &Self) {
        self.replaced = before.replaced.iter().cloned().chain(hashes(&before.serving)).collect();
        self.replaced.sort();
        self.replaced.dedup();
    }
}

fn hashes(pem: &str) -> Vec<String> {
    CaBundle::from_pem(pem).and_then(|bundle| bundle.hashes()).unwrap_or_default()
}

/// A certificate in use, and its file.
#[derive(Debug, Clone)]
pub struct StoredCertificate {
    /// The certificate. After a renewal, new connections use the new one.
    pub certificate: Arc<ReloadableCert>,
    /// The file, as [`identity::Credential::save`] writes it. It is read at the next start.
    pub file: PathBuf,
}

impl StoredCertificate {
    /// The file with the certificate that was in `file` before.
    pub fn previous_file(file: &Path) -> PathBuf {
        file.with_extension("previous")
    }

    /// Saves and uses `credential`, and keeps the present one as the previous.
    async fn replace(&self, credential: Credential) -> Result<(), String> {
        let stored = self.clone();
        base::blocking(move || {
            stored.certificate.credential().save(&Self::previous_file(&stored.file))?;
            // Saved first: after a crash the old certificate is still valid, but the new one would be lost.
            credential.save(&stored.file)?;
            stored.certificate.replace(credential)
        })
        .await
    }

    /// Goes back to the previous certificate if only that one is valid at `now`, and returns whether it did.
    async fn revert_if_misdated(&self, issuers: &str, now: Timestamp) -> Result<bool, String> {
        if is_plausible(&self.certificate.credential(), now) {
            return Ok(false);
        }
        let file = Self::previous_file(&self.file);
        match base::blocking(move || Credential::load(&file)).await? {
            Some(previous) if previous.check_dates(now).is_ok() && is_of_newest(&previous, issuers) => {
                self.replace(previous).await.map(|()| true)
            }
            _ => Ok(false),
        }
    }
}

/// Whether a certificate is valid at `now`, or will be soon.
fn is_plausible(credential: &Credential, now: Timestamp) -> bool {
    now <= credential.not_after() && credential.not_before() <= now.checked_add(SKEW_MAX).unwrap_or(now)
}

/// Renews both certificates until `stopping`: in time, and when the cluster has replaced its `authorities`. The client's comes
/// first: from the other one masters see that both are new.
pub(crate) async fn renew_certificates(
    node: String,
    client: Arc<Client>,
    certificates: Certificates,
    mut authorities: watch::Receiver<Authorities>,
    stopping: Stopping,
) {
    let mut backoff = Backoff::doubling(CERTIFICATES_RETRY.0, CERTIFICATES_RETRY.1);
    let mut next_attempt = Instant::now();
    loop {
        let newest = authorities.borrow_and_update().clone();
        let both = [(&certificates.client, &newest.clients, false), (&certificates.serving, &newest.serving, true)];
        for (stored, issuers, serving) in both {
            match stored.revert_if_misdated(issuers, base::clock::now()).await {
                Ok(false) => {}
                Ok(true) => {
                    tracing::warn!(serving, "agent certificate is not valid at this time, using the previous one");
                    client.reconnect();
                }
                Err(reason) => tracing::warn!(serving, reason, "failed to go back to the previous agent certificate"),
            }
        }
        let mut wait = CERTIFICATES_CHECK_MAX;
        for (stored, issuers, serving) in both {
            if is_due(stored, issuers) && Instant::now() >= next_attempt {
                let Some(outcome) = stopping.unless(renew(&node, &client, stored, issuers, serving)).await else {
                    return;
                };
                if let Err(reason) = outcome {
                    crate::instruments::RENEWAL_ERRORS.add(serving, 1);
                    let expires = stored.certificate.credential().not_after();
                    tracing::warn!(serving, %expires, reason, "failed to renew agent certificate, retrying");
                }
                // Also after a success: a new leader may not use the new authorities yet, or a clock is wrong.
                if is_due(stored, issuers) {
                    next_attempt = Instant::now() + backoff.next_delay();
                } else {
                    tracing::info!(serving, "renewed agent certificate");
                    backoff.reset();
                }
            }
            if is_due(stored, issuers) {
                wait = wait.min(next_attempt.saturating_duration_since(Instant::now()));
                break;
            }
            wait = wait.min(stored.certificate.renewal_in(base::clock::now()));
        }
        tokio::select! {
            slept = stopping.sleep(wait) => if !slept { return },
            Ok(()) = authorities.changed() => {
                backoff.reset();
                next_attempt = Instant::now();
            }
        }
    }
}

/// Whether a certificate is old, is dated in the future, or is of authorities that were replaced.
fn is_due(stored: &StoredCertificate, issuers: &str) -> bool {
    let credential = stored.certificate.credential();
    let now = base::clock::now();
    credential.needs_renewal(now) || !is_plausible(&credential, now) || !is_of_newest(&credential, issuers)
}

/// Whether the newest of these authorities issued a certificate; none are named while the cluster has not replaced any.
fn is_of_newest(credential: &Credential, issuers: &str) -> bool {
    let newest = CaBundle::from_pem(issuers);
    newest.map_or(true, |newest| newest.newest_issued(credential.certificate_pem()))
}

async fn renew(
    node: &str,
    client: &Client,
    stored: &StoredCertificate,
    issuers: &str,
    serving: bool,
) -> Result<(), String> {
    let text = |error: identity::Error| error.to_string();
    let key = KeyRequest::for_agent(node, serving).map_err(text)?;
    let requesting = async { wait_for_certificate(client, create_request(client, &key, serving).await?).await };
    let issued = base::within(CERTIFICATE_DEADLINE, "the certificate request", requesting).await;
    let certificate = issued.map_err(|late| late.to_string())??;
    let credential = key.complete(certificate).map_err(text)?;
    // Otherwise the retries under a wrong clock would displace the last good certificate.
    if !is_plausible(&credential, base::clock::now()) && is_of_newest(&stored.certificate.credential(), issuers) {
        return Err(format!(
            "the new certificate is valid from {} to {}: check the clocks of this machine and of the masters",
            credential.not_before(),
            credential.not_after()
        ));
    }
    stored.replace(credential).await?;
    if !serving {
        // Calls in progress go on; the next ones use new connections with the new certificate.
        client.reconnect();
    }
    Ok(())
}

/// Has the cluster issue a client certificate for `node` to an administrator, and deletes the request.
///
/// # Errors
/// With a message, when the request fails, is denied, or is not approved in time.
pub async fn issue_node_credential(administrator: &Client, node: &str) -> Result<Credential, String> {
    let key = KeyRequest::for_agent(node, false).map_err(|error| error.to_string())?;
    let request = create_request(administrator, &key, false).await?;
    let path = format!("{PATH}/{}", request["metadata"]["name"].as_str().unwrap_or_default());
    let waiting = wait_for_certificate(administrator, request);
    let issued = base::within(CERTIFICATE_DEADLINE, "the certificate request", waiting).await;
    // Otherwise the cluster deletes it later.
    let _ = administrator.delete(&path, None).await;
    key.complete(issued.map_err(|late| late.to_string())??).map_err(|error| error.to_string())
}

/// Creates a CertificateSigningRequest.
async fn create_request(client: &Client, key: &KeyRequest, serving: bool) -> Result<Value, String> {
    let (signer, usage) =
        if serving { (signers::KUBELET_SERVING, "server auth") } else { (signers::KUBELET_CLIENT, "client auth") };
    let request = json!({
        "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
        "metadata": {"generateName": "csr-"},
        "spec": {"request": STANDARD.encode(key.request_pem()), "signerName": signer, "usages": ["digital signature", usage]},
    });
    // Repeatable: a second request does no harm.
    let call = client::Call::new(http::Method::POST, PATH).json(&request).repeatable();
    client.json(call).await.map_err(|error| error.to_string())
}

/// Waits for the certificate of the `known` request.
async fn wait_for_certificate(client: &Client, mut known: Value) -> Result<String, String> {
    let name = known["metadata"]["name"].as_str().unwrap_or_default().to_owned();
    loop {
        if let Some(outcome) = outcome(&known) {
            return outcome;
        }
        let from = known["metadata"]["resourceVersion"].as_str();
        let path = format!("{PATH}?fieldSelector=metadata.name%3D{name}");
        let mut watch = client.watch(&path, from).await.map_err(|error| error.to_string())?;
        while let Some(Ok(event)) = watch.next().await {
            if event.kind == client::EventKind::Bookmark {
                continue;
            }
            if let Some(outcome) = outcome(&event.object) {
                return outcome;
            }
        }
        // The watch has ended: read the request again.
        known = client.get(&format!("{PATH}/{name}")).await.map_err(|error| error.to_string())?;
    }
}

/// The issued certificate, or why it was denied or failed; `None` while the request is pending.
fn outcome(request: &Value) -> Option<Result<String, String>> {
    if let Some(text) = request["status"]["certificate"].as_str().filter(|text| !text.is_empty()) {
        let pem = STANDARD.decode(text).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        return Some(pem.ok_or_else(|| "failed to decode the certificate".to_owned()));
    }
    let denial = request["status"]["conditions"].as_array()?.iter().find(|one| one["type"] != "Approved")?;
    let text = |field: &str| denial[field].as_str().unwrap_or("").to_owned();
    Some(Err(format!("the request is {}: {}", text("type"), text("message"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_tokens_from_any_former_ca_are_recognized() {
        let generations: Vec<CaBundle> =
            (0..4).map(|_| identity::Authority::generate("c1").unwrap().serving().unwrap()).collect();
        let mut known = Authorities::default();
        for serving in &generations[..3] {
            let mut newer = Authorities { serving: serving.pem().to_owned(), ..Authorities::default() };
            newer.remember(&known);
            known = newer;
        }
        let made = |serving: &CaBundle| known.made_token_with(&serving.hash().unwrap());
        assert_eq!(generations.iter().map(made).collect::<Vec<_>>(), [true, true, true, false]);
    }

    #[test]
    fn csr_is_pending_until_it_has_a_certificate_or_has_failed() {
        let approved = json!({"type": "Approved"});
        for (status, wanted) in [
            (json!({}), None),
            (json!({"conditions": [approved]}), None),
            (json!({"conditions": [approved], "certificate": "UEVN"}), Some(Ok("PEM".to_owned()))),
            (json!({"certificate": "%"}), Some(Err("failed to decode the certificate".to_owned()))),
            (
                json!({"conditions": [approved, {"type": "Failed", "message": "why"}]}),
                Some(Err("the request is Failed: why".to_owned())),
            ),
        ] {
            assert_eq!(outcome(&json!({"status": status})), wanted, "{status}");
        }
    }
}
