//! A controller for the custom kind Ship, written as kube-rs teaches it: it keeps a log book (a ConfigMap) for each
//! ship of a namespace, reports in the ship's status, publishes events, and holds a deleted ship by a finalizer until
//! it has been scuttled.
//!
//! usage: ship-controller NAMESPACE, with KUBECONFIG set

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ObjectMeta, Patch, PatchParams};
use kube::runtime::controller::Action;
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use kube::runtime::finalizer::{Error, Event as Step, finalizer};
use kube::runtime::{Controller, watcher};
use kube::{Api, Client, Resource, ResourceExt};
use serde_json::json;

const NAME: &str = "yard";

struct Yard {
    kind: ApiResource,
    ships: Api<DynamicObject>,
    books: Api<ConfigMap>,
    recorder: Recorder,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let namespace = std::env::args().nth(1).ok_or("usage: ship-controller NAMESPACE")?;
    let client = Client::try_default().await?;
    let kind = ApiResource::from_gvk(&GroupVersionKind::gvk("example.com", "v1", "Ship"));
    let ships: Api<DynamicObject> = Api::namespaced_with(client.clone(), &namespace, &kind);
    let books: Api<ConfigMap> = Api::namespaced(client.clone(), &namespace);
    let recorder = Recorder::new(client, Reporter { controller: NAME.into(), instance: None });
    let yard = Arc::new(Yard { kind: kind.clone(), ships: ships.clone(), books: books.clone(), recorder });
    Controller::new_with(ships, watcher::Config::default(), kind)
        .owns(books, watcher::Config::default())
        .shutdown_on_signal()
        .run(reconcile, |_, _, _| Action::requeue(Duration::from_secs(1)), yard)
        .for_each(|outcome| async move {
            match outcome {
                Ok((ship, _)) => println!("reconciled {}", ship.name),
                Err(error) => println!("failed: {error}"),
            }
        })
        .await;
    Ok(())
}

async fn reconcile(ship: Arc<DynamicObject>, yard: Arc<Yard>) -> Result<Action, Error<kube::Error>> {
    let step = |step| async {
        match step {
            Step::Apply(ship) => yard.fit(&ship).await,
            Step::Cleanup(ship) => yard.tell(&ship, "Scuttled").await,
        }?;
        Ok(Action::await_change())
    };
    finalizer(&yard.ships, "example.com/yard", ship, step).await
}

impl Yard {
    async fn fit(&self, ship: &DynamicObject) -> Result<(), kube::Error> {
        let masts = &ship.data["spec"]["masts"];
        let book = ConfigMap {
            metadata: ObjectMeta {
                name: Some(format!("{}-log", ship.name_any())),
                owner_references: ship.controller_owner_ref(&self.kind).map(|owner| vec![owner]),
                ..ObjectMeta::default()
            },
            data: Some([("masts".to_owned(), masts.to_string())].into()),
            ..ConfigMap::default()
        };
        let apply = PatchParams::apply(NAME).force();
        self.books.patch(&book.name_any(), &apply, &Patch::Apply(&book)).await?;
        if ship.data["status"]["fitted"] == *masts {
            return Ok(());
        }
        self.tell(ship, "Fitted").await?;
        let status = json!({"status": {"fitted": masts}});
        self.ships.patch_status(&ship.name_any(), &PatchParams::default(), &Patch::Merge(status)).await?;
        Ok(())
    }

    async fn tell(&self, ship: &DynamicObject, reason: &str) -> Result<(), kube::Error> {
        let event = Event {
            type_: EventType::Normal,
            reason: reason.into(),
            note: Some(format!("with {} masts", ship.data["spec"]["masts"])),
            action: reason.into(),
            secondary: None,
        };
        self.recorder.publish(&event, &ship.object_ref(&self.kind)).await
    }
}
