//! A [`World`] with the Deployment `web`, and the records about images.

use image_model::api::CAPABLE_ANNOTATION;
use image_model::{Assignment, Digest, Failure, Holding, Image, Import, Origin, Owner, Purpose, Usage};
use serde_json::json;

use super::LONG_AGO;
use super::world::World;
use crate::Finding;

/// The one image of these tests, whatever its name.
pub(super) fn image() -> Image {
    Image { digest: Digest::of(b"app"), architecture: "amd64".to_owned(), size_bytes: 1 }
}

impl World {
    /// A cluster whose nodes `a` and `b` exchange images. The pod `p` of `web` is on the node `a`.
    pub fn deploying(name: &str, policy: &str) -> Self {
        let containers = format!("containers: [{{name: main, image: '{name}', imagePullPolicy: {policy}}}]");
        let template = format!("spec: {{template: {{spec: {{{containers}}}}}}}");
        let node = format!(
            "metadata: {{labels: {{kubernetes.io/arch: amd64}}, annotations: {{{CAPABLE_ANNOTATION}: 'true'}}}}"
        );
        Self::new()
            .at_level(state::level::IMAGES)
            .with("Node a", &node)
            .with("Node b", &node)
            .with("ServiceAccount default", "")
            .with("Deployment web", &template)
            .with("ReplicaSet web-1", &template)
            .with("Pod p", &format!("spec: {{nodeName: a, {containers}}}"))
            .owned("ReplicaSet web-1", "Deployment web")
            .owned("Pod p", "ReplicaSet web-1")
    }

    /// Lets the container of `p` run, with this `imageID`.
    pub fn running(&self, image_id: &str) -> Self {
        let status = json!({"phase": "Running", "containerStatuses": [{"name": "main", "imageID": image_id}]});
        self.with("Pod p", &format!("status: {status}"))
    }

    /// Lets the node fail to get the image of `p`, after all that has happened so far.
    pub fn attempt(&self, reason: &str, message: &str) -> Self {
        let state = json!({"waiting": {"reason": reason, "message": message}});
        let status = json!({"phase": "Pending", "containerStatuses": [{"name": "main", "state": state}]});
        let about = json!({"kind": "Pod", "namespace": "default", "name": "p", "uid": "Pod p", "fieldPath": "spec.containers{main}"});
        self.then("Pod p", &format!("status: {status}"))
            .then("Event failed", &format!("reason: Failed, involvedObject: {about}"))
    }

    /// Sets the `status.images` of a node.
    pub fn listing(&self, node: &str, names: &[&str]) -> Self {
        let images = Vec::from_iter(names.iter().map(|name| json!({"names": [name]})));
        self.then(&format!("Node {node}"), &format!("status: {}", json!({"images": images})))
    }

    pub fn with_ready(&self, node: &str, status: &str) -> Self {
        self.then(&format!("Node {node}"), &format!("status: {{conditions: [{{type: Ready, status: '{status}'}}]}}"))
    }

    pub fn with_old_agent(&self, node: &str) -> Self {
        self.with(&format!("Node {node}"), &format!("metadata: {{annotations: {{{CAPABLE_ANNOTATION}: null}}}}"))
    }

    pub fn importing(&self, name: &str) -> Self {
        let time = LONG_AGO.parse().unwrap();
        let import = Import { name: name.parse().unwrap(), images: vec![image()], time, user: "admin".to_owned() };
        self.with_record(import.key(), import.object().unwrap())
    }

    pub fn held_by(&self, node: &str) -> Self {
        let holding = Holding {
            node: node.to_owned(),
            node_uid: format!("Node {node}"),
            digest: image().digest,
            is_unsendable: false,
        };
        self.with_record(holding.key(), holding.object().unwrap())
    }

    pub fn assigned_to(&self, node: &str) -> Self {
        let name = "app:1".parse().unwrap();
        let assignment = Assignment { node: node.to_owned(), image: image(), name, purpose: Purpose::Import };
        self.with_record(assignment.key(), assignment.object().unwrap())
    }

    pub fn failed_on(&self, node: &str, reason: &str) -> Self {
        let time = LONG_AGO.parse().unwrap();
        let failure = Failure { node: node.to_owned(), digest: image().digest, reason: reason.to_owned(), time };
        self.with_record(failure.key(), failure.object().unwrap())
    }

    /// Records that the pods of a ReplicaSet in `namespace` have run the image.
    pub fn used_by(&self, namespace: &str, replica_set: &str, name: &str, origin: Origin) -> Self {
        let owner = Owner {
            api_version: "apps/v1".to_owned(),
            kind: "ReplicaSet".to_owned(),
            name: replica_set.to_owned(),
            uid: format!("ReplicaSet {replica_set}"),
            revision: String::new(),
        };
        let usage = Usage {
            namespace: namespace.to_owned(),
            owner,
            reference: name.parse().unwrap(),
            image: image(),
            origin,
            time: LONG_AGO.parse().unwrap(),
        };
        self.with_record(usage.key(), usage.object().unwrap())
    }

    /// Asserts that `why` has these words in its summary about `p`, and those in its command, also in a survey.
    #[track_caller]
    pub fn advises(&self, words: &str, command: &str) -> Finding {
        let [_, finding] = ["", "pod/p"].map(|object| {
            let report = self.why(object);
            let found = report.findings.iter().find(|finding| {
                finding.summary.contains(words) && finding.command.as_deref().unwrap_or_default().contains(command)
            });
            found.cloned().unwrap_or_else(|| panic!("{words}; {command}:\n{}", report.render()))
        });
        finding
    }
}
