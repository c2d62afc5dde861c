//! Loads a node's NetworkPolicies into its router, and keeps them there.

use network_model::findings::Dropped;
use objects::CompactSort;

use super::elements::{Connection, ELEMENTS_MAX};
use super::names::Names;
use super::programs::{nft, order, run};
use super::tables::{in_use, removal};
use super::{Error, Router, conntrack, missing};
use crate::policy::{self, Enforcement, LocalNode, Planner, Table};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{MutexGuard, PoisonError};

/// The family of the tables.
pub(super) const INET: &str = "inet";
/// The table in the router.
pub(super) const TABLE: &str = "barque-policy";
/// Its copy, which enforces while the table is replaced.
const STANDBY: &str = "barque-policy-standby";
/// The most characters of a message of `nft` in an error: it quotes the failed command, however long.
const MESSAGE_MAX: usize = 400;

/// The policies of one router.
pub(super) struct Policies {
    namespace: PathBuf,
    names: Names,
    node: LocalNode,
    /// What was last asked for. Until then, the tables of an earlier agent are left alone.
    wanted: Option<Enforcement>,
    /// Whether the kernel has that.
    is_current: bool,
    /// What an earlier agent enforced, until something is wanted.
    inherited: Option<Enforcement>,
    /// Whether the last [`Router::enforce`] has failed. Its caller tries again, so checks do not.
    is_refused: bool,
    /// Whether somebody may have removed or flushed the tables.
    is_unverified: bool,
    planner: Planner,
    loaded: Loaded,
    /// The content of the machine's table, if it is known to be there.
    on_machine: Option<Table>,
    /// Whether the log says already that the machine's table cannot be loaded.
    warned: bool,
    /// For changes of elements; `None` before the first and after an error.
    connection: Option<Connection>,
    /// Addresses that have stopped being peers since the last check.
    departed: BTreeSet<IpAddr>,
}

/// What the rest of the router asks of [`Policies`], without waiting for their lock.
#[derive(Default)]
pub(super) struct Pending {
    /// The node's addresses, if they have been read again.
    pub node: Option<LocalNode>,
    /// Whether a check is due.
    check: bool,
    /// Whether it has to look for the tables.
    verify: bool,
}

/// What the router has.
enum Loaded {
    /// At the start, and after a change that failed or was cancelled.
    Unknown,
    Nothing,
    Table(Table),
}

impl Router {
    /// Why this machine cannot enforce NetworkPolicies, with the remedy; `None` if it can. Starts a program and waits for it.
    pub fn policies_missing() -> Option<String> {
        let error = missing::try_rules(policy::sample().create(TABLE)).err()?;
        Some(refused(&error.to_string()).to_string())
    }

    /// Makes the router enforce these policies, in one transaction. They stay in effect when this process ends.
    ///
    /// Call it before [`Router::attach`] for a new pod, and never with an incomplete state: the first call replaces the
    /// rules of an earlier agent.
    ///
    /// # Errors
    /// When the kernel refuses. The previous rules stay; the next call tries again.
    pub async fn enforce(&self, enforcement: &Enforcement) -> Result<(), Error> {
        let mut policies = self.0.policies.lock().await;
        let is_check_due = policies.accept(&mut self.pending());
        policies.want(enforcement);
        let outcome = policies.load().await;
        policies.is_refused = outcome.is_err();
        // Under constant changes, every check might find the lock taken.
        if is_check_due {
            match policies.repair().await {
                Ok(false) => {}
                Ok(true) => tracing::warn!("restored NetworkPolicy rules that were removed externally"),
                Err(error) => tracing::warn!(%error, "failed to check NetworkPolicy rules, retrying"),
            }
        }
        outcome
    }

    /// Notes what an earlier agent enforced, so that the first [`Router::enforce`] revokes the peers that have left since.
    pub async fn inherit(&self, enforcement: Enforcement) {
        self.0.policies.lock().await.inherited = Some(enforcement);
    }

    /// The policies' part of [`Router::repair`]. While they are being loaded, it is left to the next check or load.
    pub(super) async fn repair_policies(&self, verify: bool) -> Result<bool, Error> {
        self.pending().verify |= verify;
        let Ok(mut policies) = self.0.policies.try_lock() else {
            self.pending().check = true;
            return Ok(false);
        };
        policies.accept(&mut self.pending());
        policies.repair().await
    }

