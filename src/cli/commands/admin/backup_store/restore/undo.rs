//! `barque restore pvc/NAME --volume VOLUME`: undoes a completed restore, by giving the claim the volume back that the
//! restore has replaced.
//!
//! That is called a *return*. The *former* volume is the one that comes back, and the *present* volume is the one that
//! the claim has now. Usually both are *local* volumes, which Barque has created on a node's disk. The restore has then
//! deleted the former PersistentVolume, but its node keeps the data for a day. So [`run`] takes these steps:
//!
//! 1. Find the former volume, or else its manifest in the *journal*, the cluster's history of deleted objects.
//! 2. Check that the exchange loses no data, and have the user confirm it.
//! 3. Create the deleted PersistentVolume again, and wait until its node confirms that it still has the data.
//! 4. Only now ask a master for the return, which stops the claim's pods. If the data is gone or the master refuses,
//!    undo step 3.
//! 5. Wait until the claim is bound to the former volume.
//!
//! An ordinary restore uses [`commands`] to print the command line for this.

use std::time::{Duration, Instant};

use backup_model::api::{ClaimName, Request, VolumeReturn};
use backup_model::{Subject, restore};
use client::PatchKind;
use explain::text::paragraph;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use placement::claims;
use serde_json::{Value, json};
use state::level::CHECKED_RESTORES;

use super::follow;
use super::lookup::{NODES, VOLUMES, decode, find, find_bound_volume, find_claim, record_of, volume_to_replace};
use super::plan::{Plan, confirm};
use crate::Error;
use crate::admin::backup_store::args::RestoreArgs;
use crate::admin::backup_store::connection::{Connection, POLL_INTERVAL, decode_answer};
use crate::admin::backup_store::errors::{refused, request_error};
use crate::admin::quorum;
use crate::insight::undelete;
use crate::progress::Progress;

/// How long a node may take to delete a volume, or to bring a deleted one back.
const NODE_DEADLINE: Duration = Duration::from_secs(30);

/// The command line that undoes the restore of a claim.
pub struct UndoCommand {
    pub claim: ClaimName,
    pub command: String,
}

/// Returns the commands that undo the restores of a plan, one for each claim that has a volume now.
pub async fn commands(connection: &Connection, plan: &Plan) -> Result<Vec<UndoCommand>, Error> {
    let mut commands = Vec::new();
    for request in &plan.restores {
        let claim = &request.target;
        if let Some(volume) = volume_to_replace(connection, claim).await? {
            commands.push(UndoCommand { claim: claim.clone(), command: command_line(claim, &volume) });
        }
    }

    let needs_upgrade = !commands.is_empty() && is_level_too_low(connection).await;
    for UndoCommand { command, .. } in &mut commands {
        if needs_upgrade {
            *command += &format!("  # needs cluster level {CHECKED_RESTORES}: run barque upgrade finish first");
        }
        if plan.deletes_volume() {
            *command += "  # only if its node has not needed the space";
        }
    }
    Ok(commands)
}

fn command_line(claim: &ClaimName, volume: &str) -> String {
    format!("barque restore pvc/{} -n {} --volume {volume}", claim.name, claim.namespace)
}

/// Returns whether the cluster's *level* is too low for `--volume`. The level says which features all masters support,
/// and `barque upgrade finish` raises it. Returns false if it cannot be read, because a master checks it again.
async fn is_level_too_low(connection: &Connection) -> bool {
    let Ok(status) = connection.client.get("/barque/v1/status").await else { return false };
    let level = status["level"]["cluster"].as_u64().unwrap_or(1);
    level < u64::from(CHECKED_RESTORES)
}

/// Gives the claim `name` the volume named `volume` back.
pub async fn run(connection: &Connection, name: ClaimName, volume: &str, args: &RestoreArgs) -> Result<(), Error> {
    let full_name = format!("{}/{}", name.namespace, name.name);
    let Some(claim) = find_claim(connection, &name).await? else {
        return Err(refused(format!("claim {full_name} not found: check its name and -n, or see `barque undelete`")));
    };
    // `restore_of` reads the annotation that a claim has until its restore has ended.
    if claims::bound_volume(&claim) == Some(volume) && claims::restore_of(&claim).is_none() {
        println!("Claim {full_name} has the volume {volume} already.");
        return Ok(());
    }

    check_can_begin(connection, &name, &claim).await?;
    let former = find_returnable(connection, &claim, volume).await?;

    // The name of the present volume, unless that is the former volume already.
    let replaced = claims::bound_volume(&claim).filter(|bound| *bound != volume);
    print!("{}", paragraph("", &describe_return(&full_name, volume, replaced)));
    if args.dry_run {
        println!("Nothing was changed.");
        return Ok(());
    }
    confirm(args)?;

    // The cluster reports the progress of the return under `subject`, its id for the claim's backups.
    let subject = Box::pin(former.return_to_claim(connection, &name, &claim)).await?;
    follow::wait_for_former_volume(connection, &subject, Some(volume)).await?;
    if let Some(replaced) = replaced {
        println!("To go back:\n  {}", command_line(&name, replaced));
    }
    Ok(())
}

