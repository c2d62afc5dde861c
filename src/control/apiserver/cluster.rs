//! The interface of the API server to the master that it belongs to.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderValue, Method};
use identity::{ReloadableCert, Seal};
use objects::Status;
use rustls::ClientConfig;
use serde_json::Value;
use state::Origin;

use crate::http::reply::Body;
use crate::insight::{Allows, InsightRequest};
use crate::maintenance::Maintenance;

/// The readiness of this master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Readiness {
    /// Whether clients may be sent here.
    pub ready: bool,
    /// Why not, in plain words; empty when ready.
    pub reasons: Vec<String>,
    /// Whether this master leads.
    pub leads: bool,
}

/// A change of the cluster itself, not of an object in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClusterChange {
    /// Raises the level: commands, formats and rules up to it may begin.
    RaiseLevel(u32),
    /// Only says whether this master could hold a floating address for the API.
    CheckApiAddress(IpAddr),
    /// Gives the API a floating address.
    SetApiAddress(IpAddr),
    /// Removes the floating address of the API.
    RemoveApiAddress,
    /// Makes a backup on this master, now.
    MakeBackup,
    /// Replaces all keys that masters hold.
    ReplaceKeys {
        /// Ends the trust in the former ones, instead of beginning.
        finish: bool,
        /// Only says whether it can be ended.
        dry_run: bool,
    },
    /// Removes a master for good.
    RemoveMaster {
        /// Its name or Raft id.
        name: String,
        /// Only says whether that is possible.
        dry_run: bool,
    },
}

/// An authorized request to one of the paths of [`backup_model::api`].
pub struct StoreRequest<'a> {
    /// The calling node; `None` for an administrator.
    pub node: Option<&'a str>,
    /// The method.
    pub method: &'a Method,
    /// The path.
    pub path: &'a str,
    /// The query.
    pub query: base::Query,
    /// The body, which may have credentials.
    pub body: Bytes,
}

/// An authorized request for the status.
pub struct StatusRequest {
    /// The caller's permissions, which decide what the status names; `None` for an administrator, a master or a node.
    pub allows: Option<Allows>,
    /// Whether to add the replicated volumes whose pods could not fail over. That may have to read all pods.
    pub with_failover: bool,
    /// A node that is about to leave, whose last copies of images to add. Only callers without `allows` get them.
    pub leaving: Option<String>,
}

/// Information and operations that only the master has. Implemented by the crate `master`.
pub trait Cluster: Send + Sync + 'static {
    /// The readiness of this master.
    fn readiness(&self) -> Readiness;

    /// Why this master cannot work although its process runs, such as a disk that hangs.
    fn malfunction(&self) -> Option<String> {
        None
    }

    /// Whether this master has received the cluster's state. Until then it serves no objects and checks no tokens.
    fn has_state(&self) -> bool {
        true
    }

    /// Why reads of this master's own copy may be out of date, when it has lost the others.
    fn staleness(&self) -> Option<String>;

    /// The epoch of the cluster, which each answer carries; `None` in the first one.
    fn epoch(&self) -> Option<HeaderValue> {
        None
    }

    /// The cluster as `barque status` shows it.
    fn status(&self) -> Value;

    /// [`Self::status`] for one caller.
    fn status_for(&self, _request: StatusRequest) -> BoxFuture<'_, Result<Value, Status>> {
        Box::pin(async { Ok(self.status()) })
    }

    /// API URLs of the masters, as far as this one knows.
    fn masters(&self) -> Vec<String>;

    /// Checks a join request, token included, and returns certificates and configuration for the new node or master.
    ///
    /// # Errors
    /// The Status for the joining side: 400, 401, or 503 when it takes a leader and there is none.
    fn admit(&self, request: Value) -> BoxFuture<'_, Result<Value, Status>>;

    /// Changes the cluster itself, as an administrator asks for it.
    ///
    /// # Errors
    /// 409 with the reason when the change would do harm, 503 when this master does not lead.
    fn change(&self, change: ClusterChange) -> BoxFuture<'_, Result<Value, Status>>;

    /// Explains the state, as JSON or HTML. This needs the scheduler, which the API server does not depend on.
    ///
    /// # Errors
    /// 400, 403 and 404 for the request and its object.
    fn insight(&self, _request: InsightRequest) -> BoxFuture<'_, Result<String, Status>> {
        Box::pin(std::future::ready(Err(Status::no_such_path())))
    }

    /// The authorities that agents trust, if these were replaced since the version that is `known`.
    fn authorities(&self, _known: &str) -> Option<Value> {
        None
    }

    /// Answers a request to the dashboard at a URL, whose origin has been checked.
    ///
    /// # Errors
    /// 404 if this master has no dashboard.
    fn dashboard(
        &self,
        _visitor: access_model::dashboard::Visitor,
        _request: http::Request<Bytes>,
    ) -> BoxFuture<'_, Result<http::Response<Body>, Status>> {
        Box::pin(std::future::ready(Err(Status::no_such_path())))
    }

    /// The cluster as kubeconfigs describe it.
    fn info(&self) -> access_model::login::ClusterInfo {
        Default::default()
    }

    /// The names of the CAs whose client certificates this master accepts.
    fn client_issuers(&self) -> Vec<String> {
        Vec::new()
    }

    /// The backups on this master.
    fn backups(&self) -> Value {
        Value::Null
    }

    /// The file of a backup on this master.
    fn backup_file(&self, _name: &str) -> Option<PathBuf> {
        None
    }

    /// Answers a request about the backup store.
    ///
    /// # Errors
    /// 403 and 409 for the request, 424 for an error of the store.
    fn backup_store<'a>(&'a self, _request: StoreRequest<'a>) -> BoxFuture<'a, Result<Bytes, Status>> {
        Box::pin(std::future::ready(Err(Status::no_such_path())))
    }

    /// The archive of an imported image, from the backup store. The caller is authorized.
    ///
    /// # Errors
    /// 404 if the store lacks the image, 429 while too many are being sent.
    fn image_from_backup<'a>(&'a self, _digest: &'a image_model::Digest) -> BoxFuture<'a, Result<Body, Status>> {
        Box::pin(std::future::ready(Err(Status::no_such_path())))
    }

    /// Answers an administrator's request about notifications. The body may have secret URLs.
    ///
    /// # Errors
    /// 400 and 409 for the request, 424 if the receiver fails, 503 when this master does not lead.
    fn notifications(&self, _origin: Origin, _body: Bytes) -> BoxFuture<'_, Result<Value, Status>> {
        Box::pin(std::future::ready(Err(Status::no_such_path())))
    }

    /// The reboots and upgrades of the cluster; `None` if this master serves none.
    fn maintenance(&self) -> Option<&dyn Maintenance> {
        None
    }

    /// The TLS configuration for agents: this master's certificate, and trust in certificates of agents only.
    fn agent_tls(&self) -> Arc<ClientConfig>;

    /// The certificate by which aggregated API servers authenticate masters;
    /// [`identity::Authority::front_proxy_client`].
    fn front_proxy(&self) -> Arc<ReloadableCert>;

    /// The key that encrypts the keys that sign tokens; [`identity::Authority::signing_seal`].
    fn signing_seal(&self) -> Arc<Seal>;

    /// Additional metrics for `/metrics`, as complete OpenMetrics families.
    fn extra_metrics(&self) -> String;
}
