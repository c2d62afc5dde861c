//! The Status that clients get for errors of the store.

use objects::{Key, Resource, Status};
use state::Refusal;
use store::Error;

/// The resource of CustomResourceDefinitions.
const DEFINITIONS: &str = "customresourcedefinitions.apiextensions.k8s.io";

/// The Status for an error of the store, met while `key` was written or read.
pub fn status(error: Error, key: &Key) -> Status {
    match error {
        Error::Refused(refusal) => refused(refusal, key),
        Error::Unavailable(reason) | Error::NoQuorum(reason) => {
            Status::unavailable(format!("the cluster is unavailable: {reason}"))
        }
        Error::Unknown(reason) => {
            Status::timeout(format!("the write timed out and may or may not have been applied: {reason}"))
        }
        Error::Compacted { asked, compacted } => too_old(asked.0, compacted.0),
        Error::Future { asked, have } => too_large(asked.0, have.0),
        Error::TooLarge { size, max } => Status::new(
            413,
            "RequestEntityTooLarge",
            format!("Request entity too large: the write has {size} bytes, limit is {max}"),
        ),
        // Upstream's code where etcd has reached its quota.
        full @ (Error::Full { .. } | Error::ShareUsed(_) | Error::DisksFull) => Status::new(500, "", full.to_string()),
    }
}

/// The Status for an error of a read of a whole resource.
pub fn read(error: Error, resource: &Resource) -> Status {
    status(error, &Key::new(resource.clone(), "", ""))
}

fn refused(refusal: Refusal, key: &Key) -> Status {
    match refusal {
        Refusal::AlreadyExists(of) => Status::already_exists(of.resource.group(), of.resource.plural(), &of.name),
        // The definition of a custom resource was deleted.
        Refusal::NotFound(of) | Refusal::UidMismatch { key: of, .. }
            if of.resource.as_str() == DEFINITIONS && of != *key =>
        {
            Status::no_such_path()
        }
        Refusal::NotFound(of) => Status::not_found(of.resource.group(), of.resource.plural(), &of.name),
        Refusal::Changed { key, .. } => modified(&key),
        Refusal::UidMismatch { key: of, found } => Status::conflict(
            of.resource.group(),
            of.resource.plural(),
            &of.name,
            format!("Precondition failed: the object now has UID {found}"),
        ),
        Refusal::Terminating(of) if of.resource.as_str() == "namespaces" && of != *key => terminating(key, &of.name),
        Refusal::Terminating(of) if of.resource.as_str() == DEFINITIONS && of != *key => {
            let message = "create not allowed while custom resource definition is terminating";
            Status::new(405, "MethodNotAllowed", message)
        }
        Refusal::Terminating(of) => {
            Status::conflict(of.resource.group(), of.resource.plural(), &of.name, "the object is being deleted")
        }
        Refusal::Fenced(_) => Status::unavailable("the leader has changed, try again"),
    }
}

/// 409: the object was changed since it was read, in upstream's words.
pub fn modified(key: &Key) -> Status {
    let why = "the object has been modified; please apply your changes to the latest version and try again";
    Status::conflict(key.resource.group(), key.resource.plural(), &key.name, why)
}

/// 403: nothing is created in a namespace that is being deleted.
pub fn terminating(key: &Key, namespace: &str) -> Status {
    let why = format!("unable to create new content in namespace {namespace} because it is being terminated");
    Status::forbidden(key.resource.group(), key.resource.plural(), &key.name, why).because(
        "NamespaceTerminating",
        format!("namespace {namespace} is being terminated"),
        "metadata.namespace",
    )
}

/// 410: history does not reach back to this revision.
pub fn too_old(asked: u64, compacted: u64) -> Status {
    Status::expired(format!("too old resource version: {asked} ({})", compacted + 1))
}

/// 504: this master has not reached the revision yet.
pub fn too_large(asked: u64, have: u64) -> Status {
    let mut status = Status::timeout(format!("Timeout: Too large resource version: {asked}, current: {have}")).because(
        "ResourceVersionTooLarge",
        "Too large resource version",
        "",
    );
    status.details.retry_after_seconds = 1;
    status
}

/// 429: try again soon.
pub fn too_many() -> Status {
    let mut status = Status::new(429, "TooManyRequests", "too many requests, please try again later");
    status.details.retry_after_seconds = 1;
    status
}
