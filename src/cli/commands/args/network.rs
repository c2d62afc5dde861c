//! The flags of `barque net`, `barque ingress`, `barque api-address` and `barque api-name`.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use objects::records::api_names::ApiName;

use crate::flags::{self, AdministratorOptions};
use crate::output::Output;

/// `barque net`.
#[derive(Debug, Args)]
pub struct NetArgs {
    /// What to look at.
    #[command(subcommand)]
    pub command: NetCommand,
}

/// `barque net …`.
#[derive(Debug, Subcommand)]
pub enum NetCommand {
    /// Check connectivity between all nodes, and to cluster DNS and the API; exits with 1 on failure
    ///
    /// Every node probes every other with small and full-size packets. Only IPv4 is tested.
    Check(AdministratorOptions),
    /// Trace the path from a pod to a Service, pod or address, including NetworkPolicies; exits with 1 on failure
    ///
    /// It opens only TCP connections, to endpoints and pods. It judges other targets by policies alone, and does not
    /// follow host ports or other nodes' node ports.
    ///
    /// A line that begins with `!` is a failure, and one with `-` a warning. The line `drops` counts the pod's packets
    /// that were dropped in the last five minutes. A line `dns` means that an egress policy blocks DNS.
    Why(NetWhyArgs),
    /// Show, enable or disable the encryption of pod traffic between machines with WireGuard
    Encryption(NetEncryptionArgs),
}

/// `barque net encryption`.
#[derive(Debug, Args)]
pub struct NetEncryptionArgs {
    /// What to do; `enable` and `disable` wait until all nodes have followed
    #[arg(value_enum, ignore_case = true, default_value = "show")]
    pub action: EncryptionAction,
    /// How long to wait. The cluster continues afterwards
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = flags::duration)]
    pub timeout: Duration,
    #[command(flatten)]
    pub options: AdministratorOptions,
}

/// The argument of `barque net encryption`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum EncryptionAction {
    /// Show the state of each node
    Show,
    /// Encrypt, and drop unencrypted pod traffic
    #[value(alias = "on")]
    Enable,
    /// Use VXLAN without encryption
    #[value(alias = "off")]
    Disable,
}

/// `barque net why`.
#[derive(Debug, Args)]
pub struct NetWhyArgs {
    /// Name of the client pod
    pub pod: String,
    /// A Service (NAME, NAME.NAMESPACE or its full DNS name), pod/[NAMESPACE/]NAME or an IP address. The port of a pod or
    /// address may end in /udp or /sctp
    #[arg(value_name = "TARGET[:PORT]")]
    pub target: String,
    /// Namespace of the pod, and default namespace of the target
    #[arg(short, long, default_value = "default")]
    pub namespace: String,
    /// Administrator's kubeconfig [default: $KUBECONFIG, else .barque/kubeconfig, else /etc/barque/kubeconfig, else ~/.kube/config]
    #[arg(long)]
    pub kubeconfig: Option<PathBuf>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

/// `barque ingress …`.
#[derive(Debug, Subcommand)]
pub enum IngressCommand {
    /// Run Traefik on the nodes and wait until it serves; repeat it after an upgrade, or after installing Gateway API
    ///
    /// It creates these objects, with the label `app.kubernetes.io/managed-by: barque-ingress`; the namespaced ones are
    /// in `kube-system`. The DaemonSet `barque-ingress` has the proxies, which run without root or telemetry, and serve
    /// `/metrics` on port 9000. The Service of that name is a LoadBalancer with `externalTrafficPolicy: Local`, which
    /// keeps the client's address. A ServiceAccount, a ClusterRole and a ClusterRoleBinding of that name give Traefik
    /// its permissions. The Deployment `barque-ingress-status` writes the addresses into Ingresses, and serves no
    /// traffic. The Secret `barque-ingress-certificate` has the self-signed certificate for hosts without one. The
    /// IngressClass and the GatewayClass are called `traefik`.
    ///
    /// New pods become ready only with the Ingress, Gateway and HTTPRoute `barque-ingress-probe`, so do not delete
    /// those. Repeat this command if you delete any of its objects, or remove Gateway API's definitions.
    ///
    /// A request and its body must arrive within six hours, and a stalled client can hold its connection for as long.
    /// The access log omits Barque's dashboard, whose URLs can contain login codes. With over 16 node addresses and no
    /// address pool, Gateways get no status until you set the variable
    /// `TRAEFIK_PROVIDERS_KUBERNETESGATEWAY_STATUSADDRESS_HOSTNAME` in the DaemonSet.
    Enable {
        /// Traefik image, such as a copy in your own registry [default: the previous --image, else the pinned release]
        #[arg(long, value_parser = flags::image)]
        image: Option<String>,
        /// How long to wait for the pods
        #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = flags::duration)]
        timeout: Duration,
        #[command(flatten)]
        options: AdministratorOptions,
    },
    /// Show the controller's pods, addresses and classes; exits with 1 if it is enabled and has a problem
    #[command(alias = "status")]
    Show(AdministratorOptions),
    /// Remove everything that `enable` created, and release the address; your Ingresses, Gateways and routes are kept
    Disable(AdministratorOptions),
}

/// `barque api-address …`.
#[derive(Debug, Subcommand)]
pub enum ApiAddressCommand {
    /// Give the API a floating address, and add it to the masters' certificates
    Set {
        /// An unused address in a network that all masters share
        #[arg(value_name = "IP")]
        address: IpAddr,
        #[command(flatten)]
        options: AdministratorOptions,
    },
    /// Show the address and the master that holds it
    Show(AdministratorOptions),
    /// Remove the address; kubeconfigs that use it stop working
    Remove(AdministratorOptions),
}

/// `barque api-name …`.
#[derive(Debug, Subcommand)]
pub enum ApiNameCommand {
    /// Add names to the certificates of all masters, without a restart; new kubeconfigs use the first of them
    Add {
        /// A DNS name or IP address that leads to masters, with the port unless that is 6443. The API can have 16 names
        #[arg(required = true, value_delimiter = ',', value_name = "HOST[:PORT]")]
        names: Vec<ApiName>,
        #[command(flatten)]
        options: AdministratorOptions,
    },
    /// List the names, and the masters that do not serve them
    List(AdministratorOptions),
    /// Remove names; kubeconfigs that use them may stop working
    Remove {
        /// A name as `list` shows it
        #[arg(required = true, value_delimiter = ',', value_name = "HOST[:PORT]")]
        names: Vec<ApiName>,
        #[command(flatten)]
        options: AdministratorOptions,
    },
}
