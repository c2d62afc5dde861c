//! How a node's maintainer reads its order and downloads a package: with the node's own credentials.

use std::path::Path;
use std::sync::Arc;

use base::files::DiskError;
use client::{Address, Client, Endpoints};
use futures::StreamExt;
use futures::future::BoxFuture;
use maintenance_model::api;
use maintenance_model::orders::Order;
use maintenance_model::package::Package;
use tokio::io::AsyncWriteExt;

/// The masters of a node.
pub(crate) struct Masters {
    pub client: Arc<Client>,
    /// The TLS configuration of `client`.
    pub tls: Arc<rustls::ClientConfig>,
}

impl maintainer::Cluster for Masters {
    fn order(&self) -> BoxFuture<'_, Result<Option<Order>, String>> {
        Box::pin(async {
            let order = self.client.get(api::ORDER).await.map_err(|error| error.to_string())?;
            serde_json::from_value(order).map_err(|error| format!("failed to parse the order: {error}"))
        })
    }

    fn download<'a>(&'a self, package: &'a Package, to: &'a Path) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let mut reasons = Vec::new();
            for master in self.client.endpoints().candidates() {
                match self.download_from(&master, package, to).await {
                    Ok(()) => return Ok(()),
                    Err(reason) => reasons.push(format!("{master}: {reason}")),
                }
            }
            Err(reasons.join("; "))
        })
    }
}

impl Masters {
    async fn download_from(&self, master: &Address, package: &Package, to: &Path) -> Result<(), String> {
        // The node's own client would take the 404 of a master without the package as the cluster's answer.
        let endpoints = Endpoints::new([master.clone()]).map_err(|error| error.to_string())?;
        let client = Client::new(endpoints, Arc::clone(&self.tls));
        let path = format!("{}{}", api::PACKAGES, package.sha256);
        let mut chunks = client.stream(&path).await.map_err(|error| error.to_string())?;
        let write_error = |error| DiskError::of("write", to)(error).to_string();
        let mut file = tokio::fs::File::create(to).await.map_err(write_error)?;
        let mut bytes = 0;
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|error| error.to_string())?;
            bytes += chunk.len() as u64;
            if bytes > package.bytes {
                return Err(format!("it sent more than the package's {} bytes", package.bytes));
            }
            file.write_all(&chunk).await.map_err(write_error)?;
        }
        if bytes < package.bytes {
            return Err(format!("it sent only {bytes} of {} bytes", package.bytes));
        }
        file.flush().await.map_err(write_error)
    }
}
