//! The backups on a master: their list, and the content of one.

use bytes::Bytes;
use futures::TryStreamExt;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use objects::Status;
use tokio::fs::File;
use tokio::io::AsyncReadExt;

use crate::context::RequestContext;
use crate::http::reply::{self, Response};

/// Bytes of a file that are read at once.
const CHUNK_BYTES: usize = 256 << 10;

/// Answers with the list, or with the backup that the parameter `name` names.
///
/// # Errors
/// 404 when there is none of this name.
pub async fn show(context: &RequestContext) -> Result<Response, Status> {
    let cluster = &context.api.cluster;
    let Some(name) = context.query.get("name") else { return Ok(reply::value(200, &cluster.backups())) };
    let missing =
        || Status::new(404, "NotFound", format!("this master has no backup {name:?}: see `barque backup list`"));
    let path = cluster.backup_file(name).ok_or_else(missing)?;
    let file = File::open(path).await.map_err(Status::internal)?;
    let chunks = futures::stream::try_unfold(file, |mut file| async move {
        let mut chunk = vec![0; CHUNK_BYTES];
        let length = file.read(&mut chunk).await?;
        chunk.truncate(length);
        Ok::<_, std::io::Error>((length > 0).then(|| (Bytes::from(chunk), file)))
    });
    let mut response = reply::of(200, "application/octet-stream", Bytes::new());
    *response.body_mut() = StreamBody::new(chunks.map_ok(Frame::data)).boxed_unsync();
    Ok(response)
}
