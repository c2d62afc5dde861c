//! `helm upgrade --install --create-namespace`, in Helm's order: the chart's `crds/`, the namespace, the hooks before,
//! the objects, the deletion of former objects, the hooks after.

use explain::text::counted;
use explain::{Inspector, ObjectRef};
use http::Method;
use objects::{Key, Kind, Status};
use plan_model::{Action, Dependency};
use serde_json::json;

use super::manifests::{CRD, ChartFolder, Manifest};
use super::release::{HOOK, Release};
use super::writer::{Outcome, Writer, unknown_kind};
use super::{hooks, kubectl};
use crate::world::Unrestricted;

pub(super) async fn install(
    writer: &mut Writer<'_, '_>,
    release: &Release,
    manifests: Vec<Manifest>,
) -> Result<(), Status> {
    let (crds, templates): (Vec<_>, Vec<_>) =
        manifests.into_iter().partition(|one| one.folder == Some(ChartFolder::Crds));
    let (hooks, objects): (Vec<_>, Vec<_>) = templates.into_iter().partition(|one| one.annotation(HOOK).is_some());
    let operation = if release.is_installed { "upgrade" } else { "install" };
    writer.plan.notes.push(introduction(operation, release, crds.iter().chain(&objects)));
    if !release.is_installed {
        Box::pin(install_crds(writer, &crds)).await?;
        create_namespace(writer, &objects).await?;
    } else if !crds.is_empty() {
        writer.plan.notes.push(format!("An upgrade skips the {} of the chart's crds/.", counted(crds.len(), "object")));
    }
    // Helm looks up the kinds before the first hook.
    let kinds = writer.world.custom_kinds();
    Box::pin(hooks::run(writer, &hooks, &format!("pre-{operation}"))).await?;
    if writer.has_failed() {
        return Ok(());
    }
    let may_have_crds = !release.is_installed && crds.is_empty() && !objects.iter().any(|one| one.is(CRD));
    for manifest in &objects {
        if writer.world.is_over() {
            break;
        }
        let kind = manifest.kind(&kinds);
        let mut name = manifest.name(kind.as_deref(), &writer.namespace);
        let outcome = match &kind {
            Some(kind) => Box::pin(write(writer, release, kind, &mut name, manifest)).await,
            None if objects.iter().chain(&hooks).chain(&crds).any(|other| other.defines(manifest)) => {
                Err(unknown_kind(manifest, " when Helm reads the chart: apply its CRD first"))
            }
            None if may_have_crds && objects.iter().any(|other| watches_kind_of(other, manifest)) => {
                Ok(assume_crd(writer, manifest))
            }
            None if crds.is_empty() && !release.is_installed => {
                Err(unknown_kind(manifest, ": if it is in the chart's crds/, use helm template --include-crds"))
            }
            None => Err(unknown_kind(manifest, "")),
        };
        writer.record(manifest, name, outcome).await?;
    }
    if !writer.has_failed() {
        Box::pin(delete_dropped(writer, release)).await;
    }
    writer.settle().await?;
    Box::pin(hooks::run(writer, &hooks, &format!("post-{operation}"))).await
}

fn introduction<'a>(operation: &str, release: &Release, manifests: impl Iterator<Item = &'a Manifest>) -> String {
    let large = manifests.filter(|one| kubectl::is_too_large(one)).count();
    let limit = if large == 0 {
        String::new()
    } else {
        format!(", which needs --server-side for {}", counted(large, "large object"))
    };
    format!(
        "The plan is for helm {operation} in namespace {}. Use --tool kubectl for kubectl apply{limit}.",
        release.namespace
    )
}

async fn install_crds(writer: &mut Writer<'_, '_>, crds: &[Manifest]) -> Result<(), Status> {
    for manifest in crds {
        if writer.world.is_over() {
            break;
        }
        let kind = manifest.kind(&writer.world.custom_kinds());
        let mut name = manifest.name(kind.as_deref(), &writer.namespace);
        let outcome = match &kind {
            None => Err(unknown_kind(manifest, "")),
            Some(kind) => match writer.get(kind, &name).await {
                Ok(Some(_)) if !writer.is_server_side => Ok((Action::Keep, Vec::new(), Vec::new())),
                Ok(live) => writer.write(kind, &mut name, live, manifest.value.clone()).await,
                Err(status) => Err(status),
            },
        };
        writer.record(manifest, name, outcome).await?;
    }
    Ok(())
}