    pub(super) fn pending(&self) -> MutexGuard<'_, Pending> {
        self.0.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What policies have dropped in the last five minutes, newest first.
    ///
    /// # Errors
    /// When `nft` fails.
    pub async fn recent_drops(&self) -> Result<Vec<Dropped>, Error> {
        let mut drops = Vec::new();
        for (direction, set) in policy::drop_sets() {
            let arguments = ["--json", "--numeric-protocol", "list", "set", INET, TABLE, set.as_str()];
            let listing = match order("nft", &arguments, Some(self.namespace()), "").await {
                Err(error) if is_absent(&error) => break,
                other => other?,
            };
            drops.extend(policy::parse_drops(direction, &listing).map_err(Error::Drops)?);
        }
        drops.compact_sort_by_key(|dropped| dropped.age_seconds);
        Ok(drops)
    }
}

impl Policies {
    pub fn new(names: &Names, node: LocalNode) -> Self {
        Self {
            namespace: names.path(),
            names: names.clone(),
            node,
            wanted: None,
            is_current: false,
            inherited: None,
            is_refused: false,
            is_unverified: false,
            planner: Planner::default(),
            loaded: Loaded::Unknown,
            on_machine: None,
            warned: false,
            connection: None,
            departed: BTreeSet::new(),
        }
    }

    /// Takes over what is pending, and says whether a check is due.
    fn accept(&mut self, pending: &mut Pending) -> bool {
        let Pending { node, check, verify } = std::mem::take(pending);
        if let Some(node) = node {
            self.is_current &= self.node == node;
            self.node = node;
        }
        self.is_unverified |= verify;
        check
    }

    /// Whether any pod is isolated.
    pub fn is_active(&self) -> bool {
        self.wanted.as_ref().is_some_and(|wanted| !wanted.is_empty())
    }

    /// Follows the node's addresses, ends revoked connections, and restores tables that were removed or flushed. Says
    /// whether there were any.
    async fn repair(&mut self) -> Result<bool, Error> {
        if self.is_refused {
            return Ok(false);
        }
        let mut repaired = false;
        if self.is_unverified && matches!(self.loaded, Loaded::Table(_)) {
            if !in_use(Some(&self.namespace), INET, TABLE, &policy::DROP_CHAINS).await? {
                (self.loaded, self.is_current, repaired) = (Loaded::Unknown, false, true);
            }
            let table = self.names.policy_table();
            if self.on_machine.is_some() && !in_use(None, INET, &table, &[policy::FORWARDED_CHAIN]).await? {
                (self.on_machine, repaired) = (None, true);
            }
            self.is_current &= !repaired && self.on_machine.is_some();
        }
        self.is_unverified = false;
        self.load().await?;
        self.revoke().await?;
        Ok(repaired)
    }

    fn want(&mut self, enforcement: &Enforcement) {
        if let Some(old) = self.wanted.replace(enforcement.clone()).or(self.inherited.take())
            && old != *enforcement
        {
            self.departed.extend(policy::departed(&old, enforcement));
            self.is_current = false;
        }
    }

    /// Brings the kernel to what is wanted.
    async fn load(&mut self) -> Result<(), Error> {
        let Some(wanted) = self.wanted.as_ref().filter(|_| !self.is_current) else { return Ok(()) };
        let planned = self.planner.plan(wanted, &self.node);
        if planned.is_some() {
            self.load_on_machine().await;
        }
        let outcome = match (std::mem::replace(&mut self.loaded, Loaded::Unknown), &planned) {
            (Loaded::Nothing, None) => Ok(()),
            (_, None) => self.unload().await,
            (Loaded::Table(old), Some(new)) => match self.change(&old, new).await {
                Err(error) => {
                    let error = shortened(&error.to_string());
                    tracing::warn!(error, "failed to update NetworkPolicy rules, replacing their table");
                    self.replace(new).await
                }
                done => done,
            },
            (_, Some(new)) => self.replace(new).await,
        };
        outcome.map_err(|error| match error {
            Error::Program { said, .. } => refused(&said),
            other => other,
        })?;
        self.loaded = planned.map_or(Loaded::Nothing, Loaded::Table);
        self.is_current = true;
        Ok(())
    }

    async fn change(&mut self, old: &Table, new: &Table) -> Result<(), Error> {
        let change = old.change(new);
        match change.only_elements(ELEMENTS_MAX) {
            Some([]) => {}
            Some(groups) => {
                let connection = match self.connection.take() {
                    Some(connection) => connection,
                    None => Connection::open(Some(&self.namespace), INET).await?,
                };
                connection.change(TABLE, groups).await?;
                self.connection = Some(connection);
            }
            None => nft(Some(&self.namespace), &change.text(TABLE)).await?,
        }
        Ok(())
    }

