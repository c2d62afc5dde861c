//! The loads: a runaway Deployment, and the large objects that the viewer reads.

use std::sync::Arc;
use std::time::{Duration, Instant};

use client::{Client, PatchKind};
use harness::{Error, IMAGE};
use serde_json::json;
use tokio::task::JoinSet;

use super::readers::Viewer;

const LARGE_MAPS: &str = "/api/v1/namespaces/reports/configmaps";
const LARGE_MAP_COUNT: usize = 50;
const LARGE_MAP_BYTES: usize = 900_000;

/// How often a large object changes, so that the stalled watches have events.
const CHANGE_EVERY: Duration = Duration::from_secs(1);

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/mistake/deployments";

/// How long the pods of the runaway may take to be deleted.
const SCALE_DOWN_PATIENCE: Duration = Duration::from_secs(300);

/// A mistake that overloads the masters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Load {
    /// A Deployment of a million replicas
    Runaway,
    /// 200 concurrent lists of 45 MB
    Lists,
    /// 1,000 watches that are not read
    Watches,
    /// All three at once
    Together,
}

impl Load {
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub fn includes(self, part: Self) -> bool {
        self == part || self == Self::Together
    }

    /// Creates the objects of the load.
    pub async fn create_objects(self, admin: &Client) -> Result<(), Error> {
        if self != Self::Runaway {
            create_large_maps(admin).await?;
        }
        if self.includes(Self::Runaway) {
            create_runaway(admin).await?;
        }
        Ok(())
    }

    /// Starts the requests of the load, which go on until `end`.
    pub fn start_requests(self, admin: &Client, viewer: &Arc<Viewer>, end: Instant) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        if self.includes(Self::Lists) {
            viewer.start_lists(LARGE_MAPS, end, &mut tasks);
        }
        if self.includes(Self::Watches) {
            viewer.start_watches(LARGE_MAPS, end, &mut tasks);
            tasks.spawn(change_large_maps(admin.clone(), end));
        }
        tasks
    }
}

/// Corrects the runaway's replica count, and waits until its surplus pods are gone. Returns how many pods it had.
pub async fn scale_runaway_down(admin: &Client) -> Result<u64, Error> {
    let scale = format!("{DEPLOYMENTS}/typo/scale");
    let before = admin.patch(&scale, PatchKind::Merge, &json!({"spec": {"replicas": 1}})).await?;
    harness::wait_paced("the scale-down of the runaway", SCALE_DOWN_PATIENCE, async || {
        Ok((admin.get(&scale).await?["status"]["replicas"] == 1).then_some(()))
    })
    .await?;
    Ok(before["status"]["replicas"].as_u64().unwrap_or(0))
}

async fn create_runaway(admin: &Client) -> Result<(), Error> {
    admin.create("/api/v1/namespaces", &json!({"metadata": {"name": "mistake"}})).await?;
    let deployment = json!({
        "metadata": {"name": "typo"},
        "spec": {
            "replicas": 1_000_000,
            "selector": {"matchLabels": {"app": "typo"}},
            "template": {
                "metadata": {"labels": {"app": "typo"}},
                "spec": {"containers": [{"name": "main", "image": IMAGE, "command": ["sleep", "1000000"]}]},
            },
        },
    });
    admin.create(DEPLOYMENTS, &deployment).await?;
    Ok(())
}

async fn create_large_maps(admin: &Client) -> Result<(), Error> {
    admin.create("/api/v1/namespaces", &json!({"metadata": {"name": "reports"}})).await?;
    // Random text is expensive to compress.
    let text: String = (0..LARGE_MAP_BYTES).map(|_| rand::random_range('a'..='z')).collect();
    for number in 0..LARGE_MAP_COUNT {
        let map = json!({"metadata": {"name": format!("report-{number}")}, "data": {"text": text, "version": "first"}});
        admin.create(LARGE_MAPS, &map).await?;
    }
    Ok(())
}

async fn change_large_maps(admin: Client, end: Instant) {
    for number in (0..LARGE_MAP_COUNT).cycle().take_while(|_| Instant::now() < end) {
        let patch = json!({"data": {"version": base::random::suffix(5)}});
        if let Err(error) = admin.patch(&format!("{LARGE_MAPS}/report-{number}"), PatchKind::Merge, &patch).await {
            eprintln!("failed to change ConfigMap report-{number}: {error}");
        }
        tokio::time::sleep(CHANGE_EVERY).await;
    }
}
