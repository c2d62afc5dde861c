//! `barque master rebuild`: goes on with one master after the quorum is lost for good.

use commands::args::{MasterRebuildArgs, Output};
use commands::progress::Progress;
use master::config::MasterFile;
use master::{RebuildRequest, Rebuilt};
use serde_json::json;

use crate::Error;

/// Rebuilds the cluster, or says what it would go on with.
pub async fn run(args: MasterRebuildArgs) -> Result<(), Error> {
    let mut file: MasterFile = configuration::read(&args.config)?;
    // It joins nobody, also when its record is lost.
    file.join = None;
    let options = file.options()?;
    let mut progress = Progress::new();
    let request = RebuildRequest { lost: args.lost, accepts_older: args.accept_older_data, dry_run: args.dry_run };
    let rebuilt = master::rebuild(&options, &request, &mut |phase| progress.begin(phase)).await?;
    progress.done();
    match args.output {
        Output::Json => println!("{}", json(&rebuilt, args.dry_run)),
        Output::Text => print!("{}", text(&rebuilt, args.dry_run)),
    }
    Ok(())
}

fn json(rebuilt: &Rebuilt, dry_run: bool) -> serde_json::Value {
    let (asked, silent) = rebuilt.agents;
    json!({
        "master": rebuilt.master, "lost": rebuilt.lost, "dryRun": dry_run, "objects": rebuilt.objects,
        "last": {"term": rebuilt.last.0, "index": rebuilt.last.1}, "newestChange": rebuilt.newest_change,
        "unconfirmed": rebuilt.unconfirmed, "agents": {"asked": asked, "silent": silent},
    })
}

fn text(rebuilt: &Rebuilt, dry_run: bool) -> String {
    let Rebuilt { master, lost, last: (term, index), newest_change, unconfirmed, objects, agents: (asked, silent) } =
        rebuilt;
    let newest =
        newest_change.map_or_else(|| "never".to_owned(), |at| at.strftime("%Y-%m-%d %H:%M:%S UTC").to_string());
    let verb = if dry_run { "would continue" } else { "continues" };
    let mut text = format!(
        "The cluster {verb} with only master {master} and {objects} objects as of {newest} (entry {index} of term {term}).\n"
    );
    if !lost.is_empty() {
        text.push_str(&format!("Changes stored only on {} are lost.\n", lost.join(" and ")));
        text.push_str("That includes revocations: check `barque access`, and repeat `barque revoke`.\n");
    }
    if *unconfirmed > 0 {
        text.push_str(&format!(
            "{unconfirmed} unconfirmed changes at the end of its log are kept. Clients may have been told that their \
             outcome is unknown.\n"
        ));
    }
    let agents = match (asked, silent) {
        (0, 0) => "There are no nodes.".to_owned(),
        (1, 0) => "The only agent is not in contact with another master.".to_owned(),
        (1, silent) => format!("1 agent is not in contact with another master; {silent} did not respond."),
        (asked, 0) => format!("None of the {asked} agents is in contact with another master."),
        (asked, silent) => format!("{asked} agents are not in contact with another master; {silent} did not respond."),
    };
    text.push_str(&agents);
    text.push('\n');
    text.push_str(if dry_run {
        "Nothing was changed.\n"
    } else {
        "Start it: systemctl start barque-master. Then empty the data directories of the other masters and join them again.\n"
    });
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rebuild_summary_reports_possible_data_loss() {
        let rebuilt = Rebuilt {
            master: "m1".into(),
            lost: vec!["m2".into(), "m3".into()],
            last: (4, 90),
            newest_change: "2026-01-01T10:00:00Z".parse().ok(),
            unconfirmed: 2,
            objects: 7,
            agents: (2, 1),
        };
        let done = text(&rebuilt, false);
        for part in [
            "continues with only master m1 and 7 objects as of 2026-01-01 10:00:00 UTC (entry 90 of term 4)",
            "Changes stored only on m2 and m3 are lost",
            "2 unconfirmed changes at the end",
            "2 agents are not in contact with another master; 1 did not respond",
            "systemctl start barque-master",
        ] {
            assert!(done.contains(part), "{part}: {done}");
        }
        let planned = text(&Rebuilt { unconfirmed: 0, ..rebuilt }, true);
        assert!(planned.contains("would continue") && planned.ends_with("Nothing was changed.\n"), "{planned}");
        assert!(!planned.contains("at the end of its log"));
    }
}
