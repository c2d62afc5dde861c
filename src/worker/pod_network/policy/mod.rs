//! NetworkPolicies on a node: `follow` receives them from the masters, `model` keeps them, `resolve` turns them into
//! addresses and rules, and `enforcer` puts those into the kernel and has `saved` keep the model on disk. `gate` holds a
//! pod back until that is done.

mod enforcer;
mod follow;
mod gate;
mod model;
mod resolve;
mod saved;
#[cfg(test)]
mod tests;

pub(crate) use enforcer::spawn;
pub(crate) use follow::follow_without_enforcing;
pub(crate) use gate::Gate;
