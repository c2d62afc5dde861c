//! A backup store in an S3 bucket, as a master reaches it. Every request goes to a URL that the master presigns for itself.
//!
//! `rusty-s3` signs the URLs, and Barque's HTTP client `egress` sends the requests. Nodes have no credentials, so
//! masters have to presign URLs for them anyway. A full S3 client would add a second way to send requests, and a second
//! HTTP stack.

use std::ops::Range;
use std::path::Path;
use std::time::{Duration, SystemTime};

use backup_model::Destination;
use bytes::Bytes;
use http::{Method, Response, StatusCode};
use rusty_s3::actions::ListObjectsV2;
use rusty_s3::{Credentials, S3Action, UrlStyle};
use url::Url;

use crate::checksum::CONTENT_MD5;
use crate::store_client::{PutMode, StoreClient, body_or_error};
use crate::{Bucket, Checksum, Error, Files, OWNERS, Page, Pending};

/// How long a presigned URL is valid, counted from its date.
const VALIDITY: Duration = Duration::from_secs(1_200);
/// How far in the past a URL is dated, so that a server whose clock is behind accepts it.
const BACKDATING: Duration = Duration::from_secs(600);
/// The largest file that a master sends with `If-None-Match`. A server without conditional writes refuses that header
/// only after it has read the file. Larger files are named after their hashes, so no two writers compete for a name.
const CONDITIONAL_BYTES_MAX: usize = 4 << 10;

pub(crate) struct S3 {
    bucket: rusty_s3::Bucket,
    credentials: Credentials,
    /// The store's place in the bucket: empty, or with a slash at its end.
    prefix: String,
    client: StoreClient,
}

impl S3 {
    pub fn new(endpoint: &str, region: &str, name: &str, prefix: &str, access: &Destination) -> Result<Self, Error> {
        let Some(key) = &access.credentials else {
            return Err(Error::Refused("an s3:// store needs --credentials".into()));
        };
        let credentials = match &key.session_token {
            Some(token) => Credentials::new_with_token(&key.access_key_id, &key.secret_access_key.0, &token.0),
            None => Credentials::new(&key.access_key_id, &key.secret_access_key.0),
        };

        let invalid_endpoint = || Error::Refused(format!("invalid endpoint {endpoint:?}"));
        let url = endpoint.parse().map_err(|_| invalid_endpoint())?;
        let bucket = rusty_s3::Bucket::new(url, UrlStyle::Path, name.to_owned(), region.to_owned())
            .map_err(|_| invalid_endpoint())?;

        Ok(Self {
            bucket,
            credentials,
            prefix: if prefix.is_empty() { String::new() } else { format!("{prefix}/") },
            client: StoreClient::new(access.ca.clone()),
        })
    }

    /// Returns the key of the S3 object for a path in the store.
    fn object(&self, path: &str) -> String {
        format!("{}{path}", self.prefix)
    }

    fn get_url(&self, path: &str) -> Url {
        sign(&self.bucket.get_object(Some(&self.credentials), &self.object(path)))
    }

    /// Presigns an upload. The headers for the checksum and the mode are signed, so a request cannot leave them out.
    fn put_url(&self, path: &str, checksum: Option<&Checksum>, mode: PutMode) -> Url {
        let object = self.object(path);
        let mut action = self.bucket.put_object(Some(&self.credentials), &object);
        if let Some(checksum) = checksum {
            action.headers_mut().insert(CONTENT_MD5, checksum.as_str().to_owned());
        }
        if mode == PutMode::CreateOnly {
            action.headers_mut().insert("if-none-match", "*");
        }
        sign(&action)
    }

    /// Uploads a file, and returns the response whatever its status.
    async fn put(
        &self,
        path: &str,
        content: Bytes,
        checksum: &Checksum,
        mode: PutMode,
    ) -> Result<Response<Bytes>, Error> {
        let url = self.put_url(path, Some(checksum), mode);
        self.client.put(&url, content, checksum, mode).await
    }

