//! `barque node`: joins the cluster at its first start, then runs the node agent until a signal comes.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use client::{Address, Client, Endpoints};
use identity::{CaBundle, Credential, JoinToken, ReloadableCert, ReloadableTrust, node_labels, tls};
use objects::quantity::Quantity;
use objects::sysctls;
use tracing::{info, warn};

use crate::cli::{NodeArgs, RuntimeChoice};
use crate::config::{self, NodeFile};
use crate::layout::remove_if_present;
pub use crate::node_join::agent_folder;
use crate::node_join::{Issuer, Joining, Record, known, record_path};
use crate::node_rejoin::Rejoin;
use crate::{Error, first_start, logging, node_name, node_stop, notify, process};

/// The agent's port, as a kubelet's.
const PORT: u16 = 10_250;
/// The port at which load balancers ask for a node's health, as that of kube-proxy.
const HEALTH_PORT: u16 = 10_256;
/// The port that VXLAN has been given (RFC 7348).
const VXLAN_PORT: u16 = 4789;
/// Where the manifests of storage drivers look for a node's agent.
const KUBELET_DIR: &str = "/var/lib/kubelet";

/// The settings of a node, from flags and file together.
struct Settings {
    name: String,
    dir: PathBuf,
    masters: Vec<String>,
    token: Option<JoinToken>,
    /// The file that the token is from; it is read again when the node has to join again.
    token_file: Option<PathBuf>,
    address: IpAddr,
    external_address: Option<IpAddr>,
    port: u16,
    host_port_address: Option<IpAddr>,
    gateway: Option<SocketAddr>,
    runtime: RuntimeChoice,
    pod_network: config::PodNetwork,
    vxlan_port: u16,
    external_ips: bool,
    volumes_dir: Option<PathBuf>,
    kubelet_dir: Option<PathBuf>,
    volumes_bytes: Option<u64>,
    share: u32,
    labels: BTreeMap<String, String>,
    allowed_unsafe_sysctls: Vec<String>,
    seccomp_default: bool,
    join_deadline: Duration,
}

/// Runs the node.
pub async fn run(args: NodeArgs) -> Result<(), Error> {
    let file: NodeFile = args.config.as_deref().map(config::read).transpose()?.unwrap_or_default();
    logging::init(&args.log, file.log.as_ref())?;
    let settings = settings(args, file)?;
    let mut signals = base::shutdown::signals()?;
    let mut record = enrol(&settings).await?;
    let runtime = open_runtime(&settings, &record).await?;
    loop {
        let node = Node::assemble(&settings, &record, Arc::clone(&runtime))?;
        let claiming =
            node_name::claim(&node.client, &record.name, settings.address, &settings.dir, settings.join_deadline);
        tokio::select! {
            claimed = claiming => claimed?,
            _ = signals.next() => return Ok(()),
        }
        let mut registered = node.options.registered.subscribe();
        base::task::spawn("readiness", async move {
            if registered.wait_for(|is| *is).await.is_ok() {
                notify::ready();
            }
        });
        let (client, has_registered) = (Arc::clone(&node.client), node.options.registered.subscribe());
        let shutdown = base::Shutdown::new();
        let mut running = Box::pin(agent::run(node.options, node.runtime, node.client, node.tls, shutdown.stopping()));
        let rejoined = tokio::select! {
            outcome = &mut running => return Ok(outcome?),
            joined = Box::pin(node.access.rejoin(&settings, &record).when_locked_out()) => Some(joined),
            signal = signals.next() => {
                process::announce_ending();
                info!(signal, "stopping agent, containers keep running");
                None
            }
        };
        shutdown.trigger();
        tokio::select! {
            outcome = running => outcome?,
            _ = signals.next() => return Ok(()),
        }
        let Some(joined) = rejoined else {
            // Until then the Node may be that of another machine, or have the announcement of the last agent.
            if *has_registered.borrow() {
                let announcing = async { agent::announce_stop(&client, &record.name, node_stop::cause().await).await };
                tokio::select! {
                    () = Box::pin(announcing) => {}
                    _ = signals.next() => {}
                }
            }
            return Ok(());
        };
        // The agent starts again with its new certificates, and adopts its containers.
        record = joined;
    }
}

