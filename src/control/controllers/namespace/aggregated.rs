//! Deletion of a namespace's objects that aggregated API servers keep.
//!
//! Upstream's namespace controller needs discovery to succeed, so that no namespace can be deleted while the server of
//! any group is unavailable. Here a namespace waits only for servers that are known to keep namespaced objects. A
//! condition of the APIService records that, so that a new leader knows it while the server is unavailable.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use base::percent;
use futures::future::join_all;
use futures::{StreamExt, stream};
use objects::{CompactSort, Key, Resource, Status, conditions};
use registry::{Draft, value_of};
use serde_json::{Value, json};
use state::{Precondition, State, Stored};
use tokio::time::{Instant, timeout_at};

use super::report::{Remaining, listed};
use crate::framework::runner::Requeue;
use crate::framework::writes::map_at;
use crate::{Context, Error};

/// The condition of an APIService that says whether its server has namespaced resources whose objects can be deleted.
const KEEPS: &str = "KeepsNamespacedObjects";
/// The interval at which that condition is updated.
const INTERVAL: Duration = Duration::from_secs(60);
/// The timeout of all requests of one sync together.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Resources whose objects are deleted at the same time.
const RESOURCES_MAX: usize = 16;
/// Objects of one resource that are listed in one sync.
const OBJECTS_MAX: usize = 500;

/// The resource of APIServices.
pub(super) fn api_services() -> Resource {
    Resource::new("apiregistration.k8s.io", "apiservices")
}

/// An aggregated API server, as its APIService describes it.
struct Server {
    api_service: Value,
    group: String,
    version: String,
    /// The namespace of its Service.
    home: String,
    priority: i64,
    available: bool,
    /// Whether it keeps namespaced objects; `None` before discovery has succeeded once.
    keeps: Option<bool>,
}

/// A namespaced resource whose objects can be deleted.
#[derive(Debug, PartialEq, Eq)]
struct NamespacedResource {
    plural: String,
    /// Whether it has the verb `deletecollection`.
    has_collection: bool,
    /// Whether it has the verb `list`.
    has_list: bool,
}

/// Why the resources of a server are not known.
#[derive(Debug, PartialEq, Eq)]
enum DiscoveryError {
    /// There was no usable response.
    Failed(String),
    /// The response has an invalid `groupVersion`.
    Unparsed(String),
}

/// Updates the condition [`KEEPS`] of an APIService, if its server is available.
pub(super) async fn update_condition(context: &Context, key: &Key) -> Result<Requeue, Error> {
    let state = context.store.current();
    let Some(stored) = state.get(key) else { return Ok(Requeue::Never) };
    let Some(server) = Server::read(stored).filter(|server| server.available) else { return Ok(Requeue::Never) };
    let requests = Requests { context, until: Instant::now() + TIMEOUT };
    // After a failure the condition stays as it is.
    if let Ok(resources) = requests.discover(&server).await {
        let plurals: Vec<String> = resources.into_iter().map(|one| one.plural).collect();
        let (status, reason, message) = if plurals.is_empty() {
            ("False", "NothingToDelete", "no namespace deletion is waiting for this server".to_owned())
        } else {
            let message = format!("namespace deletion is waiting for this server to delete its {}", listed(&plurals));
            ("True", "ObjectsInNamespaces", message)
        };
        let condition = json!({"type": KEEPS, "status": status, "reason": reason, "message": message});
        let mut draft = Draft::new();
        draft.edit(stored, |value| conditions::set(map_at(value, "status"), condition, base::clock::now()))?;
        draft.commit(&context.store).await?;
    }
    Ok(Requeue::After(INTERVAL))
}

