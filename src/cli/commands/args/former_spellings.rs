//! Tests that the command lines of earlier releases keep their meaning, and that the help shows only the present ones.

use std::path::Path;

use clap::{CommandFactory, Parser};

use super::{BackupCommand, Cli, Command, TokenCommand};

/// Each former spelling, and the present one.
const SPELLINGS: &[(&str, &str)] = &[
    ("backup create --to b --kubeconfig f -o json", "backup file create --to b --kubeconfig f -o json"),
    ("backup verify b --keys k", "backup file verify b --keys k"),
    ("backup keys --dir d --to k", "backup file keys --dir d --to k"),
    ("down --purge --dir d", "down --delete-data --dir d"),
    ("ingress status -o json", "ingress show -o json"),
    ("kubeconfig --servers a:1 --name staging", "kubeconfig --servers a:1 --context-name staging"),
    ("leave --accept-loss", "leave --accept-data-loss"),
    ("net encryption -o json", "net encryption show -o json"),
    ("net encryption on --timeout 30s", "net encryption enable --timeout 30s"),
    ("net encryption --timeout 30s OFF", "net encryption disable --timeout 30s"),
    ("node --join-seconds 90", "node --join-timeout 1m30s"),
    ("node --join-seconds 60", "node"),
    ("restore cronjobs -n shop --dry-run", "restore --resume-cronjobs -n shop --dry-run"),
    ("token create --role node --hours 48", "token create --role node --expires 2d"),
    ("token create --role node --hours 24", "token create --role node"),
];

/// The released commands and flags that the help hides. `barque user` has replaced the flags of `barque kubeconfig`; they
/// check less than it does, and have end-to-end tests of their own.
const HIDDEN: &[&str] = &[
    "backup create",
    "backup keys",
    "backup verify",
    "down --purge",
    "ingress status",
    "kubeconfig --expires",
    "kubeconfig --kubeconfig",
    "kubeconfig --name",
    "kubeconfig --namespace",
    "kubeconfig --renew",
    "kubeconfig --revoke",
    "kubeconfig --role",
    "kubeconfig --user",
    "kubeconfig -n",
    "leave --accept-loss",
    "node --join-seconds",
    "token create --hours",
];

/// The values on which the code of a command acts.
fn meaning(line: &str) -> String {
    let words = std::iter::once("barque").chain(line.split(' '));
    match Cli::try_parse_from(words).unwrap_or_else(|error| panic!("{line}: {error}")).command {
        Command::Backup(args) => match args.command {
            BackupCommand::File { command } | BackupCommand::FormerFile(command) => format!("{command:?}"),
            other => format!("{other:?}"),
        },
        Command::Node(args) => format!("{:?}", args.join_timeout()),
        Command::Restore(args) => format!("{:?} {:?} {}", args.target, args.namespace, args.dry_run),
        Command::Token(args) => {
            let TokenCommand::Create(args) = args.command;
            format!("{} {:?}", args.role, args.life())
        }
        other => format!("{other:?}"),
    }
}

#[test]
fn former_spelling_means_the_same_as_the_present_one() {
    for (former, present) in SPELLINGS {
        assert_eq!(meaning(former), meaning(present), "{former}");
    }
}

/// Whether `flag`, as in `-n` or `--dir`, is the name under which the help shows the argument.
fn is_name_of(flag: &str, argument: &clap::Arg) -> bool {
    match flag.strip_prefix("--") {
        Some(long) => argument.get_long() == Some(long),
        None => argument.get_short() == flag.chars().nth(1),
    }
}

/// The hidden spellings in a line of `tests/released/*.commands`. Panics if the line has one that is gone.
fn hidden_in(root: &clap::Command, line: &str) -> Vec<String> {
    let (name, flags) = line.split_once(':').expect(line);
    let name = name.trim_start_matches("barque").trim_start();

    let mut hidden = Vec::new();
    let mut command = root;
    for word in name.split_whitespace() {
        command = command.find_subcommand(word).unwrap_or_else(|| panic!("`{name}` is gone"));
        if command.is_hide_set() || command.get_name() != word {
            hidden.push(name.to_owned());
        }
    }

    for flag in flags.split_whitespace() {
        let has_alias = |argument: &clap::Arg| {
            argument.get_all_aliases().unwrap_or_default().contains(&flag.trim_start_matches('-'))
        };
        let argument = command.get_arguments().find(|argument| is_name_of(flag, argument) || has_alias(argument));
        let argument = argument.unwrap_or_else(|| panic!("`{name} {flag}` is gone"));
        if argument.is_hide_set() || !is_name_of(flag, argument) {
            hidden.push(format!("{name} {flag}"));
        }
    }
    hidden
}

#[test]
fn released_spellings_exist_and_only_the_replaced_ones_are_hidden() {
    let mut root = Cli::command();
    root.build();
    let mut hidden = Vec::new();
    for entry in std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/released")).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "commands") {
            for line in std::fs::read_to_string(path).unwrap().lines() {
                hidden.extend(hidden_in(&root, line));
            }
        }
    }
    hidden.sort();
    hidden.dedup();
    assert_eq!(hidden, HIDDEN, "add a newly hidden spelling to HIDDEN and to SPELLINGS");
}
