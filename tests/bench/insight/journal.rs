//! The journal's cost: the same writes to two clusters of this program, of which one is still at the level of an earlier
//! release and so has no journal.

use std::path::Path;

use client::Call;
use harness::{Cluster, Error};
use http::Method;
use serde_json::json;
use tokio::runtime::Runtime;

use super::{Arguments, SHAPE, Site};
use crate::writes::{Ratios, Volume, start_both};

async fn has_journal(cluster: &Cluster) -> Result<bool, Error> {
    let client = cluster.master_client(&cluster.leader()?.name)?;
    match client.json(Call::new(Method::POST, "/barque/v1/history").json(&json!({"limit": 1}))).await {
        Err(error) if error.code() == Some(409) => Ok(false),
        answer => Ok(answer.map(|_| true)?),
    }
}

/// Measures in new clusters for each run, and prints the table.
pub fn measure(runtime: &Runtime, program: &Path, earlier: &Path, arguments: &Arguments) -> Result<(), Error> {
    let mut ratios = Ratios::default();
    for run in 0..arguments.runs {
        let without = Cluster::for_failover(earlier, SHAPE)?;
        without.barque(&["down"])?;
        let without = without.with_program(program);
        without.up()?;
        let fill = |cluster| Site::start(cluster, program.to_owned(), arguments.pods);
        let [without, with] = start_both(run, [without, Cluster::for_failover(program, SHAPE)?], fill)?;
        if runtime.block_on(has_journal(&without.cluster))? || !runtime.block_on(has_journal(&with.cluster))? {
            return Err(Error::Answer("only the second cluster may have a journal: name a release without one".into()));
        }
        runtime.block_on(ratios.measure(&without.cluster, &with.cluster, Volume::DEFAULT))?;
    }
    ratios.print("with the journal / without (target: 0.95)");
    Ok(())
}
