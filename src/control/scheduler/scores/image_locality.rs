//! Score ImageLocality: prefers nodes that have the pod's images (`imagelocality/image_locality.go`).

use super::SCORE_MAX;
use crate::node::NodeInfo;
use crate::pod::Template;
use crate::snapshot::Snapshot;

/// Image size below which a pull costs too little to matter, in bytes.
const SIZE_MIN: i64 = 23 << 20;
/// Image size of a container above which the score does not grow, in bytes.
const SIZE_MAX: i64 = 1000 << 20;

/// The images of a pod.
#[derive(PartialEq)]
pub(super) struct Images<'a> {
    /// Those that some node has, with the share of such nodes.
    present: Vec<(&'a str, f64)>,
    /// The size that gives the highest score.
    most: i64,
}

impl<'a> Images<'a> {
    pub fn of(pod: &'a Template, snapshot: &Snapshot) -> Self {
        let nodes = snapshot.nodes.len().max(1) as f64;
        let images = pod.images.iter().map(|image| (image.as_str(), snapshot.nodes_with_image(image) as f64 / nodes));
        Self {
            present: images.filter(|(_, share)| *share > 0.0).collect(),
            most: SIZE_MAX * pod.images.len().max(1) as i64,
        }
    }

    pub fn score(&self, node: &NodeInfo) -> i64 {
        // An image that is on few nodes counts less, so that not all its pods are bound to these.
        let held =
            |(image, share): &(&str, f64)| node.images.get(*image).map_or(0, |size| (*size as f64 * share) as i64);
        let sum = self.present.iter().map(held).fold(0, i64::saturating_add);
        if sum <= SIZE_MIN { 0 } else { SCORE_MAX * (sum.min(self.most) - SIZE_MIN) / (self.most - SIZE_MIN) }
    }
}