    /// Replaces whatever table there is.
    ///
    /// Even in one transaction, a packet can pass the new table's hooks just before the commit and the old table's just
    /// after it, and so meet no rule. A copy covers that moment.
    async fn replace(&self, table: &Table) -> Result<(), Error> {
        let router = Some(self.namespace.as_path());
        // The copy that an interrupted replacement has left serves as well.
        let mut has_standby = exists(router, STANDBY).await?;
        if !has_standby && exists(router, TABLE).await? {
            nft(router, &table.create(STANDBY)).await?;
            has_standby = true;
        }
        nft(router, &(removal(INET, TABLE) + &table.create(TABLE))).await?;
        if has_standby { delete(router, STANDBY).await } else { Ok(()) }
    }

    async fn unload(&mut self) -> Result<(), Error> {
        (self.on_machine, self.connection) = (None, None);
        for table in [TABLE, STANDBY] {
            delete(Some(&self.namespace), table).await?;
        }
        delete(None, &self.names.policy_table()).await
    }

    /// Policies hold without the machine's table, which not every kernel allows: a failure is only logged.
    async fn load_on_machine(&mut self) {
        let (table, name) = (policy::machine_table(&self.node, &self.names.uplink), self.names.policy_table());
        if self.on_machine.as_ref() == Some(&table) {
            return;
        }
        self.on_machine = None;
        match nft(None, &(removal(INET, &name) + &table.create(&name))).await {
            Ok(()) => self.on_machine = Some(table),
            Err(error) if !std::mem::replace(&mut self.warned, true) => tracing::warn!(
                %error,
                "failed to load the machine's NetworkPolicy rules; traffic that it masquerades counts as the node's own"
            ),
            Err(_) => {}
        }
    }

    /// Deletes the conntrack entries that only former peers were allowed to have. Not at each change: it reads all entries.
    async fn revoke(&mut self) -> Result<(), Error> {
        if let Some(wanted) = self.wanted.as_ref().filter(|wanted| !wanted.is_empty()) {
            for is_ipv6 in [false, true] {
                let departed = BTreeSet::from_iter(self.departed.iter().copied().filter(|it| it.is_ipv6() == is_ipv6));
                if departed.is_empty() {
                    continue;
                }
                let (wanted, node) = (wanted.clone(), self.node.clone());
                let is_revoked = move |protocol, source, to: SocketAddr| {
                    policy::is_revoked(&wanted, &node, &departed, source, (to.ip(), protocol, to.port()))
                };
                conntrack::forget_between(&self.namespace, is_ipv6, is_revoked).await?;
            }
        }
        self.departed.clear();
        Ok(())
    }
}

/// Whether a table exists, by a dry run: `nft list tables` reads every set's elements first.
async fn exists(namespace: Option<&Path>, table: &str) -> Result<bool, Error> {
    let probe = format!("delete table {INET} {table}\n");
    Ok(run("nft", &["-c", "-f", "-"], namespace, &probe).await?.status.success())
}

/// Deletes a table if it exists.
pub(super) async fn delete(namespace: Option<&Path>, table: &str) -> Result<(), Error> {
    match nft(namespace, &format!("delete table {INET} {table}\n")).await {
        Err(error) if is_absent(&error) => Ok(()),
        other => other,
    }
}

/// Whether `nft` has failed because there is no such table, or the kernel has none of its family.
fn is_absent(error: &Error) -> bool {
    matches!(error, Error::Program { said, .. } if said.contains("No such file") || said.contains("not supported"))
}

/// The error for rules that `nft` has not loaded.
fn refused(said: &str) -> Error {
    let reason = shortened(said);
    // The kernel reports an unknown expression as a missing file.
    let is_missing = reason.contains("No such file") || reason.contains("not supported");
    if is_missing { Error::PoliciesUnsupported(reason) } else { Error::Policies(reason) }
}

fn shortened(message: &str) -> String {
    message.chars().take(MESSAGE_MAX).map(|letter| if letter == '\n' { ' ' } else { letter }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_kernel_feature_is_reported_with_its_remedy() {
        let said = format!("Error: Could not process rule: Operation not supported\nadd rule {}", "x".repeat(100_000));
        let message = refused(&said).to_string();
        assert!(message.contains("CONFIG_NF_TABLES_INET") && message.len() < 1000, "{message}");
        assert!(!refused("Error: Cannot allocate memory").to_string().contains("CONFIG_NF_TABLES_INET"));
    }
}