/// Deletes the objects of a namespace that aggregated API servers keep; returns what remains.
///
/// # Errors
/// When the tenure is over, or the namespace no longer exists with this uid: then nothing was deleted.
pub(super) async fn delete_content(context: &Context, namespace: &Stored) -> Result<Remaining, Error> {
    let requests = Requests { context, until: Instant::now() + TIMEOUT };
    let (name, servers) = (&*namespace.key.name, servers(&context.store.current()));
    let lists = join_all(servers.iter().map(|server| requests.discover(server))).await;
    let (mut remaining, mut known, mut targets) = (Remaining::default(), HashSet::new(), Vec::new());
    for (server, list) in servers.iter().zip(lists) {
        match list {
            Ok(resources) => {
                for one in resources {
                    let resource = Resource::new(&server.group, &one.plural);
                    // All versions of a group have the same objects.
                    if known.insert(resource.clone()) {
                        targets.push((Arc::clone(server), one, resource));
                    }
                }
            }
            Err(_) if !server.is_awaited(name) => {}
            Err(DiscoveryError::Failed(why)) => {
                remaining.undiscovered.push(format!("{}/{}: {why}", server.group, server.version))
            }
            Err(DiscoveryError::Unparsed(why)) => remaining.unparsed.push(why),
        }
    }
    if targets.is_empty() {
        return Ok(remaining);
    }
    // Aggregated API servers do not know the tenure's token. A transaction without changes ensures that this is still
    // the leader, and that the namespace was not deleted and created again while this process was suspended.
    let same = Precondition::Exists { key: namespace.key.clone(), uid: Some(namespace.meta().uid.clone()) };
    context.store.transact(vec![same], Vec::new()).await?;
    let deletions = stream::iter(targets).map(|(server, target, resource)| async move {
        let (left, failure) = requests.delete_in(&server, &target, name).await;
        (resource, left, failure)
    });
    let results: Vec<(Resource, Value, Option<Status>)> = deletions.buffer_unordered(RESOURCES_MAX).collect().await;
    for (resource, left, failure) in results {
        let (objects, unlisted) = (items(&left), left["metadata"]["remainingItemCount"].as_u64().unwrap_or(0));
        let finalizers = objects.iter().flat_map(|one| one["metadata"]["finalizers"].as_array().into_iter().flatten());
        let count = objects.len().saturating_add(usize::try_from(unlisted).unwrap_or(usize::MAX));
        remaining.count(&resource, count, finalizers.filter_map(Value::as_str));
        remaining.failures.extend(failure.map(|status| format!("{resource}: {status}")));
    }
    Ok(remaining)
}

/// The aggregated API servers that may keep namespaced objects, the preferred version of each group first.
fn servers(state: &State) -> Vec<Arc<Server>> {
    let read = state.list(&api_services()).filter_map(|stored| Server::read(stored));
    // An available server may have namespaced resources by now, whatever its condition says.
    let asked = read.filter(|server| server.available || server.keeps != Some(false));
    let mut servers: Vec<Arc<Server>> = asked.map(Arc::new).collect();
    servers.compact_sort_by_key(|server| Reverse(server.priority));
    servers
}

impl Server {
    /// `None` for an APIService without a server of its own.
    fn read(stored: &Stored) -> Option<Self> {
        let api_service = value_of(stored).ok()?;
        let (spec, status) = (&api_service["spec"], &api_service["status"]);
        if !spec["service"].is_object() {
            return None;
        }
        let text = |value: &Value| value.as_str().unwrap_or("").to_owned();
        let keeps = match conditions::field(status, KEEPS, "status") {
            "True" => Some(true),
            "False" => Some(false),
            _ => None,
        };
        Some(Self {
            group: text(&spec["group"]),
            version: text(&spec["version"]),
            home: text(&spec["service"]["namespace"]),
            priority: spec["versionPriority"].as_i64().unwrap_or(0),
            available: conditions::is_true(status, "Available"),
            keeps,
            api_service,
        })
    }

    /// Whether a namespace waits until this server is available. Not for a server in the namespace itself, which cannot
    /// become available again, because no pods are created there any more.
    fn is_awaited(&self, namespace: &str) -> bool {
        self.keeps == Some(true) && self.home != namespace
    }

    fn path(&self) -> String {
        format!("/apis/{}/{}", self.group, self.version)
    }
}

/// Requests with a common deadline.
#[derive(Clone, Copy)]
struct Requests<'a> {
    context: &'a Context,
    until: Instant,
}

