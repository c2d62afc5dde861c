//! The requests of `barque backup` and `barque restore`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use backup_model::api::{ClaimName, Request, RestoreRequest};
use backup_model::restore::{self, Restore};
use backup_model::{Backup, Record, Subject, text};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use objects::quantity::Quantity;
use objects::{Key, Status, conditions};
use placement::claims;
use registry::backups;
use serde_json::{Value, json};
use state::{State, Stored, Term};

use super::configure::{configure, replace_credentials};
use super::namespaces::Downloads;
use super::runs;
use super::service::{Opened, Service, refused};

const CLAIMS: &str = "persistentvolumeclaims";
const VOLUMES: &str = "persistentvolumes";

pub(super) async fn answer(service: &Arc<Service>, namespaces: &Downloads, request: Request) -> Result<Value, Status> {
    let first_subject = |records: Vec<Record>| json!(records.first().map(|record| &record.subject));
    Ok(match request {
        Request::Configure(wanted) => json!(configure(service, *wanted).await?),
        Request::Credentials(credentials) => json!(replace_credentials(service, credentials).await?),
        Request::Check => {
            service.check_owner(&service.open().await?).await?;
            json!(service.is_on_own_disk.load(Ordering::Relaxed))
        }
        Request::Enable(enabled) => {
            let switch = |opened: &mut Opened| {
                opened.settings.enabled = enabled;
                Ok(Vec::new())
            };
            service.update(&switch).await.map(|_| Value::Null)?
        }
        Request::ResumeSite => json!(super::succession::resume(service).await?),
        Request::Run(task, selection) => json!(runs::request(service, task, &selection).await?),
        Request::Cancel(claim) => json!(runs::cancel(service, claim.as_ref()).await?),
        Request::Records(None) => json!([service.open().await?.record(&Subject::STATE)?]),
        Request::Records(Some(claim)) => {
            json!(backups::records_named(&service.open().await?.state, &claim.namespace, &claim.name))
        }
        Request::Password(subject) => json!(service.open().await?.recovery.key.password(&subject)),
        Request::Restore(wanted) => first_subject(service.update(&|opened| begin_restore(opened, &wanted)).await?),
        Request::CancelRestore(claim) => first_subject(service.update(&|opened| cancel_restore(opened, &claim)).await?),
        Request::Namespace(name, at) => json!(namespaces.get(service, name, at).await?),
    })
}

fn find_claim(
    state: &State,
    ClaimName { namespace, name }: &ClaimName,
) -> Result<(Subject, Arc<PersistentVolumeClaim>), Status> {
    match state.get(&Key::new(CLAIMS, namespace, name)) {
        None => Err(refused(format!("claim {namespace}/{name} not found: check its name and -n"))),
        Some(stored) if stored.meta().deleting => Err(refused(format!(
            "claim {namespace}/{name} is being deleted: wait until it is gone, or restore with --as"
        ))),
        Some(stored) => Ok((backups::subject_of(state, stored), stored.typed().map_err(Status::internal)?)),
    }
}

/// The records of the target and, if that is another, of the source.
fn begin_restore(opened: &Opened, wanted: &RestoreRequest) -> Result<Vec<Record>, Status> {
    let (subject, claim) = find_claim(&opened.state, &wanted.target)?;
    let (mut target, mut source) = (opened.record(&subject)?, opened.record(&wanted.source)?);
    if wanted.resumes
        && target.restore.as_ref().is_none_or(|it| it.is_cancelled || it.backup.snapshot != wanted.snapshot)
    {
        return Ok(vec![target]);
    }
    let backup = source.backups.iter().find(|backup| backup.snapshot == wanted.snapshot && !source.subject.is_state());
    let backup = backup.ok_or_else(|| refused("the backup has expired: see `barque backup list`"))?.clone();
    // A claim that replaces a deleted one continues its backups, unless it has some of its own.
    if opened.state.level() >= state::level::BACKUP_RUNS
        && source.subject != subject
        && source.subject.claim_key() == subject.claim_key()
        && target.backups.is_empty()
        && target.restore.is_none()
    {
        source.pass_to(claim.metadata.uid.as_deref().unwrap_or_default());
        target = Record { has_tentative_heir: true, ..source.clone() };
    }
    let previous = target.restore.take();
    let size = wanted.size.or(previous.as_ref().and_then(|previous| previous.size));
    restore::check_target(&claim, &source.template, &backup, size).map_err(refused)?;
    if previous.is_none() {
        check_capacity(&opened.state, &claim, &backup, size)?;
    }
    let is_repeated = |previous: &Restore| {
        (&previous.backup, previous.size) == (&backup, size) && !previous.is_cancelled && target.failures.is_empty()
    };
    let restore = match previous {
        Some(previous) if is_repeated(&previous) => Restore { awaits_nodes: None, ..previous },
        previous => {
            // The run of another restore must not complete this one.
            (target.run, target.restored) = (None, None);
            target.failures.clear();
            let mut restore = backups::new_restore(&opened.state, &claim, previous, &source.subject, backup);
            // A lost node has newer data than the backup. Its volume is retained, even if the node comes back.
            if let Some(former) = &mut restore.former {
                former.node.take_if(|node| is_lost(&opened.state, node));
            }
            Restore { size, ..restore }
        }
    };
    target.restore = Some(restore);
    source.restores += 1;
    let other = (source.subject != target.subject).then_some(source);
    Ok([target].into_iter().chain(other).collect())
}

