//! The kubeconfig of a member: `/etc/barque/kubeconfig`, and its entries in `~/.kube/config`.
//!
//! Its default context leads to the node's gateway, or to the machine's own master, so it depends on no other machine.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::kubeconfig_merge::{Document, Entries};
use crate::layout::remove_if_present;
use crate::member::{self, Member};
use crate::{Error, kubeconfig, kubeconfig_home, machine};

/// What [`install`] has done.
pub struct Installed(Vec<String>);

impl Installed {
    /// Sentences for the user: the files, whose permissions they have, and warnings.
    pub fn lines(&self) -> Vec<String> {
        self.0.clone()
    }
}

/// `barque kubeconfig --install`.
pub fn run() -> Result<(), Error> {
    let _lock = machine::lock("kubeconfig --install")?;
    for line in install()?.lines() {
        println!("{line}");
    }
    Ok(())
}

/// Writes or renews the kubeconfig. A user's file that cannot be updated is a warning.
pub fn install() -> Result<Installed, Error> {
    let member = Member::discover()?;
    let identity = member.identity()?.ok_or_else(|| {
        Error::Machine("this machine is not a member of a cluster: run `barque init` or `barque join` first".into())
    })?;
    let embedded = Entries {
        id: kubeconfig::short(&identity.cluster),
        servers: member::distinct_addresses(servers(&member))?.iter().map(ToString::to_string).collect(),
        authority: STANDARD.encode(identity.trust.pem()),
        user: json!({
            "client-certificate-data": STANDARD.encode(identity.credential.certificate_pem()),
            "client-key-data": STANDARD.encode(identity.credential.key_pem()),
        }),
    };
    // Root reads the agent's own file, and so follows its renewal.
    let of_root = match &identity.node_file {
        Some(file) => {
            let file = file.to_string_lossy();
            Entries { user: json!({"client-certificate": file, "client-key": file}), ..embedded.clone() }
        }
        None => embedded.clone(),
    };
    let mut own = Document::default();
    own.add(&of_root);
    let path = Path::new(machine::KUBECONFIG);
    if path.exists() && installed_id().is_none() {
        // Somebody has put another file there.
        std::fs::rename(path, path.with_added_extension("before-barque")).map_err(Error::file("move", path))?;
    }
    identity::files::write_private(path, own.to_yaml().as_bytes())?;
    let (mut files, mut notes) = (vec![machine::KUBECONFIG.to_owned()], Vec::new());
    for account in kubeconfig_home::accounts() {
        let (entries, path) = (if account.uid.is_root() { &of_root } else { &embedded }, account.path());
        match account.edit(&entries.id, |document| document.add(entries)) {
            Ok(added) => {
                files.push(format!("{} (context {})", path.display(), added.context));
                notes.extend(added.replaced_current.map(|former| {
                    format!(
                        "The current context of {} was {former}; `kubectl config use-context` switches back.",
                        path.display()
                    )
                }));
            }
            Err(error) => notes.push(format!("Warning: {error}. Correct that and run `barque kubeconfig --install`.")),
        }
    }
    let permissions = match identity.node_file {
        None => format!(
            "kubectl acts as an administrator until {}; `barque kubeconfig --install` renews that.",
            identity.credential.not_after().strftime("%Y-%m-%d")
        ),
        Some(_) => "kubectl acts as this node, not as an administrator: it can list nodes and Services. For more, run \
                    `barque kubeconfig --user NAME --role ROLE` on a master."
            .to_owned(),
    };
    Ok(Installed([format!("Wrote {}.", files.join(", ")), permissions].into_iter().chain(notes).collect()))
}

/// Removes what [`install`] has written, also if the data that name the cluster are gone. Returns warnings.
pub fn uninstall(cluster: Option<&str>) -> Result<Vec<String>, Error> {
    let installed = installed_id();
    let Some(id) = cluster.map(kubeconfig::short).or(installed.clone()) else { return Ok(Vec::new()) };
    let accounts = kubeconfig_home::accounts();
    let failures = accounts.iter().filter_map(|account| account.edit(&id, |document| document.remove(&id)).err());
    let warnings = failures.map(|error| error.to_string()).collect();
    if installed.is_some() {
        remove_if_present(Path::new(machine::KUBECONFIG))?;
    }
    Ok(warnings)
}

/// The id of the cluster for which [`install`] has written the member's own file.
fn installed_id() -> Option<String> {
    Document::parse(&std::fs::read_to_string(machine::KUBECONFIG).ok()?).ok()?.member_id()
}

/// The gateway, and what Barque's commands ask while the agent is down: the own master, which names all others, or else the
/// masters that the node knows.
fn servers(member: &Member) -> Vec<String> {
    let node = member.node.as_ref().filter(|node| node.record.is_some());
    let gateway = node.and_then(|node| node.gateway).map(|address| address.to_string());
    let masters = match member.master.as_ref().filter(|own| own.id.is_some()) {
        Some(own) => vec![own.api.clone()],
        None => node.map(|node| node.masters.clone()).unwrap_or_default(),
    };
    gateway.into_iter().chain(masters).collect()
}
