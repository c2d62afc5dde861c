//! Random sequences of commands on a Helm release with a claim, against a model of what must exist.
//!
//! `BARQUE_SEED` selects another sequence.

use std::collections::BTreeSet;
use std::fs;

use harness::s3;
use testkit::{require, until};

use super::{NEEDS, Shop, chart, past_second};

const NAMESPACE: &str = "lab";
const CLAIM: &str = "files";
/// A sequence goes on after these until it has had every operation.
const STEPS_MIN: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Operation {
    Write,
    Upgrade,
    BackUp,
    Prune,
    Delete,
    Undelete,
    RestoreNamespace,
    RestoreClaim,
    Copy,
}

const OPERATIONS: [Operation; 9] = [
    Operation::Write,
    Operation::Upgrade,
    Operation::BackUp,
    Operation::Prune,
    Operation::Delete,
    Operation::Undelete,
    Operation::RestoreNamespace,
    Operation::RestoreClaim,
    Operation::Copy,
];

/// The file in the claim, and the value of the release.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Content {
    rows: String,
    setting: String,
}

struct Model {
    /// The namespace's content now, or when it was deleted.
    content: Content,
    /// While the namespace is deleted: the volume that its claim had.
    deleted_volume: Option<String>,
    /// The last backup, and a time that selects it.
    backup: Option<(Content, String)>,
}

impl Model {
    fn allows(&self, operation: Operation) -> bool {
        let exists = self.deleted_volume.is_none();
        let has_backup = self.backup.is_some();
        match operation {
            Operation::Write | Operation::Upgrade | Operation::BackUp | Operation::Delete => exists,
            Operation::Prune | Operation::Copy => has_backup,
            Operation::Undelete => !exists,
            Operation::RestoreNamespace => !exists && has_backup,
            Operation::RestoreClaim => exists && has_backup,
        }
    }

    /// Performs an operation on the cluster and on the model. `value` is different in each step.
    fn perform(&mut self, shop: &Shop, operation: Operation, value: &str) {
        match operation {
            Operation::Write => {
                fs::write(shop.volume(NAMESPACE, CLAIM).join("rows"), value).unwrap();
                self.content.rows = value.to_owned();
            }
            Operation::Upgrade => {
                shop.release(NAMESPACE, value);
                self.content.setting = value.to_owned();
            }
            Operation::BackUp => {
                shop.ok(&format!("backup now pvc/{CLAIM} -n {NAMESPACE}"));
                self.backup = Some((self.content.clone(), past_second()));
            }
            Operation::Prune => drop(shop.ok("backup prune")),
            Operation::Delete => {
                let volume = shop.kubectl(&format!("get pvc/{CLAIM} -n {NAMESPACE} -o jsonpath={{.spec.volumeName}}"));
                shop.kubectl(&format!("delete namespace {NAMESPACE}"));
                self.deleted_volume = Some(volume);
            }
            Operation::Undelete => {
                let volume = self.deleted_volume.take().unwrap();
                shop.ok(&format!("undelete namespace/{NAMESPACE} --volume={volume}"));
            }
            Operation::RestoreNamespace => {
                let (content, at) = self.backup.clone().unwrap();
                shop.ok(&format!("restore namespace/{NAMESPACE} --at {at}"));
                self.content = content;
                self.deleted_volume = None;
            }
            Operation::RestoreClaim => {
                let (content, at) = self.backup.clone().unwrap();
                shop.ok(&format!("restore pvc/{CLAIM} -n {NAMESPACE} --at {at} --again"));
                self.content.rows = content.rows;
            }
            Operation::Copy => {
                let (content, at) = self.backup.clone().unwrap();
                shop.ok(&format!("restore namespace/{NAMESPACE} --at {at} --as {value}"));
                assert_eq!(observe(shop, value), content, "in the copy");
                shop.helm(&format!("uninstall app -n {value}"));
                until("the end of the copy's claim", || {
                    shop.kubectl(&format!("get pvc -n {value} -o name")).is_empty()
                });
            }
        }
    }
}

/// The content of a namespace, once its pod runs.
fn observe(shop: &Shop, namespace: &str) -> Content {
    until("one running pod", || {
        let fields = "{.items[*].status.phase}{.items[*].metadata.deletionTimestamp}";
        shop.kubectl(&format!("get pods -n {namespace} -o jsonpath={fields}")) == "Running"
    });
    Content { rows: shop.read(namespace, CLAIM), setting: shop.setting(namespace) }
}

#[test]
fn random_sequence_of_commands_leaves_what_the_model_says() {
    require!(s3::is_installed(), "{NEEDS}");
    require!(chart::is_installed(), "helm, which `make test` fetches");
    let seed: u64 = std::env::var("BARQUE_SEED").map_or(5, |seed| seed.parse().unwrap());
    let mut state = seed;
    let mut draw = |below: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % below
    };
    let shop = Shop::protected(1, 1);
    let content = Content { rows: String::new(), setting: String::new() };
    let mut model = Model { content, deleted_volume: None, backup: None };
    model.perform(&shop, Operation::Upgrade, "first");
    model.perform(&shop, Operation::Write, "first");

    let mut done = Vec::new();
    while done.len() < STEPS_MIN || done.iter().collect::<BTreeSet<_>>().len() < OPERATIONS.len() {
        let mut choices: Vec<Operation> = OPERATIONS.into_iter().filter(|one| model.allows(*one)).collect();
        // Operations that have not occurred are more likely, which keeps the sequence short.
        let unused: Vec<Operation> = choices.iter().copied().filter(|one| !done.contains(one)).collect();
        choices.extend(unused.repeat(3));
        let operation = choices[draw(choices.len())];
        done.push(operation);
        println!("seed {seed}, step {}: {operation:?}", done.len());
        model.perform(&shop, operation, &format!("step-{}", done.len()));
        if model.deleted_volume.is_none() {
            assert_eq!(observe(&shop, NAMESPACE), model.content, "seed {seed}, after {done:?}");
        }
    }
}
