//! The examples in `--help`, in the man pages and in the command reference.

use clap::Command;

/// A command line, and what it is for.
pub struct Example {
    pub purpose: &'static str,
    pub line: &'static str,
}

const fn example(purpose: &'static str, line: &'static str) -> Example {
    Example { purpose, line }
}

/// The examples of `barque --help`.
const MAIN: &[Example] = &[
    example("Try Barque with a cluster on this computer", "barque up"),
    example("Create a cluster on a server", "sudo barque init"),
    example("Find out what is wrong", "barque why"),
    example("See the flags and examples of a command", "barque user add --help"),
];

/// The examples of all commands. Each belongs to the command that it runs.
const ALL: &[Example] = &[
    example("Create a cluster with a master and a node on this machine", "sudo barque init"),
    example(
        "Use a private network, and give the API a public name",
        "sudo barque init --address 10.0.0.2 --api-name api.example.com",
    ),
    example("Restore a lost cluster from its backup store", "sudo barque init --restore recovery.json"),
    example("Join with the token that `barque init` has printed", "sudo barque join TOKEN"),
    example(
        "Join as a node, and keep the token out of the process list",
        "sudo barque join --role node --token-file token",
    ),
    example("See what leaving would do", "sudo barque leave --dry-run"),
    example("Leave, and give up this node's local volumes", "sudo barque leave --accept-data-loss"),
    example("See which pods would move, and why", "barque rebalance --dry-run"),
    example("Spread the pods after a round of reboots", "barque rebalance"),
    example("Do so whenever a node has joined or returned", "barque rebalance enable"),
    example("Start three masters and three nodes, and watch them", "barque up"),
    example("Start a small cluster, and exit once it is ready", "barque up --masters 1 --nodes 1 --detach"),
    example("Stop the cluster, and keep its data for the next `barque up`", "barque down"),
    example("Stop the cluster, and delete it", "barque down --delete-data"),
    example("Show the cluster", "barque status"),
    example("Fail in a monitoring script if a finding is critical", "barque status --check=critical"),
    example("Also fail if an application is down or has rolled back", "barque status --check --workloads"),
    example("List everything that is wrong", "barque why"),
    example("Explain why a Deployment is not ready", "barque why deployment/web -n shop"),
    example("See what applying manifests would do", "barque plan -f manifests/"),
    example("See what a drain would do", "barque plan --drain node-2"),
    example("Check that the workloads survive the loss of any one node", "barque plan --lose-each"),
    example("Show the last hour's changes in a namespace", "barque history -n shop --since 1h"),
    example("Show the changes of one object", "barque history deployment/web -n shop"),
    example("Serve the dashboard to a browser on this computer", "barque dashboard"),
    example("Serve it to a team", "barque dashboard enable --host dashboard.example.com"),
    example("Check this machine", "sudo barque doctor"),
    example("Also write a file for a bug report", "sudo barque doctor --bundle"),
    example("Check the network between all nodes", "barque net check"),
    example("Explain why a pod cannot reach a Service", "barque net why web-0 api:8080 -n shop"),
    example("Encrypt the pod traffic between machines", "barque net encryption enable"),
    example("Show the state of each node", "barque net encryption show"),
    example("Import an image from the Docker of this computer", "barque image import app:1"),
    example("Import all images in a file from `docker save`", "barque image import images.tar.gz"),
    example("Name the image of an archive on standard input", "barque image import - --name app:1"),
    example("Import one name for two architectures", "barque image import amd64.tar arm64.tar --name app:1"),
    example("See which nodes have each image", "barque image list"),
    example("Remove an image that no workload uses any more", "barque image remove app:1"),
    example("Run the Ingress controller", "barque ingress enable"),
    example("Show its addresses and problems", "barque ingress show"),
    example("Give the API an address that moves between the masters", "barque api-address set 192.168.1.100"),
    example("Let clients reach the API by a DNS name", "barque api-name add api.example.com"),
    example("Empty a node before you service it", "barque drain node-2"),
    example("Only show what that would do to the workloads", "barque drain node-2 --dry-run"),
    example("Send problems to Slack", "barque notify enable --url-file webhook.txt --format slack"),
    example("Check that messages still arrive", "barque notify test"),
    example("Upgrade every machine", "barque upgrade apply barque_0.6.0_amd64.deb"),
    example("Check an upgrade of two architectures", "barque upgrade apply barque_0.6.0_*.deb --dry-run"),
    example("Only restart, after apt or Ansible has installed a release", "barque upgrade apply --installed"),
    example("See which machine to upgrade next by hand", "barque upgrade check"),
    example("Enable the new features once all masters are upgraded", "barque upgrade finish"),
    example("Reboot two machines, one after the other", "barque reboot node-1 node-2"),
    example("See what a round of reboots would do", "barque reboot --all --dry-run"),
    example("Reboot the machines that have a new kernel", "barque reboot --all --if-required"),
    example("Reboot on Sunday nights where required", "barque reboot schedule '0 3 * * sun' --for 3h"),
    example("End the automatic reboots", "barque reboot schedule --remove"),
    example("Watch the present operation", "barque maintenance status --follow"),
    example("Continue after you have fixed the cause of a halt", "barque maintenance resume"),
    example("Continue without a machine that does not boot", "barque maintenance skip node-2"),
    example("End the operation", "barque maintenance cancel"),
    example("Let Alice edit one namespace", "barque user add alice --role edit -n shop --to alice.kubeconfig"),
    example(
        "Let Bob view the whole cluster for a week",
        "barque user add bob --role view --expires 7d --to bob.kubeconfig",
    ),
    example("Change Alice's role", "barque user add alice --role admin -n shop --replace --to new.kubeconfig"),
    example("Issue a kubeconfig for another 90 days", "barque user renew alice --expires 90d --to alice-2.kubeconfig"),
    example("End Alice's access", "barque user remove alice"),
    example("Remove a user of single sign-on, and revoke what he has issued", "barque user remove oidc:bob --issued"),
    example("List the credentials of people and programs", "barque access"),
    example("Revoke one credential that `barque access` lists", "barque revoke id/6d20c3f19e04"),
    example("Revoke the certificate in a leaked kubeconfig", "barque revoke --certificate alice.kubeconfig"),
    example("Revoke all credentials of a user, but keep the role", "barque revoke user/alice"),
    example(
        "Accept the users of an identity provider",
        "barque auth oidc --issuer https://id.example.com --client-id barque",
    ),
    example("Show the settings, and the command with which users log in", "barque auth show"),
    example("Log in with a browser", "barque login https://api.example.com:6443"),
    example("Log in on a computer without a browser", "barque login https://api.example.com:6443 --device"),
    example("Renew this machine's kubeconfig", "sudo barque kubeconfig --install"),
    example("Update a kubeconfig after a master was replaced", "barque kubeconfig --update ~/.kube/config"),
    example(
        "Print an administrator's kubeconfig, even without a quorum",
        "sudo barque kubeconfig --servers 10.0.0.2:6443",
    ),
    example("Print the command that joins one more master", "barque token create --role master --print-join-command"),
    example(
        "Let three nodes join within an hour",
        "barque token create --role node --uses 3 --expires 1h --print-join-command",
    ),
    example("Encrypt all Secrets with a new key", "barque keys rotate"),
    example("Begin to replace all keys after a compromise", "barque keys replace"),
    example(
        "Back up the state and all claims to a shared directory",
        "barque backup enable /mnt/backups --recovery-file recovery.json",
    ),
    example(
        "Back them up to S3",
        "barque backup enable s3://bucket/prod --endpoint https://s3.example.com \\\n    --credentials key.csv --recovery-file recovery.json",
    ),
    example("Back up one claim, and wait for the result", "barque backup now pvc/data -n shop"),
    example("Check that the newest backups can be restored", "barque backup drill"),
    example("List the backups of one claim", "barque backup list pvc/data -n shop"),
    example("Download a new backup of the state", "barque backup file create --to cluster.backup"),
    example(
        "Check that a backup file can be restored with these keys",
        "barque backup file verify cluster.backup --keys barque-keys.json",
    ),
    example(
        "Save the keys that a restore from a backup file needs",
        "sudo barque backup file keys --to barque-keys.json",
    ),
    example("Return a claim to its newest backup", "barque restore pvc/data -n shop"),
    example(
        "Restore an earlier state of a namespace beside the original",
        "barque restore namespace/shop --at 2027-01-02T15:00 --as shop-test",
    ),
    example("Resume the CronJobs once you have checked the data", "barque restore --resume-cronjobs -n shop-test"),
    example("See what can be brought back of a deleted namespace", "barque undelete namespace/shop --dry-run"),
    example("Bring back a deleted Deployment", "barque undelete deployment/web -n shop"),
    example("List the volumes of a namespace, and their copies", "barque volume list -n shop"),
    example("See what continuing with a stale copy would lose", "barque volume promote pvc/data -n shop"),
    example("Return this cluster to service", "barque site resume"),
    example("Run a master, as its systemd unit does", "barque master --config /etc/barque/master.yaml"),
    example("Remove a master whose machine is gone", "barque master remove master-3"),
    example(
        "See what the last surviving master has",
        "sudo barque master rebuild --config /etc/barque/master.yaml \\\n    --lost master-2 --lost master-3 --dry-run",
    ),
    example(
        "Restore a backup file to an empty master",
        "sudo barque master restore --config /etc/barque/master.yaml \\\n    --backup cluster.backup --keys barque-keys.json",
    ),
    example("Run a node agent, as its systemd unit does", "barque node --config /etc/barque/node.yaml"),
    example(
        "Keep kubectl working when a master fails, at https://127.0.0.1:7443",
        "barque gateway --kubeconfig alice.kubeconfig",
    ),
    example("Add 100 simulated nodes", "barque hollow --nodes 100"),
    example("Print the completions for bash", "barque completion bash"),
    example("Install the man pages", "sudo barque man --dir /usr/local/share/man/man1"),
];

