//! The steps that `init` and `join` share.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use client::{Call, Client, Endpoints};
use commands::admin::token;
use commands::args::Roles;
use commands::kubeconfig;
use commands::paths::{self, MASTER_CONFIG, NODE_CONFIG};
use commands::progress::Progress;
use configuration::first_start;
use health::facts::Facts;
use identity::{CaBundle, JoinRole, JoinToken, ReloadableCert, tls};
use master::config::MasterFile;
use node::join::Joining;
use serde::Deserialize;
use tokio::time::Instant;

use super::config_files::{self, Settings};
use super::installation::{Installation, api_address};
use super::{proxy_file, refused, summary};
use crate::Error;
use crate::{doctor, systemd};

/// The limit of each wait: for a join, a unit, or readiness.
pub const DEADLINE: Duration = Duration::from_secs(90);
/// How long to wait for learners to be promoted, before the present state is reported.
const PROMOTION_DEADLINE: Duration = Duration::from_secs(10);
const REQUEST_DEADLINE: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(150);
const LOG_LINES: usize = 15;

/// An administrator's access to the master on this machine.
pub struct Admin {
    pub client: Client,
    pub trust: CaBundle,
}

/// One run of `init` or `join`.
pub struct Setup {
    pub progress: Progress,
    /// What the machine had when the command began.
    pub found: Installation,
    pub roles: Roles,
}

impl Setup {
    /// Runs the checks of `barque doctor`.
    pub async fn check_machine(&mut self, address: IpAddr) -> Result<(), Error> {
        self.progress.begin("Checking this machine");
        let report = doctor::preflight(&doctor::Preflight {
            master: self.roles.has_master(),
            node: self.roles.has_node(),
            address: Some(address),
            ports: self.found.ports(),
            master_dir: self.found.master.dir.clone(),
            node_dir: self.found.node.dir.clone(),
        })
        .await;
        let outcome = report.refuse_on_failure();
        self.finish_step(outcome.is_ok());
        eprint!("{}", report.problems());
        outcome
    }

    fn finish_step(&mut self, succeeded: bool) {
        if succeeded { self.progress.done() } else { self.progress.fail() }
    }

    /// The options for founding or joining, from the existing file or the one that will be written. Validates the settings.
    pub fn master_options(&self, settings: &Settings) -> Result<Option<master::Options>, Error> {
        first_start::check_node(&settings.name, settings.address, 1, &BTreeMap::new()).map_err(refused)?;
        if !self.roles.has_master() || self.found.master.cluster.is_some() {
            return Ok(None);
        }
        let file = self.found.master_file.clone().map_or_else(|| settings.master_file(), Ok)?;
        MasterFile { join: None, ..file }.options().map(Some).map_err(refused)
    }