impl Requests<'_> {
    async fn send(&self, server: &Server, method: &'static str, path: String) -> Result<Value, Status> {
        let response = self.context.registry.extensions.request(&server.api_service, method, &path);
        timeout_at(self.until, response).await.unwrap_or_else(|_| Err(Status::timeout("the request timed out")))
    }

    /// The namespaced resources of a server.
    async fn discover(&self, server: &Server) -> Result<Vec<NamespacedResource>, DiscoveryError> {
        if !server.available {
            return Err(DiscoveryError::Failed("the server is currently unable to handle the request".into()));
        }
        let list =
            self.send(server, "GET", server.path()).await.map_err(|status| DiscoveryError::Failed(status.message))?;
        namespaced_resources(&list)
    }

    /// Deletes the objects of one resource in a namespace; returns a list of those that remain, and why there may be
    /// more.
    async fn delete_in(
        &self,
        server: &Server,
        resource: &NamespacedResource,
        namespace: &str,
    ) -> (Value, Option<Status>) {
        let all = format!("{}/namespaces/{namespace}/{}", server.path(), resource.plural);
        let refused = self.delete_all(server, &all, resource.has_collection).await.err();
        if !resource.has_list {
            return (Value::Null, refused);
        }
        match self.send(server, "GET", format!("{all}?limit={OBJECTS_MAX}")).await {
            Ok(left) if !items(&left).is_empty() => (left, refused),
            // There are no objects, whatever the response to the deletion was.
            Ok(left) if left["kind"].as_str().is_some_and(|kind| kind.ends_with("List")) => (Value::Null, None),
            Ok(_) => (Value::Null, Some(Status::unavailable("the server did not return a list of remaining objects"))),
            Err(status) if is_unsupported(&status) => (Value::Null, refused),
            Err(status) => (Value::Null, Some(status)),
        }
    }

    /// Deletes the objects of a collection, with one request if the server supports that.
    async fn delete_all(&self, server: &Server, all: &str, has_collection: bool) -> Result<(), Status> {
        if has_collection {
            match self.send(server, "DELETE", format!("{all}?propagationPolicy=Background")).await {
                // Not supported in spite of the verb.
                Err(status) if is_unsupported(&status) => {}
                answer => return answer.map(drop),
            }
        }
        self.delete_each(server, all).await
    }

    /// Deletes the objects of a collection one by one.
    async fn delete_each(&self, server: &Server, all: &str) -> Result<(), Status> {
        let list = match self.send(server, "GET", format!("{all}?limit={OBJECTS_MAX}")).await {
            Err(status) if is_unsupported(&status) => return Ok(()),
            answer => answer?,
        };
        for object in items(&list) {
            let metadata = &object["metadata"];
            let Some(name) = metadata["name"].as_str().filter(|_| metadata["deletionTimestamp"].is_null()) else {
                continue;
            };
            let one = format!("{all}/{}?propagationPolicy=Background", percent::encode(name));
            match self.send(server, "DELETE", one).await {
                Err(status) if status.code != 404 => return Err(status),
                _ => {}
            }
        }
        Ok(())
    }
}

/// Whether a server does not support a request for a collection, to which some respond with 404 and some with 405, as
/// upstream has it.
fn is_unsupported(status: &Status) -> bool {
    matches!(status.code, 404 | 405)
}

/// The objects of a list.
fn items(list: &Value) -> &[Value] {
    list["items"].as_array().map(Vec::as_slice).unwrap_or_default()
}

/// The namespaced resources of an APIResourceList whose objects can be deleted.
fn namespaced_resources(list: &Value) -> Result<Vec<NamespacedResource>, DiscoveryError> {
    let group_version = list["groupVersion"].as_str().unwrap_or("");
    if group_version.matches('/').count() > 1 {
        return Err(DiscoveryError::Unparsed(format!("unexpected GroupVersion string: {group_version}")));
    }
    let resources = list["resources"].as_array();
    let resources = resources.ok_or_else(|| DiscoveryError::Failed("the response is not an APIResourceList".into()))?;
    let read = |entry: &Value| {
        let can = |verb: &str| entry["verbs"].as_array().is_some_and(|verbs| verbs.iter().any(|one| one == verb));
        let plural = entry["name"].as_str().filter(|name| !name.contains('/') && entry["namespaced"] == true)?;
        let (has_collection, has_list) = (can("deletecollection"), can("list"));
        let is_deletable = can("delete") && (has_collection || has_list);
        is_deletable.then(|| NamespacedResource { plural: plural.to_owned(), has_collection, has_list })
    };
    Ok(resources.iter().filter_map(read).collect())
}

