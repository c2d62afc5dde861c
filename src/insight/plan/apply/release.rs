//! Which Helm release the files are for. `helm template` does not say, so it follows from the objects that exist.

use std::collections::BTreeMap;

use explain::summaries::Workload;
use explain::{Inspector, ObjectRef};
use objects::Key;
use plan_model::{Apply, Tool};
use serde::Deserialize;
use serde_json::Value;
use state::{Stored, Term};

use super::kubectl;
use super::manifests::{ChartFolder, Manifest, set_metadata};
use crate::world::{Unrestricted, World};

pub(super) const HOOK: &str = "helm.sh/hook";
const NAME: &str = "meta.helm.sh/release-name";
const NAMESPACE: &str = "meta.helm.sh/release-namespace";
const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
/// Most charts derive this label from the release's name.
const INSTANCE: &str = "app.kubernetes.io/instance";

pub(super) struct Release {
    /// `None` if none of its objects exists.
    pub name: Option<String>,
    pub namespace: String,
    pub is_installed: bool,
    /// Helm 4 installs by server-side apply, and upgrades as the release was installed.
    pub is_server_side: bool,
}

/// What Helm has left on an object.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Marks {
    metadata: Metadata,
}

impl views::View for Marks {}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    annotations: BTreeMap<String, String>,
    managed_fields: Vec<FieldManager>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct FieldManager {
    manager: String,
    operation: String,
}

impl Marks {
    fn of(stored: &Stored) -> Self {
        stored.decode().unwrap_or_default()
    }

    /// The namespace and name of its release.
    fn owner(&self) -> Option<(&str, &str)> {
        Some((self.metadata.annotations.get(NAMESPACE)?, self.metadata.annotations.get(NAME)?))
    }

    /// Whether it outlives its release.
    fn is_kept(&self) -> bool {
        self.metadata.annotations.get("helm.sh/resource-policy").is_some_and(|policy| policy == "keep")
    }

    /// `Apply` or `Update`, if Helm has written it.
    fn operation(&self) -> Option<&str> {
        self.metadata.managed_fields.iter().find(|one| one.manager == "helm").map(|one| &*one.operation)
    }
}

fn most_frequent<T: Ord>(all: impl Iterator<Item = T>) -> Option<T> {
    let mut counts = BTreeMap::<T, usize>::new();
    all.for_each(|one| *counts.entry(one).or_default() += 1);
    counts.into_iter().max_by_key(|(_, count)| *count).map(|(one, _)| one)
}

/// Whether files without Helm's comments have hooks, and nothing that only Helm would get past. Manifests for kubectl
/// keep the hooks of the chart that they were made from.
fn may_be_chart(world: &World<'_>, manifests: &[Manifest], usual: &str) -> bool {
    let needs_helm = |one: &Manifest| {
        let namespace = one.name(one.kind(&[]).as_deref(), usual).namespace;
        let is_missing =
            !namespace.is_empty() && world.basis.state.get(&Key::new("namespaces", "", &namespace)).is_none();
        is_missing || kubectl::is_too_large(one)
    };
    manifests.iter().any(|one| one.annotation(HOOK).is_some()) && !manifests.iter().any(needs_helm)
}

/// The release of the files; `None` if they are for kubectl. `usual` is the namespace of the flag or the kubeconfig.
pub(super) fn find(world: &World<'_>, manifests: &[Manifest], request: &Apply, usual: &str) -> Option<Release> {
    let is_rendered = manifests.iter().all(|one| one.folder.is_some());
    if !request.tool.map_or_else(|| is_rendered || may_be_chart(world, manifests, usual), |tool| tool == Tool::Helm) {
        return None;
    }
    let kinds = world.custom_kinds();
    let view = Inspector::new(world.basis.state, &kinds, world.basis.access, &Unrestricted, base::clock::now());
    let name = |manifest: &Manifest, namespace: &str| manifest.name(manifest.kind(&kinds).as_deref(), namespace);
    let namespaces = manifests.iter().map(|one| name(one, usual).namespace).filter(|one| !one.is_empty());
    let known = request.namespace.clone().or_else(|| most_frequent(namespaces));
    let namespace = known.as_deref().unwrap_or(usual);
    let mut existing = Vec::new();
    for manifest in
        manifests.iter().filter(|one| one.annotation(HOOK).is_none() && one.folder != Some(ChartFolder::Crds))
    {
        let Some(stored) = view.lookup(&name(manifest, namespace).key()).found() else { continue };
        let marks = Marks::of(stored);
        let Some((home, _)) = marks.owner() else {
            // The last rendering went through kubectl or Argo CD.
            if request.tool.is_none() && (!is_rendered || Workload::RESOURCES.contains(&stored.key.resource.as_str())) {
                return None;
            }
            continue;
        };
        let is_here =
            known.is_none() || home == namespace || request.namespace.is_none() && *stored.key.namespace == *namespace;
        let instances = manifest.value["metadata"]["labels"][INSTANCE].as_str().zip(stored.meta().label(INSTANCE));
        if is_here && instances.is_none_or(|(new, old)| new == old) {
            existing.push(marks);
        }
    }
    let owner = most_frequent(existing.iter().filter_map(Marks::owner));
    let mut installed = existing.iter().filter(|one| one.owner() == owner && !one.is_kept()).peekable();
    Some(Release {
        name: owner.map(|(_, name)| name.to_owned()),
        namespace: owner.map_or(namespace, |(home, _)| home).to_owned(),
        is_installed: installed.peek().is_some(),
        is_server_side: most_frequent(installed.filter_map(Marks::operation)) != Some("Update"),
    })
}

impl Release {
    fn owns(&self, marks: &Marks) -> bool {
        self.name.as_deref().is_some_and(|name| marks.owner() == Some((&self.namespace, name)))
    }

    /// Why Helm would not take over an object that exists.
    pub fn conflict(&self, stored: &Stored) -> Option<String> {
        let marks = Some(Marks::of(stored)).filter(|marks| !self.owns(marks))?;
        let owner = marks.owner().map_or("no release".to_owned(), |(home, name)| format!("the release {home}/{name}"));
        Some(format!(
            "it exists and belongs to {owner}, so Helm cannot import it: delete it, or leave it out of the chart"
        ))
    }

    /// Adds the label and annotations by which Helm knows its objects.
    pub fn mark(&self, object: &mut Value) {
        set_metadata(object, "labels", MANAGED_BY, "Helm");
        if let Some(name) = &self.name {
            set_metadata(object, "annotations", NAME, name);
            set_metadata(object, "annotations", NAMESPACE, &self.namespace);
        }
    }

    /// Its objects that an upgrade deletes, as they are not declared any more.
    pub fn dropped(&self, view: &Inspector<'_>, is_declared: impl Fn(&Stored) -> bool) -> Vec<ObjectRef> {
        let mut all = if self.is_installed { view.find(Term::Label(MANAGED_BY, "Helm")) } else { Vec::new() };
        all.retain(|one| one.meta().controller().is_none() && !is_declared(one));
        // Controllers copy labels and annotations to objects of their own.
        let is_dropped = |marks: Marks| self.owns(&marks) && !marks.is_kept() && marks.operation().is_some();
        all.into_iter().filter(|one| is_dropped(Marks::of(one))).map(|one| view.name(&one.key)).collect()
    }
}
