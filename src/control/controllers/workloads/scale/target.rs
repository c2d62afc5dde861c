//! A target: any object with a scale subresource, be it built in, custom, or of an aggregated API.

use std::sync::Arc;

use base::percent::encode;
use k8s_openapi::api::autoscaling::v2::CrossVersionObjectReference;
use objects::selector::Labels;
use objects::{Key, Kind, Resource, kind};
use registry::{Draft, Registry, scale};
use serde_json::{Value, json};
use state::{State, Stored};

use super::servers::{Server, Servers};

/// Where a target is kept.
pub(crate) enum Place {
    Stored(Arc<Kind>, Arc<Stored>),
    Aggregated(Server),
}

/// A target as it was read.
pub(crate) struct Target {
    pub place: Place,
    /// The path of its Scale, for a target of an aggregated API.
    path: String,
    scale: Value,
}

/// The group and the version.
pub(crate) fn split(api_version: &str) -> (&str, &str) {
    api_version.split_once('/').unwrap_or(("", api_version))
}

/// A built-in or custom kind. As upstream, any version will do: the best one is that with a scale subresource.
pub(crate) fn kind_named(registry: &Registry, api_version: &str, name: &str) -> Option<Arc<Kind>> {
    let ((group, version), custom) = (split(api_version), registry.custom_kinds.current());
    let built_in = kind::all().iter().filter(|kind| kind.group == group && kind.kind == name).cloned();
    let versions: Vec<Arc<Kind>> = built_in.chain(custom.versions(group, name).cloned()).collect();
    versions.into_iter().min_by_key(|kind| (!kind.has_scale, kind.version != version))
}

/// The resource of a kind, as the custom metrics API names it; guessed for kinds of aggregated APIs.
pub(crate) fn resource_of(registry: &Registry, api_version: &str, name: &str) -> String {
    let plural = kind_named(registry, api_version, name)
        .map_or_else(|| format!("{}s", name.to_lowercase()), |kind| kind.plural.clone());
    Resource::new(split(api_version).0, &plural).to_string()
}

impl Place {
    /// Finds a target without reading it.
    ///
    /// # Errors
    /// What is wrong with the reference.
    pub fn find(
        registry: &Registry,
        state: &State,
        namespace: &str,
        reference: &CrossVersionObjectReference,
    ) -> Result<Self, String> {
        let (api_version, name) = (reference.api_version.as_deref().unwrap_or(""), &reference.name);
        let Some(kind) = kind_named(registry, api_version, &reference.kind) else {
            let (group, version) = split(api_version);
            return Server::find(state, group, &[version]).map(Self::Aggregated).ok_or_else(|| unknown(reference));
        };
        if !kind.has_scale || !kind.namespaced {
            return Err(unscalable(reference));
        }
        let stored = state.get(&Key::new(kind.resource(), namespace, name)).ok_or_else(|| {
            format!(
                "{} {name:?} not found in namespace {namespace}; create it, or correct spec.scaleTargetRef",
                kind.resource()
            )
        })?;
        Ok(Self::Stored(kind, Arc::clone(stored)))
    }

    /// The selector of a stored target, without asking any server.
    pub fn stored_selector(&self) -> Option<Labels> {
        let Self::Stored(kind, stored) = self else { return None };
        selector_of(&scale::of(kind, stored, &registry::value_of(stored).ok()?).ok()?).ok()
    }
}

fn unknown(reference: &CrossVersionObjectReference) -> String {
    let (kind, api_version) = (&reference.kind, reference.api_version.as_deref().unwrap_or(""));
    format!(
        "there is no kind {kind} in the apiVersion {api_version:?}; correct spec.scaleTargetRef (see kubectl api-resources)"
    )
}

fn unscalable(reference: &CrossVersionObjectReference) -> String {
    format!(
        "{} is not a namespaced kind with a scale subresource; choose another target, or add subresources.scale to its \
         CustomResourceDefinition",
        reference.kind
    )
}