#[cfg(test)]
mod tests {
    use registry::events;

    use std::sync::Mutex;

    use base::Stopping;
    use futures::future::BoxFuture;
    use objects::{Object, kind};
    use registry::{ExtensionServers, Registry};
    use state::Change;
    use store::testing::DirectProposer;
    use store::{FencedStore, Store};

    use super::*;
    use crate::Options;

    #[test]
    fn discovery_for_namespace_deletion_keeps_only_deletable_namespaced_resources() {
        let list = |verbs: Value| {
            json!({"groupVersion": "a.io/v1", "resources": [
                {"name": "flunders", "namespaced": true, "verbs": verbs},
                {"name": "flunders/status", "namespaced": true, "verbs": ["delete", "list"]},
                {"name": "fischers", "namespaced": false, "verbs": ["delete", "deletecollection", "list"]}]})
        };
        for (verbs, expected) in [
            (json!(["get", "list", "watch"]), None),
            (json!(["delete", "get"]), None),
            (json!(["delete", "list"]), Some((false, true))),
            (json!(["delete", "deletecollection"]), Some((true, false))),
            (json!(["delete", "deletecollection", "list"]), Some((true, true))),
            (Value::Null, None),
        ] {
            let expected = expected.map(|(has_collection, has_list)| NamespacedResource {
                plural: "flunders".into(),
                has_collection,
                has_list,
            });
            assert_eq!(namespaced_resources(&list(verbs)), Ok(expected.into_iter().collect()));
        }
        let unparsed = DiscoveryError::Unparsed("unexpected GroupVersion string: a/b/c".into());
        assert_eq!(namespaced_resources(&json!({"groupVersion": "a/b/c", "resources": []})), Err(unparsed));
        assert!(matches!(namespaced_resources(&Value::Null), Err(DiscoveryError::Failed(_))));
    }

    const FLUNDERS: &str = "/apis/a.io/v1/namespaces/team/flunders";

    /// An aggregated API server with the resource `flunders`.
    struct Flunders<F> {
        asked: Arc<Mutex<Vec<String>>>,
        answer: F,
    }

    impl<F: Fn(&str, &str) -> Result<Value, Status> + Send + Sync> ExtensionServers for Flunders<F> {
        fn request<'a>(&'a self, _: &'a Value, method: &'a str, path: &'a str) -> BoxFuture<'a, Result<Value, Status>> {
            let path = path.split('?').next().unwrap_or("");
            self.asked.lock().unwrap().push(format!("{method} {path}"));
            let flunders =
                json!({"name": "flunders", "namespaced": true, "verbs": ["delete", "deletecollection", "list"]});
            let answer = if path == "/apis/a.io/v1" {
                Ok(json!({"kind": "APIResourceList", "resources": [flunders]}))
            } else {
                (self.answer)(method, path)
            };
            Box::pin(async move { answer })
        }
    }

    /// A leader, and an aggregated API server with the resource `flunders`.
    struct Cluster {
        store: Store,
        direct: Arc<DirectProposer>,
        context: Context,
        asked: Arc<Mutex<Vec<String>>>,
    }

    impl Cluster {
        /// `answer` is the response to requests about flunders, by method and path without query.
        fn start(answer: impl Fn(&str, &str) -> Result<Value, Status> + Send + Sync + 'static) -> Self {
            let (store, direct) = DirectProposer::start();
            let fenced = FencedStore::new(store.clone(), direct.lead(1));
            let recorder = events::recorder(fenced.clone(), Stopping::never());
            let options = Options::new("PEM", crate::tests::seal(), Arc::new(|_| Box::pin(async { Ok(()) })));
            let asked = Arc::new(Mutex::new(Vec::new()));
            let flunders = Arc::new(Flunders { asked: Arc::clone(&asked), answer });
            let registry = Arc::new(Registry::new(store.clone(), flunders, registry::Options::default()));
            let context = Context { store: fenced, registry, recorder, options: Arc::new(options) };
            let cluster = Self { store, direct, context, asked };
            cluster.registered(json!([{"type": "Available", "status": "True"}]));
            cluster
        }

