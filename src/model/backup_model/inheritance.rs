//! How a claim that comes back keeps its backups.
//!
//! A claim has a new uid after `barque undelete`, and after a restore that creates it again. The record of the deleted
//! claim then lists the new uid as an heir. It keeps its name and its repositories, so nothing moves in the store.

use std::sync::Arc;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use placement::claims;

use crate::{Record, Subject, Summary, template};

/// The most heirs that a record lists. Earlier ones are needed only with old backups of the state.
const HEIRS_MAX: usize = 32;

/// The subject whose record has the backups of a claim.
///
/// `own` has the claim's present uid, `volume` is the volume that it is bound to, and `named` are the records of all
/// claims that have had its name. A claim without backups that has the volume of a deleted one is that claim again,
/// if that volume was provisioned for a claim. A static volume may have been wiped and created again under its name,
/// so its claim also needs `former_uid`, the value of [`template::FORMER_UID`].
pub fn subject_of(own: Subject, volume: Option<&str>, former_uid: Option<&str>, named: &[Arc<Summary>]) -> Subject {
    if let Some(inherited) = named.iter().find(|one| one.heirs.contains(&own.uid)) {
        return inherited.subject.clone();
    }
    let has_own_history = named.iter().any(|one| one.subject == own && (one.backups > 0 || one.restore.is_some()));
    if has_own_history || volume.is_none() {
        return own;
    }
    // Only the last claim of a record counts, so a manifest that was exported with the annotation inherits nothing.
    let is_same_claim = |one: &Summary| {
        let last_uid = one.heirs.last().unwrap_or(&one.subject.uid);
        volume.is_some_and(is_named_after_uid) || former_uid == Some(last_uid.as_str())
    };
    let with_volume =
        named.iter().filter(|one| one.backups > 0 && one.volume.as_deref() == volume && is_same_claim(one));
    let newest = with_volume.max_by_key(|one| one.last_backup.as_ref().map(|backup| backup.time));
    newest.map_or(own, |one| one.subject.clone())
}

/// Whether a volume's name is `pvc-` and a uid, which a suffix may follow.
pub fn is_named_after_uid(volume: &str) -> bool {
    let Some(uid) = volume.strip_prefix("pvc-").and_then(|rest| rest.get(..36)) else { return false };
    uid.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && uid.chars().all(|letter| letter == '-' || letter.is_ascii_hexdigit())
}

impl Record {
    /// Among the records of a claim's name, the one that has the backups of the claim with this uid.
    pub fn of_claim<'a>(named: &'a [Self], uid: &str) -> Option<&'a Self> {
        let inherited = named.iter().find(|record| record.heirs.iter().any(|heir| heir == uid));
        inherited.or_else(|| named.iter().find(|record| record.subject.uid == uid))
    }

    /// Whether these are the backups of the claim with this uid.
    pub fn is_of(&self, uid: &str) -> bool {
        self.subject.uid == uid || self.heirs.iter().any(|heir| heir == uid)
    }

    /// Keeps what is needed of the claim after its deletion. `may_inherit` says whether all masters know of heirs.
    pub fn note_claim(&mut self, claim: &PersistentVolumeClaim, may_inherit: bool) {
        self.template = template::of(claim);
        if !may_inherit {
            return;
        }
        if let Some(uid) = &claim.metadata.uid {
            self.pass_to(uid);
        }
        if self.restore.is_some() {
            return;
        }
        self.has_tentative_heir = false;
        if let Some(volume) = claims::bound_or_lost_volume(claim) {
            self.volume = Some(volume.to_owned());
        }
    }

    /// Makes these the backups of the claim with this uid, unless they are already.
    pub fn pass_to(&mut self, uid: &str) {
        if self.is_of(uid) {
            return;
        }
        if self.heirs.len() >= HEIRS_MAX {
            self.heirs.remove(0);
        }
        self.heirs.push(uid.to_owned());
        // They concern the deleted claim.
        self.run = None;
        self.restore = None;
        self.restored = None;
    }

    /// When a restore is cancelled: a claim that has these backups only through that restore loses them again.
    pub fn withdraw_tentative_heir(&mut self) {
        if std::mem::take(&mut self.has_tentative_heir) {
            self.heirs.pop();
        }
    }
}
