//! The warning that NetworkPolicies are not enforced before an upgrade is finished.

use state::level::NETWORK_POLICIES;

use crate::request::Request;

pub(crate) fn warning(request: &Request<'_>) -> Option<String> {
    let level = request.state.level();
    (level < NETWORK_POLICIES && request.is("networking.k8s.io", "NetworkPolicy")).then(|| {
        format!(
            "NetworkPolicies are stored but not enforced while the cluster is at level {level}: upgrade all \
             machines, then run `barque upgrade finish`"
        )
    })
}
