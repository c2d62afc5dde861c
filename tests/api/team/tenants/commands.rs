//! Every command that calls the API, for users who lack a permission or a valid credential.

use serde_json::{Value, json};
use testkit::require;

use self::Expected::{Denied, Prints};
use super::{claim, create_namespace, outcome, user};
use crate::team::person::{Person, cluster};
use crate::team::scripted_provider::Provider;

#[derive(Debug, Clone, Copy)]
enum Expected {
    /// The command fails, names the missing permission with these words, and refers to an administrator.
    Denied(&'static str),
    /// The command prints these words, whatever its exit code.
    Prints(&'static str),
}

const STATUS: Expected = Denied("cannot get path \"/barque/v1/status\"");
const STORE: Expected = Denied("path \"/barque/v1/backup-store\"");
const NOTIFICATIONS: Expected = Denied("path \"/barque/v1/notifications\"");
const MAINTENANCE: Expected = Denied("path \"/barque/v1/");
const NODES: Expected = Denied("resource \"nodes\"");
const AUTHENTICATION: Expected = Denied("path \"/barque/v1/authentication\"");
const FORBIDDEN: Expected = Denied("is forbidden: User");

/// The commands with different answers for a user of single sign-on with `edit`, and for one of `barque kubeconfig` with
/// `view`, who may also read the masters' status.
const DIFFERENT: &[(&str, Expected, Expected)] = &[
    ("status", STATUS, Prints("Leader master-1")),
    ("status -o json --check critical", STATUS, Prints("\"leader\": \"master-1\"")),
    ("doctor --kubeconfig .kube/config", Prints("ask an administrator"), Prints("cannot list resource \"nodes\"")),
    ("why", Prints("the masters: you may not get /barque/v1/status"), Prints("you may not list them")),
    ("why secret/login -n shop", Prints("Secret shop/login"), Denied("permission to get secrets")),
    ("plan -f claim.json", Prints("1 object to create"), Prints("cannot create resource")),
    ("undelete configmap/settings -n shop", Prints("restored ConfigMap"), Denied("cannot create resource")),
    ("master remove master-1", STATUS, Denied("path \"/barque/v1/masters/remove\"")),
    ("token create --role node", STATUS, Denied("resource \"secrets\"")),
    ("keys replace", STATUS, Denied("path \"/barque/v1/keys/replace\"")),
    ("keys replace --finish", STATUS, Denied("path \"/barque/v1/keys/replace\"")),
    ("api-address set 127.0.0.100", STATUS, Denied("path \"/barque/v1/api-address\"")),
    ("api-address show", STATUS, Prints("has no API address")),
    ("api-address remove", STATUS, Prints("has no API address")),
    ("api-name list", STATUS, Prints("The API has no")),
    ("api-name remove api.test", STATUS, Prints("is not a name of the API")),
    ("notify enable --url-file issuer --format json", STATUS, NOTIFICATIONS),
    ("notify test", STATUS, NOTIFICATIONS),
    ("notify status", STATUS, NOTIFICATIONS),
    ("notify disable", STATUS, NOTIFICATIONS),
    ("upgrade check", STATUS, NODES),
    ("reboot schedule", MAINTENANCE, Prints("No reboots are scheduled")),
    ("maintenance status", MAINTENANCE, Prints("No reboot or upgrade has run")),
    ("maintenance resume", MAINTENANCE, Prints("no reboot or upgrade is under way")),
    ("maintenance skip node-1", MAINTENANCE, Prints("no reboot or upgrade is under way")),
    ("maintenance cancel", MAINTENANCE, Prints("no reboot or upgrade is under way")),
    ("kubeconfig --update .kube/config", STATUS, Prints("is unchanged: all of its servers")),
    ("dashboard link", Prints("a link needs"), Prints("has no URL")),
];

/// The commands with the same answer for both.
const ALIKE: &[(&str, Expected)] = &[
    ("why pod/data -n shop", Prints("Pod shop/data")),
    ("why pod/any -n other", Denied("permission to get pods")),
    ("why -n other", Denied("no workloads in namespace other")),
    ("why node/node-1", Denied("permission to get nodes")),
    ("history", Prints("among the objects that you may list")),
    ("history -n other", Denied("nothing in namespace other")),
    ("undelete pod/any -n other", Denied("permission to get pods")),
    ("plan --drain node-1", Denied("list all nodes and pods")),
    ("plan --lose node-1", Denied("list all nodes and pods")),
    ("plan --lose-each", NODES),
    ("drain node-1", NODES),
    ("hollow --nodes 1", FORBIDDEN),
    ("api-name add api.test", Denied("path \"/barque/v1/api-names\"")),
    ("keys show", Denied("path \"/barque/v1/keys\"")),
    ("keys rotate", Denied("path \"/barque/v1/keys\"")),
    ("volume list -n shop", NODES),
    ("volume promote data -n shop", NODES),
    ("volume recover data -n shop --node node-1 --as copy", NODES),
    ("image import app:1", Denied("path \"/barque/v1/images\"")),
    ("image list", Denied("path \"/barque/v1/images\"")),
    ("image remove app:1", Denied("path \"/barque/v1/images\"")),
    ("ingress enable", FORBIDDEN),
    ("ingress show", FORBIDDEN),
    ("ingress disable", FORBIDDEN),
    ("backup file create", Denied("path \"/barque/v1/backups\"")),
    ("backup list", STORE),
    ("backup list -n shop", STORE),
    ("backup list pvc/data -n shop", STORE),
    ("backup enable $PWD/store --recovery-file recovery.json", STORE),
    ("backup credentials credentials --recovery-file recovery.json", STORE),
    ("backup disable", STORE),
    ("backup now pvc/data -n shop", STORE),
    ("backup now -n shop", STORE),
    ("backup drill pvc/data -n shop", STORE),
    ("backup prune pvc/data -n shop", STORE),
    ("backup cancel pvc/data -n shop", STORE),
    ("backup dump pvc/data -n shop", STORE),
    ("restore pvc/data -n shop", STORE),
    ("restore pvc/data -n shop --cancel", STORE),
    ("restore namespace/shop", STORE),
    ("restore node/node-1", NODES),
    ("restore --resume-cronjobs", Denied("resource \"cronjobs\"")),
    ("site resume", STORE),
    ("net check", NODES),
    ("net why data missing -n shop", Denied("resource \"nodes/proxy\"")),
    ("net why data pod/data:80 -n shop", Denied("resource \"nodes/proxy\"")),
    ("net encryption", Denied("path \"/barque/v1/network-encryption\"")),
    ("net encryption enable", Denied("path \"/barque/v1/network-encryption\"")),
    ("rebalance --dry-run", Denied("path \"/barque/v1/rebalancing\"")),
    ("rebalance enable", Denied("path \"/barque/v1/rebalancing\"")),
    ("upgrade finish", FORBIDDEN),
    ("upgrade apply --installed --dry-run", Denied("forbidden: User")),
    ("reboot --all --dry-run", MAINTENANCE),
    ("reboot schedule --remove", MAINTENANCE),
    ("kubeconfig --user eve --role view -n shop", FORBIDDEN),
    ("kubeconfig --user eve --revoke", FORBIDDEN),
    ("user add eve --role view -n shop", FORBIDDEN),
    ("user renew eve", FORBIDDEN),
    ("user remove eve", Denied("path \"/barque/v1/")),
    ("user list", Denied("path \"/barque/v1/access\"")),
    ("access", Denied("path \"/barque/v1/access\"")),
    ("revoke user/eve", Denied("path \"/barque/v1/")),
    ("auth oidc --issuer $(cat issuer) --client-id web", AUTHENTICATION),
    ("auth apply -f claim.json", AUTHENTICATION),
    ("auth show", AUTHENTICATION),
    ("auth readmit oidc:eve", Denied("path \"/barque/v1/")),
    ("auth disable", AUTHENTICATION),
    ("auth check < credentials", Denied("resource \"tokenreviews\"")),
    ("dashboard enable --host dashboard.test", Denied("path \"/barque/v1/dashboard\"")),
    ("dashboard disable", Denied("path \"/barque/v1/dashboard\"")),
];

/// The commands that take a kubeconfig and are not in the tables: they need no permission.
const EXEMPT: [&str; 3] = ["gateway", "login", "logout"];

/// Words that no answer may have, because the cluster is healthy and nothing was looked for in vain.
const UNTRUE: [&str; 9] = [
    "unreachable",
    "No master",
    "no master",
    "Leader none",
    "no leader",
    "is stopped",
    "timed out",
    "was not found",
    "cannot reach",
];

fn lines() -> impl Iterator<Item = &'static str> {
    DIFFERENT.iter().map(|(line, ..)| *line).chain(ALIKE.iter().map(|(line, _)| *line))
}

/// Runs commands as one person, and describes each answer that is not as expected.
fn mismatches(
    who: &str,
    person: &Person,
    issuer: &str,
    table: impl Iterator<Item = (&'static str, Expected)>,
) -> Vec<String> {
    person.write("claim.json", claim("shop", "new").to_string());
    person.write("issuer", issuer);
    person.write("credentials", "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n");
    let mut found = Vec::new();
    for (line, expected) in table {
        let (succeeds, output) = outcome(person, &format!("barque {line}"));
        eprintln!("{who}$ barque {line}\n{output}");
        let is_expected = match expected {
            Denied(words) => !succeeds && output.contains(words) && output.contains("ask an administrator"),
            Prints(words) => output.contains(words),
        };
        // The doctor also reports on the machine that runs this test.
        let is_untrue = if line.starts_with("doctor") {
            output.contains("No master")
        } else {
            UNTRUE.iter().any(|words| output.contains(words))
        };
        if !is_expected || is_untrue || output.contains("bank") {
            found.push(format!("{who}, `barque {line}`, expected {expected:?}: {output}"));
        }
    }
    found
}

#[test]
fn every_command_names_the_missing_permission_or_the_invalid_credential() {
    require!(testkit::precondition::kubectl().is_some(), "kubectl");
    let cluster = cluster(1, 1);
    let admin = Person::administrator(&cluster);
    let provider = Provider::start().unwrap();
    provider.serves_discovery();
    provider.answers("/keys", provider.keys());
    admin.write("ca.pem", &provider.ca);
    let url = &provider.url;
    admin.does(
        &format!("barque auth oidc --issuer {url} --client-id web --ca-file ca.pem --username-claim sub"),
        "accepts",
    );
    create_namespace(&admin, "shop", &["data"]);
    create_namespace(&admin, "bank", &["vault"]);
    admin.does("kubectl -n shop create rolebinding carol --clusterrole edit --user oidc:carol", "created");
    admin.does("kubectl -n shop create secret generic login", "created");
    admin.does("kubectl -n shop create configmap settings", "created");
    admin.does("kubectl -n shop delete configmap settings", "deleted");
    let with_token = |claims: Value| Person::with_user(&cluster, &json!({"token": provider.token("1", &claims)}));

    // The viewer comes first, because the editor's undelete succeeds.
    let viewer = DIFFERENT.iter().map(|(line, _, viewer)| (*line, *viewer)).chain(ALIKE.iter().copied());
    let mut found = mismatches("viewer", &user(&admin, "bob", "view"), url, viewer);
    let editor = DIFFERENT.iter().map(|(line, editor, _)| (*line, *editor)).chain(ALIKE.iter().copied());
    found.extend(mismatches("editor", &with_token(json!({})), url, editor));

    let revoked = user(&admin, "dave", "admin");
    admin.does("barque revoke user/dave", "Revoked");
    found.extend(mismatches("revoked", &revoked, url, lines().map(|line| (line, Prints("was revoked at")))));
    let expired = with_token(json!({"exp": base::clock::now().as_second() - 3_600}));
    found.extend(mismatches("expired", &expired, url, lines().map(|line| (line, Prints("401 Unauthorized")))));
    assert!(found.is_empty(), "{found:#?}");
}

/// The commands below one, itself included, that have the flag `--kubeconfig`.
fn commands_with_kubeconfig(person: &Person, command: &str) -> Vec<String> {
    let help = person.tries(&format!("barque {command} -h")).expect("a help text");
    let has_flag = help.lines().any(|line| line.starts_with("      --kubeconfig"));
    let mut found = Vec::from_iter(has_flag.then(|| command.trim().to_owned()));
    // The commands stand below one or several headings.
    let is_list = |part: &&str| !["Arguments:", "Options:", "Examples:"].iter().any(|other| part.starts_with(other));
    let parts = help.split("\n\n").filter(|part| part.lines().next().is_some_and(|first| first.ends_with(':')));
    let listed = parts.filter(is_list).flat_map(|part| part.lines().skip(1));
    // The continuation of a description is indented further.
    for line in listed.filter(|line| !line.starts_with("   ")) {
        let name = line.split_whitespace().next().expect("a name");
        if name != "help" {
            found.extend(commands_with_kubeconfig(person, &format!("{command} {name}")));
        }
    }
    found
}

#[test]
fn tables_have_every_command_that_takes_a_kubeconfig() {
    let mut commands = commands_with_kubeconfig(&Person::new(), "");
    assert!(commands.iter().any(|command| command == "backup list"), "{commands:?}");
    commands
        .retain(|command| !lines().chain(EXEMPT).any(|line| format!("{line} ").starts_with(&format!("{command} "))));
    assert!(commands.is_empty(), "add these commands to a table: {commands:?}");
}
