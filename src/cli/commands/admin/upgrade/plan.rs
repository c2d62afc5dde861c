//! The plan of an upgrade: which master or node is next. Pure.

use objects::CompactSort;
use semver::Version;
use serde::Serialize;

/// A release, and the newest level of the cluster that it knows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Release {
    /// Its version; none of a master that does not answer.
    pub version: Option<String>,
    /// The newest level.
    pub level: u32,
}

/// A master as the others and itself describe it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Master {
    /// Its name.
    pub name: String,
    /// What it runs.
    #[serde(flatten)]
    pub release: Release,
    /// leader, follower, learner, candidate or unreachable.
    pub role: String,
    /// Entries of the log that it lacks.
    pub lag: u64,
}

/// A node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Node {
    /// Its name.
    pub name: String,
    /// The version of its agent.
    pub version: String,
    /// Whether it is Ready.
    pub ready: bool,
    /// Whether its agent declares support for NetworkPolicies.
    #[serde(rename = "supportsNetworkPolicies")]
    pub supports_network_policies: bool,
    /// Why such an agent cannot enforce them.
    #[serde(skip)]
    pub policy_problem: Option<String>,
}

impl Node {
    /// Whether it has an agent of Barque that does not support NetworkPolicies.
    pub fn is_too_old_for_policies(&self) -> bool {
        !self.version.is_empty() && !self.supports_network_policies
    }
}

/// A cluster between two releases, or before or after that.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Cluster {
    /// The level that it is at.
    pub level: u32,
    /// Whether there is a leader with a quorum.
    pub quorum: bool,
    /// Its masters.
    pub masters: Vec<Master>,
    /// Its nodes.
    pub nodes: Vec<Node>,
    /// What excludes earlier releases although they know its level.
    #[serde(rename = "downgradeLimits")]
    pub downgrade_limits: Vec<&'static str>,
}

/// What to do next.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase", tag = "step", content = "name")]
pub enum Step {
    /// Restart this master with the release.
    Master(String),
    /// Restart the agent of this node with the release.
    Node(String),
    /// Raise the level of the cluster.
    Finish,
    /// Nothing is left.
    Done,
}

impl Cluster {
    /// Masters that do not run `release` yet, in the order in which to restart them: the leader is the last one, so that
    /// leadership changes once.
    pub fn masters_left(&self, release: &Release) -> Vec<&Master> {
        let mut left: Vec<&Master> = self.masters.iter().filter(|master| master.release != *release).collect();
        left.compact_sort_by_key(|master| master.role == "leader");
        left
    }

    /// Nodes whose agents do not run `release` yet. Builds between two releases share a version.
    pub fn nodes_left(&self, release: &Release) -> Vec<&Node> {
        let has_other_version = |node: &Node| release.version.as_deref() != Some(node.version.as_str());
        self.nodes.iter().filter(|node| has_other_version(node) || node.is_too_old_for_policies()).collect()
    }

    /// The newest release of a master, if it is newer than `release`.
    pub fn release_newer_than(&self, release: &Release) -> Option<Version> {
        let version = |release: &Release| Version::parse(release.version.as_deref()?).ok();
        let newest = self.masters.iter().filter_map(|master| version(&master.release)).max()?;
        (newest > version(release)?).then_some(newest)
    }

    /// The next step towards `release`.
    pub fn next(&self, release: &Release) -> Step {
        if let Some(master) = self.masters_left(release).first() {
            return Step::Master(master.name.clone());
        }
        // Nodes that are away hold up nothing: agents do not depend on the level.
        let nodes = self.nodes_left(release);
        let is_raised = self.level >= release.level;
        match nodes.iter().find(|node| node.ready).or(nodes.first().filter(|_| is_raised)) {
            Some(node) => Step::Node(node.name.clone()),
            None if is_raised => Step::Done,
            None => Step::Finish,
        }
    }

