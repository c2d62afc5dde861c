//! Three masters on a bridge, and what a client on that bridge sees of the API address.

use std::net::{Ipv4Addr, UdpSocket};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use chaos::Fleet;
use chaos::fleet::Program;
use harness::fixture::{self, run};
use harness::{Cluster, Error, Timers, World, kubectl_binary, wait};
use tokio::task::block_in_place;

pub const MASTERS: usize = 3;
pub const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 100);
pub const PATIENCE: Duration = Duration::from_secs(30);
/// How long answers to an ARP request are collected.
const ARP_WINDOW: Duration = Duration::from_millis(300);

pub struct Site {
    pub fleet: Fleet,
    barque: PathBuf,
    /// The MAC address of each master's machine.
    macs: Vec<String>,
    // Dropped last: the masters' disks are mounted in it.
    folder: tempfile::TempDir,
}

impl Site {
    /// Starts the masters, without an API address.
    pub async fn start() -> Result<Self, Error> {
        let (barque, world) = (Cluster::binary_beside()?, World::make(MASTERS)?);
        // Otherwise the bridge takes the address of one of its ports, and changes it when that port is moved.
        here("ip link set hosts address 02:00:00:00:00:01")?;
        here("ip link add aside up type bridge forward_delay 0")?;
        here(&format!(
            "nft table arp seen {{ set senders {{ type ether_addr; flags dynamic; }}; chain in {{ \
             type filter hook input priority 0; arp saddr ip {ADDRESS} add @senders {{ arp saddr ether }}; }}; }}"
        ))?;
        let mac = |host| {
            let shown = run(world.command(host, "ip").args(["-brief", "link", "show", "eth0"]))?;
            shown.split_whitespace().nth(2).map(str::to_owned).ok_or_else(|| Error::Answer(shown.clone()))
        };
        let macs = (0..MASTERS).map(mac).collect::<Result<_, Error>>()?;
        let folder = tempfile::Builder::new().prefix("barque-").tempdir().map_err(Error::system("make a folder"))?;
        let program = Program::barque(barque.clone());
        let fleet = Fleet::start(world, folder.path(), &barque, program, MASTERS, Timers::PRODUCTION).await?;
        fleet.all_vote().await?;
        Ok(Self { fleet, barque, macs, folder })
    }

    pub fn keep_logs(&self) -> Result<PathBuf, Error> {
        fixture::keep_logs(self.folder.path())
    }

    /// The administrator's kubeconfig, which names the masters' own addresses.
    pub fn kubeconfig(&self) -> PathBuf {
        self.fleet.aside("kubeconfig")
    }

    /// Runs `barque` as the administrator; the line has no quotes.
    pub fn barque(&self, line: &str) -> Result<String, Error> {
        let mut command = Command::new(&self.barque);
        block_in_place(|| run(command.args(line.split(' ')).arg("--kubeconfig").arg(self.kubeconfig())))
    }

    /// Runs kubectl against the API address, on a master's machine or on the bridge.
    pub fn kubectl(&self, host: Option<usize>, line: &str) -> Result<String, Error> {
        let binary = kubectl_binary();
        let command = host.map_or_else(|| Command::new(&binary), |host| self.fleet.world().command(host, &binary));
        block_in_place(|| run(through_address(command, &self.kubeconfig()).args(line.split(' '))))
    }

    /// Runs a command on a master's machine.
    pub fn on(&self, host: usize, line: &str) -> Result<String, Error> {
        let (program, arguments) = line.split_once(' ').unwrap_or((line, ""));
        run(self.fleet.world().command(host, program).args(arguments.split_whitespace()))
    }

    /// Connects or disconnects a machine's cable.
    pub fn plug(&self, host: usize, plugged: bool) -> Result<(), Error> {
        here(&format!("ip link set veth-{} {}", host + 1, if plugged { "up" } else { "down" })).map(drop)
    }

    /// Connects machines to the clients' bridge `hosts`, or to the bridge `aside`.
    pub fn move_to_bridge(&self, hosts: &[usize], bridge: &str) -> Result<(), Error> {
        hosts.iter().try_for_each(|host| here(&format!("ip link set veth-{} master {bridge}", host + 1)).map(drop))
    }

    /// The machine that the clients' ARP cache has for the address.
    pub fn cached_holder(&self) -> Result<Option<usize>, Error> {
        Ok(self.hosts_in(&here(&format!("ip neighbour show {ADDRESS}"))?).first().copied())
    }

    /// The machines that answer an ARP request for the address.
    pub async fn answering(&self) -> Result<Vec<usize>, Error> {
        here("nft flush set arp seen senders")?;
        here(&format!("ip neighbour flush to {ADDRESS}"))?;
        let ask = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).and_then(|socket| socket.send_to(&[], (ADDRESS, 9)));
        ask.map_err(Error::system("cause an ARP request"))?;
        tokio::time::sleep(ARP_WINDOW).await;
        Ok(self.hosts_in(&here("nft list set arp seen senders")?))
    }

    /// Waits until exactly one machine answers, that of the leader.
    pub async fn holder(&self) -> Result<usize, Error> {
        let look = async || {
            let ((leader, _), answering) = (self.fleet.leader().await?, self.answering().await?);
            let mismatch = || Error::Answer(format!("host {leader} leads, and the hosts {answering:?} answer"));
            if answering == [leader] { Ok(Some(leader)) } else { Err(mismatch()) }
        };
        wait("one holder of the API address", PATIENCE, look).await
    }

    /// As [`Self::holder`], once all masters are ready and have caught up.
    pub async fn settled_holder(&self) -> Result<usize, Error> {
        self.fleet.all_ready().await?;
        self.fleet.all_vote().await?;
        self.holder().await
    }

    fn hosts_in(&self, text: &str) -> Vec<usize> {
        (0..MASTERS).filter(|host| text.contains(&self.macs[*host])).collect()
    }
}

/// Points a kubectl command to the API address.
pub fn through_address(mut kubectl: Command, kubeconfig: &std::path::Path) -> Command {
    kubectl.env("NO_PROXY", "*").arg("--kubeconfig").arg(kubeconfig);
    kubectl.arg("--cache-dir").arg(kubeconfig.with_file_name("kubectl-cache"));
    kubectl.args(["--server", &format!("https://{ADDRESS}:6443"), "--request-timeout=2s"]);
    kubectl
}

/// Runs a command where the clients are.
pub fn here(line: &str) -> Result<String, Error> {
    let (program, arguments) = line.split_once(' ').unwrap_or((line, ""));
    run(Command::new(program).args(arguments.split_whitespace()))
}
