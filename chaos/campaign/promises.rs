//! Rules that are checked on the running cluster, because no history of clients shows them.

use std::time::Duration;

use client::{Call, Client, PatchKind};
use harness::{Error, wait_paced};
use http::{Method, StatusCode, header};
use serde_json::{Value, json};

use super::subject::CONFIG_MAPS;
use crate::Fleet;
use crate::fleet::wait;

/// How long a promise may take to come true. The scenarios measure how long it does take.
pub const PATIENCE: Duration = Duration::from_secs(20);
/// The same for an agent, which waits longer after each failed call.
const AGENT_PATIENCE: Duration = Duration::from_secs(60);
/// Deadline of one request.
pub const QUESTION: Duration = Duration::from_secs(2);
/// The rule that a fault without an effect breaks.
pub const COVERAGE: &str = "coverage";
/// Acknowledged writes of the recorded clients that show that the cluster works.
pub const SOME_WRITES: usize = 10;

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const SECRET_DATA: &str = "YWhveQ==";
const PODS: &str = "/api/v1/namespaces/default/pods";

/// Repeats a call until it is answered.
pub async fn ask(client: &Client, method: Method, path: &str) -> Result<Value, Error> {
    let what = format!("an answer to {method} {path}");
    wait(&what, PATIENCE, async || Ok(Some(client.json(Call::new(method.clone(), path).deadline(PATIENCE)).await?)))
        .await
}

/// Creates an object, and tries again until it exists.
pub async fn create(client: &Client, path: &str, object: &Value) -> Result<(), Error> {
    wait("a create", PATIENCE, async || match client.create(path, object).await {
        Err(error) if !error.is_already_exists() => Err(error.into()),
        _ => Ok(Some(())),
    })
    .await
}

/// Makes one write beside the recorded ones.
pub async fn write(client: &Client, deadline: Duration) -> Result<(), Error> {
    let patch = json!({"metadata": {"annotations": {"probe": base::random::suffix(8)}}});
    let call = Call::new(Method::PATCH, "/api/v1/namespaces/default");
    client.json(call.body("application/merge-patch+json", patch.to_string()).deadline(deadline)).await?;
    Ok(())
}

/// Creates the Secret that [`secret_opens`] reads.
pub async fn create_secret(fleet: &Fleet) -> Result<(), Error> {
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "kept"}, "data": {"a": SECRET_DATA}});
    create(&fleet.client(0)?, SECRETS, &secret).await
}

/// Every master opens the Secret from the beginning of the campaign.
pub async fn secret_opens(fleet: &Fleet) -> Result<(), Error> {
    for host in 0..fleet.len() {
        let secret = ask(&fleet.client(host)?, Method::GET, &format!("{SECRETS}/kept")).await;
        if secret.map_err(Error::breaks("secrets"))?["data"]["a"] != SECRET_DATA {
            return Err(Error::broken("secrets", format!("master {} shows other data", host + 1)));
        }
    }
    Ok(())
}

/// Gives the Secret from the beginning of the campaign other data, as a planted fault.
pub async fn change_secret(fleet: &Fleet) -> Result<(), Error> {
    let (path, patch) = (format!("{SECRETS}/kept"), json!({"data": {"a": "b3RoZXI="}}));
    let client = fleet.client(0)?;
    wait("a patch", PATIENCE, async || Ok(Some(client.patch(&path, PatchKind::Merge, &patch).await?))).await.map(drop)
}

/// The agent follows the cluster without a new token: it runs a new pod, and ends it.
pub async fn agent_follows(fleet: &Fleet) -> Result<(), Error> {
    let name = start_pod(fleet).await?;
    end_pod(fleet, &name).await
}

/// Has the agent run a new pod, and returns its name.
pub async fn start_pod(fleet: &Fleet) -> Result<String, Error> {
    let (client, name) = (fleet.client(0)?, format!("probe-{}", base::random::suffix(8)));
    // Its node may just be coming back, with a taint that would evict it.
    let tolerations = json!([{"operator": "Exists"}]);
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {"nodeName": "node-1",
        "tolerations": tolerations, "terminationGracePeriodSeconds": 1, "containers": [{"name": "main", "image": "any"}]}});
    create(&client, PODS, &pod).await?;
    let path = format!("{PODS}/{name}");
    let runs = async || {
        let is_ready = client.get("/barque/v1/status").await?["nodes"][0]["ready"] == true;
        Ok((is_ready && client.get(&path).await?["status"]["phase"] == "Running").then_some(()))
    };
    wait_paced("a running pod on a Ready node", AGENT_PATIENCE, runs).await.map_err(Error::breaks("agents"))?;
    Ok(name)
}

