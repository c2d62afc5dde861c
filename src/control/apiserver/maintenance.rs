//! The interface of the API server to the reboots and upgrades of its master.
//!
//! The API server authorizes every caller before it calls a method here: see `barque_api/maintenance/access.rs`.

use std::io;
use std::path::PathBuf;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use maintenance_model::api::{self, Control, RebootRequest, ScheduleRequest, Started, UpgradeRequest};
use maintenance_model::orders::{Ask, Order, Report};
use maintenance_model::package::Package;
use objects::Status;

/// The upload of a package by a full administrator.
pub struct PackageUpload {
    /// The digest that the file must have; [`is_sha256`](maintenance_model::package::is_sha256) holds for it.
    pub sha256: String,
    /// The size that the request declares, if it declares one.
    pub declared_bytes: Option<u64>,
    /// The file. The API server ends it with an error if the client is silent for too long.
    pub content: BoxStream<'static, io::Result<Bytes>>,
}

/// The reboots and upgrades of a cluster, as one master serves them. Implemented by the crate `master`.
///
/// `user` is the caller's name, together with that of the real user if the caller is impersonated.
pub trait Maintenance: Send + Sync {
    /// The present or last operation and the schedule, from a linearizable read.
    ///
    /// # Errors
    /// 503 without a quorum.
    fn status(&self) -> BoxFuture<'_, Result<api::Status, Status>>;

    /// Starts or previews a round of reboots.
    ///
    /// # Errors
    /// 400 for the request, 409 before the cluster's level allows it, 503 when this master does not lead.
    fn reboot(&self, user: String, request: RebootRequest) -> BoxFuture<'_, Result<Started, Status>>;

    /// Starts or previews an upgrade. The versions and digests of the packages are well-formed.
    ///
    /// # Errors
    /// As [`Self::reboot`].
    fn upgrade(&self, user: String, request: UpgradeRequest) -> BoxFuture<'_, Result<Started, Status>>;

    /// Sets or removes the schedule of reboots.
    ///
    /// # Errors
    /// As [`Self::reboot`].
    fn schedule(&self, user: String, request: ScheduleRequest) -> BoxFuture<'_, Result<api::Status, Status>>;

    /// Changes the operation with the id in `control`, and never another one: the caller is authorized for the kind of
    /// that operation only.
    ///
    /// # Errors
    /// 409 if the present operation has another id or does not allow the change; otherwise as [`Self::reboot`].
    fn control(&self, user: String, control: Control) -> BoxFuture<'_, Result<api::Status, Status>>;

    /// The present order of a node, from a linearizable read.
    ///
    /// # Errors
    /// 503 without a quorum.
    fn order_of_node<'a>(&'a self, node: &'a str) -> BoxFuture<'a, Result<Option<Order>, Status>>;

    /// This master's report about its own machine.
    ///
    /// # Errors
    /// 500 if the report cannot be made.
    fn report(&self, ask: Ask) -> BoxFuture<'_, Result<Report, Status>>;

    /// Verifies a package, and stores it on this master.
    ///
    /// # Errors
    /// 400, 408 and 413 for the upload, 429 during too many others, 507 if the disk has no space for it.
    fn store_package(&self, upload: PackageUpload) -> BoxFuture<'_, Result<Package, Status>>;

    /// The file of a package that this master has stored.
    fn package_file(&self, sha256: &str) -> Option<PathBuf>;
}