impl Example {
    /// The line from the word `barque` on.
    fn without_sudo(&self) -> &'static str {
        self.line.trim_start_matches("sudo ")
    }

    /// The word that follows `full_name` in the line: empty if there is none, and `None` if the line runs another command.
    fn word_after(&self, full_name: &str) -> Option<&'static str> {
        let rest = self.without_sudo().strip_prefix(full_name)?;
        if rest.is_empty() { Some("") } else { rest.strip_prefix(' ')?.split(' ').next() }
    }
}

/// The examples of a command, and the first one of each of its subcommands. `full_name` is what is typed, as in
/// `barque user add`.
pub fn of(command: &Command, full_name: &str) -> Vec<&'static Example> {
    if full_name == "barque" {
        return MAIN.iter().collect();
    }
    let mut found = Vec::new();
    let mut shown_subcommands = Vec::new();
    for example in ALL {
        let Some(word) = example.word_after(full_name) else { continue };
        if command.find_subcommand(word).is_none() {
            found.push(example);
        } else if !shown_subcommands.contains(&word) {
            shown_subcommands.push(word);
            found.push(example);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use clap::error::ErrorKind;
    use clap::{CommandFactory, Parser};

    use super::*;
    use crate::args::Cli;

    #[test]
    fn every_example_parses() {
        for example in MAIN.iter().chain(ALL) {
            let words = shell_words::split(example.without_sudo()).unwrap();
            assert_eq!(words[0], "barque");
            if let Err(error) = Cli::try_parse_from(words) {
                assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{}: {error}", example.line);
            }
        }
    }

    #[test]
    fn command_has_its_own_examples_and_the_first_of_each_subcommand() {
        let root = Cli::command();
        let lines = |name: &str| -> Vec<&str> {
            let examples = of(root.find_subcommand(name).unwrap(), &format!("barque {name}"));
            examples.iter().map(|example| example.line).collect()
        };
        assert_eq!(lines("up"), ["barque up", "barque up --masters 1 --nodes 1 --detach"], "not those of `upgrade`");
        let subcommands: Vec<_> = lines("user").iter().filter_map(|line| line.split(' ').nth(2)).collect();
        assert_eq!(subcommands, ["add", "renew", "remove"]);
    }
}