/// What a node that has joined reaches its cluster with.
struct Access {
    certificates: agent::Certificates,
    trust: agent::Trust,
    to_api: Arc<rustls::ClientConfig>,
    masters: Endpoints,
}

impl Access {
    fn load(settings: &Settings, record: &Record) -> Result<Self, Error> {
        let own = |file: &str| {
            let path = settings.dir.join(file);
            let missing = || Error::file("read", &path)(std::io::ErrorKind::NotFound.into());
            let credential = Credential::load(&path)?.ok_or_else(missing)?;
            Ok::<_, Error>(agent::StoredCertificate { certificate: ReloadableCert::new(credential)?, file: path })
        };
        let certificates = agent::Certificates { client: own("client.json")?, serving: own("serving.json")? };
        let data = agent_folder(&settings.dir);
        let trust = trust(&data, record)?;
        let to_api = tls::api_client(&trust.serving, Some(Arc::clone(&certificates.client.certificate)))?;
        let learnt = agent::read_masters(&data);
        let kept = if learnt.is_empty() {
            record.masters.iter().filter_map(|text| text.parse().ok()).collect::<Vec<Address>>()
        } else {
            learnt
        };
        let configured = settings.masters.iter().map(|text| text.parse()).collect::<Result<Vec<Address>, _>>()?;
        Ok(Self { certificates, trust, to_api, masters: Endpoints::restore(kept, configured)? })
    }

    fn rejoin<'a>(&self, settings: &'a Settings, record: &'a Record) -> Rejoin<'a> {
        Rejoin {
            dir: &settings.dir,
            record,
            token: settings.token.as_ref(),
            token_file: settings.token_file.as_deref(),
            client: Client::new(self.masters.clone(), Arc::clone(&self.to_api)),
            certificate: Arc::clone(&self.certificates.client.certificate),
        }
    }
}

/// The parts that an agent is run with.
struct Node {
    options: agent::Options,
    runtime: Arc<dyn runtime::Runtime>,
    client: Arc<Client>,
    tls: Arc<tls::ServerTls>,
    access: Access,
}

impl Node {
    fn assemble(settings: &Settings, record: &Record, runtime: Arc<dyn runtime::Runtime>) -> Result<Self, Error> {
        let access = Access::load(settings, record)?;
        let (certificates, trust) = (access.certificates.clone(), access.trust.clone());
        let (data, to_api) = (agent_folder(&settings.dir), Arc::clone(&access.to_api));
        let tls = tls::agent_server(&trust.clients, Arc::clone(&certificates.serving.certificate))?;
        let client = Client::new(access.masters.clone(), Arc::clone(&to_api));
        client.epoch().raise(agent::read_epoch(&data));
        let listen = SocketAddr::new(settings.address, settings.port);
        let mut options = agent::Options::new(&record.name, &record.cluster, data, listen, settings.address);
        options.external_address = settings.external_address;
        options.labels = settings.labels.clone();
        options.allowed_unsafe_sysctls.clone_from(&settings.allowed_unsafe_sysctls);
        options.seccomp_default = settings.seccomp_default;
        options.share = settings.share;
        options.volumes_dir.clone_from(&settings.volumes_dir);
        // Agents that share a machine would share the drivers' folder as well.
        let kubelet_dir = settings.kubelet_dir.clone();
        if let Some(dir) = kubelet_dir.or_else(|| (settings.share == 1).then(|| PathBuf::from(KUBELET_DIR))) {
            options.kubelet_dir = dir;
        }
        options.volumes_bytes = settings.volumes_bytes;
        options.to_agents = Some(tls::agent_client(&trust.serving, Arc::clone(&certificates.client.certificate))?);
        options.certificates = Some(certificates);
        options.trust = Some(trust);
        options.health_port = Some(HEALTH_PORT);
        options.host_port_address = settings.host_port_address;
        options.network = (settings.pod_network == config::PodNetwork::Router).then(|| agent::NetworkOptions {
            tls: to_api.clone(),
            vxlan_port: settings.vxlan_port,
            external_ips: settings.external_ips,
        });
        options.gateway = settings.gateway.map(|listen| agent::GatewayOptions { listen, tls: to_api });
        Ok(Self { options, runtime, client: Arc::new(client), tls, access })
    }
}

