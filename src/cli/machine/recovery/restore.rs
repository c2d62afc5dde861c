//! `barque master restore`: after all masters are lost, creates the data of one new master from a backup of the cluster's
//! state.
//!
//! The backup is either a backup file with the cluster's keys, or is downloaded from the backup store that a recovery file
//! names. The latter restores the whole *site*: the cluster afterwards also restores the data of its claims.

use std::path::Path;

use backups::site::Site;
use commands::args::{MasterRestoreArgs, Output};
use commands::progress::Progress;
use master::config::MasterFile;
use master::consensus_backup::Head;
use serde_json::json;

use crate::Error;
use crate::recovery::site;

/// Restores the cluster's state. With `--dry-run`, only checks that this is possible.
pub async fn run(args: MasterRestoreArgs) -> Result<(), Error> {
    let mut config: MasterFile = configuration::read(&args.config)?;
    // The restored master joins no cluster, so its join token need not be valid.
    config.join = None;
    let options = config.options()?;
    match (&args.backup, &args.keys) {
        (Some(backup), Some(keys)) => from_file(&options, backup, keys, &args).await,
        _ => from_store(&options, &args).await,
    }
}

async fn from_file(
    options: &master::Options,
    backup: &Path,
    keys: &Path,
    args: &MasterRestoreArgs,
) -> Result<(), Error> {
    if args.site.at.is_some() || args.site.rehearsal || args.site.state_only || args.site.all_claims {
        return Err(Error::Usage("--at, --rehearsal, --state-only and --all-claims need --recovery-file".into()));
    }
    let mut progress = Progress::new();
    let head = master::restore(options, backup, keys, args.dry_run, &mut |phase| progress.begin(phase)).await?;
    progress.done();

    eprintln!("{}", site::lost_revocations(&head.made));
    match args.output {
        Output::Json => println!("{}", json!({"master": options.name, "dryRun": args.dry_run, "backup": head})),
        Output::Text if args.dry_run => print!("{}", dry_run_text(&options.name, &head)),
        Output::Text => print!("{}", restored_text(&options.name, &head)),
    }
    Ok(())
}

async fn from_store(options: &master::Options, args: &MasterRestoreArgs) -> Result<(), Error> {
    // The argument parser requires `--recovery-file` unless a backup file and its keys are given.
    let request = site::request(&args.recovery_file.clone().unwrap_or_default(), &args.site)?;
    let mut progress = Progress::new();
    progress.begin("downloading the cluster's state");
    let site = Site::download(&request, &options.dir).await?;
    progress.done();
    eprint!("{}", site::describe(&site, &request));

    // The output is prepared first, because the installation consumes the download.
    let summary = json!({"master": options.name, "dryRun": args.dry_run, "backup": site.head, "plan": site.plan});
    let commands =
        site::machine_commands(&site.plan.machines, &request) + &site::name_commands(&site.plan, &options.names);
    master::restore_site(options, site, args.dry_run, &mut |phase| progress.begin(phase)).await?;
    progress.done();

    match args.output {
        Output::Json => println!("{summary}"),
        Output::Text if args.dry_run => print!("Nothing was changed.\n{commands}"),
        Output::Text => {
            print!(
                "Start master {}, and join the other masters and the nodes.\n{}\n{commands}",
                options.name,
                site::next_steps(&request)
            )
        }
    }
    Ok(())
}

fn dry_run_text(master: &str, head: &Head) -> String {
    let Head { objects, made, .. } = head;
    format!(
        "The cluster would continue with only master {master} and {objects} objects as of {made}. Nothing was changed.\n"
    )
}

fn restored_text(master: &str, head: &Head) -> String {
    let Head { objects, made, .. } = head;
    format!(
        "The cluster continues with only master {master} and {objects} objects as of {made}.\n\
         Start it: systemctl enable --now barque-master. Agents that know its address reconnect automatically; pods \
         created after the backup keep running until you stop them (see barque status).\n\
         Then join two more masters. The file has no images: imported ones are only on nodes, and in a backup store.\n"
    )
}
