//! What `barque image import` prints at its end. Pure.

use std::collections::BTreeSet;

use backup_model::text::size;
use explain::text::{names, paragraph, printable};
use image_model::api::{Committed, Workload};
use image_model::{Image, Reference};
use serde::Serialize;

/// The kinds that `kubectl rollout restart` takes.
const RESTARTABLE: [&str; 3] = ["Deployment", "StatefulSet", "DaemonSet"];

/// The output of `-o json`.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub images: Vec<ImportedImage>,
    /// The architectures in the sources that the cluster has no node for.
    pub skipped: Vec<Unserved>,
    /// The architectures that an earlier import of a name had, and this one lacks.
    pub dropped: Vec<Unserved>,
    /// The names that meant another image before.
    replaced: Vec<Reference>,
    outdated: BTreeSet<Workload>,
    incapable_nodes: BTreeSet<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ImportedImage {
    pub names: Vec<Reference>,
    #[serde(flatten)]
    pub image: Image,
    pub nodes: Vec<String>,
    /// The nodes that did not have the image yet.
    pub uploaded_to: Vec<String>,
}

/// An architecture for which a name has no image.
#[derive(Debug, Serialize)]
pub struct Unserved {
    pub name: Reference,
    pub architecture: String,
}

impl Report {
    pub fn add(&mut self, images: Vec<ImportedImage>, committed: Committed) {
        self.images.extend(images);
        self.replaced.extend(committed.replaced);
        self.outdated.extend(committed.outdated);
        self.incapable_nodes.extend(committed.incapable_nodes);
    }

    pub fn text(&self) -> String {
        let mut text: String = self.images.iter().map(|image| paragraph("", &self.describe(image))).collect();
        if !self.skipped.is_empty() {
            let skipped: BTreeSet<&str> = self.skipped.iter().map(|it| it.architecture.as_str()).collect();
            let skipped = names(&Vec::from_iter(skipped));
            text += &paragraph("", &format!("Left out {skipped}, for which the cluster has no node."));
        }
        let mut all_names = self.images.iter().flat_map(|image| &image.names);
        if let Some(name) = all_names.find(|name| name.registry() == "localhost") {
            text +=
                &paragraph("", &format!("Pods must write the name in full, as {name}. For another name, use --name."));
        }
        for Unserved { name, architecture } in &self.dropped {
            let warning = format!(
                "{name} no longer has an image for {architecture}. To keep one, import the sources of all architectures in \
                 one command."
            );
            text += &paragraph("Warning: ", &warning);
        }
        if !self.incapable_nodes.is_empty() {
            let nodes = names(&Vec::from_iter(&self.incapable_nodes));
            let warning = format!("pods cannot use imported images on {nodes}: upgrade Barque there.");
            text += &paragraph("Warning: ", &warning);
        }
        if !self.outdated.is_empty() {
            text += "\nThese workloads still run another image under that name. To update them:\n";
            text.extend(self.outdated.iter().map(|workload| format!("  {}\n", printable(&restart_command(workload)))));
        }
        text
    }

    fn describe(&self, imported: &ImportedImage) -> String {
        let image = &imported.image;
        let shown: Vec<String> = imported.names.iter().map(Reference::to_string).collect();
        let verb = if imported.names.iter().any(|name| self.replaced.contains(name)) { "Replaced" } else { "Imported" };
        format!(
            "{verb} {} ({}, {}, {}), which {} on {}.",
            names(&shown),
            image.digest.short(),
            image.architecture,
            size(image.size_bytes),
            if imported.uploaded_to.is_empty() { "was already" } else { "is now" },
            names(&imported.nodes)
        )
    }
}

fn restart_command(workload: &Workload) -> String {
    if RESTARTABLE.contains(&workload.kind.as_str()) {
        format!("kubectl rollout restart {}/{} -n {}", workload.kind.to_lowercase(), workload.name, workload.namespace)
    } else {
        format!("# {}: replace its running pods", describe_workload(workload))
    }
}

pub fn describe_workload(workload: &Workload) -> String {
    format!("{}/{} in {}", workload.kind.to_lowercase(), workload.name, workload.namespace)
}

#[cfg(test)]
mod tests {
    use image_model::Digest;

    use super::*;

    #[test]
    fn report_names_nodes_warnings_and_restart_commands() {
        let name: Reference = "localhost/app:1".parse().unwrap();
        let workload = |kind: &str| Workload { namespace: "shop".into(), kind: kind.into(), name: "web".into() };
        let imported = ImportedImage {
            names: vec![name.clone()],
            image: Image { digest: Digest::of(b"a"), architecture: "amd64".into(), size_bytes: 3 << 20 },
            nodes: vec!["a".into(), "b".into()],
            uploaded_to: vec!["b".into()],
        };
        let committed = Committed {
            replaced: vec![name.clone()],
            outdated: vec![workload("Job"), workload("Deployment")],
            incapable_nodes: vec!["old".into()],
        };
        let mut report = Report::default();
        report.add(vec![imported], committed);
        report.skipped.push(Unserved { name: name.clone(), architecture: "s390x".into() });
        report.dropped.push(Unserved { name, architecture: "arm64".into() });
        assert_eq!(
            report.text(),
            "\
Replaced localhost/app:1 (ca978112ca1b, amd64, 3.0 MiB), which is now on a and b.
Left out s390x, for which the cluster has no node.
Pods must write the name in full, as localhost/app:1. For another name, use --name.
Warning: localhost/app:1 no longer has an image for arm64. To keep one, import the sources of all
         architectures in one command.
Warning: pods cannot use imported images on old: upgrade Barque there.

These workloads still run another image under that name. To update them:
  kubectl rollout restart deployment/web -n shop
  # job/web in shop: replace its running pods
"
        );
    }
}
