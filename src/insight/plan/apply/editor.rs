//! Writes whole objects to the copy, with the requests that the dashboard's editor sends.

use explain::{ObjectRef, diff};
use objects::{Kind, Status};
use plan_model::{Action, Plan, Tool, Verb};
use serde_json::Value;

use super::manifests::Manifest;
use super::writer::{Outcome, Writer, collection, path, unknown_kind};
use crate::stand_ins::StandIns;
use crate::world::World;

/// Sends the objects in their order, also after a refusal, and runs the copy until nothing changes.
pub(crate) async fn write(world: &mut World<'_>, verb: Verb, objects: &[Value], plan: &mut Plan) -> Result<(), Status> {
    let kinds = world.custom_kinds();
    let mut manifests = Vec::new();
    for (index, object) in objects.iter().enumerate() {
        manifests.push(Manifest { source: format!("object {}", index + 1), folder: None, value: object.clone() });
    }
    let name_of = |manifest: &Manifest| manifest.name(manifest.kind(&kinds).as_deref(), "default");
    let mut writer = Writer {
        stand_ins: StandIns::new(manifests.iter().map(|manifest| name_of(manifest).key()).collect()),
        world,
        plan,
        tool: Tool::Kubectl,
        namespace: "default".to_owned(),
        is_server_side: false,
        forces_conflicts: false,
    };
    for manifest in &manifests {
        if writer.world.is_over() {
            break;
        }
        let mut name = name_of(manifest);
        let outcome = match manifest.kind(&kinds) {
            Some(kind) => Box::pin(write_one(&writer, verb, &kind, &mut name, manifest.value.clone())).await,
            None => Err(unknown_kind(manifest, "")),
        };
        writer.record(manifest, name, outcome).await?;
    }
    writer.settle().await?;
    writer.stand_ins.note_services(writer.world, writer.plan);
    Ok(())
}

/// Stores a generated name in `name`.
async fn write_one(
    writer: &Writer<'_, '_>,
    verb: Verb,
    kind: &Kind,
    name: &mut ObjectRef,
    mut object: Value,
) -> Outcome {
    let api = &writer.world.api;
    if verb == Verb::Create {
        let target = format!("{}?{}", collection(kind, name), Verb::QUERY);
        let (created, warnings) = api.send(verb.method(), &target, &verb.body(object)).await?;
        name.name = created["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        return Ok((Action::Create, Vec::new(), warnings));
    }
    let Some(live) = writer.get(kind, name).await? else {
        return Err(Status::not_found(&kind.group, &kind.plural, &name.name));
    };
    // The status may have changed since the caller read the object. Only the real write has to detect conflicts.
    if let Some(version) = object.pointer_mut("/metadata/resourceVersion") {
        version.clone_from(&live["metadata"]["resourceVersion"]);
    }
    let target = format!("{}?{}", path(kind, name), Verb::QUERY);
    let (written, warnings) = api.send(verb.method(), &target, &verb.body(object)).await?;
    let diff = diff::between(&live, &written);
    let action = if diff.is_empty() { Action::Keep } else { Action::Change };
    Ok((action, diff, warnings))
}
