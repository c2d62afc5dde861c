//! Starts the tasks of the exchange, and follows the engine's images.

use std::sync::Arc;

use base::TaskGroup;
use futures::StreamExt;
use runtime::ImageEvent;

use super::exchange::{Exchange, bump};
use super::{assignments, reports, starts};
use crate::context::Context;

/// Starts the tasks, which run until their group ends.
pub(crate) fn spawn_tasks(context: &Arc<Context>, tasks: &TaskGroup) {
    tasks.spawn("image events", follow_engine(Arc::clone(&context.exchange)));
    tasks.spawn("image starts", Box::pin(starts::identify_started_images(Arc::clone(context))));
    tasks.spawn("image reports", Box::pin(reports::send_reports(Arc::clone(&context.exchange))));
    tasks.spawn("image assignments", Box::pin(assignments::fulfill(Arc::clone(context))));
}

async fn follow_engine(exchange: Arc<Exchange>) {
    let mut events = exchange.runtime.image_events();
    while let Some(event) = events.next().await {
        if event != ImageEvent::Removed {
            bump(&exchange.arrivals);
        }
        bump(&exchange.engine_changes);
        exchange.state().is_listed = false;
        exchange.reports_wake.notify_one();
    }
}
