//! What `init` and `join` wait for and report at their end. Pure.

use std::net::IpAddr;

use commands::args::Roles;
use health::capacity::describe_capacity;
use health::facts::Facts;

/// The fewest masters that tolerate a failure.
pub const HIGHLY_AVAILABLE: usize = 3;

/// Whether the cluster has a quorum, and this node, if there is one, is Ready.
pub fn is_ready(facts: &Facts, node: Option<&str>) -> bool {
    facts.quorum && node.is_none_or(|name| facts.nodes.iter().any(|node| node.name == name && node.ready))
}

/// Whether the leader is about to promote learners. It keeps the number of voters odd.
pub fn awaits_promotion(facts: &Facts) -> bool {
    running_voters(facts) + 1 < facts.members.len() + facts.members.len() % 2
}

fn running_voters(facts: &Facts) -> usize {
    facts.members.iter().filter(|member| member.voter && member.is_connected()).count()
}

/// What this machine is now, and how many masters may fail.
pub fn state(facts: &Facts, name: &str, address: IpAddr, roles: Roles) -> String {
    let role = match roles {
        Roles::Both => "a master and a node",
        Roles::Master => "a master",
        Roles::Node => "a node",
    };
    let quorum = facts.members.iter().filter(|member| member.voter).count() / 2 + 1;
    let tolerated = match running_voters(facts).saturating_sub(quorum) {
        0 => "no failure".to_owned(),
        failures => count(failures, "failure"),
    };
    let floating = facts.api_address.as_ref().map(|floating| {
        format!(
            "\nIts API address is https://{}; `barque kubeconfig` on a master prints a kubeconfig with it.",
            floating.address
        )
    });
    let first_name = facts.api_names.as_ref().and_then(|names| names.cluster.first());
    let public = first_name.map(|name| format!("\nKubeconfigs from `barque kubeconfig` use {}.", name.url()));
    format!(
        "This machine, {name} at {address}, is {role} of cluster {}.\nThe cluster has {} and tolerates {tolerated}.{}{}{}",
        facts.cluster.as_deref().unwrap_or_default(),
        count(facts.members.len(), "master"),
        capacity(facts),
        floating.unwrap_or_default(),
        public.unwrap_or_default(),
    )
}

/// The lines that say how much fits; empty if the master does not report it.
fn capacity(facts: &Facts) -> String {
    let Some(memory) = &facts.memory else { return String::new() };
    match memory.shortage(facts.size.bytes_max) {
        Some((problem, remedy)) => format!("\n{problem}\n{remedy}"),
        None => format!("\nIt has room for {}.", describe_capacity(facts.size.bytes_max)),
    }
}

/// The features that prevent outages, or report them. All need a command or an annotation, so `init` names them.
pub const SAFEGUARDS: &str = "\
To avoid outages, and to hear of them:

    barque drain NODE                                        # before a reboot: replaces pods before they stop
    barque rebalance enable                                  # spreads pods again when a machine is back
    kubectl annotate namespace NAME barque.io/rollback=5m    # rolls back releases that fail within five minutes
    barque notify enable --url-file FILE --format slack      # reports problems to a chat room";

/// The next steps of the user. `join_command` is one that admits so many more masters.
pub fn next_steps(masters: usize, join_command: Option<&str>) -> String {
    let missing = HIGHLY_AVAILABLE.saturating_sub(masters);
    let machines = count(missing, "more machine");
    let more_masters = match join_command {
        _ if missing == 0 => String::new(),
        Some(command) => format!("To tolerate a failure, run this as root on {machines}:\n\n    {command}\n\n"),
        None => format!(
            "To tolerate a failure, join {machines} as master. If you have no token for that, run on a master:\n\n    \
             barque token create --role master --print-join-command\n\n"
        ),
    };
    format!(
        "\n{more_masters}To add a machine that only runs pods, get its command on a master:\n\n    \
         barque token create --role node --print-join-command\n\n\
         To see the cluster:\n\n    kubectl get nodes\n    barque status"
    )
}

fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use health::facts::MemberFacts;

    use super::*;

    #[test]
    fn summary_says_how_much_fits() {
        let memory = health::facts::MemoryFacts { capacity_bytes: 102 << 20, ..Default::default() };
        let mut facts = Facts { memory: Some(memory), ..Facts::default() };
        for (limit_mib, expected) in
            [(102, "room for 102 MiB of objects (about 13,000 pods)"), (200, "run out of memory")]
        {
            facts.size.bytes_max = limit_mib << 20;
            let text = state(&facts, "a", [10, 0, 0, 1].into(), Roles::Both);
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn only_running_voters_count_towards_fault_tolerance() {
        // v: voter, l: learner, d: dead voter.
        for (members, expected, awaits) in [
            ("v", "1 master and tolerates no failure", false),
            ("vl", "2 masters and tolerates no failure", false),
            ("vll", "3 masters and tolerates no failure", true),
            ("vvv", "3 masters and tolerates 1 failure", false),
            ("vvd", "3 masters and tolerates no failure", true),
            ("vvvl", "4 masters and tolerates 1 failure", false),
            ("vvvvv", "5 masters and tolerates 2 failures", false),
        ] {
            let member = |kind| MemberFacts {
                voter: kind != 'l',
                last_contact_ms: (kind != 'd').then_some(0),
                ..MemberFacts::default()
            };
            let facts = Facts { members: members.chars().map(member).collect(), ..Facts::default() };
            let text = state(&facts, "a", [10, 0, 0, 1].into(), Roles::Both);
            assert!(text.contains(expected), "{text}");
            assert_eq!(awaits_promotion(&facts), awaits, "{members}");
        }
    }
}
