//! Keeps `leave` from taking the last copy of an image out of the cluster.

use std::time::Duration;

use client::{Call, Client};
use commands::admin::quorum;
use explain::images::LastCopies;
use explain::text::printable;
use serde::Deserialize;
use tokio::time::Instant;

use crate::Error;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The images that the cluster would lose with `node`, each as a phrase.
pub async fn losses(client: &Client, node: &str) -> Result<Vec<String>, Error> {
    Ok(last_copies(client, node).await?.lost.iter().map(|loss| printable(loss)).collect())
}

/// Waits until other nodes have the images of a drained node. If the user has accepted losses, it waits only for the
/// copies that are under way.
pub async fn await_copies(client: &Client, node: &str, accepts_loss: bool, timeout: Duration) -> Result<(), Error> {
    let end = Instant::now() + timeout;
    loop {
        let LastCopies { lost, copying } = last_copies(client, node).await?;
        if let Some(loss) = lost.first()
            && !accepts_loss
        {
            return Err(Error::Machine(printable(&format!("the cluster would lose {loss}"))));
        }
        let Some(image) = copying.first() else { return Ok(()) };
        if Instant::now() >= end {
            let message = format!("no other node has taken over {image}: see `barque status` and `barque image list`");
            return Err(Error::Machine(printable(&message)));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Masters of earlier releases report none.
async fn last_copies(client: &Client, node: &str) -> Result<LastCopies, Error> {
    let call = Call::get(format!("/barque/v1/status?leaving={node}")).deadline(quorum::DEADLINE);
    let status = client.json(call).await?;
    let Some(copies) = status.get("last_image_copies") else { return Ok(LastCopies::default()) };
    LastCopies::deserialize(copies)
        .map_err(|error| client::Error::Answer { what: "the node's images".into(), reason: error.to_string() }.into())
}
