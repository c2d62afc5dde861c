//! APIServices: create one for each group and version that masters serve, and check the availability of aggregated API
//! servers.
//!
//! As upstream's kube-aggregator `pkg/controllers/{autoregister,status}` and
//! `pkg/controlplane/controller/crdregistration`.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::{APIService, ServiceReference};
use objects::{Key, Resource, conditions, kind};
use registry::{Draft, value_of};
use serde_json::{Value, json};
use state::{Event, State, Stored};

use crate::extensions::custom_resources::{self, crds};
use crate::framework::runner::{Controller, Requeue, keys_of, versions};
use crate::framework::writes::{background, kind_named, map_at};
use crate::{Context, Error};

const SERVICES: &str = "apiservices.apiregistration.k8s.io";
const SLICES: &str = "endpointslices.discovery.k8s.io";
/// Label of APIServices that this controller manages.
const AUTOMANAGED: &str = "kube-aggregator.kubernetes.io/automanaged";
const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// The interval of checks of an available server, upstream's resync, and of an unavailable one.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
const UNAVAILABLE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Priorities of groups, and of versions with other than the usual priority. Upstream's `apiVersionPriorities` in
/// cmd/kube-apiserver/app and pkg/controlplane/apiserver.
const PRIORITIES: [(&str, i64); 20] = [
    ("", 18_000),
    ("apps", 17_800),
    ("events.k8s.io", 17_750),
    ("authentication.k8s.io", 17_700),
    ("authorization.k8s.io", 17_600),
    ("autoscaling", 17_500),
    ("batch", 17_400),
    ("certificates.k8s.io", 17_300),
    ("networking.k8s.io", 17_200),
    ("policy", 17_100),
    ("rbac.authorization.k8s.io", 17_000),
    ("storage.k8s.io", 16_800),
    ("apiextensions.k8s.io", 16_700),
    ("admissionregistration.k8s.io", 16_700),
    ("scheduling.k8s.io", 16_600),
    ("coordination.k8s.io", 16_500),
    ("node.k8s.io", 16_300),
    ("discovery.k8s.io", 16_200),
    ("resource.k8s.io", 16_200),
    ("flowcontrol.apiserver.k8s.io", 16_100),
];
const VERSION_PRIORITIES: [(&str, &str, i64); 4] = [
    ("", "v1", 1),
    ("autoscaling", "v2", 30),
    ("resource.k8s.io", "v1", 21),
    ("flowcontrol.apiserver.k8s.io", "v1", 21),
];
/// Priority of all other versions.
const VERSION_PRIORITY: i64 = 15;
/// Priorities of the group and version of custom resources.
const CUSTOM_PRIORITIES: (i64, i64) = (1000, 100);

/// A group and version that masters serve.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Local {
    group: String,
    version: String,
    priorities: (i64, i64),
    /// Value of [`AUTOMANAGED`]: `onstart` for built-in groups, `true` for those of custom resources.
    managed: &'static str,
}

/// The controller.
pub(crate) struct ApiServices {
    context: Context,
}

impl ApiServices {
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let (state, now) = (self.context.store.current(), base::clock::now());
        let (local, mut draft, mut next) = (local(&state, &key.name), Draft::new(), Requeue::Never);
        match (state.get(key), local) {
            (None, None) => {}
            (None, Some(local)) => {
                let kind = kind_named("apiregistration.k8s.io/v1", "APIService")?;
                draft.create(&self.context.registry, &state, kind, local.object(&key.name)).await?;
            }
            (Some(stored), None) if is_managed(stored) => {
                draft.delete(stored, &background(), now)?;
            }
            (Some(stored), local) => {
                let mut value = value_of(stored)?;
                // The spec may be that of an older release, or may have been changed by a user.
                if let Some(local) = local.filter(|_| is_managed(stored)) {
                    value["spec"] = local.object(&key.name)["spec"].take();
                }
                let spec = value["spec"].clone();
                let available = if value["spec"]["service"].is_null() {
                    condition("True", "Local", "Local APIServices are always available")
                } else {
                    let answer = self.context.registry.extensions.probe(&value).await;
                    next = Requeue::After(if answer.is_ok() { CHECK_INTERVAL } else { UNAVAILABLE_CHECK_INTERVAL });
                    match answer {
                        Ok(()) => condition("True", "Passed", "all checks passed"),
                        Err((reason, message)) => condition("False", reason, &message),
                    }
                };
                draft.edit(stored, |value| {
                    value["spec"] = spec;
                    conditions::set(map_at(value, "status"), available, now);
                })?;
            }
        }
        draft.commit(&self.context.store).await?;
        Ok(next)
    }
}

