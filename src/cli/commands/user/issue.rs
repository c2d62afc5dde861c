//! Issues a user's kubeconfig: has the cluster sign a certificate, binds the role, and prints or writes the result.
//!
//! The certificate names only the user. All permissions come from bindings, so they can be changed and removed.
//!
//! A `Grant` is a ClusterRole with the namespaces in which it applies. `quorum::guard` runs a request, and gives up
//! early if the masters have no Raft quorum.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::kubeconfig::Server;
use client::{Address, Client, Kubeconfig};
use identity::{CaBundle, Credential, KeyRequest, signers};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use serde_json::json;

use super::roles::{self, Grant};
use crate::access::request;
use crate::admin::{api_address, quorum, status};
use crate::args::IssueArgs;
use crate::kubeconfig::servers;
use crate::{Error, kubeconfig};

const SIGNING_REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const LIFE_DEFAULT: Duration = Duration::from_hours(30 * 24);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Whether issuing a kubeconfig also changes the user's bindings.
pub enum RoleChange {
    Keep,
    Replace,
}

/// An administrator's connection to the cluster, with the flags for the new kubeconfig.
pub struct Issuer {
    pub client: Client,
    trust: CaBundle,
    /// The addresses of `--servers`.
    given_servers: Vec<Address>,
    args: IssueArgs,
}

impl Issuer {
    /// Checks the flags, and loads the administrator's kubeconfig.
    pub fn connect(args: IssueArgs) -> Result<Self, Error> {
        let given_servers = servers::parse_distinct(args.servers.clone())?;
        if let Some(path) = &args.to {
            check_can_create(path)?;
        }
        // `certain_places` lists the kubeconfig files to try. It fails if they may be of two different clusters.
        let (client, trust) = kubeconfig::administrator(&kubeconfig::certain_places(args.kubeconfig.clone())?)?;
        Ok(Self { client, trust, given_servers, args })
    }

    /// Prints or writes a new kubeconfig for the user. Everything else goes to standard error.
    pub async fn issue(&self, user: &str, grant: &Grant, role_change: RoleChange) -> Result<(), Error> {
        let client = &self.client;
        // One view for each master: its name, its address, and its status. `best` picks the most reliable status.
        let views = status::masters(client).await?;
        let status = status::best(&views)
            .ok_or_else(|| Error::Failed("failed to read the list of masters: see `barque status`".into()))?;
        // The short form of the ID makes the name of the user entry unique among clusters.
        let cluster_id = kubeconfig::short(status["cluster"].as_str().unwrap_or_default());

        // The certificate is signed first, so that a failure changes nobody's permissions.
        let credential = quorum::guard(client, sign(client, user, self.args.expires.unwrap_or(LIFE_DEFAULT))).await?;
        let changes = match role_change {
            RoleChange::Keep => roles::Changes::default(),
            RoleChange::Replace => quorum::guard(client, roles::replace(client, user, grant)).await?,
        };

        // The expiry as text, to the minute.
        let expires = request::minute(credential.not_after());
        let addresses =
            if self.given_servers.is_empty() { servers::defaults(&views) } else { self.given_servers.clone() };
        let file = Kubeconfig {
            current: self.args.context_name.clone(),
            servers: servers::entries(addresses, &self.args.context_name, &views),
            user: format!("{user}-{cluster_id}"),
            trust: self.trust.clone(),
            credential: Some(credential),
            token: None,
            proxy_urls: Default::default(),
        };
        let yaml = with_default_namespace(&file.to_yaml(), grant.namespaces.first());
        match &self.args.to {
            Some(path) => {
                create_private(path, &yaml)?;
                eprintln!("Wrote {}.", path.display());
                crate::files::warn_if_exposed(path);
            }
            None => print!("{yaml}"),
        }

        // One line for each role that the user has lost, and one for each role that another binding still grants.
        eprint!("{}{}", changes.removed_roles(user), changes.other_roles(user));
        eprintln!(
            "User {user} has the role {grant}. The kubeconfig expires on {expires} UTC; keep it secret.\n\
             To end the access:  barque user remove {user}"
        );
        print_server_advice(&file.servers, &views);
        Ok(())
    }
}

