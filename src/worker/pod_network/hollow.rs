//! The watches of a node's network without its router, so that a hollow node costs the masters what a real one does.

use std::sync::Arc;

use base::Stopping;
use client::RevisionFloor;
use futures::future::BoxFuture;
use network_model::view::View;
use tokio::sync::watch;

use crate::context::Context;
use crate::mirror::{Entrances, Mirror};
use crate::{custom_dns, policy};

/// Follows all that [`maintain`](crate::maintain) follows until `stopping`, and sends each view to `views`.
pub fn follow_without_router(
    context: Arc<Context>,
    floor: RevisionFloor,
    views: watch::Sender<Option<View>>,
    stopping: Stopping,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let entrances = Entrances { own: context.address, external: None, external_ips: false };
        let mut mirror = Mirror::start(&context.client, &floor, &stopping, entrances);
        let _dns_rules = custom_dns::start(&context, &floor, &stopping).await;
        let publishing = async {
            loop {
                views.send_replace(mirror.view());
                mirror.changed().await;
            }
        };
        stopping.unless(futures::future::join(publishing, policy::follow_without_enforcing(context))).await;
    })
}