/// Fails if the cluster does not support a return yet, or if the claim is being restored.
async fn check_can_begin(
    connection: &Connection,
    name: &ClaimName,
    claim: &PersistentVolumeClaim,
) -> Result<(), Error> {
    if is_level_too_low(connection).await {
        return Err(refused(format!("--volume needs cluster level {CHECKED_RESTORES}: run `barque upgrade finish`")));
    }
    if record_of(connection, name, claim).await?.restore.is_some_and(|restore| !restore.is_cancelled) {
        return Err(refused(format!(
            "claim {}/{} is being restored: wait for that, or pass --cancel",
            name.namespace, name.name
        )));
    }
    Ok(())
}

/// Finds the former volume. Fails unless the claim can exchange its volumes now, without losing the data of either.
async fn find_returnable<'a>(
    connection: &Connection,
    claim: &PersistentVolumeClaim,
    volume: &'a str,
) -> Result<FormerVolume<'a>, Error> {
    let present = find_bound_volume(connection, claim).await?;
    let former = FormerVolume::find(connection, volume).await?;
    restore::check_return(claim, present.as_ref(), &former.object).map_err(refused)?;
    former.check_node(connection).await?;
    Ok(former)
}

/// Returns the plan that the user confirms.
fn describe_return(claim: &str, former: &str, replaced: Option<&str>) -> String {
    let mut plan =
        format!("Claim {claim} gets its former volume {former} back. Its pods are stopped, and start again.");
    if let Some(replaced) = replaced {
        plan += &format!(" The volume {replaced} is kept for at least a day, unless its space is needed.");
    }
    plan
}

/// The volume that the claim gets back.
struct FormerVolume<'a> {
    name: &'a str,
    manifest: Value,
    /// The decoded `manifest`.
    object: PersistentVolume,
    /// Whether the PersistentVolume is gone, and has to be created again.
    is_deleted: bool,
}

impl<'a> FormerVolume<'a> {
    async fn find(connection: &Connection, name: &'a str) -> Result<Self, Error> {
        let existing = find_unless_being_deleted(connection, name).await?;
        let manifest = match &existing {
            Some(existing) => json!(existing),
            None => manifest_from_journal(connection, name).await?,
        };
        Ok(Self { name, object: decode(&manifest)?, manifest, is_deleted: existing.is_none() })
    }

    fn reclaim_policy(&self) -> Option<&str> {
        self.manifest["spec"]["persistentVolumeReclaimPolicy"].as_str()
    }

