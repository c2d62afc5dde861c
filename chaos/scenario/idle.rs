//! Measures the memory of an idle cluster and the time of `barque up`.

use std::time::Duration;

use harness::figures::table;
use harness::{Cluster, Error};

use super::{check, resident};

/// How long the cluster is left alone before it is weighed.
const REST: Duration = Duration::from_secs(20);

/// Weighs each process.
pub async fn measure(cluster: &Cluster) -> Result<bool, Error> {
    tokio::time::sleep(REST).await;
    let masters: Vec<f64> = cluster.masters()?.iter().map(|one| resident(one.pid)).collect();
    let nodes: Vec<f64> = cluster.nodes()?.iter().map(|one| resident(one.pid)).collect();
    let worst = |readings: &[f64]| readings.iter().copied().fold(0.0, f64::max);
    let shown = |readings: &[f64]| readings.iter().map(|one| format!("{one:.1}")).collect::<Vec<_>>().join(", ");
    let rows = [
        vec!["masters, MB resident".to_owned(), shown(&masters), "80".to_owned()],
        vec!["agents, MB resident".to_owned(), shown(&nodes), "40".to_owned()],
        vec!["`barque up` to all nodes Ready, s".to_owned(), format!("{:.1}", cluster.up_seconds()), "10".to_owned()],
    ];
    println!("{}", table(&["idle", "reading", "at most"], &rows));
    let mut held = check(worst(&masters) <= 80.0, "masters take at most 80 MB");
    held &= check(worst(&nodes) <= 40.0, "agents take at most 40 MB");
    held &= check(cluster.up_seconds() <= 10.0, "`barque up` takes at most 10 s");
    Ok(held)
}
