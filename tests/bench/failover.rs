//! Kills the leading member, and times three steps in a row from then: the first write, the binding of a new pod, and
//! that of a new Deployment's pod, which also needs the controllers.
//!
//! The failure is SIGKILL to Barque's leading master, or to all four processes of the Kubernetes member whose scheduler
//! leads. That member need not lead etcd, so Kubernetes may write without an election.

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use harness::Error;
use http::Method;
use testkit::Wait;
use tokio::time::{Instant, interval_at, timeout};

use crate::api::Api;
use crate::manifests::{self, CONFIG_MAPS, Constraint, DEPLOYMENTS, PODS};
use crate::plane::Plane;

/// How the names of the pods that are created after the failure begin.
pub const PROBE: &str = "probe";
/// Interval between attempts, and so the resolution of the times.
const INTERVAL: Duration = Duration::from_millis(20);
/// Most writes in flight.
const WRITES_MAX: usize = 200;
const DEADLINE: Duration = Duration::from_secs(120);

/// Returns the killed member and the times.
pub async fn measure(plane: &Plane) -> Result<(usize, [(&'static str, f64); 3]), Error> {
    let leader = plane.leader().await?;
    let survivors = [plane.api(leader + 1).connect().await?, plane.api(leader + 2).connect().await?];
    println!("  killing the leader");
    plane.kill(leader)?;
    let began = Instant::now();
    let recovery = async {
        let api = first_write(&survivors, INTERVAL, DEADLINE, create_config_map).await;
        let written = began.elapsed().as_secs_f64();
        bind_pod(&api).await?;
        let bound = began.elapsed().as_secs_f64();
        deploy(&api).await?;
        let deployed = began.elapsed().as_secs_f64();
        Ok((leader, [("write_s", written), ("bound_s", bound), ("deployed_s", deployed)]))
    };
    let late =
        |_| Error::Aborted(format!("the new pods were not both bound within {DEADLINE:?} after the leader was killed"));
    timeout(DEADLINE, recovery).await.map_err(late)?
}

/// Returns the first member that accepts a write; the caller sets the overall deadline. An attempt starts every `period`,
/// at each survivor in turn. Attempts overlap, because one may hang on the dead leader.
pub async fn first_write<M: Clone, W: Future<Output = Result<(), Error>>>(
    survivors: &[M],
    period: Duration,
    attempt_deadline: Duration,
    write: impl Fn(M) -> W,
) -> M {
    let attempt = |member: usize| {
        let written = timeout(attempt_deadline, write(survivors[member].clone()));
        async move { matches!(written.await, Ok(Ok(()))).then_some(member) }
    };
    let mut writes = FuturesUnordered::new();
    writes.push(attempt(0));
    let (mut ticks, mut attempts) = (interval_at(Instant::now() + period, period), 1_usize);
    loop {
        tokio::select! {
            _ = ticks.tick(), if writes.len() < WRITES_MAX => {
                writes.push(attempt(attempts % survivors.len()));
                attempts += 1;
            }
            Some(written) = writes.next() => {
                if let Some(member) = written {
                    return survivors[member].clone();
                }
            }
        }
    }
}

/// Creates a ConfigMap, without retries.
pub async fn create_config_map(api: Api) -> Result<(), Error> {
    let body = Bytes::from(manifests::config_map(&manifests::unique(PROBE), "").to_string());
    api.send(Method::POST, CONFIG_MAPS, body).await.map(drop)
}

async fn bind_pod(api: &Api) -> Result<(), Error> {
    let name = manifests::unique(PROBE);
    api.create(PODS, &manifests::pod(&name)).await?;
    let path = format!("{PODS}/{name}");
    let is_bound = async || api.get(&path).await.is_ok_and(|pod| pod["spec"]["nodeName"].is_string());
    Wait::new("a bound pod").within(DEADLINE).every(INTERVAL).poll_async(is_bound).await?;
    Ok(())
}

async fn deploy(api: &Api) -> Result<(), Error> {
    let name = manifests::unique(PROBE);
    api.create(DEPLOYMENTS, &manifests::deployment(&name, 1, Constraint::Plain)).await?;
    let path = format!("{PODS}?labelSelector=app%3D{name}");
    let is_bound = async || api.get(&path).await.is_ok_and(|pods| pods["items"][0]["spec"]["nodeName"].is_string());
    Wait::new("a Deployment's bound pod").within(DEADLINE).every(INTERVAL).poll_async(is_bound).await?;
    Ok(())
}
