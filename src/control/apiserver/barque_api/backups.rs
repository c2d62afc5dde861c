//! `GET /barque/v1/backups`: lists the backups of the state on this master's own disk, or downloads one of them. The
//! commands `barque backup list` and `barque backup file create --to` use it. The backup store has other paths.

use objects::Status;
use tokio::fs::File;

use crate::context::RequestContext;
use crate::http::reply::{self, Response};

/// Answers with the list, or with the content of the backup that the query parameter `name` selects.
pub async fn show(context: &RequestContext) -> Result<Response, Status> {
    let cluster = &context.api.cluster;
    let Some(name) = context.query.get("name") else { return Ok(reply::value(200, &cluster.backups())) };
    let Some(path) = cluster.backup_file(name) else {
        let message = format!("this master has no backup {name:?}: see `barque backup list`");
        return Err(Status::new(404, "NotFound", message));
    };
    let file = File::open(path).await.map_err(Status::internal)?;
    Ok(reply::file(file, ()))
}
