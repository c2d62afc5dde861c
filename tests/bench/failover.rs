//! Kills the leading member, and times the first write and the first bound pod after that.

use std::time::Duration;

use bytes::Bytes;
use harness::Error;
use http::Method;
use testkit::Wait;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, timeout};

use crate::api::Api;
use crate::manifests::{self, CONFIG_MAPS, PODS};
use crate::plane::Plane;

/// How the name of the pod that is created after the failure begins.
pub const PROBE: &str = "probe";
/// Interval between attempts, and so the resolution of the times.
const INTERVAL: Duration = Duration::from_millis(20);
/// Most writes in flight.
const WRITES_MAX: usize = 200;
const DEADLINE: Duration = Duration::from_secs(120);

/// Returns the killed member and the times.
pub async fn measure(plane: &Plane) -> Result<(usize, [(&'static str, f64); 2]), Error> {
    let leader = plane.leader().await?;
    let survivors = [plane.api(leader + 1).connect().await?, plane.api(leader + 2).connect().await?];
    println!("  killing the leader");
    plane.kill(leader)?;
    let began = Instant::now();
    let recovery = async {
        let api = first_write(&survivors).await;
        let write = began.elapsed();
        bind_pod(&api).await?;
        Ok((leader, [("write_s", write.as_secs_f64()), ("bound_s", began.elapsed().as_secs_f64())]))
    };
    let late = |_| Error::Aborted(format!("no pod was bound within {DEADLINE:?} after the leader was killed"));
    timeout(DEADLINE, recovery).await.map_err(late)?
}

/// Returns the first member that accepts a write. Attempts overlap, because one may hang on the dead leader.
async fn first_write(survivors: &[Api]) -> Api {
    let (mut writes, mut ticks, mut attempt) = (JoinSet::new(), interval(INTERVAL), 0);
    loop {
        tokio::select! {
            _ = ticks.tick(), if writes.len() < WRITES_MAX => {
                let api = survivors[attempt % survivors.len()].clone();
                let body = Bytes::from(manifests::config_map(&manifests::unique(PROBE), "").to_string());
                writes.spawn(async move { api.send(Method::POST, CONFIG_MAPS, body).await.map(|_| api) });
                attempt += 1;
            }
            Some(written) = writes.join_next() => {
                if let Ok(Ok(api)) = written {
                    return api;
                }
            }
        }
    }
}

async fn bind_pod(api: &Api) -> Result<(), Error> {
    let name = manifests::unique(PROBE);
    api.create(PODS, &manifests::pod(&name)).await?;
    let path = format!("{PODS}/{name}");
    let is_bound = async || api.get(&path).await.is_ok_and(|pod| pod["spec"]["nodeName"].is_string());
    Wait::new("a bound pod").within(DEADLINE).every(INTERVAL).poll_async(is_bound).await?;
    Ok(())
}
