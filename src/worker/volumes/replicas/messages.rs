//! A node's messages to the masters, and what it saves of their answers.

use std::time::Duration;

use client::Call;
use http::Method;
use k8s_openapi::api::core::v1::PersistentVolume;
use placement::claims::{self, replicas};
use replica_model::api::{Answer, EXCHANGE, Message, Report};
use replica_model::{Phase, Record};
use serde_json::{Value, json};

use super::saved::Saved;
use crate::context::Context;
use crate::local::{LocalVolume, ReplicaFiles};

/// Short, because writes may be suspended while a dead master is asked.
const EXCHANGE_DEADLINE: Duration = Duration::from_secs(3);

/// Changes this node's report without its saved state, and returns the masters' record if it is verified.
///
/// Restored masters would take a message without a record for having no newer one, so they get no report.
pub(super) async fn amend_report(
    context: &Context,
    volume: &str,
    change: impl FnOnce(&mut Report),
) -> Result<Option<Record>, String> {
    let message = Message { volume: volume.to_owned(), ..Message::default() };
    let answer = send(context, &message).await?;
    let replication = answer.volume.as_ref().and_then(replicas::active);
    let Some(replication) = replication.filter(|it| it.record.is_verified(answer.epoch)) else { return Ok(None) };
    let stored = replication.reports.get(&context.node);
    let mut report = stored.cloned().unwrap_or_default();
    change(&mut report);
    if Some(&report) != stored {
        send(context, &Message { uid: replication.uid, epoch: answer.epoch, report: Some(report), ..message }).await?;
    }
    Ok(Some(replication.record))
}

pub(super) async fn send(context: &Context, message: &Message) -> Result<Answer<PersistentVolume>, String> {
    let call = Call::new(Method::POST, EXCHANGE).json(&json!(message)).deadline(EXCHANGE_DEADLINE).repeatable();
    let answer = context.client.json(call).await.map_err(|error| error.to_string())?;
    let Answer::<Value> { epoch, volume, secret } =
        serde_json::from_value(answer).map_err(|error| error.to_string())?;
    Ok(Answer { epoch, volume: volume.map(views::from_value).transpose().map_err(|error| error.to_string())?, secret })
}

/// Takes over what masters of an epoch say about the volume.
pub(super) fn learn(saved: &mut Saved, node: &str, epoch: u64, volume: Option<&PersistentVolume>) {
    saved.epoch = epoch;
    let is_same = |it: &&PersistentVolume| saved.uid.is_empty() || it.metadata.uid.as_ref() == Some(&saved.uid);
    if saved.is_orphan {
        return;
    }
    if let Some(volume) = volume.filter(is_same) {
        saved.uid = volume.metadata.uid.clone().unwrap_or_default();
        let policy = volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
        saved.is_retained = policy == Some("Retain");
        if let Some(Ok(local)) = LocalVolume::of(volume) {
            saved.bytes = saved.bytes.max(ReplicaFiles::image_bytes(&local));
            saved.recorded_bytes = local.recorded_bytes;
        }
        let known = saved.record.as_ref().map(|record| record.version);
        let served = replicas::stored(volume).map(|replication| replication.record);
        saved.record = served.filter(|it| it.is_verified(epoch) && Some(it.version) > known).or(saved.record.take());
        return;
    }
    // Masters that were restored to a time before the volume do not know it. Its data stays, and its pods keep running.
    if volume.is_none() && saved.record.as_ref().is_some_and(|it| !it.is_verified(epoch) && it.phase != Phase::Retired)
    {
        return;
    }
    saved.is_orphan = true;
    if let Some(record) = saved.record.as_mut().filter(|record| record.phase != Phase::Retired) {
        // Whoever creates the volume again names the node whose image counts.
        let is_kept =
            volume.map_or(saved.is_retained && record.primary.node == node, |it| claims::local_node(it) == Some(node));
        (record.phase, record.primary.node) = (Phase::Retired, if is_kept { node } else { "" }.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use replica_model::Replication;

    use super::*;

    #[test]
    fn node_saves_only_verified_records_and_keeps_data_that_restored_masters_do_not_know() {
        let volume = |uid: &str, record: Record| {
            let mut value =
                json!({"metadata": {"uid": uid}, "spec": {"csi": {"driver": claims::DRIVER, "volumeHandle": "v"}}});
            replicas::store(&mut value, &Replication::new(uid, record));
            Some(views::from_value::<PersistentVolume>(value).unwrap())
        };
        let first = Record::new(5, "a", "b");
        let newer = first.with_accepted_loss(5, "b").unwrap();
        for (epoch, volume, expected) in [
            (5, volume("u", newer.clone()), ("b", Phase::Adopting)),
            (6, volume("u", newer.clone()), ("a", Phase::Adopting)),
            (6, None, ("a", Phase::Adopting)),
            (5, None, ("", Phase::Retired)),
            (5, volume("other", first.clone()), ("a", Phase::Retired)),
            (5, volume("other", newer), ("", Phase::Retired)),
        ] {
            let mut saved = Saved { uid: "u".into(), epoch: 5, record: Some(first.clone()), ..Saved::default() };
            learn(&mut saved, "a", epoch, volume.as_ref());
            let record = saved.record.unwrap();
            assert_eq!((record.primary.node.as_str(), record.phase), expected, "{epoch} {volume:?}");
        }
    }
}