/// The authorities with which the node has joined, or those that have replaced them.
fn trust(data: &Path, record: &Record) -> Result<agent::Trust, Error> {
    let newer = agent::read_authorities(data);
    let (clients, serving) = newer.as_ref().map_or_else(
        || (&record.clients_authority, &record.serving_authority),
        |newer| (&newer.clients, &newer.serving),
    );
    Ok(agent::Trust {
        clients: ReloadableTrust::new(&CaBundle::from_pem(clients.clone())?)?,
        serving: ReloadableTrust::new(&CaBundle::from_pem(serving.clone())?)?,
    })
}

async fn open_runtime(settings: &Settings, record: &Record) -> Result<Arc<dyn runtime::Runtime>, Error> {
    let options = runtime::Options {
        backend: settings.runtime.backend(),
        scope: runtime::Scope::new(&record.cluster, &record.name)?,
        docker_host: None,
        sim_folder: sim_folder(&settings.dir),
    };
    Ok(runtime::connect(options).await?)
}

/// Where simulated containers of the node in `dir` are kept.
pub fn sim_folder(dir: &Path) -> PathBuf {
    dir.join("sim")
}

/// The values of the keys that a configuration file leaves out, for `docs/configuration.md`.
#[cfg(test)]
pub fn defaults() -> serde_json::Value {
    let line = ["barque", "node", "--masters=master:6443", "--name=node", "--address=192.0.2.1"];
    let crate::cli::Command::Node(args) = <crate::cli::Cli as clap::Parser>::parse_from(line).command else {
        panic!("not the node command");
    };
    let settings = settings(args, NodeFile::default()).expect("the defaults are valid");
    serde_json::json!({
        "dir": settings.dir,
        "port": settings.port,
        "runtime": settings.runtime,
        "podNetwork": settings.pod_network,
        "vxlanPort": settings.vxlan_port,
        "kubeletDir": KUBELET_DIR,
        "share": settings.share,
        "seccompDefault": settings.seccomp_default,
    })
}

fn settings(args: NodeArgs, file: NodeFile) -> Result<Settings, Error> {
    let dir = args.dir.or(file.dir).unwrap_or_else(|| "/var/lib/barque/node".into());
    let joined = dir.join("node.json").exists();
    let token_file = file.token_file.clone().filter(|_| args.token.is_none());
    let token = match (args.token, file.token_file) {
        (Some(text), _) => Some(text.parse::<crate::join_token::Invitation>()?.token),
        // A node that is in already needs no token, and its file may be gone; if not, it tells the cluster.
        (None, Some(path)) if joined => config::read_token(&path).ok(),
        (None, Some(path)) => Some(config::read_token(&path)?),
        (None, None) => None,
    };
    let masters = if args.masters.is_empty() { file.masters } else { args.masters };
    if masters.is_empty() {
        return Err(Error::Usage(
            "no masters configured: pass --masters HOST:PORT,HOST:PORT,HOST:PORT, or set `masters` in the configuration".into(),
        ));
    }
    let name = match args.name.or(file.name) {
        Some(name) => name,
        None => host_name()?,
    };
    let address = match args.address.or(file.address) {
        Some(address) => address,
        None => default_address()?,
    };
    let external_address = args.external_address.or(file.external_address).filter(|external| *external != address);
    check_external(external_address)?;
    check_labels(file.labels.keys())?;
    check_sysctls(&file.allowed_unsafe_sysctls)?;
    Ok(Settings {
        name,
        dir,
        masters,
        token,
        token_file,
        address,
        external_address,
        port: file.port.unwrap_or(PORT),
        host_port_address: file.host_port_address,
        gateway: file.gateway,
        runtime: args.runtime.or(file.runtime).unwrap_or(RuntimeChoice::Auto),
        pod_network: file.pod_network.unwrap_or_default(),
        vxlan_port: file.vxlan_port.unwrap_or(VXLAN_PORT),
        external_ips: file.external_ips,
        volumes_dir: file.volumes_dir,
        kubelet_dir: file.kubelet_dir,
        volumes_bytes: file.volumes_size.as_deref().map(size).transpose()?,
        share: file.share.unwrap_or(1),
        labels: file.labels,
        allowed_unsafe_sysctls: file.allowed_unsafe_sysctls,
        seccomp_default: file.seccomp_default.unwrap_or(true),
        join_deadline: Duration::from_secs(u64::from(args.join_seconds)),
    })
}

