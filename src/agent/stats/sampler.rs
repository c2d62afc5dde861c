//! When CPU and memory are sampled.

use super::summary::Summary;
use crate::context::Context;
use std::sync::Arc;

/// A sample whose CPU and memory figures are newer than this call.
pub(crate) async fn sample_now(context: &Context) -> Arc<Summary> {
    context.stats.latest()
}
