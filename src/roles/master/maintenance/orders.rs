//! Gives the maintainer of this master's machine its order and its package.

use std::path::Path;
use std::sync::Arc;

use client::Address;
use futures::StreamExt;
use futures::future::BoxFuture;
use maintenance::Service;
use maintenance::packages::Packages;
use maintenance_model::orders::Order;
use maintenance_model::package::Package;
use maintenance_model::record::MachineId;
use maintenance_model::{Standing, api};
use tokio::io::AsyncWriteExt;

use super::peers::Peers;

/// The cluster, as the maintainer in a master sees it.
pub struct OwnOrders {
    /// This master's name.
    pub master: String,
    pub service: Arc<Service>,
    pub packages: Arc<Packages>,
    pub peers: Arc<Peers>,
}

impl maintainer::Cluster for OwnOrders {
    fn order(&self) -> BoxFuture<'_, Result<Option<Order>, String>> {
        Box::pin(async {
            let order = self.service.order_of(MachineId::Master(self.master.clone())).await;
            order.map_err(|status| status.message)
        })
    }

    fn standing(&self) -> BoxFuture<'_, Result<Standing, String>> {
        Box::pin(async {
            let standing = self.service.standing_of(MachineId::Master(self.master.clone())).await;
            standing.map_err(|status| status.message)
        })
    }

    fn download<'a>(&'a self, package: &'a Package, to: &'a Path) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            if let Some(file) = self.packages.file(&package.sha256) {
                let copied = tokio::fs::copy(&file, to).await;
                return copied.map(drop).map_err(|error| format!("failed to copy {}: {error}", file.display()));
            }
            let mut failures = Vec::new();
            for address in self.peers.addresses() {
                match self.download_from(address.clone(), package, to).await {
                    Ok(()) => return Ok(()),
                    Err(error) => failures.push(format!("{address}: {error}")),
                }
            }
            Err(failures.join("; "))
        })
    }
}

impl OwnOrders {
    async fn download_from(&self, master: Address, package: &Package, to: &Path) -> Result<(), String> {
        let client = self.peers.client(vec![master]).map_err(|error| error.to_string())?;
        let path = format!("{}{}", api::PACKAGES, package.sha256);
        let mut chunks = client.stream(&path).await.map_err(|error| error.to_string())?;

        let write_failed = |error: std::io::Error| format!("failed to write {}: {error}", to.display());
        let mut file = tokio::fs::File::create(to).await.map_err(write_failed)?;
        let mut bytes = 0;
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|error| error.to_string())?;
            bytes += chunk.len() as u64;
            if bytes > package.bytes {
                return Err(format!("the file is larger than the package's {} bytes", package.bytes));
            }
            file.write_all(&chunk).await.map_err(write_failed)?;
        }
        file.flush().await.map_err(write_failed)
    }
}