    /// Uploads a file with `If-None-Match`. Returns whether it was created, or `None` if the server has no conditional
    /// writes.
    async fn create_conditionally(
        &self,
        path: &str,
        content: Bytes,
        checksum: &Checksum,
    ) -> Result<Option<bool>, Error> {
        let response = self.put(path, content, checksum, PutMode::CreateOnly).await?;
        match response.status() {
            StatusCode::PRECONDITION_FAILED => Ok(Some(false)),
            StatusCode::NOT_IMPLEMENTED | StatusCode::BAD_REQUEST => Ok(None),
            _ => body_or_error(response, "write", path).map(|_| Some(true)),
        }
    }

    /// Does what a hostile node could do with its URL for an existing file: upload other content, with and without the
    /// signed condition. Returns whether the server refuses that. `stored` is the file's present content.
    async fn refuses_overwrite(&self, path: &str, stored: &Bytes) -> Result<bool, Error> {
        let other = Bytes::from_static(b"2");
        let checksum = Checksum::of(other.clone()).await?;
        let url = self.put_url(path, Some(&checksum), PutMode::CreateOnly);
        // The first upload has `If-None-Match`. The second uses the same URL without that header.
        let conditional = self.client.put(&url, other.clone(), &checksum, PutMode::CreateOnly).await?;
        self.client.put(&url, other, &checksum, PutMode::Overwrite).await?;

        let is_unchanged = self.read(path, None).await? == stored;
        Ok(is_unchanged && conditional.status() == StatusCode::PRECONDITION_FAILED)
    }
}

fn sign<'a>(action: &impl S3Action<'a>) -> Url {
    // rusty-s3 has its own version of jiff.
    match SystemTime::from(base::clock::now() - BACKDATING).try_into() {
        Ok(time) => action.sign_with_time(VALIDITY, &time),
        Err(_) => action.sign(VALIDITY),
    }
}

/// Gives a listing the XML namespace of AWS. The parser insists on that, but some servers omit it or spell it differently.
fn with_aws_namespace(listing: &str) -> Option<String> {
    let (_, after_name) = listing.split_once("<ListBucketResult")?;
    let (_attributes, content) = after_name.split_once('>')?;
    Some(format!(r#"<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">{content}"#))
}

/// Removes the times from a listing. They are not used, and the parser refuses one in any format but RFC 3339.
fn without_times(listing: &str) -> String {
    let mut kept = String::new();
    let mut rest = listing;
    while let Some((before, inside)) = rest.split_once("<LastModified>")
        && let Some((_time, after)) = inside.split_once("</LastModified>")
    {
        kept.push_str(before);
        rest = after;
    }
    kept + rest
}

/// Returns the files of a listing, relative to `root`; `None` if the listing is invalid, or is cut off without a next page.
fn parse_page(listing: &str, root: &str) -> Option<Page> {
    // The parser itself refuses a listing that is truncated and has no continuation token.
    let listed = ListObjectsV2::parse_response(&with_aws_namespace(&without_times(listing))?).ok()?;
    let mut files = Vec::new();
    for file in &listed.contents {
        files.push((file.key.strip_prefix(root)?.to_owned(), file.size?));
    }
    Some(Page { files, next: listed.next_continuation_token })
}

impl Files for S3 {
    fn read<'a>(&'a self, path: &'a str, range: Option<Range<u64>>) -> Pending<'a, Bytes> {
        Box::pin(async move { self.client.read(&self.get_url(path), path, range).await })
    }

    /// Creates a file. Returns false if it exists, and leaves it as it is.
    fn create<'a>(&'a self, path: &'a str, content: Bytes) -> Pending<'a, bool> {
        Box::pin(async move {
            // `If-None-Match` does not suffice: some servers ignore it, and large files are sent without it.
            if self.exists(path).await? {
                return Ok(false);
            }
            let checksum = Checksum::of(content.clone()).await?;
            if content.len() <= CONDITIONAL_BYTES_MAX
                && let Some(is_created) = self.create_conditionally(path, content.clone(), &checksum).await?
            {
                return Ok(is_created);
            }
            let response = self.put(path, content, &checksum, PutMode::Overwrite).await?;
            body_or_error(response, "write", path).map(|_| true)
        })
    }

    fn page<'a>(&'a self, prefix: &'a str, after: Option<&'a str>) -> Pending<'a, Page> {
        Box::pin(async move {
            let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
            action.with_prefix(self.object(prefix));
            if let Some(after) = after {
                action.with_continuation_token(after);
            }
            let response = self.client.send(Method::GET, &sign(&action), Vec::new(), Bytes::new()).await?;
            let body = body_or_error(response, "list", prefix)?;
            parse_page(&String::from_utf8_lossy(&body), &self.prefix).ok_or_else(|| {
                Error::Refused(format!(
                    "the store's listing of {prefix} is invalid or incomplete: check that --endpoint is the URL of an \
                     S3 server that supports ListObjectsV2"
                ))
            })
        })
    }

    fn delete<'a>(&'a self, path: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            let url = sign(&self.bucket.delete_object(Some(&self.credentials), &self.object(path)));
            let response = self.client.send(Method::DELETE, &url, Vec::new(), Bytes::new()).await?;
            if response.status() == StatusCode::NOT_FOUND {
                return Ok(());
            }
            body_or_error(response, "delete", path).map(drop)
        })
    }
}