    /// Writes the configuration of a master that has founded or joined, starts it, and waits until it is ready.
    pub async fn start_master(&mut self, settings: &Settings) -> Result<Admin, Error> {
        self.progress.begin(&format!("Starting the master ({MASTER_CONFIG})"));
        let dir = &self.found.master.dir;
        let (authority, credential) = master::temporary_administrator(dir)?;
        config_files::create(MASTER_CONFIG, &settings.master(&master::cluster_id(dir).unwrap_or_default()))?;
        proxy_file::create()?;
        start(systemd::MASTER).await?;
        let (trust, address) = (authority.serving()?, api_address(&configuration::read(Path::new(MASTER_CONFIG))?)?);
        let tls = tls::api_client(&trust, Some(ReloadableCert::new(credential)?))?;
        let client = Client::new(Endpoints::new([address.clone()])?, tls);
        let began = Instant::now();
        loop {
            let reason = match client.request_to(&address, Call::get("/readyz").deadline(REQUEST_DEADLINE)).await {
                Ok(response) if response.status == 200 => return Ok(Admin { client, trust }),
                Ok(response) => String::from_utf8_lossy(&response.body).trim().replace('\n', "; "),
                Err(error) => error.to_string(),
            };
            if began.elapsed() >= DEADLINE {
                let port = self.found.ports().peer;
                let problem =
                    format!("is not ready ({reason}); check that the other masters reach its port {port}/TCP");
                return Err(failure(systemd::MASTER, &problem).await);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Joins the node of a machine that is a master, with a token made for this purpose: the machine's use of the user's
    /// token is counted already.
    pub async fn join_own_node(&mut self, settings: &Settings, admin: &Admin) -> Result<(), Error> {
        if self.found.node.cluster.is_none() {
            let token = token::create(&admin.client, &admin.trust, JoinRole::Node, 1, 1).await?;
            self.join_node(settings, &token, None).await?;
            // It is used up, and expires by itself.
            let _ = token::revoke(&admin.client, &token).await;
        }
        Ok(())
    }

    /// Exchanges a token for the node's certificates.
    pub async fn join_node(
        &mut self,
        settings: &Settings,
        token: &JoinToken,
        secret: Option<&str>,
    ) -> Result<(), Error> {
        self.progress.begin("Joining as a node");
        stop(systemd::NODE).await?;
        let masters = Endpoints::in_order(settings.masters.clone())?;
        let joining = Joining { dir: &self.found.node.dir, name: &settings.name, cluster: None, masters };
        joining.join_as_machine(token, secret, DEADLINE).await?;
        Ok(())
    }

    /// Writes the configuration of a node that has joined, and starts its agent.
    pub async fn start_node(&mut self, settings: &Settings) -> Result<(), Error> {
        self.progress.begin(&format!("Starting the node ({NODE_CONFIG})"));
        let cluster = node::join::known(&self.found.node.dir)?.map(|record| record.cluster).unwrap_or_default();
        config_files::create(NODE_CONFIG, &settings.node(&cluster))?;
        proxy_file::create()?;
        start(systemd::NODE).await
    }

    /// Enables Docker's live-restore, or offers to.
    pub async fn offer_live_restore(&mut self, wanted: Option<bool>) -> Result<(), Error> {
        if self.roles.has_node() && wanted != Some(false) {
            self.progress.done();
            eprintln!("    {}", doctor::offer_live_restore(wanted.is_some()).await?);
        }
        Ok(())
    }

    /// Writes the kubeconfig, waits until it shows this machine ready, and prints the state of the cluster.
    pub async fn finish(&mut self, settings: &Settings) -> Result<Facts, Error> {
        self.progress.begin("Writing the kubeconfig");
        let installed = crate::kubeconfig::install().await?;
        self.progress.done();
        for line in installed.lines() {
            eprintln!("    {line}");
        }
        if Path::new(egress::ENVIRONMENT_FILE).exists() {
            eprintln!("    The services use the proxy and CA variables in {}.", egress::ENVIRONMENT_FILE);
        }
        self.progress.begin("Waiting until this machine is ready");
        let (client, _) = kubeconfig::administrator(&[paths::KUBECONFIG.into()])?;
        let node = self.roles.has_node().then_some(settings.name.as_str());
        let began = Instant::now();
        let facts = loop {
            let status = client.json(Call::get("/barque/v1/status").deadline(REQUEST_DEADLINE)).await;
            let problem = match status.map(|status| Facts::deserialize(&status).unwrap_or_default()) {
                Ok(facts) if summary::is_ready(&facts, node) => {
                    if !summary::awaits_promotion(&facts) || began.elapsed() >= PROMOTION_DEADLINE {
                        break facts;
                    }
                    String::new()
                }
                Ok(_) => {
                    "runs, but the cluster does not report it as ready; `barque doctor` looks for the cause".into()
                }
                Err(error) => format!("does not serve the kubeconfig's address: {error}"),
            };
            if began.elapsed() >= DEADLINE {
                return Err(failure(if node.is_some() { systemd::NODE } else { systemd::MASTER }, &problem).await);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        self.progress.done();
        println!("\n{}", summary::state(&facts, &settings.name, settings.address, self.roles));
        Ok(facts)
    }

    /// Marks the running step as failed if the command has failed.
    pub fn conclude(mut self, outcome: Result<(), Error>) -> Result<(), Error> {
        self.finish_step(outcome.is_ok());
        outcome
    }
}

/// Stops a unit whose data are gone, or that keeps restarting without them.
pub async fn stop(unit: &str) -> Result<(), Error> {
    systemd::systemctl(&["stop", unit]).await
}

/// Starts a unit unless it runs, and enables it once it has started. A new unit that fails is stopped, not left restarting.
async fn start(unit: &str) -> Result<(), Error> {
    let before = systemd::state(unit).await?;
    if !before.is_active() {
        if before.active_state != "inactive" || before.restarts > 0 {
            stop(unit).await?;
            // Resets the restart counter. It fails for a unit that systemd has unloaded, which has none.
            let _ = systemd::systemctl(&["reset-failed", unit]).await;
        }
        // The units have no start timeout, so a blocking start could hang.
        systemd::systemctl(&["start", "--no-block", unit]).await?;
        if let Some(problem) = await_start(unit).await? {
            if !before.enabled {
                stop(unit).await?;
            }
            return Err(failure(unit, &problem).await);
        }
    }
    if before.enabled { Ok(()) } else { systemd::systemctl(&["enable", unit]).await }
}

/// Waits until a unit is active, and returns the problem if it does not get there.
async fn await_start(unit: &str) -> Result<Option<String>, Error> {
    let began = Instant::now();
    loop {
        let state = systemd::state(unit).await?;
        if state.is_active() {
            return Ok(None);
        } else if state.restarts > 0 || state.active_state == "failed" {
            return Ok(Some("failed to start".into()));
        } else if began.elapsed() >= DEADLINE {
            return Ok(Some(format!("did not start within {} s", DEADLINE.as_secs())));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// An error with the last log lines of a unit.
async fn failure(unit: &str, problem: &str) -> Error {
    let log = systemd::journal(unit, LOG_LINES).await.unwrap_or_else(|error| error.to_string());
    let log: Vec<&str> = log.lines().collect();
    Error::Machine(format!(
        "{unit} {problem}. Its last log lines (`journalctl -u {unit}`):\n    {}\nFix the cause and run this command again; \
         it continues where it stopped",
        log.join("\n    ")
    ))
}