    /// Why `release` cannot run in this cluster at all.
    pub fn incompatibility(&self, release: &Release) -> Option<String> {
        if self.level <= release.level {
            return None;
        }
        Some(format!(
            "The cluster is at level {}, but this release only supports up to {}: use a newer release.",
            self.level, release.level
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn release(version: &str, level: u32) -> Release {
        Release { version: Some(version.into()), level }
    }

    /// Three masters, of which the first leads, and two nodes.
    fn cluster(versions: [&str; 3], nodes: [&str; 2]) -> Cluster {
        let master = |(number, version): (usize, &str)| Master {
            name: format!("m{number}"),
            release: release(version, if version == "2" { 2 } else { 1 }),
            role: if number == 1 { "leader" } else { "follower" }.into(),
            lag: 0,
        };
        let node = |(number, version): (usize, &str)| Node {
            name: format!("n{number}"),
            version: version.into(),
            ready: true,
            supports_network_policies: true,
            policy_problem: None,
        };
        Cluster {
            downgrade_limits: Vec::new(),
            level: 1,
            quorum: true,
            masters: (1..).zip(versions).map(master).collect(),
            nodes: (1..).zip(nodes).map(node).collect(),
        }
    }

    #[test]
    fn upgrade_order_is_followers_then_leader_then_nodes() {
        let two = release("2", 2);
        let next = |masters, nodes| cluster(masters, nodes).next(&two);
        assert_eq!(next(["1", "1", "1"], ["1", "1"]), Step::Master("m2".into()));
        assert_eq!(next(["1", "2", "1"], ["1", "1"]), Step::Master("m3".into()));
        assert_eq!(next(["1", "2", "2"], ["1", "1"]), Step::Master("m1".into()));
        assert_eq!(next(["2", "2", "2"], ["2", "1"]), Step::Node("n2".into()));
        assert_eq!(next(["2", "2", "2"], ["2", "2"]), Step::Finish);
        let finished = Cluster { level: 2, ..cluster(["2", "2", "2"], ["2", "2"]) };
        assert_eq!(finished.next(&two), Step::Done);
        // The way back is the same way.
        assert_eq!(cluster(["2", "1", "2"], ["1", "1"]).next(&release("1", 1)), Step::Master("m3".into()));
    }

    #[test]
    fn a_release_of_the_same_level_restarts_everything_and_leaves_nothing_to_finish() {
        let later = release("1.1", 1);
        let next = |masters, nodes| cluster(masters, nodes).next(&later);
        assert_eq!(next(["1", "1", "1"], ["1", "1"]), Step::Master("m2".into()));
        assert_eq!(next(["1.1", "1.1", "1.1"], ["1.1", "1"]), Step::Node("n2".into()));
        assert_eq!(next(["1.1", "1.1", "1.1"], ["1.1", "1.1"]), Step::Done);
        let upgraded = cluster(["1.1", "1.1", "1.1"], ["1.1", "1.1"]);
        assert!(upgraded.incompatibility(&release("1", 1)).is_none(), "the way back stays open");
    }

    #[test]
    fn an_agent_of_the_same_version_without_policy_support_is_not_upgraded_yet() {
        let mut cluster = cluster(["2", "2", "2"], ["2", "2"]);
        cluster.nodes[1].supports_network_policies = false;
        assert_eq!(cluster.next(&release("2", 2)), Step::Node("n2".into()));
    }

    #[test]
    fn not_ready_node_is_upgraded_last() {
        let next = |level, nodes| {
            let mut cluster = Cluster { level, ..cluster(["2", "2", "2"], nodes) };
            cluster.nodes[0].ready = false;
            cluster.next(&release("2", 2))
        };
        assert_eq!(next(1, ["1", "1"]), Step::Node("n2".into()));
        assert_eq!(next(1, ["1", "2"]), Step::Finish);
        assert_eq!(next(2, ["1", "2"]), Step::Node("n1".into()));
    }

    #[test]
    fn release_below_the_level_of_the_cluster_is_incompatible() {
        let finished = Cluster { level: 2, ..cluster(["2", "2", "2"], ["2", "2"]) };
        assert!(finished.incompatibility(&release("1", 1)).unwrap().contains("use a newer release"));
    }
}
