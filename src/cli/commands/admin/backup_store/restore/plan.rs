//! The plan of `barque restore`: what it will create and fill, and the text that the user confirms before it does.
//!
//! A `Record` lists the backups of one claim (PersistentVolumeClaim), which is the record's `subject`.

use std::io::IsTerminal;

use backup_model::api::{ClaimName, RestoreRequest};
use backup_model::restore::Restore;
use backup_model::{Backup, Consistency, Record, text};
use explain::undelete::Restoration;
use k8s_openapi::api::core::v1::PersistentVolume;

use crate::admin::backup_store::args::RestoreArgs;
use crate::admin::backup_store::errors::refused;
use crate::{Error, progress};

#[derive(Default)]
pub struct Plan {
    /// The description for the user, one paragraph each.
    pub lines: Vec<String>,
    /// The objects to create first. New claims are marked, so that no pod starts with them until they are restored.
    pub objects: Restoration,
    /// The claims to fill with the data of a backup.
    pub restores: Vec<RestoreRequest>,
    /// If the plan restores a single claim that is in use: the volume that its pods lose.
    pub replaced_volume: Option<PersistentVolume>,
    /// The reasons why some claims cannot be restored. The command does the rest, and then fails with these.
    pub failures: Vec<String>,
}

impl Plan {
    /// Adds the restore of `backup`, which is in `record`, to the claim `target`. `size` is the claim's new size in bytes.
    pub fn add(&mut self, target: ClaimName, record: &Record, backup: &Backup, size: Option<i64>) {
        let mut line =
            format!("Claim {}/{} gets {}.", target.namespace, target.name, text::backup(backup, base::clock::now()));
        if let Some(size) = size {
            line += &format!(" Its size becomes {}.", text::size(size.unsigned_abs()));
        }
        // A live backup was read while pods could write.
        if backup.consistency == Consistency::Live {
            line += " A database may not start from live files.";
        }
        // When damage is found in a claim's repository, later backups go to a new one, with the next generation number.
        if backup.generation < record.generation {
            line += " Its repository was found damaged.";
        }
        self.lines.push(line);
        self.restores.push(RestoreRequest {
            target,
            source: record.subject.clone(),
            snapshot: backup.snapshot.clone(),
            size,
            resumes: false,
            skips_damaged: false,
            volume_to_delete: None,
        });
    }

    /// Adds a restore that is in progress already, so that the command waits for it instead of beginning another.
    pub fn resume(&mut self, target: ClaimName, restore: Restore) {
        // `add` needs a record only to name the source claim, so an empty one will do.
        let source = Record::new(restore.source, "");
        self.add(target, &source, &restore.backup, restore.size);
        if let Some(request) = self.restores.last_mut() {
            request.resumes = true;
        }
    }

    /// Returns whether a claim's volume is deleted to make space for its replacement.
    pub fn deletes_volume(&self) -> bool {
        self.restores.iter().any(|request| request.volume_to_delete.is_some())
    }

    pub fn changes_nothing(&self) -> bool {
        self.objects.steps.is_empty() && self.restores.is_empty()
    }
}

/// The name of a namespace in the backup, and the name under which it is restored.
#[derive(Clone, Copy)]
pub struct NamespaceNames<'a> {
    pub source: &'a str,
    pub target: &'a str,
}

impl NamespaceNames<'_> {
    /// Returns whether `--as` restores the namespace under another name.
    pub fn is_copy(&self) -> bool {
        self.source != self.target
    }
}

/// Asks whether to carry out the plan that was just printed. With `--yes`, or without a terminal, there is no question.
pub fn confirm(args: &RestoreArgs) -> Result<(), Error> {
    if !args.yes && std::io::stdin().is_terminal() && !progress::confirm("Continue?") {
        return Err(refused("nothing was changed"));
    }
    Ok(())
}