impl Bucket for S3 {
    fn replace<'a>(&'a self, path: &'a str, content: Bytes) -> Pending<'a, ()> {
        Box::pin(async move {
            let checksum = Checksum::of(content.clone()).await?;
            let response = self.put(path, content, &checksum, PutMode::Overwrite).await?;
            body_or_error(response, "write", path).map(drop)
        })
    }

    fn presign_read(&self, path: &str) -> Option<String> {
        Some(self.get_url(path).into())
    }

    fn presign_create(&self, path: &str, checksum: Option<&Checksum>) -> Option<String> {
        Some(self.put_url(path, checksum, PutMode::CreateOnly).into())
    }

    /// Checks that a test file can be written, listed, read and deleted. Returns whether it is safe to give nodes
    /// presigned URLs, which it is if those cannot overwrite a file.
    fn probe(&self) -> Pending<'_, bool> {
        Box::pin(async {
            let path = crate::files::probe_path();
            let content = Bytes::from_static(b"1");
            self.create(&path, content.clone()).await?;
            // `probe_path` is in `OWNERS`, the directory with the files that record which cluster owns the store.
            let is_listed = self.list(OWNERS).await?.iter().any(|(listed, _)| *listed == path);
            let refuses_overwrite = self.refuses_overwrite(&path, &content).await?;
            self.delete(&path).await?;

            if !is_listed {
                return Err(Error::Unavailable(format!(
                    "the store does not list {path}, which it has just accepted: backups need complete listings"
                )));
            }
            Ok(refuses_overwrite)
        })
    }

    fn shares_disk_with<'a>(&'a self, _: &'a Path) -> Pending<'a, bool> {
        Box::pin(async { Ok(false) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listing_may_have_times_in_any_format() {
        let file = |time| format!("<Contents><Key>a</Key><LastModified>{time}</LastModified><Size>1</Size></Contents>");
        let files = ["2027-01-01T00:00:00.000Z", "2027-01-01T00:00:00", "Fri, 01 Jan 2027 00:00:00 GMT"].map(file);
        let page = parse_page(&format!("<ListBucketResult>{}</ListBucketResult>", files.concat()), "");
        assert_eq!(page.unwrap().files.len(), 3);
    }

    #[test]
    fn listing_that_is_cut_off_or_lacks_a_size_is_refused() {
        let parse = |content: &str| parse_page(&format!("<ListBucketResult>{content}</ListBucketResult>"), "prod/");
        let file = "<Contents><Key>prod/a</Key><Size>1</Size></Contents>";
        assert_eq!(parse(file).unwrap().files, [("a".to_owned(), 1)]);
        let cut_off = format!("{file}<IsTruncated>true</IsTruncated>");
        assert!(parse(&cut_off).is_none());
        let continued = parse(&format!("{cut_off}<NextContinuationToken>b</NextContinuationToken>"));
        assert_eq!(continued.unwrap().next.as_deref(), Some("b"));
        assert!(parse("<Contents><Key>prod/a</Key></Contents>").is_none());
    }
}