/// Refuses to stop the pods of a claim if no node has capacity for its second volume.
fn check_capacity(
    state: &State,
    claim: &PersistentVolumeClaim,
    backup: &Backup,
    size: Option<i64>,
) -> Result<(), Status> {
    let reserved =
        |volume: &Arc<Stored>| volume.typed::<PersistentVolume>().map_or(0, |it| claims::reserved_bytes(&it));
    let present = claims::bound_volume(claim).and_then(|name| state.get(&Key::new(VOLUMES, "", name)));
    let present = present.and_then(|volume| volume.typed::<PersistentVolume>().ok());
    // Without a usable volume its pods are down already, and the restore can wait for capacity.
    let Some(present) = present.filter(|it| !claims::local_node(it).is_some_and(|node| is_lost(state, node))) else {
        return Ok(());
    };
    let available = |node: &Arc<Stored>| {
        let typed = node.typed::<Node>().ok().filter(|_| is_ready(node))?;
        let typed = Some(typed).filter(|it| it.spec.as_ref().is_none_or(|spec| spec.unschedulable != Some(true)))?;
        let capacity: Quantity = typed.status.as_ref()?.allocatable.as_ref()?.get(claims::ROOM)?.0.parse().ok()?;
        let labels = [claims::NODE_LABEL, claims::replicas::SECONDARY_LABEL].into_iter();
        let volumes = labels.flat_map(|label| state.find(&VOLUMES.into(), "", Term::Label(label, &node.key.name)));
        Some(volumes.map(reserved).fold(capacity.to_bytes(), i64::saturating_sub))
    };
    let needed = match claims::reserved_bytes(&present) {
        0 => i64::try_from(backup.bytes).unwrap_or(i64::MAX),
        reserved => size.unwrap_or(reserved),
    };
    let or_delete = if claims::reserved_bytes(&present) > 0 {
        ", or scale its workload to zero and delete the claim first"
    } else {
        ""
    };
    let mut suitable = state.list(&"nodes".into()).filter(|node| available(node) >= Some(needed));
    let (is_possible, lack) = if claims::replicas::is_replicated(&present) {
        let mut with_drbd = suitable.filter(|node| node.typed().is_ok_and(|node| claims::replicas::has_drbd(&node)));
        (with_drbd.nth(1).is_some(), "no two nodes with DRBD have")
    } else {
        (suitable.next().is_some(), "no node has")
    };
    if is_possible {
        return Ok(());
    }
    Err(refused(format!(
        "{lack} {} available for the new volume of claim {}, beside its present one: add or uncordon a node, or \
         raise volumesSize{or_delete}",
        text::size(needed.unsigned_abs()),
        claim.metadata.name.as_deref().unwrap_or_default()
    )))
}

fn is_lost(state: &State, node: &str) -> bool {
    !state.get(&Key::new("nodes", "", node)).is_some_and(|it| is_ready(it))
}

fn is_ready(node: &Stored) -> bool {
    node.to_value().is_ok_and(|node| conditions::is_true(&node["status"], "Ready"))
}

fn cancel_restore(opened: &Opened, claim: &ClaimName) -> Result<Vec<Record>, Status> {
    let (subject, _) = find_claim(&opened.state, claim)?;
    let mut record = opened.record(&subject)?;
    let restore = record.restore.as_mut().ok_or_else(|| refused(format!("claim {subject} is not being restored")))?;
    if restore.former.is_none() {
        return Err(refused(format!("claim {subject} has no former volume to return to: delete the claim instead")));
    }
    restore.is_cancelled = true;
    // A restore of the cluster must not resume it.
    Ok(vec![record, Record { outdated: true, ..opened.record(&Subject::STATE)? }])
}
