//! The status of AddressPools: which of their addresses can be used, and how many are. Allocation reads only that status.

use std::net::IpAddr;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Endpoints;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use network_model::floating;
use network_model::floating::{POOLS, PoolSpec, Problem, RECORDS, Range, Reserved};
use objects::allocation::RANGES;
use objects::records::{api_address, level};
use objects::{CompactSort, Key, Resource, conditions};
use registry::Draft;
use serde_json::{Value, json};
use state::{Event, State, Stored};

use super::views::{Machine, PoolView, changes, is_enabled, record_of};
use crate::framework::runner::{Controller, Requeue};
use crate::framework::writes::map_at;
use crate::service::endpoints;
use crate::{Context, Error};

const COMPONENT: &str = "address-pool-controller";
/// The names of this controller's two keys. Each stands for all pools; only validation reads the nodes.
const VALIDATE: &str = "validate";
const COUNT: &str = "count";

/// The controller.
pub(crate) struct AddressPools {
    context: Context,
}

impl AddressPools {
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        let mut stored: Vec<&Arc<Stored>> = state.list(&POOLS.into()).collect();
        if stored.is_empty() || !is_enabled(&state) {
            return Ok(Requeue::Never);
        }
        stored.compact_sort_by_key(|pool| pool.created);
        let views: Vec<_> = stored.iter().map(|pool| PoolView::of(pool)).collect();
        let pools: Vec<(&Arc<Stored>, &PoolSpec)> =
            stored.iter().zip(&views).filter_map(|(pool, view)| Some((*pool, &Option::as_ref(view)?.spec))).collect();
        if &*key.name == VALIDATE {
            self.validate(&state, &pools).await?;
        } else {
            self.count(&state, &pools).await?;
        }
        Ok(Requeue::Never)
    }

    /// Writes all verdicts in one transaction, so that two Ready pools never overlap.
    async fn validate(&self, state: &State, pools: &[(&Arc<Stored>, &PoolSpec)]) -> Result<(), Error> {
        let (mut reserved, mut networks) = (self.cluster_addresses(state), Vec::<IpNet>::new());
        for node in state.list(&"nodes".into()) {
            let (machine, owner) = (Machine::of(node), format!("the node {}", node.key.name));
            reserved.extend(machine.addresses.iter().map(|&own| Reserved { range: own.into(), owner: owner.clone() }));
            networks.extend(machine.networks.iter().copied());
        }
        let named: Vec<(&str, &PoolSpec)> = pools.iter().map(|(pool, spec)| (&*pool.key.name, *spec)).collect();
        let (mut draft, mut problems) = (Draft::new(), Vec::new());
        for ((pool, _), verdict) in pools.iter().zip(floating::validate_pools(&named, reserved, &networks)) {
            if draft.edit(pool, |value| set_verdict(map_at(value, "status"), pool.meta().generation, &verdict))? {
                problems.extend(verdict.err().map(|problem| (*pool, problem)));
            }
        }
        draft.commit(&self.context.store).await?;
        for (pool, Problem { reason, message }) in problems {
            self.context.record_event(COMPONENT, pool, true, &reason, message);
        }
        Ok(())
    }

    async fn count(&self, state: &State, pools: &[(&Arc<Stored>, &PoolSpec)]) -> Result<(), Error> {
        let allocated: Vec<IpAddr> =
            state.list(&RECORDS.into()).filter_map(|stored| Some(record_of(stored)?.spec.address)).collect();
        let mut draft = Draft::new();
        for (pool, spec) in pools {
            let ranges: Vec<Range> = spec.addresses.iter().filter_map(|text| text.parse().ok()).collect();
            let used = allocated.iter().filter(|address| ranges.iter().any(|range| range.contains(**address))).count();
            draft.edit(pool, |value| map_at(value, "status")["used"] = json!(used))?;
        }
        draft.commit(&self.context.store).await?;
        Ok(())
    }

    /// The addresses of pods, Services, masters and the API.
    fn cluster_addresses(&self, state: &State) -> Vec<Reserved> {
        let network = &self.context.options.network;
        let pods = [network.pods].into_iter().chain(network.ipv6.map(|ipv6| ipv6.pods));
        let mut all: Vec<(String, &str)> = pods.map(|range| (range.to_string(), "the pod range")).collect();
        let added = state.list(&RANGES.into()).filter_map(|stored| stored.decode::<ServiceCIDR>().ok()?.spec?.cidrs);
        let services = network.service_ranges().into_iter().map(|range| range.to_string()).chain(added.flatten());
        all.extend(services.map(|range| (range, "the Service range")));
        let masters = state.get(&masters_key()).and_then(|stored| stored.decode::<Endpoints>().ok()?.subsets);
        let masters = masters.into_iter().flatten().filter_map(|subset| subset.addresses).flatten();
        all.extend(masters.map(|master| (master.ip, "a master")));
        all.extend(registry::api_address(state).map(|api| (api.address.to_string(), "the API's address")));
        let reserve = |(text, owner): (String, &str)| Some(Reserved { range: text.parse().ok()?, owner: owner.into() });
        all.into_iter().filter_map(reserve).collect()
    }
}

/// The Endpoints that list the masters.
fn masters_key() -> Key {
    Key::new(endpoints(), "default", "kubernetes")
}

fn set_verdict(status: &mut Value, generation: i64, verdict: &Result<Vec<Range>, Problem>) {
    let (ranges, ready, reason, message) = match verdict {
        Ok(ranges) => (&ranges[..], "True", "Valid", "Services can get its addresses"),
        Err(problem) => (&[][..], "False", problem.reason.as_str(), problem.message.as_str()),
    };
    status["observedGeneration"] = json!(generation);
    status["ranges"] = json!(ranges.iter().map(Range::to_string).collect::<Vec<_>>());
    status["size"] = json!(ranges.iter().map(Range::size).fold(0, u128::saturating_add).to_string());
    let condition = json!({"type": "Ready", "status": ready, "reason": reason, "message": message});
    conditions::set(status, condition, base::clock::now());
}

impl Controller for AddressPools {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn concurrency(&self) -> usize {
        // Both keys write the same objects.
        1
    }

    fn is_paced(&self) -> bool {
        true
    }

    fn resources(&self) -> Vec<Resource> {
        let named = [POOLS, RECORDS, "nodes", RANGES, level::LEVELS].map(Resource::from);
        named.into_iter().chain([endpoints(), api_address::record_key().resource]).collect()
    }

    fn all_keys(&self, _: &State) -> Vec<Key> {
        [VALIDATE, COUNT].map(|name| Key::new(POOLS, "", name)).into()
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        // Most clusters have no pool, and then no Node is decoded.
        if state.count(&POOLS.into()) == 0 {
            return Vec::new();
        }
        let (name, is_due) = match event.key().resource.as_str() {
            RECORDS => (COUNT, changes(event, |_| ())),
            "endpoints" => (VALIDATE, *event.key() == masters_key()),
            "nodes" => {
                let addresses = |node: &Stored| {
                    let machine = Machine::of(node);
                    (machine.addresses.clone(), machine.networks.clone())
                };
                (VALIDATE, changes(event, addresses))
            }
            POOLS if !changes(event, PoolView::of) => return Vec::new(),
            _ => return self.all_keys(state),
        };
        is_due.then(|| Key::new(POOLS, "", name)).into_iter().collect()
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
