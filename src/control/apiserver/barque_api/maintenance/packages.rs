//! Uploads and downloads of packages. Both are streams between a connection and this master's disk.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_LENGTH;
use http::{HeaderValue, Method};
use http_body_util::BodyExt;
use hyper::body::Body as _;
use maintenance_model::api::PACKAGES;
use maintenance_model::package::is_sha256;
use objects::Status;
use serde_json::json;
use state::level;
use tokio::fs::File;
use tokio::time::timeout;
use tracing::info;

use super::{AUDIT_DIGESTS, AUDIT_RELEASE, access, maintenance, user};
use crate::api::RequestClass;
use crate::context::RequestContext;
use crate::errors;
use crate::http::body::Incoming;
use crate::http::reply::{self, Response};
use crate::maintenance::PackageUpload;

/// How long the client of an upload may send nothing.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Enough for a package of 100 MiB at 256 kbit/s.
const UPLOAD_DEADLINE: Duration = Duration::from_secs(60 * 60);

/// Authorizes and answers a request. It sets its own deadlines.
///
/// # Errors
/// 400 for the digest, 403 without the permission, 404 if this master lacks the package, 405 for other methods, 409 before the
/// cluster's level allows uploads, and the errors of [`Maintenance::store_package`](crate::Maintenance::store_package).
pub async fn answer(context: &RequestContext, body: Incoming) -> Result<Response, Status> {
    let sha256 = context.uri.path().strip_prefix(PACKAGES).unwrap_or_default();
    if !is_sha256(sha256) {
        return Err(Status::bad_request(
            "the path of a package ends in its SHA-256, as 64 lowercase hexadecimal digits",
        ));
    }
    context.annotate(AUDIT_DIGESTS, sha256);
    match context.method {
        Method::PUT => upload(context, sha256, body).await,
        Method::GET | Method::HEAD => download(context, sha256).await,
        _ => Err(errors::method_not_allowed()),
    }
}

async fn upload(context: &RequestContext, sha256: &str, body: Incoming) -> Result<Response, Status> {
    access::authorize_upgrade(context).await?;
    let _permit = context.acquire(RequestClass::PackageTransfer).await?;
    context.confirm_credential().await?;
    check_level(context).await?;

    let upload = PackageUpload {
        sha256: sha256.to_owned(),
        declared_bytes: body.size_hint().exact(),
        content: Box::pin(futures::stream::try_unfold(body, next_chunk)),
    };
    let storing = timeout(UPLOAD_DEADLINE, maintenance(context)?.store_package(upload));
    let stored = tokio::select! {
        stored = storing => stored,
        () = context.stream_end() => {
            context.check_credential()?;
            return Err(Status::unavailable("this master is stopping: upload the package to another one"));
        }
    };
    let Ok(result) = stored else {
        let message =
            "the upload of the package has taken an hour: run the command on a machine with a faster connection";
        return Err(Status::new(408, "Timeout", message));
    };

    let package = result?;
    context.annotate(AUDIT_RELEASE, package.version.as_str());
    info!(user = user(context), sha256, release = %package.version, "stored an uploaded package");
    Ok(reply::value(200, &json!(package)))
}

async fn check_level(context: &RequestContext) -> Result<(), Status> {
    let state = context.latest().await.map_err(|error| errors::read(error, &"packages".into()))?;
    if state.level() < level::MAINTENANCE {
        let message = "uploads of packages need a finished upgrade: upgrade all masters by hand, and run \
                       `barque upgrade finish`";
        return Err(Status::new(409, "UpgradeNotFinished", message));
    }
    Ok(())
}

/// Reads the next chunk, and hands the body back for the one after it; `None` at the end.
async fn next_chunk(mut body: Incoming) -> io::Result<Option<(Bytes, Incoming)>> {
    let Ok(frame) = timeout(SILENCE_MAX, body.frame()).await else {
        return Err(io::Error::new(
            io::ErrorKind::TimedOut,
            format!("the client has sent nothing for {SILENCE_MAX:?}"),
        ));
    };
    let Some(frame) = frame else { return Ok(None) };
    // Trailers have no data.
    Ok(Some((frame?.into_data().unwrap_or_default(), body)))
}

async fn download(context: &RequestContext, sha256: &str) -> Result<Response, Status> {
    let maintenance = maintenance(context)?;
    // The authorization of a node costs a linearizable read. A refused caller must not take the permit of a transfer.
    let authorizing = context.acquire(RequestClass::Read).await?;
    access::authorize_download(context, maintenance, sha256).await?;
    drop(authorizing);

    let permit = context.acquire(RequestClass::PackageTransfer).await?;
    let Some(path) = maintenance.package_file(sha256) else {
        return Err(Status::new(404, "NotFound", format!("this master has no package {sha256}: try another master")));
    };
    let unreadable = |error| Status::internal(format!("failed to read the package {sha256}: {error}"));
    let file = File::open(path).await.map_err(unreadable)?;
    let bytes = file.metadata().await.map_err(unreadable)?.len();

    let mut response = reply::file(file, permit);
    if context.method == Method::HEAD {
        *response.body_mut() = reply::full(Bytes::new());
    }
    response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(bytes));
    Ok(response)
}
