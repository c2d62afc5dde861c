//! Controllers: reconcile the cluster's actual state with the desired one, as kube-controller-manager does.
//!
//! Each has a file or a folder: pure decisions (mostly in `decide.rs`), and a thin `reconcile` that reads and writes.
//! All run on the leader, within its tenure. They decide by the current state and never by the event that queued a key,
//! so that a missed or repeated event does no harm.

mod api_services;
mod autoscaler;
mod backlog;
mod bootstrap_policy;
mod certificates;
mod cluster_authentication_trust;
mod cluster_role_aggregation;
mod controller_refs;
mod crd;
mod cronjob;
mod custom_dns;
mod custom_resources;
mod daemonset;
mod data_keys;
mod deployment;
mod disruption;
pub mod error;
mod finalizers;
mod garbage_collector;
mod indexes;
mod job;
mod namespace;
mod network;
mod node;
pub mod options;
mod owner_index;
mod pods;
mod priority_classes;
mod queue;
mod reads;
mod relations;
mod replicaset;
mod resource_quota;
mod retention;
mod revisions;
mod runner;
mod selector_index;
mod service;
mod service_account_tokens;
mod service_accounts;
mod signing_keys;
mod statefulset;
mod stepper;
mod system_namespaces;
mod token_cleaner;
mod validating_policy_status;
mod volumes;
mod watches;
mod writes;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use base::{Stopping, TaskGroup};
use events::{Note, Recorder, Regarding};
use futures::FutureExt;
use registry::Registry;
use state::Stored;
use store::{FencedStore, Liveness};

pub use backlog::Backlog;
pub use certificates::{CertificateRequest, Signer};
pub use error::Error;
pub use options::{Clock, Compact, ControllerStatus, MasterUrls, Options};
pub use stepper::Stepper;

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
    let indexes = Arc::new(indexes::Indexes::default());
    let controllers: Vec<Arc<dyn runner::Controller>> = vec![
        Arc::new(system_namespaces::SystemNamespaces::new(context.clone())),
        Arc::new(bootstrap_policy::BootstrapPolicy::new(context.clone())),
        Arc::new(cluster_role_aggregation::ClusterRoleAggregation::new(context.clone())),
        Arc::new(service_accounts::ServiceAccounts::new(context.clone())),
        Arc::new(namespace::Namespaces::new(context.clone())),
        Arc::new(crd::CustomResourceDefinitions::new(context.clone())),
        Arc::new(api_services::ApiServices::new(context.clone())),
        Arc::new(cluster_authentication_trust::ClusterAuthenticationTrust::new(context.clone())),
        Arc::new(garbage_collector::GarbageCollector::new(context.clone())),
        Arc::new(deployment::Deployments::new(context.clone())),
        Arc::new(replicaset::ReplicaSets::new(context.clone())),
        Arc::new(replicaset::ReplicaSets::replication_controllers(context.clone())),
        Arc::new(statefulset::StatefulSets::new(context.clone())),
        Arc::new(daemonset::DaemonSets::new(context.clone())),
        Arc::new(node::NodeLifecycle::new(context.clone(), Arc::clone(&health))),
        Arc::new(node::TaintEviction::new(context.clone(), Arc::clone(&health))),
        Arc::new(node::Failover::new(context.clone())),
        Arc::new(node::PolicySupport::new(context.clone())),
        Arc::new(node::NetworkEncryption::new(context.clone())),
        Arc::new(token_cleaner::TokenCleaner::new(context.clone())),
        Arc::new(job::Jobs::new(context.clone())),
        Arc::new(cronjob::CronJobs::new(context.clone())),
        Arc::new(disruption::DisruptionBudgets::new(context.clone())),
        Arc::new(autoscaler::Autoscalers::new(context.clone(), Arc::clone(&liveness))),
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
        Arc::new(data_keys::DataKeyRotation::new(context.clone())),
        Arc::new(certificates::Certificates::new(context.clone())),
        Arc::new(signing_keys::SigningKeys::new(context.clone())),
        Arc::new(service_account_tokens::ServiceAccountTokens::new(context.clone())),
        Arc::new(validating_policy_status::ValidatingPolicyStatus::new(context.clone())),
    ];
    let indexed: Vec<Arc<dyn runner::Controller>> = vec![
        Arc::clone(&indexes) as Arc<dyn runner::Controller>,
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
    let activities = backlog::Activities::new(context.store.clone());
    for controller in controllers {
        let reporter = activities.add(controller.name());
        group.spawn(controller.name(), runner::supervise(controller, context.clone(), reporter, tenure.clone()));
    }
    // These start once the index is built, so that no lookup blocks an async worker meanwhile.
    let building = reads::scan(context.store.current(), move |state| indexes.update(state));
    // After a panic they start all the same, and their supervisors retry.
    let built = std::panic::AssertUnwindSafe(building).catch_unwind().map(drop).boxed().shared();
    for controller in indexed {
        let (name, built) = (controller.name(), built.clone());
        let running = runner::supervise(controller, context.clone(), activities.add(name), tenure.clone());
        group.spawn(name, built.then(|()| running));
    }
    drop(built);
    context.options.status.set_activities(&activities);
    group.spawn("suspension-detector", node::detect_suspensions(health, tenure.stopping()));
    group.spawn("retention", retention::supervise(context, tenure.clone()));
    tenure.stopping().stopped().await;
    group.abort_and_join().await;
}