impl Local {
    fn object(&self, name: &str) -> Value {
        let (group_priority, version_priority) = self.priorities;
        let mut spec = json!({
            "version": self.version, "groupPriorityMinimum": group_priority, "versionPriority": version_priority});
        if !self.group.is_empty() {
            spec["group"] = json!(self.group);
        }
        json!({"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
            "metadata": {"name": name, "labels": {AUTOMANAGED: self.managed}}, "spec": spec})
    }
}

fn condition(status: &str, reason: &str, message: &str) -> Value {
    json!({"type": "Available", "status": status, "reason": reason, "message": message})
}

fn is_managed(stored: &Stored) -> bool {
    stored.meta().label(AUTOMANAGED).is_some()
}

/// The built-in groups and versions, without that of APIServices, which has no APIService.
fn built_in() -> impl Iterator<Item = (&'static str, &'static str)> {
    let stored = kind::all().iter().map(|kind| (kind.group.as_str(), kind.version.as_str()));
    let reviewed = kind::REVIEWS.iter().map(|(group, ..)| (*group, "v1"));
    stored.chain(reviewed).filter(|(group, _)| *group != "apiregistration.k8s.io")
}

/// The group and version that an APIService stands for, if masters serve it.
fn local(state: &State, name: &str) -> Option<Local> {
    let (version, group) = name.split_once('.')?;
    let of = |priorities, managed| Local { group: group.to_owned(), version: version.to_owned(), priorities, managed };
    if built_in().any(|known| known == (group, version)) {
        let of_group = PRIORITIES.iter().find(|(of, _)| *of == group);
        let of_version = VERSION_PRIORITIES.iter().find(|(of, named, _)| (*of, *named) == (group, version));
        let priorities = (
            of_group.map_or(CUSTOM_PRIORITIES.0, |(_, priority)| *priority),
            of_version.map_or(VERSION_PRIORITY, |(_, _, priority)| *priority),
        );
        return Some(of(priorities, "onstart"));
    }
    let end = format!(".{group}");
    let mut near = state.list(&crds()).filter(|stored| stored.key.name.ends_with(&end));
    near.any(|stored| served(stored).iter().any(|one| one == name)).then(|| of(CUSTOM_PRIORITIES, "true"))
}

/// The names of the APIServices of a definition's versions.
fn served(definition: &Stored) -> Vec<String> {
    let Some(described) = custom_resources::read(definition) else { return Vec::new() };
    described.versions.iter().map(|version| format!("{version}.{}", described.resource.group())).collect()
}

/// The keys of the APIServices whose server is behind a Service.
fn behind(state: &State, namespace: &str, name: &str) -> Vec<Key> {
    struct Backend(Option<ServiceReference>);
    let is_behind = |stored: &&Arc<Stored>| {
        let backend =
            stored.summary(|one| Backend(one.decode::<APIService>().ok().and_then(|view| view.spec?.service)));
        backend.0.as_ref().is_some_and(|service| {
            (service.namespace.as_deref(), service.name.as_deref()) == (Some(namespace), Some(name))
        })
    };
    keys_of(state.list(&SERVICES.into()).filter(is_behind))
}

impl Controller for ApiServices {
    fn name(&self) -> &'static str {
        "api-service-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![SERVICES.into(), crds(), "services".into(), SLICES.into()]
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        let names = built_in().map(|(group, version)| format!("{version}.{group}"));
        let names = names.chain(state.list(&crds()).flat_map(|definition| served(definition)));
        let mut keys: Vec<Key> = names.map(|name| Key::new(SERVICES, "", &name)).collect();
        keys.extend(keys_of(state.list(&SERVICES.into())));
        keys.sort();
        keys.dedup();
        keys
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        let key = event.key();
        match key.resource.as_str() {
            // Changes of the status alone are mostly those of this controller.
            SERVICES => {
                let spec = |stored: &Stored| value_of(stored).map(|value| value["spec"].clone()).ok();
                let same = event
                    .previous
                    .as_ref()
                    .is_some_and(|previous| state.get(key).is_some() && spec(previous) == spec(&event.current));
                if same { Vec::new() } else { vec![key.clone()] }
            }
            "services" => behind(state, &key.namespace, &key.name),
            SLICES => {
                let service = event.current.meta().label(SERVICE_NAME);
                service.map(|service| behind(state, &key.namespace, service)).unwrap_or_default()
            }
            _ => {
                let names = versions(event).flat_map(|definition| served(definition));
                names.map(|name| Key::new(SERVICES, "", &name)).collect()
            }
        }
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
