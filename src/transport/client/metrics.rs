//! The API requests of this process, under the names of client-go. Watches are not counted.

use base::keyed_metrics::{Counts, Durations};
use base::metrics::{Exposition, Labels};
use http::{Method, StatusCode};
use std::time::Duration;

static REQUESTS: Counts<(&str, Option<StatusCode>)> = Counts::empty();
static DURATIONS: Durations<&str> = Durations::empty();

/// Records a request to one master; `status` is `None` if there was no response.
pub(crate) fn record(method: &Method, status: Option<StatusCode>, took: Duration) {
    let known = ["GET", "POST", "PUT", "PATCH", "DELETE"].into_iter().find(|name| *name == method.as_str());
    let method = known.unwrap_or("OTHER");
    REQUESTS.add((method, status), 1);
    DURATIONS.observe(method, took);
}

/// Adds the metrics of this process' API requests to `text`.
pub fn show_metrics(text: &mut Exposition) {
    let requests = REQUESTS.series(|(method, status)| {
        Labels::new([("code", status.as_ref().map_or("<error>", StatusCode::as_str)), ("method", *method)])
    });
    text.counters("rest_client_requests_total", "API requests", requests);
    DURATIONS.show(text, "rest_client_request_duration_seconds", "Latency of API requests", |method| {
        Labels::new([("verb", method)])
    });
}
