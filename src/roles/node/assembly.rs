//! The parts that the agent of a node runs with: certificates, client, gateway, container runtime and options.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;

use base::files::DiskError;
use client::{Address, Client, Endpoints};
use identity::{CaBundle, Credential, ReloadableCert, ReloadableTrust, tls};

use crate::Error;
use crate::folder::{agent_folder, sim_folder};
use crate::join::Record;
use crate::maintenance::Masters;
use crate::rejoin::Rejoin;
use crate::settings::Settings;

/// The port at which load balancers ask for a node's health, as that of kube-proxy.
const HEALTH_PORT: u16 = 10_256;

/// What a node that has joined reaches its cluster with.
pub(crate) struct Access {
    certificates: agent::Certificates,
    trust: agent::Trust,
    to_api: Arc<rustls::ClientConfig>,
    pub masters: Endpoints,
}

impl Access {
    pub(crate) fn load(settings: &Settings, record: &Record) -> Result<Self, Error> {
        let own = |file: &str| {
            let path = settings.dir.join(file);
            let missing = || DiskError::of("read", &path)(std::io::ErrorKind::NotFound.into());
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

    pub(crate) fn rejoin<'a>(&self, settings: &'a Settings, record: &'a Record) -> Rejoin<'a> {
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
pub(crate) struct Node {
    pub options: agent::Options,
    pub runtime: Arc<dyn runtime::Runtime>,
    pub client: Arc<Client>,
    pub tls: Arc<tls::ServerTls>,
    pub access: Access,
}

impl Node {
    pub(crate) fn assemble(
        settings: &Settings,
        record: &Record,
        runtime: Arc<dyn runtime::Runtime>,
    ) -> Result<Self, Error> {
        let access = Access::load(settings, record)?;
        let (certificates, trust) = (access.certificates.clone(), access.trust.clone());
        let (data, to_api) = (agent_folder(&settings.dir), Arc::clone(&access.to_api));
        let tls = tls::agent_server(&trust.clients, Arc::clone(&certificates.serving.certificate))?;
        let client = Arc::new(Client::new(access.masters.clone(), Arc::clone(&to_api)));
        client.epoch().raise(agent::read_epoch(&data));
        let listen = SocketAddr::new(settings.address, settings.port);
        let mut options = agent::Options::new(&record.name, &record.cluster, data, listen, settings.address);
        options.external_address = settings.external_address;
        options.labels = settings.labels.clone();
        options.allowed_unsafe_sysctls.clone_from(&settings.allowed_unsafe_sysctls);
        options.seccomp_default = settings.seccomp_default;
        options.docker_stats = settings.docker_stats;
        options.eviction = settings.eviction.clone();
        options.image_cleanup = settings.image_cleanup;
        options.share = settings.share;
        options.reserved = settings.reserved;
        options.beside_master = access.masters.addresses().iter().any(is_local) || settings.master_config.exists();
        options.shutdown = settings.shutdown;
        options.volumes_dir.clone_from(&settings.volumes_dir);
        if let Some(dir) = if runtime.is_simulated() { &settings.simulated_kubelet_dir } else { &settings.kubelet_dir }
        {
            options.kubelet_dir.clone_from(dir);
        }
        if let Some(dir) = &settings.container_logs_dir {
            options.container_logs_dir.clone_from(dir);
        }
        options.devices.clone_from(&settings.devices);
        // Otherwise several agents would give out the same devices, or simulated containers would get them.
        if settings.share == 1 && !runtime.is_simulated() {
            options.cdi_dirs = agent::CDI_DIRS.map(Into::into).into();
        }
        options.volumes_bytes = settings.volumes_bytes;
        options.replicas = settings.replicas;
        options.to_agents = Some(tls::agent_client(&trust.serving, Arc::clone(&certificates.client.certificate))?);
        options.certificates = Some(certificates);
        options.trust = Some(trust);
        options.health_port = Some(HEALTH_PORT);
        options.host_port_address = settings.host_port_address;
        options.network = (settings.pod_network == configuration::PodNetwork::Router).then(|| agent::NetworkOptions {
            tls: to_api.clone(),
            vxlan_port: settings.vxlan_port,
            external_ips: settings.external_ips,
            port_addresses: settings.port_addresses.clone(),
        });
        let masters = Masters { client: Arc::clone(&client), tls: Arc::clone(&to_api) };
        options.maintainer = Some(maintainer::Maintainer::new(settings.maintenance.clone(), Arc::new(masters)));
        options.gateway = settings.gateway.map(|listen| agent::GatewayOptions { listen, tls: to_api });
        Ok(Self { options, runtime, client, tls, access })
    }
}

/// Whether a master's address is one of this machine. Names are not resolved, and nothing is sent.
fn is_local(master: &Address) -> bool {
    master.host() == "localhost" || master.host().parse::<IpAddr>().is_ok_and(|ip| UdpSocket::bind((ip, 0)).is_ok())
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

pub(crate) async fn open_runtime(settings: &Settings, record: &Record) -> Result<Arc<dyn runtime::Runtime>, Error> {
    let options = runtime::Options {
        backend: configuration::backend(settings.runtime),
        scope: runtime::Scope::new(&record.cluster, &record.name)?,
        docker_host: None,
        sim_folder: sim_folder(&settings.dir),
    };
    let runtime = runtime::connect(options).await?;
    crate::folder::record_runtime(&settings.dir, runtime.is_simulated())?;
    Ok(runtime)
}
