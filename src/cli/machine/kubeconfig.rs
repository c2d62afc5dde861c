//! `barque kubeconfig` and `barque kubeconfig --install`: the kubeconfigs that a *member*, a machine of the cluster, makes
//! from its own keys.
//!
//! `--install`, which `init` and `join` also run, writes `/etc/barque/kubeconfig` and adds its entries to `~/.kube/config`.
//! The default context depends on no other machine. It leads to the machine's own master, or to the node's *gateway*: a
//! local proxy to the masters. The last context is the cluster's *API address*, an IP address that moves between the
//! masters, if the cluster has one.
//!
//! A *view* (`status::View`) is one master's name, its address, and its status or the reason why it has not answered.

use std::net::IpAddr;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::kubeconfig::Server;
use client::{Address, Client, Endpoints};
use commands::admin::{api_address, status};
use commands::args::KubeconfigArgs;
use commands::files::remove_if_present;
use commands::kubeconfig::merge::{Document, Entries};
use commands::kubeconfig::{assemble, servers, short, write_keeping_added_fields};
use commands::paths;
use identity::{CaBundle, Credential, ReloadableCert, tls};
use serde_json::json;

use crate::account::{Account, accounts};
use crate::member::{Identity, Member};
use crate::{Error, root};

/// `barque kubeconfig`: prints an administrator's kubeconfig for `--servers`, or else for the servers that this machine's
/// master names.
pub async fn print_for_others(args: &KubeconfigArgs) -> Result<(), Error> {
    let mut addresses = args.servers.iter().map(|server| server.parse()).collect::<Result<Vec<Address>, _>>()?;
    let views;
    if addresses.is_empty() {
        views = ask_local_master(&args.dir).await?;
        addresses = servers::defaults(&views);
    } else {
        views = ask_about_dns_names(&args.dir, &addresses).await?;
    }

    let entries = servers::entries(addresses, &args.context_name, &views);
    let advice = servers::advice(&entries, &views);
    print(args, entries)?;
    if let Some(advice) = advice {
        eprintln!("{advice}");
    }
    Ok(())
}

/// Prints an administrator's kubeconfig for these servers, signed with the keys of the master in `args.dir`.
fn print(args: &KubeconfigArgs, servers: Vec<Server>) -> Result<(), Error> {
    // `authority` has the cluster's CAs with their keys. `credential` is an administrator's certificate and key.
    let (authority, mut credential) = master::administrator(&args.dir)?;
    if let Some(name) = &args.admin_name {
        credential = authority.administrator(name)?;
    }
    let cluster_id = master::cluster_id(&args.dir).unwrap_or_default();
    print!("{}", assemble(servers, &cluster_id, &authority, credential)?.to_yaml());
    Ok(())
}

/// Returns the status of all masters, beginning with this machine's, which must have the data directory `dir`.
async fn ask_local_master(dir: &Path) -> Result<Vec<status::View>, Error> {
    let needs_servers =
        |reason: &str| Error::Usage(format!("{reason}: pass the API addresses with --servers HOST:PORT"));
    let Some(local) = Member::discover()?.master.filter(|master| master.dir == dir) else {
        return Err(needs_servers(&format!("{} does not describe a master in --dir", paths::MASTER_CONFIG)));
    };
    let (authority, credential) = master::temporary_administrator(&local.dir)?;
    // `serving` returns the CAs that verify the masters' certificates.
    let views = ask_masters(&[local.api.parse()?], &authority.serving()?, credential).await?;
    // `best` picks the most reliable status, and finds none if no master has answered.
    if status::best(&views).is_none() {
        return Err(needs_servers("this machine's master does not answer"));
    }
    Ok(views)
}