    /// Fails if this is a local volume, and its node is not Ready.
    async fn check_node(&self, connection: &Connection) -> Result<(), Error> {
        let Some(node_name) = claims::local_node(&self.object) else { return Ok(()) };
        let node: Option<Node> = find(&connection.client, NODES, node_name).await?;
        let conditions = node.and_then(|node| node.status?.conditions).unwrap_or_default();
        if conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "True") {
            return Ok(());
        }
        Err(refused(format!(
            "the data of volume {} is on node {node_name}, which is not Ready: bring that node back, and repeat the \
             command. Nothing was changed",
            self.name
        )))
    }

    /// Creates the volume again if necessary, and asks the cluster to bind the claim to it. Returns the subject under which
    /// the cluster reports the progress.
    async fn return_to_claim(
        &self,
        connection: &Connection,
        claim_name: &ClaimName,
        claim: &PersistentVolumeClaim,
    ) -> Result<Subject, Error> {
        if self.is_deleted
            && let Err(error) = self.recreate(connection, claim).await
        {
            self.delete_again(connection).await;
            return Err(error);
        }

        let call = Connection::call(&Request::ReturnToVolume(VolumeReturn {
            claim: claim_name.clone(),
            volume: self.name.to_owned(),
            reclaim_policy: self.reclaim_policy().map(str::to_owned),
        }));
        // The guard gives up early if the masters have no Raft quorum. The `Ok` keeps the master's own error out of the
        // guard's result, so that it can be examined below.
        let client = &connection.client;
        let answer = quorum::guard(client, async { Ok::<_, Error>(client.json(call).await) }).await?;
        // Only a definite refusal is rolled back. After any other error the return may have begun, and needs the volume.
        let is_refused = matches!(answer, Err(client::Error::Api { code: 400 | 409, .. }));
        if is_refused && self.is_deleted {
            self.delete_again(connection).await;
        }
        decode_answer(answer.map_err(request_error)?)
    }

    /// Creates a deleted local volume again, and waits until its node has found the data.
    async fn recreate(&self, connection: &Connection, claim: &PersistentVolumeClaim) -> Result<(), Error> {
        let mut manifest = self.manifest.clone();
        manifest["spec"]["claimRef"]["uid"] = json!(claim.metadata.uid);
        // The claim is bound to another volume, so this one counts as released, and the policy `Delete` would delete it.
        manifest["spec"]["persistentVolumeReclaimPolicy"] = json!("Retain");
        // The annotation `MADE` says that the volume's data exists. The node sets it again if it still has the data.
        if let Some(annotations) = manifest["metadata"]["annotations"].as_object_mut() {
            annotations.remove(claims::MADE);
        }
        connection.client.create(VOLUMES, &manifest).await?;
        self.wait_for_data(connection).await
    }

    async fn wait_for_data(&self, connection: &Connection) -> Result<(), Error> {
        let name = self.object.metadata.name.as_deref().unwrap_or_default();
        let node = claims::local_node(&self.object).unwrap_or_default();
        let mut progress = Progress::new();
        progress.begin(&format!("Looking for its data on {node}"));
        let started = Instant::now();
        while started.elapsed() < NODE_DEADLINE {
            let volume: Option<PersistentVolume> = find(&connection.client, VOLUMES, name).await?;
            let annotations = volume.and_then(|volume| volume.metadata.annotations).unwrap_or_default();
            if annotations.contains_key(claims::MADE) {
                progress.done();
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        progress.fail();
        Err(refused(format!(
            "node {node} has not found the data of volume {name}, so the claim keeps its present volume. A node keeps a \
             deleted volume for a day, unless it needs the space; its agent must run, and be release 0.5.0 or newer"
        )))
    }

    /// Rolls [`Self::recreate`] back, so that the command can be repeated. With its original reclaim policy, the volume is
    /// deleted again, and its node keeps the data as before. If this fails, the volume stays.
    async fn delete_again(&self, connection: &Connection) {
        let patch = json!({"spec": {"persistentVolumeReclaimPolicy": self.reclaim_policy()}});
        let _ = connection.client.patch(&format!("{VOLUMES}/{}", self.name), PatchKind::Merge, &patch).await;
    }
}

/// Returns a volume, or `None` if it does not exist. Right after a restore, the former volume may still exist but be
/// about to be deleted, and then cannot be used. So this waits until it is gone, after which it can be created again.
async fn find_unless_being_deleted(connection: &Connection, name: &str) -> Result<Option<PersistentVolume>, Error> {
    let started = Instant::now();
    loop {
        let Some(volume) = find(&connection.client, VOLUMES, name).await? else { return Ok(None) };
        if !is_about_to_be_deleted(&volume) {
            return Ok(Some(volume));
        }
        if started.elapsed() > NODE_DEADLINE {
            return Err(refused(format!(
                "volume {name} is in use, or is still being deleted: see `barque why pv/{name}`"
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether a volume is being deleted, or will be once its claim has let go of it.
fn is_about_to_be_deleted(volume: &PersistentVolume) -> bool {
    if volume.metadata.deletion_timestamp.is_some() {
        return true;
    }
    let Some(spec) = &volume.spec else { return false };
    claims::is_local(volume)
        && spec.persistent_volume_reclaim_policy.as_deref() == Some("Delete")
        && spec.claim_ref.as_ref().is_some_and(|claim| claim.uid.is_some())
}

/// Returns the manifest of a deleted volume. Fails unless that was a local volume.
async fn manifest_from_journal(connection: &Connection, name: &str) -> Result<Value, Error> {
    let request = explain::undelete::Request { object: format!("pv/{name}"), ..Default::default() };
    let restoration = undelete::ask(&connection.client, &request).await?;
    if let Some(step) = restoration.steps.into_iter().find(|step| step.object.name == name)
        && claims::is_local(&decode(&step.manifest)?)
    {
        return Ok(step.manifest);
    }
    Err(refused(format!("volume {name} was deleted: if its data still exists, run `barque undelete pv/{name}` first")))
}
