//! Controllers: reconcile the cluster's actual state with the desired one, as kube-controller-manager does.
//!
//! Each has a file or a folder: pure decisions (mostly in `decide.rs`), and a thin `reconcile` that reads and writes.
//! All run on the leader, within its tenure. They decide by the current state and never by the event that queued a key,
//! so that a missed or repeated event does no harm.

mod access;
mod custom_dns;
pub mod error;
mod extensions;
mod framework;
mod garbage_collector;
mod namespace;
mod network;
mod node;
pub mod options;
mod pods;
mod priority_classes;
mod resource_quota;
mod retention;
mod service;
mod system_namespaces;
mod volumes;
mod workloads;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use base::{Stopping, TaskGroup};
use futures::FutureExt;
use registry::events::{Note, Recorder, Regarding};
use registry::{Registry, events};
use state::Stored;
use store::{FencedStore, Liveness};

pub use access::certificates::{CertificateRequest, Signer};
pub use error::Error;
pub use framework::backlog::Backlog;
pub use framework::stepper::Stepper;
pub use options::{Clock, Compact, ControllerStatus, MasterUrls, Options};

/// What every controller needs to read, to write and to record Kubernetes Events.
#[derive(Clone)]
pub(crate) struct Context {
    /// The store, for writes within this tenure only.
    pub store: FencedStore,
    /// Completes, admits and validates what is written.
    pub registry: Arc<Registry>,
    pub recorder: Recorder,
    pub options: Arc<Options>,
}

impl Context {
    /// Records a Kubernetes Event about an object, reported by a component.
    pub fn record_event(&self, component: &'static str, about: &Stored, warning: bool, reason: &str, message: String) {
        let (regarding, reason) = (Regarding::of(about), reason.to_owned());
        self.recorder.record(Note { regarding, warning, reason, message, component });
    }

    /// As [`Context::record_event`], with the text of a decision.
    pub fn record(&self, component: &'static str, about: &Stored, text: EventText) {
        self.record_event(component, about, text.warning, &text.reason, text.message);
    }
}

/// The text of a Kubernetes Event that a decision asks to record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EventText {
    pub warning: bool,
    pub reason: String,
    pub message: String,
}

impl EventText {
    pub fn new(warning: bool, reason: &str, message: impl Into<String>) -> Self {
        Self { warning, reason: reason.to_owned(), message: message.into() }
    }
}

