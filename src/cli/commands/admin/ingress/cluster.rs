//! Reads and writes the objects of the Ingress controller through the API.

use client::{Call, Client};
use http::Method;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::IngressClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{APIResourceList, ObjectMeta};
use network_model::reachability::NodeView;
use serde::Deserialize;
use serde_json::{Value, json};
use views::View;

use super::manifests::{self, DEFAULT_CERTIFICATE, GATEWAY_GROUP, Manifest, NAME, NAMESPACE, STATUS_WRITER};
use super::report::{self, Observed};
use super::settings::{self, GATEWAY_RESOURCES, GatewayDefinitions};
use crate::Error;

#[derive(Deserialize)]
struct AnyObject {
    #[serde(deserialize_with = "views::field")]
    metadata: ObjectMeta,
}

impl View for AnyObject {}

fn failed(action: &str, what: &str, error: impl std::fmt::Display) -> Error {
    Error::Ingress(format!("failed to {action} {what}: {error}"))
}

pub async fn get<T: View>(client: &Client, path: &str) -> Result<Option<T>, Error> {
    match client.get(path).await {
        Ok(object) => views::from_value(object).map(Some).map_err(|error| failed("decode", path, error)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

pub async fn list<T: View>(client: &Client, path: &str) -> Result<Vec<T>, Error> {
    views::items(&client.list(path).await?).map_err(|error| failed("decode", path, error))
}

/// The metadata of the object that has a manifest's name, whoever created it.
pub async fn metadata(client: &Client, manifest: &Manifest) -> Result<Option<ObjectMeta>, Error> {
    Ok(get::<AnyObject>(client, &manifest.path).await?.map(|object| object.metadata))
}

/// Our DaemonSet, if the controller is enabled.
pub async fn proxies(client: &Client) -> Result<Option<DaemonSet>, Error> {
    let found: Option<DaemonSet> =
        get(client, &format!("/apis/apps/v1/namespaces/{NAMESPACE}/daemonsets/{NAME}")).await?;
    Ok(found.filter(|set| settings::is_owned(&set.metadata)))
}

/// All IngressClasses.
pub async fn classes(client: &Client) -> Result<Vec<IngressClass>, Error> {
    list(client, "/apis/networking.k8s.io/v1/ingressclasses").await
}

/// Finds out from discovery how much of Gateway API is installed.
pub async fn gateway_definitions(client: &Client) -> Result<GatewayDefinitions, Error> {
    let mut served = Vec::new();
    for (version, _) in GATEWAY_RESOURCES {
        let found: Option<APIResourceList> = get(client, &format!("/apis/{GATEWAY_GROUP}/{version}")).await?;
        served.extend(found.into_iter().flat_map(|list| list.resources).map(|one| format!("{version}/{}", one.name)));
    }
    Ok(GatewayDefinitions::of(&served))
}

/// Reads everything that a report needs; `None` if the controller is not enabled.
pub async fn observe(client: &Client) -> Result<Option<Observed>, Error> {
    let Some(proxies) = proxies(client).await? else { return Ok(None) };
    let core = format!("/api/v1/namespaces/{NAMESPACE}");
    let service: Option<Service> = get(client, &format!("{core}/services/{NAME}")).await?;
    let pending = service.as_ref().filter(|service| report::addresses(service).is_empty());
    let service_events = match pending.and_then(|service| service.metadata.uid.as_deref()) {
        Some(uid) => {
            list(client, &format!("{core}/events?fieldSelector=type%3DWarning,involvedObject.uid%3D{uid}")).await?
        }
        None => Vec::new(),
    };
    let writer = format!("/apis/apps/v1/namespaces/{NAMESPACE}/deployments/{STATUS_WRITER}");
    Ok(Some(Observed {
        proxies,
        status_writer: get(client, &writer).await?,
        pods: list(client, &format!("{core}/pods?labelSelector=app.kubernetes.io/name%3D{NAME}")).await?,
        service,
        service_events,
        classes: classes(client).await?,
        definitions: gateway_definitions(client).await?,
        missing: Vec::new(),
        unreachable: Vec::new(),
    }))
}

/// The nodes that have lost the pod network; none for a caller who may not list nodes.
pub async fn unreachable_nodes(client: &Client) -> Result<Vec<String>, Error> {
    let path = "/api/v1/nodes";
    let nodes: Vec<NodeView> = match client.list(path).await {
        Err(error) if error.code() == Some(403) => Vec::new(),
        listed => views::items(&listed?).map_err(|error| failed("decode", path, error))?,
    };
    Ok(nodes.iter().filter(|node| node.problem().is_some()).map(|node| node.name().to_owned()).collect())
}

/// The titles of the objects that the proxies depend on and that do not exist.
pub async fn missing(client: &Client, proxies: &DaemonSet) -> Result<Vec<String>, Error> {
    let mut missing = Vec::new();
    for manifest in manifests::possible() {
        let is_needed = if manifest.path.contains(GATEWAY_GROUP) {
            report::serves_gateways(proxies)
        } else if manifest.path.ends_with(DEFAULT_CERTIFICATE) {
            report::has_default_certificate(proxies)
        } else {
            true
        };
        if is_needed && metadata(client, &manifest).await?.is_none() {
            missing.push(manifest.title());
        }
    }
    Ok(missing)
}

/// Applies an object on the server. Fields that it does not name are left as they are.
pub async fn apply(client: &Client, manifest: &Manifest) -> Result<(), Error> {
    let call = Call::new(Method::PATCH, format!("{}?fieldManager={NAME}&force=true", manifest.path))
        .body("application/apply-patch+yaml", manifest.object.to_string())
        .repeatable();
    client.json(call).await.map(drop).map_err(|error| failed("apply", &manifest.title(), Error::Client(error)))
}

/// Creates an object unless it exists, and returns its uid.
pub async fn create_once(client: &Client, manifest: &Manifest) -> Result<String, Error> {
    if metadata(client, manifest).await?.is_none() {
        apply(client, manifest).await?;
    }
    let uid = metadata(client, manifest).await?.and_then(|found| found.uid);
    uid.ok_or_else(|| failed("create", &manifest.title(), "it was deleted at once; repeat the command"))
}

/// Deletes an object if `enable` created it. Returns whether it did.
pub async fn delete_owned(client: &Client, manifest: &Manifest) -> Result<bool, Error> {
    let Some(found) = metadata(client, manifest).await?.filter(settings::is_owned) else { return Ok(false) };
    let options: Value = json!({"preconditions": {"uid": found.uid}, "propagationPolicy": "Background"});
    match client.json(Call::new(Method::DELETE, manifest.path.as_str()).json(&options).repeatable()).await {
        Err(error) if !error.is_not_found() => Err(failed("delete", &manifest.title(), Error::Client(error))),
        _ => Ok(true),
    }
}