/// The bytes of `volumesSize`.
fn size(text: &str) -> Result<u64, Error> {
    let amount: Option<Quantity> = text.trim().parse().ok();
    let bytes = amount.and_then(|amount| u64::try_from(amount.to_bytes()).ok()).filter(|bytes| *bytes > 0);
    bytes.ok_or_else(|| Error::Usage(format!("volumesSize: invalid size {text:?}: use a quantity such as 200Gi")))
}

/// Refuses an external address that nobody outside can reach.
fn check_external(address: Option<IpAddr>) -> Result<(), Error> {
    match address.filter(|address| address.is_unspecified() || address.is_loopback() || address.is_multicast()) {
        Some(address) => Err(Error::Usage(format!(
            "externalAddress: {address} is not a valid host address: use the node's public address, or leave it unset"
        ))),
        None => Ok(()),
    }
}

/// Refuses labels that masters would not accept from a node.
fn check_labels<'a>(mut keys: impl Iterator<Item = &'a String>) -> Result<(), Error> {
    match keys.find(|key| !node_labels::agent_may_set(key)) {
        Some(key) => Err(Error::Usage(format!(
            "labels: {key} is a restricted label that only administrators can set: kubectl label node NAME {key}=…"
        ))),
        None => Ok(()),
    }
}

/// Refuses kernel parameters that are not separate for each pod: the engine would refuse every pod with them.
fn check_sysctls(allowed: &[String]) -> Result<(), Error> {
    match allowed.iter().find(|name| sysctls::shared_by(name.trim_end_matches('*')).is_none()) {
        Some(name) => Err(Error::Usage(format!(
            "allowedUnsafeSysctls: {name} is not a namespaced sysctl: only kernel.shm*, kernel.msg*, kernel.sem, \
             fs.mqueue.* and net.* are allowed"
        ))),
        None => Ok(()),
    }
}

/// Checks that the ports are free, before a use of the join token is counted; the agent binds them later.
fn check_ports(settings: &Settings) -> Result<(), Error> {
    let agent = ("the agent", SocketAddr::new(settings.address, settings.port));
    let gateway = settings.gateway.map(|address| ("the gateway", address));
    for (what, address) in std::iter::once(agent).chain(gateway) {
        TcpListener::bind(address).map_err(|source| Error::Listen { what, address, source })?;
    }
    Ok(())
}