/// Fails if [`create_private`] would, so that the cluster is not changed for a kubeconfig that cannot be saved.
fn check_can_create(path: &Path) -> Result<(), Error> {
    if path.symlink_metadata().is_ok() {
        return Err(Error::Usage(format!("{} exists, and is not overwritten: choose another file", path.display())));
    }
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    tempfile::tempfile_in(directory).map_err(Error::file("create", path))?;
    Ok(())
}

/// Writes a file that only its owner can read. Fails if the file exists.
fn create_private(path: &Path, text: &str) -> Result<(), Error> {
    let file = base::platform::private_file_options().create_new(true).open(path);
    let mut file = file.map_err(Error::file("create", path))?;
    file.write_all(text.as_bytes()).map_err(Error::file("write", path))
}

/// Says from where the kubeconfig may not work, and what to do when its default master fails.
fn print_server_advice(entries: &[Server], views: &[status::View]) {
    if let Some(advice) = servers::advice(entries, views) {
        eprintln!("{advice}");
    }
    let Some(default) = entries.first() else { return };
    // No advice is needed if the default server survives the failure of a master. The cluster's API address moves to
    // another master, and a name from `barque api-name add` may lead to a load balancer.
    let is_floating = api_address::in_views(views).as_ref() == Some(&default.address);
    let is_api_name = servers::names(views).contains(&default.address);
    if !is_floating && !is_api_name {
        eprintln!(
            "kubectl uses one master. If that fails, use another context, or run `barque gateway --kubeconfig FILE` and \
             `kubectl --server https://127.0.0.1:7443`."
        );
    }
}

/// Makes the namespace the default of all contexts in a kubeconfig's text.
fn with_default_namespace(yaml: &str, namespace: Option<&String>) -> String {
    const CONTEXT: &str = "\n  context:\n";
    match namespace {
        Some(namespace) => yaml.replace(CONTEXT, &format!("{CONTEXT}    namespace: {}\n", json!(namespace))),
        None => yaml.to_owned(),
    }
}

/// Has the cluster sign a new key. It uses a CertificateSigningRequest, which leaves a record in the audit log.
async fn sign(client: &Client, user: &str, life: Duration) -> Result<Credential, Error> {
    // A new private key with its request. `complete` later joins the key with the signed certificate.
    let key = KeyRequest::named(user, None, Vec::new())?;
    let manifest = json!({
        "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
        "metadata": {"generateName": "barque-user-"},
        "spec": {
            "request": STANDARD.encode(key.request_pem()), "signerName": signers::API_CLIENT,
            "usages": ["digital signature", "client auth"], "expirationSeconds": life.as_secs(),
        },
    });
    let mut csr = client.create(SIGNING_REQUESTS, &manifest).await?;

    let path = format!("{SIGNING_REQUESTS}/{}", csr["metadata"]["name"].as_str().unwrap_or_default());
    // The administrator who runs this command also approves the request.
    csr["status"] = json!({"conditions": [{"type": "Approved", "status": "True", "reason": "BarqueKubeconfig"}]});
    client.update(&format!("{path}/approval"), &csr).await?;

    match tokio::time::timeout(quorum::DEADLINE, wait_for_certificate(client, &path, user)).await {
        Ok(certificate) => Ok(key.complete(certificate?)?),
        Err(_) => Err(signing_failed(user, "the leader has not signed it within a minute; see `barque status`")),
    }
}

/// Polls the CertificateSigningRequest at `path` until it is signed or refused. Returns the certificate in PEM.
async fn wait_for_certificate(client: &Client, path: &str, user: &str) -> Result<String, Error> {
    loop {
        let request: CertificateSigningRequest =
            views::from_value(client.get(path).await?).map_err(|error| signing_failed(user, &error.to_string()))?;
        let status = request.status.unwrap_or_default();
        if let Some(certificate) = status.certificate
            && !certificate.0.is_empty()
        {
            return Ok(String::from_utf8_lossy(&certificate.0).into_owned());
        }
        let conditions = status.conditions.unwrap_or_default();
        if let Some(refusal) = conditions.into_iter().find(|condition| condition.type_ != "Approved") {
            return Err(signing_failed(user, &refusal.message.unwrap_or(refusal.type_)));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn signing_failed(user: &str, reason: &str) -> Error {
    Error::Failed(format!("failed to sign the certificate of {user}: {reason}"))
}