async fn create_namespace(writer: &mut Writer<'_, '_>, objects: &[Manifest]) -> Result<(), Status> {
    let name = &writer.namespace;
    let is_declared = objects.iter().any(|one| one.is("Namespace") && one.text("/metadata/name") == name);
    if is_declared || writer.world.state().get(&Key::new("namespaces", "", name)).is_some() {
        return Ok(());
    }
    let namespace =
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": {"name": name}}});
    match writer.world.api.send(Method::POST, "/api/v1/namespaces", &namespace).await {
        Ok(_) => writer.plan.notes.push(format!("Namespace {name} does not exist, so Helm needs --create-namespace.")),
        Err(status) => writer.plan.obstacles.push(format!("Helm cannot create namespace {name}: {}", status.message)),
    }
    writer.world.schedule().await
}

async fn write(
    writer: &Writer<'_, '_>,
    release: &Release,
    kind: &Kind,
    name: &mut ObjectRef,
    manifest: &Manifest,
) -> Outcome {
    // Without server-side apply an install only creates, so it fails at an object that the chart has twice.
    let live = writer.get(kind, name).await?.filter(|_| writer.is_server_side || release.name.is_some());
    if let Some(conflict) = writer.world.basis.state.get(&name.key()).and_then(|stored| release.conflict(stored)) {
        return Err(Status::bad_request(conflict));
    }
    let mut object = manifest.value.clone();
    release.mark(&mut object);
    writer.write(kind, name, live, object).await
}

/// Whether a role is for the operator of a custom resource, whose chart would bring the CRD.
fn watches_kind_of(role: &Manifest, resource: &Manifest) -> bool {
    let is_built_in = objects::kind::all().iter().any(|kind| kind.group == resource.group());
    // The plural of "policy" lacks its last letter.
    let stem = resource.text("/kind").trim_end_matches('y').to_lowercase();
    let watches = |rule: &rbac::Rule| {
        rule.api_groups.iter().any(|group| group == resource.group() && group.contains('.'))
            && rule.resources.iter().any(|plural| plural == "*" || plural.starts_with(&stem))
            && rule.verbs.iter().any(|verb| verb == "*" || verb == "watch")
    };
    role.group() == rbac::GROUP
        && !is_built_in
        && rbac::Rule::parse_all(&role.value["rules"]).is_ok_and(|rules| rules.iter().any(watches))
}

/// `helm template` leaves out `crds/` by default.
fn assume_crd(writer: &mut Writer<'_, '_>, manifest: &Manifest) -> (Action, Vec<String>, Vec<String>) {
    let summary = format!(
        "The kinds of {} are unknown. The chart has their operator, so Helm could install them from its crds/. \
         Use helm template --include-crds to check these objects.",
        manifest.text("/apiVersion")
    );
    if writer.plan.dependencies.iter().all(|one| one.summary != summary) {
        writer.plan.dependencies.push(Dependency { object: manifest.name(None, ""), creator: None, summary });
    }
    (Action::Create, Vec::new(), Vec::new())
}

async fn delete_dropped(writer: &mut Writer<'_, '_>, release: &Release) {
    let (basis, kinds) = (writer.world.basis, writer.world.custom_kinds());
    let view = Inspector::new(basis.state, &kinds, basis.access, &Unrestricted, base::clock::now());
    for name in release.dropped(&view, |stored| writer.stand_ins.is_declared(&stored.key)) {
        let Some(kind) = view.kind(&name.key().resource) else { continue };
        match writer.delete(kind, &name).await {
            Ok(()) => writer.plan.deletions.push(name),
            Err(status) => writer.plan.obstacles.push(format!("Helm cannot delete {name}: {}", status.message)),
        }
    }
}
