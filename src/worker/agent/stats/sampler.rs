//! When usage is read: the periodic tasks, and samples on request.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, LazyLock};

use base::spawn_blocking;
use base::{Stopping, TaskGroup};
use pods::observed::RuntimeSnapshot;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::collector::Machine;
use super::details::{self, Details};
use super::simulated;
use super::storage::{self, Storage};
use super::summary::{NodeStats, Summary};
use crate::context::Context;
use crate::limits::{SAMPLE_INTERVAL, SAMPLE_PAUSE, STORAGE_INTERVAL, WALK_PAUSE, WALK_SLICE};
use crate::usage::{FileSystem, Hierarchy, machine, process};

static HIERARCHY: LazyLock<Hierarchy> = LazyLock::new(Hierarchy::detect);

/// Starts the tasks that sample CPU and memory, and measure storage. They run until `stopping`.
pub(crate) fn spawn_tasks(context: &Arc<Context>, tasks: &TaskGroup, stopping: &Stopping) {
    let (sampled, ending) = (context.clone(), stopping.clone());
    tasks.spawn("usage", async move {
        ending.unless(Box::pin(run_samples(&sampled))).await;
    });
    if context.options.hollow {
        return;
    }
    let (measured, ending) = (context.clone(), stopping.clone());
    tasks.spawn("storage usage", async move {
        ending.unless(Box::pin(run_storage(&measured))).await;
    });
}

/// A sample whose CPU and memory figures are newer than this call. Subscribers do not receive it.
pub(crate) async fn sample_now(context: &Context) -> Arc<Summary> {
    if context.options.hollow {
        return Arc::new(simulated::sample(&context.runtime_cache.snapshot()));
    }
    let mut collector = context.stats.collector.clone().lock_owned().await;
    let (snapshot, runtime) = (context.runtime_cache.snapshot(), context.runtime.clone());
    let (figures, dir, share) = (context.stats.figures.clone(), context.options.dir.clone(), context.options.share);
    let sampling = spawn_blocking(move || {
        let find = |id: &str| {
            let pid = runtime.locate(id)?.pid?;
            Some((pid, HIERARCHY.container(pid, id)?))
        };
        let (time, now) = (base::clock::now(), std::time::Instant::now());
        let (cpu_nanos, memory, agent) = (machine::cpu_nanos(), machine::memory(), process::own_usage());
        let pods = collector.pods(&snapshot, &find, &figures, now);
        let node = NodeStats {
            fs: FileSystem::of(&dir).ok(),
            image_fs: runtime.data_dirs().and_then(|dirs| FileSystem::of(&dirs.images).ok()),
            log_fs: runtime.data_dirs().and_then(|dirs| FileSystem::of(&dirs.logs).ok()),
            process_ids: machine::process_ids(),
            ..collector.node(Machine { cpu_nanos, memory, agent, share }, &pods, now)
        };
        Summary { time, node, pods }
    });
    sampling.await.map_or_else(|_| context.stats.latest(), Arc::new)
}

/// Builds a scraper's response from a new sample and its details, on a blocking thread. Responses carry no timestamps, so
/// scrapers take the time of the request for that of the sample.
///
/// # Errors
/// If `encode` panics, or the agent is stopping.
pub(crate) async fn render(context: &Context, encode: fn(&Summary, &Details) -> String) -> Result<String, String> {
    let turn = context.stats.scrape.clone().lock_owned().await;
    let summary = sample_now(context).await;
    let sources = context.stats.collector.lock().await.sources();
    let (node, share) = (context.options.node.clone(), context.options.share);
    base::blocking(move || {
        let _turn = turn;
        Ok::<_, String>(encode(&summary, &details::read(node, share, sources)))
    })
    .await
}

async fn run_samples(context: &Context) {
    let mut snapshots = context.runtime_cache.subscribe();
    // The node's own usage does not wait for a slow engine.
    let _ = timeout(SAMPLE_PAUSE, async { snapshots.wait_for(|snapshot| snapshot.covers > 0).await.is_ok() }).await;
    let mut last = None;
    loop {
        let (due, running) = (Instant::now() + SAMPLE_INTERVAL, fingerprint(&context.runtime_cache.snapshot()));
        if last.replace(running) != Some(running) {
            context.stats.storage_due.notify_one();
        }
        let summary = sample_now(context).await;
        let mut counters = summary.node.cpu.iter().copied().chain(summary.pods.iter().map(|pod| pod.cpu));
        let has_all_rates = counters.all(|cpu| cpu.rate.is_some());
        context.stats.samples.send_replace(summary.clone());
        sleep(SAMPLE_PAUSE).await;
        if has_all_rates {
            tokio::select! {
                () = sleep_until(due) => {}
                () = context.stats.sample_due.notified() => {}
                true = async { snapshots.wait_for(|snapshot| fingerprint(snapshot) != running).await.is_ok() } => {}
            }
        }
    }
}

/// Changes when a sandbox or container starts or ends.
fn fingerprint(snapshot: &RuntimeSnapshot) -> u64 {
    let mut hasher = DefaultHasher::new();
    for (_, observed) in snapshot.pods.values() {
        observed.sandbox().map(|sandbox| &sandbox.id).hash(&mut hasher);
        for container in observed.containers.iter().filter(|container| container.state.is_running()) {
            container.id.hash(&mut hasher);
        }
    }
    hasher.finish()
}

async fn run_storage(context: &Arc<Context>) {
    let (mut storage, mut due) = (Storage::default(), Instant::now());
    loop {
        let (is_round, measured) = (Instant::now() >= due, context.clone());
        if is_round {
            due = Instant::now() + STORAGE_INTERVAL;
        }
        let measuring = spawn_blocking(move || {
            if is_round {
                measure_all(&measured, &mut storage);
            }
            storage.continue_walks(std::time::Instant::now() + WALK_SLICE, &measured.stats.figures);
            storage
        });
        storage = measuring.await.unwrap_or_default();
        if context.stats.figures.take_news() {
            context.stats.sample_due.notify_one();
        }
        sleep(WALK_PAUSE).await;
        let next = if storage.is_walking() { Instant::now() } else { due };
        tokio::select! {
            biased;
            () = context.stats.storage_due.notified() => due = Instant::now(),
            () = sleep_until(next) => {}
        }
    }
}

fn measure_all(context: &Context, storage: &mut Storage) {
    let (snapshot, mut targets) = (context.runtime_cache.snapshot(), BTreeMap::new());
    for pod in context.pods() {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let Some((_, observed)) = snapshot.pods.get(uid).filter(|(_, it)| it.sandbox().is_some()) else { continue };
        let volumes = volumes::locations(&context.data_folder.pods, &pod);
        let parts = storage::targets(observed, volumes, &*context.runtime);
        targets.extend(parts.into_iter().map(|(part, target)| ((uid.to_owned(), part), target)));
    }
    // A snapshot that is held is copied at each change.
    drop(snapshot);
    storage.round(&targets, &context.stats.figures);
}
