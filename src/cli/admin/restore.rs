//! `barque master restore`: goes on from a backup after all masters are lost.

use master::config::MasterFile;
use master::consensus_backup::Head;
use serde_json::json;

use crate::Error;
use crate::args::{MasterRestoreArgs, Output};
use crate::progress::Progress;

/// Restores the cluster, or says whether that is possible.
pub async fn run(args: MasterRestoreArgs) -> Result<(), Error> {
    let mut file: MasterFile = configuration::read(&args.config)?;
    // It joins nobody: its token is not needed.
    file.join = None;
    let options = file.options()?;
    let mut progress = Progress::new();
    let mut begin = |phase: &str| progress.begin(phase);
    let head = master::restore(&options, &args.backup, &args.keys, args.dry_run, &mut begin).await?;
    progress.done();
    match args.output {
        Output::Json => println!("{}", json!({"master": options.name, "dryRun": args.dry_run, "backup": head})),
        Output::Text => print!("{}", text(&options.name, &head, args.dry_run)),
    }
    Ok(())
}

fn text(master: &str, head: &Head, dry_run: bool) -> String {
    let Head { objects, made, .. } = head;
    if dry_run {
        return format!(
            "The cluster would continue with only master {master} and {objects} objects as of {made}. Nothing was changed.\n"
        );
    }
    format!(
        "The cluster continues with only master {master} and {objects} objects as of {made}.\n\
         Start it: systemctl start barque-master. Agents that know its address reconnect automatically; pods created \
         after the backup keep running until you stop them (see barque status).\n\
         Then join two more masters.\n"
    )
}
