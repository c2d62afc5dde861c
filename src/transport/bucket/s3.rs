//! A store in an S3 bucket. Masters use presigned URLs too, so there is one kind of request.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use backup_model::Destination;
use bytes::Bytes;
use http::{Method, StatusCode};
use rusty_s3::actions::ListObjectsV2;
use rusty_s3::{Credentials, S3Action, UrlStyle};
use url::Url;

use crate::http_client::{HttpClient, accept};
use crate::{Bucket, Error, Files, Page, Pending};

/// How long a URL is valid, and how much earlier it is dated, for a server whose clock is behind.
const VALIDITY: Duration = Duration::from_secs(1_200);
const BACKDATING: Duration = Duration::from_secs(600);

pub(crate) struct S3 {
    bucket: rusty_s3::Bucket,
    credentials: Credentials,
    /// Empty, or with a slash at its end.
    prefix: String,
    client: HttpClient,
    /// Whether the server has rejected `If-None-Match`.
    rejects_conditions: AtomicBool,
}

impl S3 {
    pub fn new(endpoint: &str, region: &str, name: &str, prefix: &str, access: &Destination) -> Result<Self, Error> {
        let bucket = |url| rusty_s3::Bucket::new(url, UrlStyle::Path, name.to_owned(), region.to_owned()).ok();
        let bucket = endpoint.parse().ok().and_then(bucket);
        let key = access.credentials.as_ref().ok_or(Error::Refused("an s3:// store needs --credentials".into()))?;
        Ok(Self {
            bucket: bucket.ok_or_else(|| Error::Refused(format!("invalid endpoint {endpoint:?}")))?,
            credentials: Credentials::new(&key.access_key_id, &key.secret_access_key.0),
            prefix: if prefix.is_empty() { String::new() } else { format!("{prefix}/") },
            client: HttpClient::new(access.ca.clone()),
            rejects_conditions: AtomicBool::new(false),
        })
    }

    fn object(&self, path: &str) -> String {
        format!("{}{path}", self.prefix)
    }

    fn get_url(&self, path: &str) -> Url {
        sign(&self.bucket.get_object(Some(&self.credentials), &self.object(path)))
    }

    /// The condition is signed, so the URL is of no use without it.
    fn put_url(&self, path: &str, is_conditional: bool) -> Url {
        let object = self.object(path);
        let mut action = self.bucket.put_object(Some(&self.credentials), &object);
        if is_conditional {
            action.headers_mut().insert("if-none-match", "*");
        }
        sign(&action)
    }
}

fn sign<'a>(action: &impl S3Action<'a>) -> Url {
    action.sign_with_time(VALIDITY, &(base::clock::now() - BACKDATING))
}

/// The parser insists on the XML namespace of AWS, which some servers omit or spell differently.
fn in_aws_namespace(listing: &str) -> String {
    let content = listing.split_once("<ListBucketResult").and_then(|(_, rest)| rest.split_once('>'));
    content
        .map(|(_, rest)| format!(r#"<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">{rest}"#))
        .unwrap_or_default()
}

impl Files for S3 {
    fn read<'a>(&'a self, path: &'a str, range: Option<Range<u64>>) -> Pending<'a, Bytes> {
        Box::pin(async move { self.client.read(&self.get_url(path), path, range).await })
    }

    fn create<'a>(&'a self, path: &'a str, content: Bytes) -> Pending<'a, bool> {
        Box::pin(async move {
            // Some servers ignore the condition.
            match self.read(path, Some(0..1)).await {
                Err(Error::NotFound(_)) => {}
                found => return found.map(|_| false),
            }
            if !self.rejects_conditions.load(Ordering::Relaxed) {
                let response = self.client.put_new(&self.put_url(path, true), content.clone()).await?;
                match response.status() {
                    StatusCode::PRECONDITION_FAILED => return Ok(false),
                    StatusCode::NOT_IMPLEMENTED | StatusCode::BAD_REQUEST => {}
                    _ => return accept(response, "write", path).map(|_| true),
                }
            }
            accept(self.client.send(Method::PUT, &self.put_url(path, false), None, content).await?, "write", path)?;
            self.rejects_conditions.store(true, Ordering::Relaxed);
            Ok(true)
        })
    }

    fn page<'a>(&'a self, prefix: &'a str, after: Option<&'a str>) -> Pending<'a, Page> {
        Box::pin(async move {
            let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
            action.with_prefix(self.object(prefix));
            if let Some(after) = after {
                action.with_continuation_token(after);
            }
            let body =
                accept(self.client.send(Method::GET, &sign(&action), None, Bytes::new()).await?, "list", prefix)?;
            let listed =
                ListObjectsV2::parse_response(&in_aws_namespace(&String::from_utf8_lossy(&body))).map_err(|_| {
                    Error::Refused(
                        "the store's listing is invalid: check that --endpoint is the URL of an S3 server".into(),
                    )
                })?;
            let files = listed.contents.iter();
            let files = files.filter_map(|file| Some((file.key.strip_prefix(&self.prefix)?.to_owned(), file.size?)));
            Ok(Page { files: files.collect(), next: listed.next_continuation_token.filter(|next| !next.is_empty()) })
        })
    }

    fn delete<'a>(&'a self, path: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            let url = sign(&self.bucket.delete_object(Some(&self.credentials), &self.object(path)));
            match self.client.send(Method::DELETE, &url, None, Bytes::new()).await? {
                response if response.status() == StatusCode::NOT_FOUND => Ok(()),
                response => accept(response, "delete", path).map(drop),
            }
        })
    }
}

impl Bucket for S3 {
    fn presign(&self, path: &str, creates: bool) -> Option<String> {
        Some(if creates { self.put_url(path, true) } else { self.get_url(path) }.into())
    }

    fn probe(&self) -> Pending<'_, bool> {
        Box::pin(async {
            let (path, first, second) =
                (crate::files::probe_path(), Bytes::from_static(b"1"), Bytes::from_static(b"2"));
            self.create(&path, first.clone()).await?;
            let url = self.put_url(&path, true);
            let repeated = self.client.put_new(&url, second.clone()).await?;
            self.client.send(Method::PUT, &url, None, second).await?;
            let is_unchanged = self.read(&path, None).await? == first;
            self.delete(&path).await?;
            Ok(is_unchanged && repeated.status() == StatusCode::PRECONDITION_FAILED)
        })
    }
}
