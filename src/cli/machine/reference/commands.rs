//! `docs/reference/commands.md`, from the definition of the command line.

use clap::{Arg, Command, CommandFactory};
use commands::args::help::GROUPS;
use commands::args::{Cli, examples};

use super::{code_list, inline};

const HEAD: &str = "\
# Command reference

<!-- Generated from the command line's definition by `make reference`. Do not edit. -->

The same text is in `barque COMMAND --help` and `man barque`. Configuration files are described in [configuration.md](configuration.md).

Commands exit with 0 on success, 1 on failure and 2 on invalid usage. `barque master` exits with 3 when it must not be restarted: it was
removed from the cluster, its log has diverged, or it is a clone. So does `barque node` on a clone.

| Command | Purpose |
|---|---|
";

pub fn page() -> String {
    let mut root = Cli::command();
    root.build();
    let mut index = String::new();
    let mut sections = String::new();
    for group in &GROUPS {
        index += &format!("| **{}** | |\n", group.heading);
        let mut commands = Vec::new();
        for name in group.commands {
            collect(root.find_subcommand(name).expect(name), "barque", &mut commands);
        }
        for (name, command) in &commands {
            let about = command.get_about().unwrap_or_else(|| panic!("`{name}` has no help text"));
            index += &format!("| [`{name}`](#{}) | {} |\n", name.replace(' ', "-"), inline(&about.to_string()));
            sections += &section(name, command);
        }
    }
    format!("{HEAD}{index}{sections}")
}

/// Adds the command and the visible ones below it, with their full names. A command that only groups others is left out,
/// unless its long help says more than its summary.
fn collect<'a>(command: &'a Command, parent_name: &str, found: &mut Vec<(String, &'a Command)>) {
    let name = format!("{parent_name} {}", command.get_name());
    if !command.is_subcommand_required_set() || command.get_long_about().is_some() {
        found.push((name.clone(), command));
    }
    for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
        collect(subcommand, &name, found);
    }
}

fn section(name: &str, command: &Command) -> String {
    let about = command.get_long_about().or(command.get_about()).map(ToString::to_string).unwrap_or_default();
    let paragraphs: Vec<String> =
        about.split("\n\n").map(|paragraph| inline(paragraph.trim_end_matches('.')) + ".").collect();
    let usage = command.clone().render_usage().to_string();
    // Further lines are the usage of subcommands.
    let usage = usage.lines().next().unwrap_or_default().trim_start_matches("Usage: ");
    let mut text = format!("\n## {name}\n\n{}\n\n    {usage}\n", paragraphs.join("\n\n"));
    let shown = command.get_arguments().filter(|argument| !argument.is_hide_set() && argument.get_id() != "help");
    let rows: String = shown.map(|argument| row(name, argument)).collect();
    if !rows.is_empty() {
        text += &format!("\n| Argument | Default | Description |\n|---|---|---|\n{rows}");
    }
    let examples: Vec<String> = examples::of(command, name)
        .iter()
        .map(|example| format!("# {}\n{}\n", example.purpose, example.line))
        .collect();
    if !examples.is_empty() {
        text += &format!("\nExamples:\n\n```sh\n{}```\n", examples.join("\n"));
    }
    text
}

fn row(command: &str, argument: &Arg) -> String {
    let help = argument.get_long_help().or(argument.get_help());
    let help = inline(&help.unwrap_or_else(|| panic!("`{command} {argument}` has no help text")).to_string());
    // Defaults that are computed at run time are part of the help text.
    let (help, computed) = help.split_once(" [default: ").unwrap_or((&help, ""));
    let mut description = format!("{}.", help.trim_end_matches('.'));
    let mut default = computed.trim_end_matches(']').to_owned();
    if argument.is_required_set() {
        default = "required".into();
    }
    if argument.get_action().takes_values() {
        if !argument.get_default_values().is_empty() {
            default = code_list(argument.get_default_values().iter().map(|value| value.to_string_lossy()));
        }
        let values = argument.get_possible_values();
        if !values.is_empty() {
            description += &format!(" One of {}.", code_list(values.iter().map(|value| value.get_name())));
        }
    }
    if let Some(variable) = argument.get_env() {
        description += &format!(" Environment variable: `{}`.", variable.display());
    }
    let short = argument.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
    format!("| {} | {default} | {description} |\n", inline(&format!("`{short}{argument}`")))
}