/// Returns the status of the masters, which shows whether their certificates have the DNS names among `addresses`.
///
/// An entry whose host is not known to be in the certificates gets the field `tls-server-name`, which replaces the
/// host in the TLS handshake. For a DNS name that can break a proxy that routes by the name, so it is worth asking.
/// For an IP address the field is harmless, so no master is asked if there are only IP addresses.
async fn ask_about_dns_names(dir: &Path, addresses: &[Address]) -> Result<Vec<status::View>, Error> {
    let is_dns_name = |address: &Address| address.host().parse::<IpAddr>().is_err() && !servers::is_local(address);
    if !addresses.iter().any(is_dns_name) {
        return Ok(Vec::new());
    }
    if let Ok(views) = ask_local_master(dir).await {
        return Ok(views);
    }
    let (authority, credential) = master::temporary_administrator(dir)?;
    // The kubeconfig is printed even if the masters refuse the request, as after a revocation of `admin`.
    Ok(ask_masters(addresses, &authority.serving()?, credential).await.unwrap_or_default())
}

/// Returns the status of all masters of the cluster at these addresses.
async fn ask_masters(
    addresses: &[Address],
    trust: &CaBundle,
    credential: Credential,
) -> Result<Vec<status::View>, Error> {
    let tls = tls::api_client(trust, Some(ReloadableCert::new(credential)?))?;
    let client = Client::new(Endpoints::in_order(addresses.to_vec())?, tls);
    Ok(status::masters(&client).await?)
}

/// The result of [`install`].
pub struct Installed {
    /// The files that were written, each with the name of its new context.
    files: Vec<String>,
    /// A sentence on whose permissions kubectl has with them.
    permissions: String,
    /// Warnings, and changes of a current context.
    notes: Vec<String>,
}

impl Installed {
    /// Returns the sentences to show to the user.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = vec![format!("Wrote {}.", self.files.join(", ")), self.permissions.clone()];
        lines.extend(self.notes.iter().cloned());
        lines
    }

    /// Adds the entries to an account's `~/.kube/config`, and records the outcome. A failure is only a warning.
    fn add_to_account(&mut self, account: &Account, entries: &Entries) {
        let config_file = account.path();
        let path = config_file.display();
        // `edit` gets the cluster's ID, because it first saves a copy of a file that has no entries of that cluster.
        match account.edit(&entries.id, |document| document.add(entries)) {
            Ok(added) => {
                self.files.push(format!("{path} (context {})", added.context));
                if let Some(former) = added.replaced_current {
                    self.notes.push(format!(
                        "The current context of {path} was {former}; `kubectl config use-context` switches back."
                    ));
                }
            }
            Err(error) => {
                self.notes.push(format!("Warning: {error}. Correct that and run `barque kubeconfig --install`."))
            }
        }
    }
}

/// `barque kubeconfig --install`.
pub async fn run() -> Result<(), Error> {
    let _lock = root::lock("kubeconfig --install")?;
    for line in install().await?.lines() {
        println!("{line}");
    }
    Ok(())
}

/// Writes or renews this machine's kubeconfigs.
pub async fn install() -> Result<Installed, Error> {
    let member = Member::discover()?;
    // On a master the identity is an administrator's. Elsewhere it is the node's, and `node_file` is the file in which
    // the node's agent keeps its certificate and key.
    let identity = member.identity()?.ok_or_else(|| {
        Error::Machine("this machine is not a member of a cluster: run `barque init` or `barque join` first".into())
    })?;

    let mut addresses = servers::parse_distinct(own_servers(&member))?;
    // Ask the masters whether they accept the credential, and whether the cluster has an API address.
    if !addresses.is_empty() {
        let views = ask_masters(&addresses, &identity.trust, identity.credential.clone()).await?;
        check_is_not_revoked(&views, &identity)?;
        addresses.extend(api_address::in_views(&views));
    }

    let for_user = entries_with_embedded_key(&identity, &addresses);
    let mut for_root = for_user.clone();
    // Root can read the agent's own file, and so follows the renewals of its certificate.
    if let Some(path) = &identity.node_file {
        let path = path.to_string_lossy();
        for_root.user = json!({"client-certificate": path, "client-key": path});
    }

    write_machine_file(&for_root)?;
    let mut installed = Installed {
        files: vec![paths::KUBECONFIG.to_owned()],
        permissions: describe_permissions(&identity),
        notes: Vec::new(),
    };
    for account in accounts() {
        installed.add_to_account(&account, if account.uid.is_root() { &for_root } else { &for_user });
    }
    Ok(installed)
}

