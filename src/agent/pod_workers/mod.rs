//! The pod workers: one task for each pod, which brings the pod to its desired state and reports its status.

mod dispatcher;
mod executor;
mod lifecycle;
mod launch;
mod status_writer;
mod termination_message;
mod worker;

pub(crate) use dispatcher::dispatch;
