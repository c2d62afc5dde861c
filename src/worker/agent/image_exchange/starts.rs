//! Prepares the report of started images: finds their configuration digests, and the containers that ran before the agent.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::Backoff;
use image_model::Reference;
use image_model::api::PodId;
use runtime::{Container, State};

use super::limits::IDENTIFY_RETRY;
use crate::context::Context;
use crate::images::origin_of;

/// Finds the digest of each image that a pod starts. That may take an export of the image, so reports do not wait for it.
pub(super) async fn identify_started_images(context: Arc<Context>) {
    let exchange = &context.exchange;
    // The sender is in the context.
    drop(context.runtime_cache.subscribe().wait_for(|snapshot| snapshot.covers > 0).await);
    let mut backoff = Backoff::doubling(IDENTIFY_RETRY.0, IDENTIFY_RETRY.1);
    let mut has_adopted = false;
    loop {
        let mut outcome = Ok(());
        if !exchange.is_enabled() {
            has_adopted = false;
        } else if !has_adopted {
            outcome = adopt_running(&context).await;
            has_adopted = outcome.is_ok();
        }
        forget_removed_pods(&context);
        match outcome.and(identify(&context).await) {
            Ok(()) => {
                backoff.reset();
                exchange.starts_wake.notified().await;
            }
            Err(error) => {
                tracing::warn!(%error, "failed to identify the image of a container, retrying");
                tokio::select! {
                    () = backoff.wait() => {}
                    () = exchange.starts_wake.notified() => {}
                }
            }
        }
    }
}

/// Records the starts of the containers that are running already.
async fn adopt_running(context: &Context) -> runtime::Result<()> {
    let snapshot = context.runtime_cache.snapshot();
    let containers: Vec<&Container> = snapshot.pods.values().flat_map(|(_, pod)| &pod.containers).collect();
    for container in containers {
        let State::Running { started } = container.state else { continue };
        let Ok(reference) = container.image.parse::<Reference>() else { continue };
        let image = match context.runtime.image_present(&container.image_id).await {
            Ok(Some(image)) => image,
            Ok(None) | Err(runtime::Error::ImageIncomplete { .. } | runtime::Error::Invalid { .. }) => continue,
            Err(error) => return Err(error),
        };
        let is_covered = {
            let state = context.exchange.state();
            let key = (container.pod.uid.clone(), reference.clone());
            state.saved.answer(&reference).is_some() || state.starts.contains_key(&key)
        };
        if is_covered {
            continue;
        }
        let Some(origin) = origin_of(context, &container.image, &image) else { continue };
        let runtime::PodRef { namespace, name, uid } = container.pod.clone();
        let time = started.or(container.created).unwrap_or_default();
        context.exchange.record_start_at(PodId { namespace, name, uid }, reference, &image, origin, time);
    }
    Ok(())
}

fn forget_removed_pods(context: &Context) {
    let snapshot = context.runtime_cache.snapshot();
    let uids: Vec<String> = context.exchange.state().starts.values().map(|start| start.pod.uid.clone()).collect();
    let is_removed = |uid: &String| !snapshot.pods.contains_key(uid) && context.pod_with_files(uid).is_none();
    let removed: BTreeSet<String> = uids.into_iter().filter(is_removed).collect();
    context.exchange.state().starts.retain(|(uid, _), _| !removed.contains(uid));
}

/// Finds the missing digests. Fails with the first error after all images were tried.
async fn identify(context: &Context) -> runtime::Result<()> {
    let exchange = &context.exchange;
    let unknown: BTreeSet<String> = {
        let state = exchange.state();
        let ids = state.starts.values().map(|start| &start.image.id);
        ids.filter(|id| !state.saved.started.contains_key(*id)).cloned().collect()
    };
    // The images of some starts are known already.
    exchange.reports_wake.notify_one();
    let mut outcome = Ok(());
    for id in unknown {
        match context.runtime.identify_image(&id).await {
            Ok(Some(identity)) => {
                let mut state = exchange.state();
                state.record_identity(&id, &identity);
                state.saved.started.insert(id, identity.digest);
                exchange.reports_wake.notify_one();
            }
            // The image is gone, or is a made-up one of a simulated engine.
            Ok(None) => exchange.state().starts.retain(|_, start| start.image.id != id),
            Err(error) => outcome = outcome.and(Err(error)),
        }
    }
    outcome
}
