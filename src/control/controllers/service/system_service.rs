//! Creation of Services by the control plane: their addresses are allocated here, because drafts allocate nothing.

use objects::Key;
use objects::allocation::{AddressRange, Holder, NODE_PORT_RANGE, Pool, plan};
use registry::{Draft, value_of};
use serde_json::Value;
use state::State;

use crate::framework::writes::kind_named;
use crate::{Context, Error};

/// Creates a Service and the records of its addresses.
///
/// # Errors
/// When the address that it names is another's, and those of the store.
pub(super) async fn create(context: &Context, state: &State, mut service: Value) -> Result<(), Error> {
    let mut draft = allocate(&[context.options.network.services], state, &mut service)?;
    draft.create(&context.registry, state, kind_named("v1", "Service")?, service).await?;
    draft.commit(&context.store).await?;
    Ok(())
}

/// Completes a Service by its addresses, and writes their records.
fn allocate(ranges: &[AddressRange], state: &State, service: &mut Value) -> Result<Draft, Error> {
    let holder = |key: &Key| {
        let record = state.get(key)?;
        Some(value_of(record).ok().and_then(|record| Holder::named_by(&record)))
    };
    let mut pool = Pool { ranges, ports: NODE_PORT_RANGE, holder: &holder, draw: &mut base::random::u128 };
    let taken = plan(None, service, &mut pool)?.taken;
    let text = |field: &str| service["metadata"][field].as_str().unwrap_or("").to_owned();
    let me = Holder { namespace: text("namespace"), name: text("name") };
    let mut draft = Draft::new();
    for resource in taken {
        let key = resource.key();
        match state.get(&key) {
            Some(record) => draft.require_unchanged(record),
            None => draft.record(key, resource.record(&me, &base::random::uid(), base::clock::now())?),
        }
    }
    Ok(draft)
}
