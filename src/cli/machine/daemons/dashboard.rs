//! Connects the dashboard's server to a master.

use access_model::dashboard::Visitor;
use client::Client;
use commands::insight::dashboard::CommandLine;
use dashboard_server::{Response, Shared};
use futures::future::BoxFuture;
use hyper::body::Bytes;

/// The dashboard that a master serves at a URL.
#[derive(Debug)]
pub struct OnMaster(Shared);

impl Default for OnMaster {
    fn default() -> Self {
        Self(Shared::new(&CommandLine))
    }
}

impl master::DashboardPages for OnMaster {
    fn answer(&self, api: Client, visitor: Visitor, request: http::Request<Bytes>) -> BoxFuture<'_, Response> {
        self.0.answer(api, visitor, request)
    }
}
