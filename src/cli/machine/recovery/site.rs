//! The request and the messages of a *site* restore, which restores a whole cluster from its backup store on new machines.
//! `barque init --restore` and `barque master restore --recovery-file` both use them.
//!
//! In a *rehearsal*, the original cluster still runs. The restored one only reads the store, and does not announce the
//! *floating addresses*: the IP addresses of the API and of Services, which move between machines.
//!
//! The *recovery file* has the store's address, credentials and encryption key. A `Site` is the downloaded backup, with
//! its header (`head`) and the `Plan` of what the restore changes in it.

use std::path::Path;

use backup_model::text;
use backups::site::{ClaimFate, Images, Machines, Plan, Request, Site};
use commands::admin::backup_store::{images, recovery_file};
use commands::args::SiteArgs;
use commands::docs;
use explain::text::{counted, names, printable};
use jiff::Timestamp;
use objects::records::api_names::ApiName;

use crate::Error;

/// Reads the recovery file, and combines it with the flags.
pub fn request(file: &Path, args: &SiteArgs) -> Result<Request, Error> {
    let recovery = recovery_file::read(file)?;
    let SiteArgs { at, rehearsal, state_only, all_claims } = *args;
    Ok(Request { recovery, at, rehearsal, state_only, all_claims })
}

/// Returns what the administrator has to do once the cluster's state is restored.
pub fn next_steps(request: &Request) -> &'static str {
    if request.state_only {
        return "Add this master's address to `masters` in node.yaml on the surviving nodes, and restart their agents.\n\
            For each lost node, run `barque restore node/NAME`.";
    }
    if request.rehearsal {
        return "Claims are restored once the other machines have joined, or after five minutes: see `barque backup list`.\n\
            The pods have the original's Secrets, and can use the same outside services. To end the rehearsal, run\n\
            `barque leave --force --delete-data` on each of its machines.";
    }
    "Claims are restored once the other machines have joined, or after five minutes: see `barque backup list`.\n\
     When you have checked the data, resume the CronJobs with `barque restore --resume-cronjobs`."
}

/// Returns the commands that give the new machines the settings of the lost ones; empty if those had none.
pub fn machine_commands(machines: &Machines, request: &Request) -> String {
    let mut advice = String::new();
    // A rehearsal leaves the address to the original.
    if !request.rehearsal
        && let Some(address) = machines.api_address
    {
        advice +=
            &format!("\nSet the API address again, if it suits this network:\n    barque api-address set {address}\n");
    }
    if !machines.nodes.is_empty() {
        advice += "\nLabel and taint the nodes again when they have joined. Change the names if the new ones differ:\n";
    }
    for (name, node) in &machines.nodes {
        for (verb, arguments) in [("label", &node.labels), ("taint", &node.taints)] {
            if !arguments.is_empty() {
                advice += &format!("    kubectl {verb} node {name} --overwrite {}\n", arguments.join(" "));
            }
        }
    }
    advice
}

/// Returns advice about the host names under which the lost cluster served its API; empty if it had none. The new
/// master already serves the hosts in `served`.
///
/// There are two kinds of names. `plan.api_names` come from `barque api-name add`, and are restored with the state.
/// `plan.configured_names` come from the lost masters' configuration files.
pub fn name_commands(plan: &Plan, served: &[String]) -> String {
    let mut advice = String::new();
    if !plan.api_names.is_empty() {
        let kept: Vec<String> = plan.api_names.iter().map(ApiName::to_string).collect();
        advice += &format!(
            "\nThe API keeps its names: {}. Make them lead to the new masters, or change them with `barque api-name`.\n",
            kept.join(", ")
        );
    }

    // Names in the lost masters' configuration files are not in the cluster's state, and have to be added again.
    let mut addable = Vec::new();
    let mut only_configurable = Vec::new();
    for host in plan.configured_names.iter().filter(|host| !served.contains(host)) {
        match host.parse::<ApiName>() {
            // This host is among the restored names already.
            Ok(name) if plan.api_names.iter().any(|kept| kept.host() == name.host()) => {}
            Ok(name) => addable.push(name.host().to_owned()),
            // `barque api-name` does not accept this name. It may be a wildcard.
            Err(_) => only_configurable.push(printable(host)),
        }
    }
    if !addable.is_empty() {
        advice += &format!(
            "\nAdd the `names` of the lost masters' configuration files again, with :PORT unless clients use 6443:\n    \
             barque api-name add {}\n",
            addable.join(" ")
        );
    }
    if !only_configurable.is_empty() {
        let names = only_configurable.join(", ");
        advice += &format!("\nAdd to `names` in master.yaml on each master, and restart it: {names}\n");
    }
    advice
}

/// Returns the warning that every restore of the cluster's state prints. `made` is the time of the backup.
pub fn lost_revocations(made: &str) -> String {
    let made = match made.parse::<Timestamp>() {
        Ok(time) => format!("{time:.0}"),
        Err(_) => printable(made),
    };
    let page = docs::cite("docs/security/keys.md#compromised-keys");
    format!(
        "Warning: credentials that were revoked after the backup work again, and role bindings and tokens that were \
         deleted since then are back. The backup is of {made}. Once the cluster runs, check `barque access`, and repeat \
         every later `barque revoke` and `barque user remove`. If you cannot tell what was revoked, see {page}."
    )
}