fn selector_of(scale: &Value) -> Result<Labels, String> {
    let text = scale["status"]["selector"].as_str().filter(|text| !text.trim().is_empty()).ok_or(
        "the HPA target's scale is missing a selector; a custom resource needs a labelSelectorPath in its definition, \
         and a controller that fills that field",
    )?;
    Labels::parse(text).map_err(|error| format!("the selector of the HPA target's scale is invalid: {}", error.message))
}

impl Target {
    /// Reads the Scale of a target.
    ///
    /// # Errors
    /// Why it has none.
    pub async fn read(
        place: Place,
        registry: &Registry,
        servers: &Servers,
        namespace: &str,
        reference: &CrossVersionObjectReference,
    ) -> Result<Self, String> {
        let (path, scale) = match &place {
            Place::Stored(kind, stored) => {
                (String::new(), scale::read(registry, kind, stored).await.map_err(|error| error.message)?)
            }
            Place::Aggregated(server) => {
                let plural = scalable_resource(&servers.send(server, "", None).await?, reference)?;
                let path = format!("/namespaces/{namespace}/{}/{}/scale", encode(&plural), encode(&reference.name));
                let scale = servers.send(server, &path, None).await?;
                (path, scale)
            }
        };
        let replicas = &scale["spec"]["replicas"];
        let is_number = replicas.is_null() || replicas.as_u64().is_some_and(|number| i32::try_from(number).is_ok());
        if scale["kind"] != "Scale" || !is_number || !(scale["spec"].is_object() || scale["spec"].is_null()) {
            return Err("the target's scale has no valid spec.replicas; correct the target".into());
        }
        Ok(Self { place, path, scale })
    }

    pub fn uid(&self) -> &str {
        self.scale["metadata"]["uid"].as_str().unwrap_or("")
    }

    /// The replicas that it should have.
    pub fn replicas(&self) -> i64 {
        self.scale["spec"]["replicas"].as_i64().unwrap_or(0)
    }

    /// The replicas that it has; zero if it does not report them.
    pub fn status_replicas(&self) -> i64 {
        self.scale["status"]["replicas"].as_i64().unwrap_or(0)
    }

    /// The selector of its pods.
    ///
    /// # Errors
    /// Why it has none.
    pub fn selector(&self) -> Result<Labels, String> {
        selector_of(&self.scale)
    }

    /// Returns a draft that scales a stored target, or scales an aggregated one and returns an empty draft.
    ///
    /// # Errors
    /// Why that was refused.
    pub async fn resize(&self, registry: &Registry, servers: &Servers, replicas: i64) -> Result<Draft, String> {
        match &self.place {
            Place::Stored(kind, stored) => {
                Box::pin(scale::draft(registry, kind, stored, replicas)).await.map_err(|error| error.message)
            }
            Place::Aggregated(server) => {
                let mut scale = self.scale.clone();
                scale["spec"]["replicas"] = json!(replicas);
                servers.send(server, &self.path, Some(&scale)).await.map(|_| Draft::new())
            }
        }
    }
}

/// The plural of a kind in an APIResourceList, if it can be scaled.
fn scalable_resource(list: &Value, reference: &CrossVersionObjectReference) -> Result<String, String> {
    let resources = || list["resources"].as_array().into_iter().flatten();
    let of_kind = resources().filter(|one| one["kind"] == reference.kind.as_str());
    let mut plurals = of_kind.filter_map(|one| one["name"].as_str()).filter(|name| !name.contains('/'));
    let plural = plurals.next().ok_or_else(|| unknown(reference))?;
    let subresource = format!("{plural}/scale");
    let has_scale = resources().any(|one| one["name"] == subresource.as_str() && one["namespaced"] == true);
    has_scale.then(|| plural.to_owned()).ok_or_else(|| unscalable(reference))
}
