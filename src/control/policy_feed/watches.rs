//! Many watches of the store as one stream. A change polls only the watch that it concerns.

use std::sync::Arc;

use futures::StreamExt;
use futures::stream::{self, AbortHandle, BoxStream, SelectAll};
use network_model::policies::feed::GroupId;
use state::Event;

/// What a watch is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Topic {
    OwnPods,
    Policies,
    Namespaces,
    Level,
    Group(GroupId),
}

/// Events of one watch, or its failure.
pub(crate) type Delivery = (Topic, Result<Vec<Arc<Event>>, store::Error>);

/// A set of watches.
#[derive(Default)]
pub(crate) struct Watches(SelectAll<BoxStream<'static, Delivery>>);

/// Ends a watch when it is dropped: nothing more is delivered.
pub(crate) struct Subscription(AbortHandle);

impl Watches {
    pub fn add(&mut self, topic: Topic, watch: store::Watch) -> Subscription {
        let deliveries = stream::unfold(watch, move |mut watch| async move {
            let events = watch.next().await;
            Some(((topic, events), watch))
        });
        let (deliveries, handle) = stream::abortable(deliveries);
        self.0.push(deliveries.boxed());
        Subscription(handle)
    }

    /// Waits for events. Safe to drop and call again.
    pub async fn next(&mut self) -> Delivery {
        match self.0.next().await {
            Some(delivery) => delivery,
            None => std::future::pending().await,
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.0.abort();
    }
}
