//! What `barque init --restore` and `barque master restore --recovery-file` share.

use std::path::Path;

use backup_model::{Recovery, text};
use explain::text::counted;
use master::site::{ClaimFate, Request, Site};

use super::args::SiteArgs;
use super::recovery_file;
use crate::Error;

/// What follows the restore of the state.
pub fn next_steps(request: &Request) -> &'static str {
    if request.state_only {
        return "Add this master's address to `masters` in node.yaml on the surviving nodes, and restart their agents.\n\
            For each lost node, run `barque restore node/NAME`.";
    }
    "Claims are restored once the other machines have joined, or after five minutes: see `barque backup list`.\n\
     When you have checked the data, resume the CronJobs with `barque restore cronjobs`."
}

pub fn request(file: &Path, args: &SiteArgs) -> Result<Request, Error> {
    let recovery = recovery_file::read("recovery file", file, Recovery::parse)?;
    let SiteArgs { at, rehearsal, state_only, all_claims } = *args;
    Ok(Request { recovery, at, rehearsal, state_only, all_claims })
}

/// The warning of every restore of the cluster's state.
pub const LOST_REVOCATIONS: &str = "Warning: credentials that were revoked after the backup work again. Check `barque access`, and repeat `barque revoke`.";

/// What the restore will do.
pub fn describe(Site { head, plan, .. }: &Site, request: &Request) -> String {
    let now = base::clock::now();
    let made =
        head.made.parse().map_or_else(|_| head.made.clone(), |made| format!("{made:.0} ({})", text::ago(made, now)));
    let claims = plan.claims.iter().map(|(name, fate)| match fate {
        ClaimFate::Restored(backup) => format!("Claim {name} gets {}.", text::backup(backup, now)),
        ClaimFate::Kept => {
            // A later backup could be of an empty volume.
            let ((namespace, claim), at) =
                (name.split_once('/').unwrap_or_default(), request.at.unwrap_or(now).min(now));
            let command = format!("barque restore pvc/{claim} -n {namespace} --at {at:.0}");
            format!("Claim {name} keeps its NFS or CSI volume. If that is lost too, run `{command}`.")
        }
        ClaimFate::Lost => format!("Claim {name} has NO BACKUP. Its pods wait until you recreate the claim."),
    });
    let store = if request.rehearsal { "The store is only read." } else { "This cluster takes the store over." };
    let lines = [
        format!("The state has {} as of {made}. {store}", counted(head.objects, "object")),
        format!(
            "The restore removes {} and suspends {}.",
            counted(plan.nodes, "lost Node"),
            counted(plan.cron_jobs, "CronJob")
        ),
        LOST_REVOCATIONS.to_owned(),
    ];
    lines.into_iter().chain(claims).map(|line| format!("    {line}\n")).collect()
}