/// Joins at the first start. Later, checks a token that is of other authorities than those known here: it is for another
/// cluster, or this one has replaced its keys while the node was away.
async fn enrol(settings: &Settings) -> Result<Record, Error> {
    let configured = || Endpoints::parse(&settings.masters.join(","));
    let Some(record) = known(&settings.dir)? else {
        check_ports(settings)?;
        let token = settings.token.as_ref().ok_or_else(|| {
            let usage = "this node has not joined yet: pass --token TOKEN (see `barque token create --role node`)";
            Error::Usage(usage.into())
        })?;
        first_start::check_node(&settings.name, settings.address, settings.share, &settings.labels)?;
        let joining = Joining { dir: &settings.dir, name: &settings.name, cluster: None, masters: configured()? };
        return joining.join(token, settings.join_deadline).await;
    };
    let Some(token) = &settings.token else { return Ok(record) };
    if record.issuer_of(token, &settings.dir)? != Issuer::Unknown {
        return Ok(record);
    }
    let mut access = Access::load(settings, &record)?;
    // The token is most likely for the configured masters.
    access.masters = Endpoints::in_order(configured()?.addresses().into_iter().chain(access.masters.addresses()))?;
    match access.rejoin(settings, &record).join_again(token).await {
        Ok(joined) => Ok(joined),
        Err(error @ Error::OtherCluster { .. }) => Err(error),
        // No master has the token's authority, although the node's own cluster answers.
        Err(Error::Client(client::Error::Unreachable { .. }))
            if access.rejoin(settings, &record).is_accepted().await =>
        {
            Err(Error::OtherCluster { dir: settings.dir.clone(), cluster: record.cluster })
        }
        Err(error) => {
            warn!(%error, "failed to rejoin with the new token, starting with the existing certificates");
            Ok(record)
        }
    }
}

/// Moves the node in this folder, which is a copy, to another cluster of the same authorities, and removes what the
/// folder holds of the original's containers and masters.
pub fn relocate(dir: &Path, cluster: &str, masters: &[String]) -> Result<(), Error> {
    let Some(known) = known(dir)? else { return Ok(()) };
    for file in ["seen.json", "masters.json", "epoch.json", "unknown-pods.json"] {
        remove_if_present(&agent_folder(dir).join(file))?;
    }
    let containers = sim_folder(dir);
    if containers.exists() {
        std::fs::remove_dir_all(&containers).map_err(Error::file("remove", &containers))?;
    }
    config::write(&record_path(dir), &Record { cluster: cluster.to_owned(), masters: masters.to_vec(), ..known })
}

fn host_name() -> Result<String, Error> {
    let name = nix::unistd::gethostname().map_err(|errno| {
        Error::file("read", Path::new("the host name"))(std::io::Error::from_raw_os_error(errno as i32))
    })?;
    Ok(name.to_string_lossy().to_lowercase())
}

/// The address that the default route would use; nothing is sent.
fn default_address() -> Result<IpAddr, Error> {
    // TEST-NET-1: only the route to it is looked up.
    const ELSEWHERE: (Ipv4Addr, u16) = (Ipv4Addr::new(192, 0, 2, 1), 9);
    let found = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).and_then(|socket| {
        socket.connect(ELSEWHERE)?;
        socket.local_addr()
    });
    found
        .map(|address| address.ip())
        .map_err(|error| Error::Usage(format!("failed to detect this machine's address ({error}): pass --address")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_external_address_is_one_that_others_reach() {
        let check = |text: &str| check_external(Some(text.parse().unwrap())).map_err(|error| error.to_string());
        assert!(check("203.0.113.7").is_ok() && check("2001:db8::7").is_ok() && check_external(None).is_ok());
        for text in ["0.0.0.0", "127.0.0.1", "::1", "224.0.0.1"] {
            assert!(check(text).unwrap_err().contains(text), "{text}");
        }
    }

    #[test]
    fn labels_that_are_not_the_nodes_to_set_are_named() {
        let check = |key: &str| check_labels([key.to_owned()].iter()).map_err(|error| error.to_string());
        assert_eq!(check("zone"), Ok(()));
        let refused = check("node-role.kubernetes.io/gpu").unwrap_err();
        assert!(
            refused.contains("labels: node-role.kubernetes.io/gpu") && refused.contains("kubectl label"),
            "{refused}"
        );
    }

    #[test]
    fn parameters_that_no_pod_has_for_itself_cannot_be_allowed() {
        let check = |name: &str| check_sysctls(&[name.to_owned()]).map_err(|error| error.to_string());
        for good in ["net.core.somaxconn", "kernel.msg*", "net.*", "kernel.sem", "fs.mqueue.*"] {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        for bad in ["*", "vm.*", "kernel.*", "vm.max_map_count", ""] {
            assert!(check(bad).unwrap_err().contains("allowedUnsafeSysctls"), "{bad}");
        }
    }
}
