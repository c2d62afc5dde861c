//! Kubernetes' control plane: three members, each with etcd, an API server, a scheduler and a controller manager.
//! The client-side rate limits of scheduler and controller manager are lifted.

use std::path::Path;
use std::process::Command;

use harness::etcd::Trio;
use harness::fixture::{Process, run};
use harness::{Error, wait};
use identity::{CaBundle, tls};
use serde_json::json;

use super::{MEMBERS, START, Settings, free_ports, ready, write};
use crate::api::Api;

/// The member whose scheduler and controller manager start first. They lead until they exit.
pub const LEADER: usize = 0;
/// The components that elect a leader; their Leases have the same names.
const ELECTED: [&str; 2] = ["kube-scheduler", "kube-controller-manager"];

const API_SERVER_FLAGS: &str = "--bind-address=127.0.0.1 --advertise-address=127.0.0.1 \
    --endpoint-reconciler-type=none --tls-cert-file=serving.crt --tls-private-key-file=serving.key \
    --token-auth-file=tokens.csv --authorization-mode=Node,RBAC --service-cluster-ip-range=10.96.0.0/16 \
    --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key \
    --service-account-issuer=https://bench.invalid";
const ELECTED_FLAGS: &str = "--secure-port=0 --kube-api-qps=5000 --kube-api-burst=5000";
const CONTROLLER_FLAGS: &str = "--root-ca-file=serving.crt --service-account-private-key-file=accounts.key";
const LONG_GRACE_FLAGS: &str = "--node-monitor-grace-period=24h";
const LONG_LEASE_FLAGS: &str = "--leader-elect-lease-duration=24h --leader-elect-renew-deadline=23h";
const OPENSSL_COMMANDS: [&str; 2] = [
    "genrsa -out accounts.key 2048",
    "req -x509 -nodes -days 7 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=bench \
     -addext subjectAltName=IP:127.0.0.1 -keyout serving.key -out serving.crt",
];

/// The processes of the control plane.
pub struct Components {
    /// Those of each member, except for etcd.
    members: Vec<Vec<Process>>,
    etcd: Trio,
}

impl Components {
    /// Starts the programs in `bin`, with their files in `folder`.
    pub async fn start(bin: &Path, folder: &Path, settings: Settings) -> Result<(Self, Vec<Api>), Error> {
        let bin = bin.canonicalize().map_err(Error::system(format!("find {}", bin.display())))?;
        let (ports, token) = (free_ports()?, base::random::uid());
        let tls = tls::external_client(Some(&write_credentials(folder, &token)?), None)?;
        let apis = ports.iter().map(|port| Api::new(*port, &tls, Some(&token))).collect::<Result<Vec<_>, _>>()?;
        let etcd = Trio::start_apart(settings.round_trip).await?;
        let spawn = |program: &str, member: usize, flags: &str| {
            let mut command = Command::new(bin.join(program));
            command.current_dir(folder).args(flags.split_whitespace());
            Process::start(&mut command, &folder.join(format!("{program}-{member}.log")))
        };

        let mut members = Vec::new();
        for (member, port) in ports.iter().enumerate() {
            let flags = format!("{API_SERVER_FLAGS} --secure-port={port} --etcd-servers={}", etcd.urls());
            members.push(vec![spawn("kube-apiserver", member, &flags)?]);
            write(&folder.join(format!("kubeconfig-{member}")), &kubeconfig(*port, &token))?;
        }
        for member in 0..MEMBERS {
            ready(&apis[member], &members[member][0]).await?;
            let lease = if settings.failover { "" } else { LONG_LEASE_FLAGS };
            let grace = if settings.heartbeats { "" } else { LONG_GRACE_FLAGS };
            let flags = format!("{ELECTED_FLAGS} {lease} --kubeconfig=kubeconfig-{member}");
            members[member].push(spawn(ELECTED[0], member, &flags)?);
            members[member].push(spawn(ELECTED[1], member, &format!("{flags} {CONTROLLER_FLAGS} {grace}"))?);
            if member == LEADER {
                for name in ELECTED {
                    let path = format!("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/{name}");
                    let what = format!("the Lease of {name}");
                    wait(&what, START, async || apis[LEADER].get(&path).await.map(Some)).await?;
                }
            }
        }
        Ok((Self { members, etcd }, apis))
    }

    /// The processes of one member.
    pub fn member(&self, member: usize) -> Vec<&Process> {
        self.members[member].iter().chain([&self.etcd.members()[member]]).collect()
    }
}

/// Writes the keys and the administrator's token, and returns the API servers' certificate.
fn write_credentials(folder: &Path, token: &str) -> Result<CaBundle, Error> {
    for arguments in OPENSSL_COMMANDS {
        run(Command::new("openssl").current_dir(folder).args(arguments.split_whitespace()))?;
    }
    write(&folder.join("tokens.csv"), &format!("{token},admin,admin,system:masters\n"))?;
    let certificate = std::fs::read_to_string(folder.join("serving.crt"));
    Ok(CaBundle::from_pem(certificate.map_err(Error::system("read the API servers' certificate"))?)?)
}

fn kubeconfig(port: u16, token: &str) -> String {
    let cluster = json!({"server": format!("https://127.0.0.1:{port}"), "certificate-authority": "serving.crt"});
    let file = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "bench",
        "clusters": [{"name": "bench", "cluster": cluster}],
        "users": [{"name": "admin", "user": {"token": token}}],
        "contexts": [{"name": "bench", "context": {"cluster": "bench", "user": "admin"}}],
    });
    file.to_string()
}