/// Deletes a pod, and waits until its agent has ended it.
pub async fn end_pod(fleet: &Fleet, name: &str) -> Result<(), Error> {
    let (client, path) = (fleet.client(0)?, format!("{PODS}/{name}"));
    let is_gone =
        async || Ok(client.json(Call::new(Method::DELETE, &path)).await.err().filter(client::Error::is_not_found));
    wait("the end of a pod", AGENT_PATIENCE, is_gone).await.map(drop).map_err(Error::breaks("agents"))
}

/// A pod that is younger than a restored backup runs on and is listed, until an administrator does what the list says.
pub async fn younger_pod_runs_on(fleet: &Fleet, name: &str) -> Result<(), Error> {
    let client = fleet.client(0)?;
    let listing = async || {
        let status = client.get("/barque/v1/status").await?;
        Ok(status["nodes"][0]["unknown_pods"].as_str().filter(|text| text.contains(name)).map(str::to_owned))
    };
    let told = wait_paced("a pod that the cluster does not know", PATIENCE, listing)
        .await
        .map_err(Error::breaks("younger pods"))?;
    let (key, value) = told.rsplit(' ').next().and_then(|last| last.split_once('=')).unwrap_or_default();
    let patch = json!({"metadata": {"annotations": {key: value}}});
    let is_stopped = async || match listing().await? {
        Some(_) => Ok(client.patch("/api/v1/nodes/node-1", PatchKind::Merge, &patch).await.map(|_| None)?),
        None => Ok(Some(())),
    };
    wait("its end", PATIENCE, is_stopped).await.map_err(Error::breaks("younger pods"))
}

/// A master without a quorum refuses reads with that reason, and warns where stale data are asked for.
pub async fn no_quorum_is_told(fleet: &Fleet, host: usize) -> Result<(), Error> {
    let client = fleet.client(host)?;
    let get = async |path: String| client.request_to(&client.endpoints().current(), Call::get(path)).await;
    let decided = wait("a refusal that names the quorum", PATIENCE, async || {
        let answer = get(CONFIG_MAPS.listed()).await?;
        let is_told = String::from_utf8_lossy(&answer.body).contains("no quorum");
        Ok((is_told || answer.status.is_success()).then_some(answer.status))
    });
    let status = decided.await.map_err(Error::breaks("quorum"))?;
    if status != StatusCode::SERVICE_UNAVAILABLE {
        return Err(Error::broken("quorum", format!("master {} answers {status} without a quorum", host + 1)));
    }
    let stale = get(format!("{}&resourceVersion=0", CONFIG_MAPS.listed())).await?;
    if !stale.status.is_success() || !stale.headers.contains_key(header::WARNING) {
        return Err(Error::broken("quorum", format!("a stale read gets {} and {:?}", stale.status, stale.headers)));
    }
    Ok(())
}

/// No master accepts this certificate of former keys, while each answers with the present ones.
pub async fn former_keys_are_refused(fleet: &Fleet, former: &identity::Credential) -> Result<(), Error> {
    for host in 0..fleet.len() {
        ask(&fleet.client(host)?, Method::GET, SECRETS).await?;
        let thief = fleet.client_as(host, former.clone())?;
        // Without a quorum, too: only the certificate decides.
        let is_refused = async || {
            // An answer that is only late is no refusal.
            let call = Call::get("/barque/v1/status").deadline(PATIENCE);
            let answer = tokio::time::timeout(QUESTION, thief.request_to(&thief.endpoints().current(), call)).await;
            Ok(answer
                .ok()
                .filter(|answer| !answer.as_ref().is_ok_and(|answer| answer.status != StatusCode::UNAUTHORIZED))
                .map(drop))
        };
        wait_paced("the refusal of a former certificate", PATIENCE, is_refused).await.map_err(Error::breaks("keys"))?;
    }
    Ok(())
}