        fn put(&self, api_version: &str, kind: &str, name: &str, mut value: Value) -> Arc<Stored> {
            let kind = kind::by_kind(api_version, kind).unwrap();
            value["apiVersion"] = json!(api_version);
            value["kind"] = json!(kind.kind);
            value["metadata"]["name"] = json!(name);
            if value["metadata"]["uid"].is_null() {
                value["metadata"]["uid"] = json!(name);
            }
            let (key, object) = (Key::new(kind.resource(), "", name), Arc::new(Object::new(kind, &value).unwrap()));
            self.direct.write(vec![Change::Put { key: key.clone(), object }]);
            Arc::clone(self.store.current().get(&key).unwrap())
        }

        /// Writes the APIService with these conditions.
        fn registered(&self, conditions: Value) {
            let service = json!({"namespace": "d", "name": "a"});
            let value = json!({"spec": {"group": "a.io", "version": "v1", "service": service},
                "status": {"conditions": conditions}});
            self.put("apiregistration.k8s.io/v1", "APIService", "v1.a.io", value);
        }

        fn namespace(&self, uid: &str) -> Arc<Stored> {
            self.put("v1", "Namespace", "team", json!({"metadata": {"uid": uid}}))
        }

        /// The requests since the last call.
        fn asked(&self) -> Vec<String> {
            std::mem::take(&mut *self.asked.lock().unwrap())
        }
    }

    fn nothing() -> Value {
        json!({"kind": "FlunderList", "items": []})
    }

    /// Preconditions of the log do not protect objects of other API servers.
    #[tokio::test]
    async fn nothing_is_deleted_in_a_recreated_namespace_or_after_leadership_loss() {
        let cluster = Cluster::start(|_, _| Ok(nothing()));
        let discovery = "GET /apis/a.io/v1".to_owned();
        let old = cluster.namespace("old");
        assert!(delete_content(&cluster.context, &old).await.unwrap().is_nothing());
        assert_eq!(cluster.asked(), [discovery.clone(), format!("DELETE {FLUNDERS}"), format!("GET {FLUNDERS}")]);
        let new = cluster.namespace("new");
        assert!(delete_content(&cluster.context, &old).await.unwrap_err().is_conflict());
        cluster.direct.lead(2);
        assert!(delete_content(&cluster.context, &new).await.unwrap_err().is_fenced());
        assert_eq!(cluster.asked(), [discovery.clone(), discovery]);
    }

    #[tokio::test]
    async fn server_marked_as_without_namespaced_objects_is_queried_only_while_available() {
        let cluster = Cluster::start(|_, _| Ok(nothing()));
        let namespace = cluster.namespace("u");
        for (available, requests) in [("True", 3), ("False", 0)] {
            cluster.registered(json!([{"type": "Available", "status": available}, {"type": KEEPS, "status": "False"}]));
            assert!(delete_content(&cluster.context, &namespace).await.unwrap().is_nothing());
            assert_eq!(cluster.asked().len(), requests, "{available}");
        }
    }

    #[tokio::test]
    async fn without_deletecollection_objects_are_deleted_one_by_one() {
        for code in [404, 405] {
            let there = Mutex::new(vec![json!({"metadata": {"name": "a?b"}})]);
            let cluster = Cluster::start(move |method, path| match (method, path) {
                ("DELETE", FLUNDERS) => Err(Status::new(code, "", "not so")),
                ("DELETE", _) => Ok(there.lock().unwrap().pop().unwrap_or_default()),
                _ => Ok(json!({"kind": "FlunderList", "items": *there.lock().unwrap()})),
            });
            assert!(delete_content(&cluster.context, &cluster.namespace("u")).await.unwrap().is_nothing());
            assert!(cluster.asked().contains(&format!("DELETE {FLUNDERS}/a%3Fb")), "{code}");
        }
    }

    #[tokio::test]
    async fn collection_answering_404_or_405_does_not_block_namespace_deletion() {
        for (code, is_nothing) in [(404, true), (405, true), (403, false), (500, false)] {
            let cluster = Cluster::start(move |_, _| Err(Status::new(code, "", "no")));
            let found = delete_content(&cluster.context, &cluster.namespace("u")).await.unwrap();
            assert_eq!(found.is_nothing(), is_nothing, "{code}");
        }
    }
}
