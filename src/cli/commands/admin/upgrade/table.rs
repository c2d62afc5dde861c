//! The text of `barque upgrade check`.

use std::fmt::Write;

use super::plan::{Cluster, Release, Step};

/// The masters and nodes with their releases, what is in the way, and the next step.
pub fn render(cluster: &Cluster, own: &Release, obstacles: &[String], outages: &[String]) -> String {
    let mut out = String::new();
    let version = own.version.as_deref().unwrap_or_default();
    let newer = cluster.release_newer_than(own);
    let direction = if newer.is_some() { "Downgrading" } else { "Upgrading" };
    // Writing to a string cannot fail.
    let _ = writeln!(
        out,
        "{direction} to release {version} (level {}); the cluster is at level {}.\n",
        own.level, cluster.level
    );
    let _ = writeln!(out, "{:<20} {:<12} {:>5}  {:<12} {:>6}  UPGRADED", "MASTER", "RELEASE", "LEVEL", "ROLE", "LAG");
    let left = cluster.masters_left(own);
    for master in &cluster.masters {
        let done = if left.contains(&master) { "no" } else { "yes" };
        let release = master.release.version.as_deref().unwrap_or("unknown");
        let level = master.release.level;
        let _ = writeln!(
            out,
            "{:<20} {release:<12} {level:>5}  {:<12} {:>6}  {done}",
            master.name, master.role, master.lag
        );
    }
    if !cluster.nodes.is_empty() {
        let _ = writeln!(out, "\n{:<20} {:<12} {:<6} UPGRADED", "NODE", "RELEASE", "READY");
    }
    let left = cluster.nodes_left(own);
    for node in &cluster.nodes {
        let (ready, done) = (if node.ready { "yes" } else { "NO" }, if left.contains(&node) { "no" } else { "yes" });
        let release = if node.version.is_empty() { "unknown" } else { &node.version };
        let _ = writeln!(out, "{:<20} {release:<12} {ready:<6} {done}", node.name);
    }
    out.push('\n');
    for limit in &cluster.downgrade_limits {
        let _ = writeln!(out, "{limit}");
    }
    for obstacle in obstacles {
        let _ = writeln!(out, "! {obstacle}");
    }
    if let Some(newer) = newer {
        let _ = writeln!(
            out,
            "This command is older than the cluster's release {newer}, so it plans the way back.\n\
             If you do not want that, install the newer release where you run commands."
        );
    }
    if obstacles.is_empty() {
        for outage in outages {
            let _ = writeln!(out, "{outage}");
        }
        let _ = writeln!(out, "Next: {}", next(cluster, own));
        out.push_str(shortcut(cluster, own));
    }
    out
}

/// A line about `barque upgrade apply`, if the cluster's level allows that command.
fn shortcut(cluster: &Cluster, own: &Release) -> &'static str {
    if cluster.level < state::level::MAINTENANCE {
        return "";
    }
    match cluster.next(own) {
        Step::Master(_) | Step::Node(_) => {
            "Or upgrade all machines with one command: barque upgrade apply PACKAGE...\n"
        }
        Step::Finish => "",
        Step::Done => "One command upgrades all machines to another release: barque upgrade apply PACKAGE...\n",
    }
}

fn next(cluster: &Cluster, own: &Release) -> String {
    let version = own.version.as_deref().unwrap_or_default();
    match cluster.next(own) {
        Step::Master(name) => format!(
            "install release {version} on {name} and restart it there (systemctl restart barque-master).\nThen run this \
             command again."
        ),
        Step::Node(name) => format!(
            "install release {version} on {name} and restart its agent (systemctl restart barque-node);\n\
             its pods keep running. Then run this command again."
        ),
        Step::Finish if !cluster.nodes_left(own).is_empty() => format!(
            "find out why the remaining nodes are unreachable. If this release is not the cause, barque\n\
             upgrade finish enables level {}. Masters cannot be downgraded below it afterwards.",
            own.level
        ),
        Step::Finish => format!(
            "barque upgrade finish, which enables level {}. Masters cannot be downgraded below it\nafterwards.",
            own.level
        ),
        Step::Done => "nothing, every master and node runs this release.".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::plan::{Master, Node};
    use super::*;

    #[test]
    fn upgrade_table_shows_the_next_step_or_its_blocker() {
        let release = |version: &str, level| Release { version: Some(version.into()), level };
        let master = |name: &str, version, role: &str| Master {
            name: name.into(),
            release: release(version, 1),
            role: role.into(),
            lag: 0,
        };
        let cluster = Cluster {
            level: 1,
            quorum: true,
            masters: vec![master("master-1", "0.1.0", "leader"), master("master-2", "0.2.0", "follower")],
            downgrade_limits: Vec::new(),
            nodes: vec![Node {
                name: "node-1".into(),
                version: "0.1.0".into(),
                ready: true,
                supports_network_policies: true,
                policy_problem: None,
            }],
        };
        let own = release("0.2.0", 1);
        let text = render(&cluster, &own, &[], &["The API is down.".into()]);
        assert!(text.contains("The API is down.\nNext: install release 0.2.0 on master-1"), "{text}");
        assert!(!text.contains("upgrade apply"), "the level is too low: {text}");
        assert!(text.lines().all(|line| line.chars().count() <= 100), "{text}");
        let text = render(&cluster, &own, &["Master master-2 is unreachable.".into()], &[]);
        assert!(text.ends_with("! Master master-2 is unreachable.\n") && !text.contains("Next"), "{text}");
        let text = render(&cluster, &release("0.1.0", 1), &[], &[]);
        assert!(text.contains("Next: install release 0.1.0 on master-2"), "the way back: {text}");
        assert!(text.starts_with("Downgrading to release 0.1.0"), "{text}");
        assert!(text.contains("older than the cluster's release 0.2.0"), "{text}");
        let level = state::level::MAINTENANCE;
        let text = render(&Cluster { level, ..cluster }, &release("0.6.0", level), &[], &[]);
        assert!(text.ends_with("one command: barque upgrade apply PACKAGE...\n"), "{text}");
    }
}
