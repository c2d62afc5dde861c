//! The objects that lead from the dashboard's URL to the masters.
//!
//! The only endpoint is the cluster IP of the Service `kubernetes`, which each node forwards to a healthy master. So nothing
//! follows changes of the masters, and no firewall needs another port.

use client::Client;
use k8s_openapi::api::core::v1::{Secret, Service};
use k8s_openapi::api::networking::v1::Ingress;
use serde_json::json;

use super::manifests::{DASHBOARD, MIDDLEWARES, Manifest, NAMESPACE};
use super::settings::{self, CLASS};
use super::{cluster, report};
use crate::Error;

fn manifests(host: &str, tls_secret: Option<&str>, api: &str) -> [Manifest; 3] {
    let ports = json!([{"name": "https", "port": 443, "protocol": "TCP"}]);
    let service = json!({
        "metadata": {"annotations": {"traefik.ingress.kubernetes.io/service.serverstransport": format!("{DASHBOARD}@file")}},
        "spec": {"clusterIP": "None", "ports": ports},
    });
    let endpoints = json!([{"addresses": [api], "conditions": {"ready": true, "serving": true}}]);
    let slice = json!({"addressType": "IPv4", "ports": ports, "endpoints": endpoints});
    let mut slice = Manifest::new("discovery.k8s.io/v1", "EndpointSlice", Some(NAMESPACE), DASHBOARD, slice);
    slice.object["metadata"]["labels"]["kubernetes.io/service-name"] = json!(DASHBOARD);
    let backend = json!({"service": {"name": DASHBOARD, "port": {"name": "https"}}});
    let mut ingress = json!({
        "metadata": {"annotations": {
            // Traefik's highest priority. Otherwise an Ingress with a longer path for this host would get the cookie.
            "traefik.ingress.kubernetes.io/router.priority": (i64::MAX - 1000).to_string(),
            // The URL of a login's callback has the authorization code.
            "traefik.ingress.kubernetes.io/router.observability.accesslogs": "false",
        }},
        "spec": {
            "ingressClassName": CLASS,
            "rules": [{"host": host, "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}}],
        },
    });
    if let Some(secret) = tls_secret {
        ingress["spec"]["tls"] = json!([{"hosts": [host], "secretName": secret}]);
    }
    [
        Manifest::new("v1", "Service", Some(NAMESPACE), DASHBOARD, service),
        slice,
        Manifest::new("networking.k8s.io/v1", "Ingress", Some(NAMESPACE), DASHBOARD, ingress),
    ]
}

/// Applies the objects. Returns what the user has to do.
pub async fn apply(client: &Client, host: &str, tls_secret: Option<&str>) -> Result<Vec<String>, Error> {
    let refusal = |reason: String| Error::Ingress(format!("{reason}. Nothing was changed"));
    let has_transport = |observed: &report::Observed| {
        let annotations = observed.proxies.spec.template.metadata.as_ref()?.annotations.as_ref()?;
        Some(annotations.get(MIDDLEWARES)?.contains(DASHBOARD))
    };
    let observed = Box::pin(cluster::observe(client)).await?.filter(|observed| has_transport(observed) == Some(true));
    let observed = observed.ok_or_else(|| {
        refusal("the dashboard needs this release's Ingress controller: run `barque ingress enable`".into())
    })?;
    let ingresses: Vec<Ingress> = cluster::list(client, "/apis/networking.k8s.io/v1/ingresses").await?;
    let mut tls_secret = tls_secret.map(str::to_owned);
    for Ingress { metadata, spec, .. } in ingresses {
        let ([namespace, name], spec) =
            ([metadata.namespace, metadata.name].map(Option::unwrap_or_default), spec.unwrap_or_default());
        if namespace == NAMESPACE && name == DASHBOARD {
            tls_secret = tls_secret.or_else(|| spec.tls?.pop()?.secret_name);
        } else if spec.rules.iter().flatten().any(|rule| rule.host.as_deref() == Some(host)) {
            return Err(refusal(format!(
                "Ingress {namespace}/{name} serves {host}: the dashboard needs a name of its own"
            )));
        }
    }
    let api: Option<Service> = cluster::get(client, "/api/v1/namespaces/default/services/kubernetes").await?;
    let api = api.and_then(|api| api.spec?.cluster_ip);
    let api = api.ok_or_else(|| refusal("the Service default/kubernetes is missing: try again".into()))?;
    let manifests = manifests(host, tls_secret.as_deref(), &api);
    for manifest in &manifests {
        if cluster::metadata(client, manifest).await?.is_some_and(|found| !settings::is_owned(&found)) {
            return Err(refusal(format!("{} exists, and this command has not created it", manifest.title())));
        }
    }
    for manifest in &manifests {
        cluster::apply(client, manifest).await?;
    }
    let addresses = observed.service.as_ref().map(report::addresses).filter(|addresses| !addresses.is_empty());
    let target = addresses.map_or("the addresses of `barque ingress show`".into(), |all| all.join(", "));
    let warning = match tls_secret {
        None => Some("Browsers will warn of Traefik's self-signed certificate until you set --tls-secret.".to_owned()),
        Some(name) => {
            let found: Option<Secret> =
                cluster::get(client, &format!("/api/v1/namespaces/{NAMESPACE}/secrets/{name}")).await?;
            found.is_none().then(|| format!("Warning: the Secret {NAMESPACE}/{name} does not exist yet."))
        }
    };
    Ok([format!("Point {host} at {target}.")].into_iter().chain(warning).collect())
}

/// Deletes the objects.
pub async fn remove(client: &Client) -> Result<(), Error> {
    for manifest in manifests("", None, "").iter().rev() {
        cluster::delete_owned(client, manifest).await?;
    }
    Ok(())
}