/// Returns indented lines that say what the restore will do.
pub fn describe(site: &Site, request: &Request) -> String {
    let Site { head, plan, .. } = site;
    let now = base::clock::now();
    let made = match head.made.parse::<Timestamp>() {
        Ok(time) => format!("{time:.0} ({})", text::ago(time, now)),
        Err(_) => head.made.clone(),
    };
    let store = if request.rehearsal {
        "The store is only read, and no floating address is announced."
    } else {
        "This cluster takes the store over; if the former one still runs, it withdraws its floating addresses."
    };
    let mut lines = vec![
        format!("The state has {} as of {made}. {store}", counted(head.objects, "object")),
        format!(
            "The restore removes {} and suspends {}.",
            counted(plan.nodes, "lost Node"),
            counted(plan.cron_jobs, "CronJob")
        ),
        lost_revocations(&head.made),
    ];
    if plan.lacks_rebalancing {
        let advice =
            "To spread the pods once all machines have joined, run `barque upgrade finish` and `barque rebalance`.";
        lines.push(advice.to_owned());
    }
    if !plan.jobs.is_empty() {
        lines.push(format!("Unfinished Jobs are suspended: {}.", names(&plan.jobs)));
    }
    for (name, fate) in &plan.claims {
        lines.push(describe_claim(name, fate, request, now));
    }
    lines.extend(plan.images.iter().flat_map(describe_images));
    lines.iter().map(|line| format!("    {line}\n")).collect()
}

/// Returns the lines about the images that come back, and about those that do not.
fn describe_images(images: &Images) -> Vec<String> {
    let summary = match images.restored.len() {
        0 => "The backups have no imported image, so all images have to come from registries.".to_owned(),
        count => format!(
            "Nodes get {} from the store. Other images have to come from registries.",
            counted(count, "imported image")
        ),
    };
    std::iter::once(summary).chain(images.missing.iter().map(images::describe_missing)).collect()
}

/// Returns the lines about the images that have to be imported again; empty if there are none.
pub fn image_commands(plan: &Plan) -> String {
    let missing = plan.images.iter().flat_map(|images| &images.missing);
    missing.map(|image| format!("\n{}\n", images::describe_missing(image))).collect()
}

/// Returns the line about one claim, whose `name` is `NAMESPACE/NAME`.
fn describe_claim(name: &str, fate: &ClaimFate, request: &Request, now: Timestamp) -> String {
    match fate {
        ClaimFate::Restored(backup) => format!("Claim {name} gets {}.", text::backup(backup, now)),
        ClaimFate::Kept => {
            let (namespace, claim) = name.split_once('/').unwrap_or_default();
            // The command names a time, because a later backup could be of an empty volume.
            let at = request.at.unwrap_or(now).min(now);
            let command = format!("barque restore pvc/{claim} -n {namespace} --at {at:.0}");
            format!("Claim {name} keeps its NFS or CSI volume. If that is lost too, run `{command}`.")
        }
        ClaimFate::Lost => format!("Claim {name} has NO BACKUP. Its pods wait until you recreate the claim."),
    }
}

#[cfg(test)]
mod tests {
    use backup_model::{BackupKey, Destination, Location, Recovery};

    use super::*;

    #[test]
    fn warning_about_lost_revocations_has_the_time_of_the_backup() {
        assert!(lost_revocations("2027-01-02T03:04:05.678Z").contains("The backup is of 2027-01-02T03:04:05Z. "));
    }

    #[test]
    fn only_configured_names_that_the_new_master_lacks_are_added_again() {
        assert_eq!(name_commands(&Plan::default(), &[]), "");
        let plan = Plan {
            api_names: vec!["kept.example:443".parse().unwrap()],
            configured_names: ["kept.example", "own.example", "Lost.example", "fd00::1", "*.example"]
                .map(str::to_owned)
                .into(),
            ..Plan::default()
        };
        let text = name_commands(&plan, &["own.example".to_owned()]);
        for words in
            ["names: kept.example:443.", "barque api-name add lost.example fd00::1\n", "restart it: *.example\n"]
        {
            assert!(text.contains(words), "{text}");
        }
    }

    #[test]
    fn api_address_is_set_again_unless_the_restore_is_a_rehearsal() {
        let store = Destination { location: Location::Directory { path: "/s".into() }, credentials: None, ca: None };
        let recovery = Recovery { format: 1, cluster: "c".into(), store, key: BackupKey::new([0; 32]) };
        let mut request = Request { recovery, at: None, rehearsal: false, state_only: false, all_claims: false };
        let machines = Machines { api_address: Some([192, 0, 2, 100].into()), ..Machines::default() };
        assert!(machine_commands(&machines, &request).contains("barque api-address set 192.0.2.100\n"));
        request.rehearsal = true;
        assert_eq!(machine_commands(&machines, &request), "");
    }
}
