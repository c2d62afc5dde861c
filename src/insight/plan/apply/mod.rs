//! Applies manifests to the copy, as kubectl or Helm would.
//!
//! Files are planned for Helm if they have the Source comments of helm template, unless their workloads already exist
//! without a release. Hooks alone count too, if the namespaces exist, no manifest is too large for kubectl, and no
//! object exists without a release.
//!
//! The tools differ in more than their order. kubectl refuses a custom resource together with its new CRD,
//! generateName, and a manifest above 256 KiB without server-side apply. Helm accepts such a resource if the CRD is in
//! crds/ or the resource is a later hook, and refuses generateName only with server-side apply or the policy
//! before-hook-creation. Helm also refuses an existing object of no or another release, and deletes former objects
//! unless their resource policy is keep.

pub(crate) mod editor;
mod helm;
mod hooks;
mod kubectl;
mod manifests;
mod merge;
mod release;
mod writer;

use objects::Status;
use plan_model::{Action, Apply, Plan, Tool};

use self::writer::Writer;
use crate::stand_ins::StandIns;
use crate::world::World;

pub(crate) async fn run(world: &mut World<'_>, request: &Apply, plan: &mut Plan) -> Result<(), Status> {
    let manifests = manifests::read(&request.files)?;
    let usual = request.namespace.as_ref().or(request.default_namespace.as_ref()).map_or("default", String::as_str);
    let release = release::find(world, &manifests, request, usual);
    let tool = if release.is_some() { Tool::Helm } else { Tool::Kubectl };
    plan.tool = Some(tool);
    let namespace = release.as_ref().map_or(usual, |release| &release.namespace).to_owned();
    let kinds = world.custom_kinds();
    let declared = manifests.iter().map(|one| one.name(one.kind(&kinds).as_deref(), &namespace).key());
    let mut writer = Writer {
        stand_ins: StandIns::new(declared.collect()),
        is_server_side: request.server_side.unwrap_or(release.as_ref().is_some_and(|release| release.is_server_side)),
        forces_conflicts: request.force_conflicts,
        world,
        plan,
        tool,
        namespace,
    };
    match &release {
        Some(release) => Box::pin(helm::install(&mut writer, release, manifests)).await?,
        None => Box::pin(kubectl::apply(&mut writer, &manifests, request.namespace.is_some())).await?,
    }
    writer.stand_ins.note_services(writer.world, writer.plan);
    if plan.objects.iter().any(|one| one.action != Action::Keep && one.object.kind.ends_with("WebhookConfiguration")) {
        let note = "Webhooks are called as they are configured now. New ones are assumed to admit everything once their pods run.";
        plan.notes.push(note.to_owned());
    }
    Ok(())
}
