//! `/metrics`: the numbers of this node's pods and containers, under the names of upstream's kubelet
//! (`pkg/kubelet/metrics/metrics.go`), and those of its network.

use super::state::ServerState;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use base::metrics::{self, Exposition, Labels};
use http::header::CONTENT_TYPE;
use pods::observed::RuntimeSnapshot;

pub(super) async fn handle(State(server): State<ServerState>) -> Response {
    let context = &server.context;
    let node = &context.options.node;
    let mut text = Exposition::default();
    show_pods(&mut text, node, context.pods().len(), &context.runtime_cache.snapshot());
    context.network.show_numbers(node, &mut text);
    ([(CONTENT_TYPE, metrics::CONTENT_TYPE)], text.finish()).into_response()
}

fn show_pods(text: &mut Exposition, node: &str, desired: usize, snapshot: &RuntimeSnapshot) {
    let mut states = [("created", 0_u64), ("exited", 0), ("running", 0)];
    for container in snapshot.pods.values().flat_map(|(_, observed)| &observed.containers) {
        states[match container.state {
            runtime::State::Created => 0,
            runtime::State::Exited(_) => 1,
            runtime::State::Running { .. } => 2,
        }]
        .1 += 1;
    }
    let running = snapshot.pods.values().filter(|(_, observed)| observed.sandbox().is_some()).count();
    text.gauges(
        "kubelet_node_name",
        "The node's name. The count is always 1",
        [(Labels::new([("node", node)]), 1_u64)],
    );
    text.gauge("kubelet_desired_pods", "Pods assigned to the node", desired);
    text.gauge("kubelet_running_pods", "Pods that have a running sandbox", running);
    let containers = states.map(|(state, count)| (Labels::new([("container_state", state)]), count));
    text.gauges("kubelet_running_containers", "Containers by state", containers);
}