/// Runs all controllers until `stopping`, or until the tenure is over.
///
/// To be called once in a tenure, after the tenure's first entry is applied here: from then on the state holds all that
/// was committed before. `liveness` is renewed: a new leader has seen no heartbeats yet.
pub async fn run(
    store: FencedStore,
    registry: Arc<Registry>,
    liveness: Arc<Liveness>,
    options: Options,
    stopping: Stopping,
) {
    liveness.reset();
    let Some(options) = network::settle(&store, options, &stopping).await else { return };
    let tenure = stopping.child();
    let recorder = events::recorder(store.clone(), tenure.stopping());
    let context = Context { store, registry, recorder, options: Arc::new(options) };
    let group = TaskGroup::new("controllers");
    let health = Arc::new(node::NodeHealth::new(Arc::clone(&liveness), &context.options));
    let indexes = Arc::new(framework::indexes::Indexes::default());
    let controllers: Vec<Arc<dyn framework::runner::Controller>> = vec![
        Arc::new(system_namespaces::SystemNamespaces::new(context.clone())),
        Arc::new(access::bootstrap_policy::BootstrapPolicy::new(context.clone())),
        Arc::new(access::cluster_role_aggregation::ClusterRoleAggregation::new(context.clone())),
        Arc::new(access::service_accounts::ServiceAccounts::new(context.clone())),
        Arc::new(namespace::Namespaces::new(context.clone())),
        Arc::new(extensions::crd::CustomResourceDefinitions::new(context.clone())),
        Arc::new(extensions::api_services::ApiServices::new(context.clone())),
        Arc::new(access::cluster_authentication_trust::ClusterAuthenticationTrust::new(context.clone())),
        Arc::new(garbage_collector::GarbageCollector::new(context.clone())),
        Arc::new(workloads::deployment::Deployments::new(context.clone())),
        Arc::new(workloads::replicaset::ReplicaSets::new(context.clone())),
        Arc::new(workloads::replicaset::ReplicaSets::replication_controllers(context.clone())),
        Arc::new(workloads::statefulset::StatefulSets::new(context.clone())),
        Arc::new(workloads::daemonset::DaemonSets::new(context.clone())),
        Arc::new(node::NodeLifecycle::new(context.clone(), Arc::clone(&health))),
        Arc::new(node::TaintEviction::new(context.clone(), Arc::clone(&health))),
        Arc::new(node::Failover::new(context.clone())),
        Arc::new(node::PolicySupport::new(context.clone())),
        Arc::new(node::NetworkEncryption::new(context.clone())),
        Arc::new(access::token_cleaner::TokenCleaner::new(context.clone())),
        Arc::new(workloads::job::Jobs::new(context.clone())),
        Arc::new(workloads::cronjob::CronJobs::new(context.clone())),
        Arc::new(workloads::disruption::DisruptionBudgets::new(context.clone())),
        Arc::new(workloads::autoscaler::Autoscalers::new(context.clone(), Arc::clone(&liveness))),
        Arc::new(service::ServiceCidrs::new(context.clone())),
        Arc::new(service::KubernetesService::new(context.clone())),
        Arc::new(service::DnsService::new(context.clone())),
        Arc::new(custom_dns::CustomDns::new(context.clone())),
        Arc::new(service::FloatingAddressKinds::new(context.clone())),
        Arc::new(service::AddressPools::new(context.clone())),
        Arc::new(service::AllocationRepair::new(context.clone())),
        Arc::new(service::EndpointSlices::new(context.clone())),
        Arc::new(service::LegacyEndpoints::new(context.clone())),
        Arc::new(service::EndpointSliceMirroring::new(context.clone())),
        Arc::new(volumes::StorageClasses::new(context.clone())),
        Arc::new(volumes::SnapshotKinds::new(context.clone())),
        Arc::new(priority_classes::PriorityClasses::new(context.clone())),
        Arc::new(resource_quota::ResourceQuotas::new(context.clone())),
        Arc::new(access::data_keys::DataKeyRotation::new(context.clone())),
        Arc::new(access::certificates::Certificates::new(context.clone())),
        Arc::new(access::signing_keys::SigningKeys::new(context.clone())),
        Arc::new(access::service_account_tokens::ServiceAccountTokens::new(context.clone())),
        Arc::new(extensions::validating_policy_status::ValidatingPolicyStatus::new(context.clone())),
    ];
    let indexed: Vec<Arc<dyn framework::runner::Controller>> = vec![
        Arc::clone(&indexes) as Arc<dyn framework::runner::Controller>,
        Arc::new(node::PodGc::new(context.clone(), Arc::clone(&indexes))),
        Arc::new(node::NodeRanges::new(context.clone(), Arc::clone(&indexes))),
        Arc::new(service::LoadBalancers::new(context.clone(), Arc::clone(&indexes))),
        Arc::new(service::AddressHolders::new(context.clone(), Arc::clone(&indexes))),
        Arc::new(volumes::Claims::new(context.clone(), Arc::clone(&indexes))),
        Arc::new(volumes::Volumes::new(context.clone(), Arc::clone(&indexes))),
        Arc::new(volumes::EphemeralClaims::new(context.clone(), Arc::clone(&indexes))),
        Arc::new(volumes::Snapshots::new(context.clone(), Arc::clone(&indexes))),
        Arc::new(volumes::VolumeMoves::new(context.clone(), Arc::clone(&indexes))),
        Arc::new(volumes::VolumeAttachments::new(context.clone(), Arc::clone(&indexes))),
    ];
    let activities = framework::backlog::Activities::new(context.store.clone());
    for controller in controllers {
        let reporter = activities.add(controller.name());
        group.spawn(
            controller.name(),
            framework::runner::supervise(controller, context.clone(), reporter, tenure.clone()),
        );
    }
    // These start once the index is built, so that no lookup blocks an async worker meanwhile.
    let building = framework::reads::scan(context.store.current(), move |state| indexes.update(state));
    // After a panic they start all the same, and their supervisors retry.
    let built = std::panic::AssertUnwindSafe(building).catch_unwind().map(drop).boxed().shared();
    for controller in indexed {
        let (name, built) = (controller.name(), built.clone());
        let running = framework::runner::supervise(controller, context.clone(), activities.add(name), tenure.clone());
        group.spawn(name, built.then(|()| running));
    }
    drop(built);
    context.options.status.set_activities(&activities);
    group.spawn("suspension-detector", node::detect_suspensions(health, tenure.stopping()));
    group.spawn("retention", retention::supervise(context, tenure.clone()));
    tenure.stopping().stopped().await;
    group.abort_and_join().await;
}