/// Returns the servers of this machine's kubeconfig. The node's gateway is first, but works only while the node's agent
/// runs. So the machine's own master follows or, without one, the masters that the node knows.
fn own_servers(member: &Member) -> Vec<String> {
    // A node has a record, and a master has a Raft ID, only once it has joined the cluster.
    let joined_node = member.node.as_ref().filter(|node| node.record.is_some());
    let joined_master = member.master.as_ref().filter(|master| master.id.is_some());

    let mut addresses = Vec::new();
    if let Some(gateway) = joined_node.and_then(|node| node.gateway) {
        addresses.push(gateway.to_string());
    }
    if let Some(master) = joined_master {
        addresses.push(master.api.clone());
    } else if let Some(node) = joined_node {
        addresses.extend(node.masters.iter().cloned());
    }
    addresses
}

/// Fails if a master has refused the credential for the new kubeconfig as revoked.
fn check_is_not_revoked(views: &[status::View], identity: &Identity) -> Result<(), Error> {
    let mut failures = views.iter().filter_map(|(_name, _address, status)| status.as_ref().err());
    let Some(refusal) = failures.find(|failure| failure.contains("was revoked")) else { return Ok(()) };
    let mut message = format!("the new kubeconfig would be refused ({refusal})");
    // An administrator's certificate was issued just now, so only a wrong clock can date it before a revocation.
    if identity.node_file.is_none() {
        message += ". If this machine's clock is before that time, wait, or use `barque kubeconfig \
                    --admin-name NAME --servers HOST:PORT`";
    }
    Err(Error::Machine(message))
}

fn entries_with_embedded_key(identity: &Identity, addresses: &[Address]) -> Entries {
    Entries {
        id: short(&identity.cluster),
        servers: addresses.iter().map(ToString::to_string).collect(),
        authority: STANDARD.encode(identity.trust.pem()),
        user: json!({
            "client-certificate-data": STANDARD.encode(identity.credential.certificate_pem()),
            "client-key-data": STANDARD.encode(identity.credential.key_pem()),
        }),
    }
}

/// Writes `/etc/barque/kubeconfig`. A file that somebody else has put there is moved aside.
fn write_machine_file(entries: &Entries) -> Result<(), Error> {
    let path = Path::new(paths::KUBECONFIG);
    if path.exists() && installed_id().is_none() {
        std::fs::rename(path, path.with_added_extension("before-barque")).map_err(Error::file("move", path))?;
    }
    let mut document = Document::default();
    document.add(entries);
    Ok(write_keeping_added_fields(path, &document.to_yaml())?)
}

fn describe_permissions(identity: &Identity) -> String {
    if identity.node_file.is_some() {
        return "kubectl acts as this node, not as an administrator: it can list nodes and Services. For more, run \
                `barque user add NAME --role ROLE` on a master."
            .to_owned();
    }
    format!(
        "kubectl acts as an administrator until {}; `barque kubeconfig --install` renews that.",
        identity.credential.not_after().strftime("%Y-%m-%d")
    )
}

/// Removes what [`install`] has written, and returns a warning for each user's file that could not be edited.
/// `cluster_id` is `None` if the machine's data are gone; the ID is then taken from the installed kubeconfig.
pub fn uninstall(cluster_id: Option<&str>) -> Result<Vec<String>, Error> {
    let installed_id = installed_id();
    let Some(id) = cluster_id.map(short).or(installed_id.clone()) else { return Ok(Vec::new()) };

    let mut warnings = Vec::new();
    for account in accounts() {
        if let Err(error) = account.edit(&id, |document| document.remove(&id)) {
            warnings.push(error.to_string());
        }
    }
    if installed_id.is_some() {
        remove_if_present(Path::new(paths::KUBECONFIG))?;
    }
    Ok(warnings)
}

/// Returns the short ID of the cluster for which [`install`] has written `/etc/barque/kubeconfig`, if it has.
pub fn installed_id() -> Option<String> {
    let text = std::fs::read_to_string(paths::KUBECONFIG).ok()?;
    Document::parse(&text).ok()?.member_id()
}
