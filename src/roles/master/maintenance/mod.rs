//! Wires rolling reboots and upgrades into a master: their requests, the leader's loop, the uploaded packages, and the
//! maintainer of this master's own machine.

mod leader;
mod orders;
mod peers;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use apiserver::{Maintenance, PackageUpload};
use base::{Stopping, TaskGroup};
use consensus::Consensus;
use futures::future::BoxFuture;
use maintainer::{Maintainer, Role};
use maintenance::packages::Packages;
use maintenance::{Service, records};
use maintenance_model::api::{self, Control, RebootRequest, ScheduleRequest, Started, UpgradeRequest};
use maintenance_model::orders::{Ask, Order, Report};
use maintenance_model::package::Package;
use maintenance_model::record::MachineId;
use objects::Status;
use store::Store;

pub use self::leader::run as run_leader;
use self::orders::OwnOrders;
use self::peers::Peers;
use crate::Options;
use crate::certificates::Certificates;
use crate::disk::Disk;

/// The directory of uploaded packages, within the master's directory.
const PACKAGES: &str = "packages";
/// The leader has given up its ask by then.
const REPORT_DEADLINE: Duration = Duration::from_secs(10);

/// The reboots and upgrades of a cluster, as this master takes part in them.
pub struct Operations {
    service: Arc<Service>,
    packages: Arc<Packages>,
    maintainer: Maintainer,
}

impl Operations {
    /// `cluster` is the cluster's id with its epoch.
    pub fn new(
        options: &Options,
        cluster: &str,
        store: &Store,
        consensus: &Arc<Consensus>,
        certificates: &Certificates,
        disk: &Arc<Disk>,
    ) -> Self {
        let peers = Arc::new(Peers {
            consensus: Arc::clone(consensus),
            own_api: options.api.advertise.clone(),
            master_tls: Arc::clone(&certificates.own_api_client),
            agent_tls: Arc::clone(&certificates.agent_client),
        });
        let service = Service::new(peers.clone(), store.clone(), cluster, &options.name);
        let in_use = packages_in_use(store.clone(), cluster.to_owned());
        let disk = Arc::clone(disk);
        let packages = Packages::new(options.dir.join(PACKAGES), in_use, move || disk.spare_bytes());
        let orders = OwnOrders {
            master: options.name.clone(),
            service: Arc::clone(&service),
            packages: Arc::clone(&packages),
            peers,
        };
        let settings = configuration::maintenance::options(Role::Master, options.config_file.as_deref());
        Self { service, packages, maintainer: Maintainer::new(settings, Arc::new(orders)) }
    }

    /// Starts the tasks that every master runs. They need no quorum.
    pub fn start(&self, stopping: &Stopping) -> TaskGroup {
        let tasks = TaskGroup::new("maintenance");
        tasks.spawn("maintainer", self.maintainer.run(stopping.clone()));
        tasks.spawn("packages", Arc::clone(&self.packages).run(stopping.clone()));
        tasks
    }
}

/// Returns the function that lists the digests of the running upgrade's packages.
fn packages_in_use(store: Store, cluster: String) -> impl Fn() -> Vec<String> + Send + Sync + 'static {
    move || match records::running_operation(&store.shared(), &cluster) {
        Some(operation) => operation.packages.iter().map(|package| package.sha256.clone()).collect(),
        None => Vec::new(),
    }
}

impl Maintenance for Operations {
    fn status(&self) -> BoxFuture<'_, Result<api::Status, Status>> {
        self.service.status()
    }

    fn reboot(&self, user: String, request: RebootRequest) -> BoxFuture<'_, Result<Started, Status>> {
        self.service.reboot(user, request)
    }

    fn upgrade(&self, user: String, request: UpgradeRequest) -> BoxFuture<'_, Result<Started, Status>> {
        self.service.upgrade(user, request)
    }

    fn schedule(&self, user: String, request: ScheduleRequest) -> BoxFuture<'_, Result<api::Status, Status>> {
        self.service.schedule(user, request)
    }

    fn control(&self, user: String, control: Control) -> BoxFuture<'_, Result<api::Status, Status>> {
        self.service.control(user, control)
    }

    fn order_of_node<'a>(&'a self, node: &'a str) -> BoxFuture<'a, Result<Option<Order>, Status>> {
        self.service.order_of(MachineId::Node(node.to_owned()))
    }

    fn report(&self, ask: Ask) -> BoxFuture<'_, Result<Report, Status>> {
        Box::pin(async move {
            let report = base::within(REPORT_DEADLINE, "the report about this machine", self.maintainer.answer(ask));
            report.await.map_err(Status::internal)
        })
    }

    fn store_package(&self, upload: PackageUpload) -> BoxFuture<'_, Result<Package, Status>> {
        Box::pin(self.packages.store(upload))
    }

    fn package_file(&self, sha256: &str) -> Option<PathBuf> {
        self.packages.file(sha256)
    }
}
