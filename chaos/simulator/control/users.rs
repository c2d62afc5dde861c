//! Users, which run as tasks of each master and change workloads at random. They do not retry: a refusal is one of the
//! outcomes that they are there to cause.

use std::time::Duration;

use futures::future::join_all;
use objects::lifecycle::{DeleteOptions, Propagation};
use objects::{Key, Status};
use rand::RngExt;
use rand::rngs::SmallRng;
use serde_json::{Value, json};
use state::State;
use tokio::time::sleep;

use super::api::Api;
use super::manifests::{self, APPS, App, NAMESPACE};
use crate::clients::Clients;
use crate::machine::Machine;
use crate::plan::Settings;
use crate::shared::{Shared, now, random_stream};

const REPLICAS_MAX: u64 = 5;
const VERSIONS: u64 = 4;
/// Names of Services, and of dependents. There are few, so that users meet.
const NAMES: u64 = 6;

/// Starts the users of a master that has just started. They pause and stop with the clients.
pub fn start(clients: &Shared<Clients>, machine: &Machine, settings: &Settings) {
    for number in 0..settings.users {
        let mut user = User(random_stream(settings.schedule, ("user", machine.number, number, now())));
        let (clients, pause) = (clients.clone(), settings.user_pause);
        machine.spawn(|master| async move {
            let Some(registry) = master.registry else { return };
            let is_stopped = || clients.lock().are_stopped;
            while !is_stopped() {
                // Users on different masters act at the same moments, so that their writes race.
                let wait = user.0.random_range(1..=2) * pause - now() % pause;
                sleep(Duration::from_millis(wait)).await;
                let (api, is_idle) = (Api::of_administrator(registry.clone()), clients.lock().are_idle);
                if !is_idle
                    && !is_stopped()
                    && let Some(state) = api.listed().await
                {
                    // The trace has the error.
                    let _ = user.act(&api, &state).await;
                }
            }
        });
    }
}

struct User(SmallRng);

impl User {
    async fn act(&mut self, api: &Api, state: &State) -> Result<(), Status> {
        let app = &APPS[self.0.random_range(0..APPS.len())];
        let (replicas, version) = (self.0.random_range(0..=REPLICAS_MAX), self.0.random_range(0..VERSIONS));
        if state.get(&app.key()).is_none() && self.0.random_bool(0.7) {
            return api.create(&app.key(), app.manifest(replicas, version)).await;
        }
        match self.0.random_range(0..30) {
            0..5 => api.patch(&app.key(), None, |set| set["spec"]["replicas"] = json!(replicas)).await,
            5..7 => {
                let image = json!(manifests::image(version));
                let roll_out =
                    |set: &mut Value| set["spec"]["template"]["spec"]["containers"][0]["image"] = image.clone();
                api.patch(&app.key(), None, roll_out).await
            }
            7..9 => api.delete(&app.key(), self.propagation()).await,
            9..14 => {
                let pods = self.some_pods(state, app);
                join_all(pods.iter().map(|pod| api.evict(pod))).await.into_iter().collect()
            }
            14 => match self.some_pods(state, app).first() {
                Some(pod) => api.delete(pod, DeleteOptions::default()).await,
                None => Ok(()),
            },
            15 => {
                let least = self.0.random_range(0..REPLICAS_MAX);
                api.patch(&app.budget_key(), None, |budget| budget["spec"]["minAvailable"] = json!(least)).await
            }
            16 => {
                let limits = manifests::limits(self.0.random_range(6..20));
                api.patch(&manifests::quota_key(), None, |quota| quota["spec"]["hard"] = limits.clone()).await
            }
            17..20 => self.change_dependent(api, state, app).await,
            _ => self.change_service(api, state, app).await,
        }
    }

    fn propagation(&mut self) -> DeleteOptions {
        let choices = [Propagation::Background, Propagation::Foreground, Propagation::Orphan];
        DeleteOptions { propagation: Some(choices[self.0.random_range(0..choices.len())]), ..DeleteOptions::default() }
    }

    fn some_pods(&mut self, state: &State, app: &App) -> Vec<Key> {
        let pods = state.list(&"pods".into()).filter(|pod| pod.meta().label("app") == Some(app.name));
        pods.filter(|_| self.0.random_bool(0.6)).map(|pod| pod.key.clone()).collect()
    }

    fn any_key(&mut self, resource: &str) -> Key {
        Key::new(resource, NAMESPACE, &format!("x{}", self.0.random_range(0..NAMES)))
    }

    /// Deletes a dependent, or creates one that belongs to a workload, to another dependent, or to both.
    async fn change_dependent(&mut self, api: &Api, state: &State, app: &App) -> Result<(), Status> {
        let key = self.any_key("configmaps");
        if state.get(&key).is_some() {
            return api.delete(&key, self.propagation()).await;
        }
        let candidates = [(app.key(), "apps/v1", app.kind), (self.any_key("configmaps"), "v1", "ConfigMap")];
        let reference = |(owner, api_version, kind): (Key, &str, &str)| {
            let (uid, blocks) = (&*state.get(&owner)?.meta().uid, self.0.random_bool(0.5));
            Some(json!({"apiVersion": api_version, "kind": kind, "name": &*owner.name, "uid": uid,
                "blockOwnerDeletion": blocks}))
        };
        let owners: Vec<Value> = candidates.into_iter().filter_map(reference).collect();
        api.create(&key, manifests::dependent(&key, &owners)).await
    }

    async fn change_service(&mut self, api: &Api, state: &State, app: &App) -> Result<(), Status> {
        // A quota of Services serializes their creation, so addresses are contended only where there is none.
        let namespace = if self.0.random_bool(0.7) { "default" } else { NAMESPACE };
        let key = Key { namespace: namespace.into(), ..self.any_key("services") };
        let kind = if self.0.random_bool(0.7) { "NodePort" } else { "ClusterIP" };
        if state.get(&key).is_none() {
            // Users who ask for an address at about the same time ask for the same one.
            let address = self.0.random_bool(0.7).then(|| format!("10.96.0.{}", 20 + now() / 150 % 50));
            api.create(&key, manifests::service(&key, app, kind, address)).await
        } else if self.0.random_bool(0.7) {
            api.delete(&key, self.propagation()).await
        } else {
            api.patch(&key, None, |service| service["spec"]["type"] = json!(kind)).await
        }
    }
}
