//! Connects the agent to the crate `pod_network`.

use std::sync::Arc;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use pod_network::NodePods;
use router::kernel::Router;

use crate::Error;
use crate::context::Context;

/// The part of an agent that its pod network uses.
pub(crate) fn network_context(context: &Arc<Context>) -> pod_network::Context {
    let options = &context.options;
    pod_network::Context {
        network: context.network.clone(),
        cluster: options.cluster.clone(),
        node: options.node.clone(),
        address: options.address,
        agent: options.listen,
        external_address: options.external_address,
        host_port_address: options.host_port_address,
        health_port: options.health_port,
        share: options.share,
        router: options.network.clone(),
        state_file: context.data_folder.network_file(),
        client: context.client.clone(),
        events: context.events.clone(),
        runtime: context.runtime.clone(),
        snapshots: context.runtime_cache.subscribe(),
        pods: context.clone(),
    }
}

impl NodePods for Context {
    fn all(&self) -> Vec<Arc<Pod>> {
        self.pods()
    }

    fn by_name(&self, namespace: &str, name: &str) -> Option<Arc<Pod>> {
        self.pod_by_name(namespace, name)
    }
}

/// Removes the router of a node whose pods are gone, and whatever belongs to it on this machine.
///
/// # Errors
/// [`Error::Network`] when the machine refuses; a repetition goes on from there.
pub fn remove_router<'a>(cluster: &'a str, node: &'a str) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move { Ok(Router::remove(cluster, node).await?) })
}
