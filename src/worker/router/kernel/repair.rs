//! The check of a router every few seconds: what somebody has removed is put back. Where nothing has changed, it starts
//! no program, except `wg` while encryption is on.

use super::changes::Changes;
use super::names::VXLAN;
use super::{Error, Inner, Known, Router, firewall, settings};

impl Router {
    /// Puts back what somebody else has removed, as a firewall does when it reloads its rules; says whether anything
    /// was missing. To be called every few seconds: programs are started only if the kernel tells of changes.
    ///
    /// # Errors
    /// When a program fails. The next call tries again.
    pub async fn repair(&self) -> Result<bool, Error> {
        let known = &mut *self.0.known.lock().await;
        // What changes from now on is seen by the next call.
        let has_changed = self.has_changed(known).await;
        let is_unchanged = std::mem::replace(&mut known.is_right, false) && !has_changed;
        let repaired = if is_unchanged { self.settle_untold(known).await } else { self.settle_all(known).await };
        // Policies are restored even if something else cannot be.
        let policies = self.repair_policies(!is_unchanged).await;
        known.is_right = repaired.is_ok() && known.wireguard_problem.is_none();
        Ok(repaired? | policies?)
    }

    /// Whether anything may have changed since the last call.
    async fn has_changed(&self, known: &mut Known) -> bool {
        let changes = match &mut known.changes {
            Some(changes) => changes,
            None => match (Changes::listen(None).await, Changes::listen(Some(&self.0.path)).await) {
                (Ok(host), Ok(router)) => known.changes.insert([host, router]),
                (Err(error), _) | (_, Err(error)) => {
                    tracing::debug!(%error, "failed to subscribe to network changes; checking the whole router");
                    return true;
                }
            },
        };
        // Both are read.
        changes.iter_mut().fold(false, |any, one| one.any(known.vxlan) | any)
    }

    /// Brings in order what the kernel tells no news of; says whether anything was not.
    async fn settle_untold(&self, known: &mut Known) -> Result<bool, Error> {
        let (Inner { names, path, .. }, ipv6) = (&*self.0, known.ipv6.is_some());
        let changed =
            settings::router(path, ipv6).await? | settings::host(names, ipv6)? | self.check_wireguard(known).await?;
        let in_nftables = match known.in_nftables {
            Some(known) => known,
            None => *known.in_nftables.insert(firewall::is_in_nftables().await),
        };
        Ok(changed | (!in_nftables && self.settle_firewall(known).await))
    }

    /// Brings everything in order; says whether anything was not.
    async fn settle_all(&self, known: &mut Known) -> Result<bool, Error> {
        let (mut changed, host, router) = self.settle(known).await?;
        changed |= self.settle_peers(known, &host, &router).await?;
        for (inside, outside) in [&mut known.tables, &mut known.ipv6_tables] {
            changed |= inside.repair().await?;
            changed |= outside.repair().await?;
        }
        known.vxlan = router.link(VXLAN).map_or(0, |device| device.index);
        Ok(changed)
    }
}
