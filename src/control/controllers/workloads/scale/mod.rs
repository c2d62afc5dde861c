//! Access to the scale subresource of any object, for autoscalers and disruption budgets.

pub(crate) mod servers;
pub(crate) mod target;
