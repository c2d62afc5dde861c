//! The layout of `--help`: headings above the commands, examples, and lines that fit a terminal.
//!
//! clap has no headings for commands, and does not wrap lines without a further dependency, so this file does both.

use std::fmt::Write;

use clap::builder::{StyledStr, Styles};
use clap::{Arg, Command, CommandFactory, FromArgMatches};

use super::{Cli, examples};

/// The width of a terminal.
const COLUMNS: usize = 80;
/// How far clap indents the description below a flag.
const FLAG_HELP_INDENT: usize = 10;
/// The spaces before and after a command's name in a list of commands.
const COMMAND_PADDING: usize = 4;

/// Commands that the help lists together.
pub struct Group {
    pub heading: &'static str,
    pub commands: &'static [&'static str],
}

/// All visible top-level commands, in the order of the help.
pub const GROUPS: [Group; 8] = [
    Group { heading: "Set up", commands: &["init", "join", "leave", "up", "down"] },
    Group { heading: "Diagnose", commands: &["status", "why", "plan", "history", "dashboard", "doctor", "net"] },
    Group { heading: "Configure", commands: &["image", "ingress", "api-address", "api-name", "notify"] },
    Group { heading: "Upgrade and reboot", commands: &["upgrade", "reboot", "maintenance", "drain", "rebalance"] },
    Group {
        heading: "Manage access",
        commands: &["user", "access", "revoke", "auth", "login", "logout", "kubeconfig", "token", "keys"],
    },
    Group { heading: "Back up and recover", commands: &["backup", "restore", "undelete", "volume", "site"] },
    Group { heading: "Run a component", commands: &["master", "node", "gateway", "hollow"] },
    Group { heading: "About this program", commands: &["version", "completion", "man"] },
];

/// Parses the arguments of this process. Exits after printing the help, or with 2 after wrong usage.
pub fn parse() -> Cli {
    let matches = for_terminal().get_matches();
    Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
}

/// The definition of the command line with its examples. The lines are not wrapped, as man pages need them.
pub fn with_examples() -> Command {
    add_examples(Cli::command(), "barque")
}

/// The definition of the command line, with the help that a terminal shows.
pub(crate) fn for_terminal() -> Command {
    let root = with_examples();
    let template = root_template(&root);
    wrap_all(root, COLUMNS).help_template(template)
}

/// Adds the examples to a command and to those below it. `full_name` is what is typed, as in `barque user add`.
fn add_examples(mut command: Command, full_name: &str) -> Command {
    let examples = examples::of(&command, full_name);
    if !examples.is_empty() {
        let mut text = heading("Examples");
        for example in examples {
            text.push_str(&format!("\n  # {}\n  {}\n", example.purpose, example.line));
        }
        command = command.after_help(text);
    }
    command.mut_subcommands(|subcommand| {
        let full_name = format!("{full_name} {}", subcommand.get_name());
        add_examples(subcommand, &full_name)
    })
}

/// A heading in the style of clap's own, without a line break.
fn heading(title: &str) -> StyledStr {
    let style = *Styles::default().get_header();
    let mut text = StyledStr::new();
    // Writing to a string cannot fail.
    let _ = write!(text, "{style}{title}:{style:#}");
    text
}

/// The template of `barque --help`, which lists the commands by their groups.
fn root_template(root: &Command) -> StyledStr {
    let bold = *Styles::default().get_literal();
    let width = longest_name(root);
    let mut template = String::from("{about}\n\n{usage-heading} {usage}\n\n");
    for group in &GROUPS {
        template += &format!("{}\n", heading(group.heading).ansi());
        for command in group.commands.iter().filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            template += &format!("  {bold}{:width$}{bold:#}  {about}\n", command.get_name());
        }
        template += "\n";
    }
    template += &format!("{}\n{{options}}{{after-help}}", heading("Options").ansi());
    template.into()
}

fn longest_name(parent: &Command) -> usize {
    parent.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or(0)
}

/// Wraps the texts of a command, and of those below it. `summary_width` is the space beside its name in its parent's list.
fn wrap_all(mut command: Command, summary_width: usize) -> Command {
    let summary = command.get_about().map(ToString::to_string).unwrap_or_default();
    let description = command.get_long_about().map_or_else(|| summary.clone(), ToString::to_string);
    command = command.about(wrap(&summary, summary_width)).long_about(wrap(&description, COLUMNS));

    let summary_width = COLUMNS - COMMAND_PADDING - longest_name(&command);
    command.mut_args(wrap_argument).mut_subcommands(|subcommand| wrap_all(subcommand, summary_width))
}

fn wrap_argument(argument: Arg) -> Arg {
    let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
    argument.help(wrap(&help, COLUMNS - FLAG_HELP_INDENT)).next_line_help(true)
}

/// Breaks the lines of a text at spaces, so that they have at most `width` characters.
pub(crate) fn wrap(text: &str, width: usize) -> String {
    let mut lines = Vec::new();
    for paragraph in text.lines() {
        let mut line = String::new();
        for word in paragraph.split_whitespace() {
            if line.is_empty() {
                line += word;
            } else if line.len() + 1 + word.len() <= width {
                line = line + " " + word;
            } else {
                lines.push(std::mem::replace(&mut line, word.to_owned()));
            }
        }
        lines.push(line);
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The output of `--help` for a command and all visible ones below it, by their full names.
    fn help_texts(command: &Command, full_name: &str, found: &mut Vec<(String, String)>) {
        found.push((full_name.to_owned(), command.clone().render_long_help().to_string()));
        for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
            help_texts(subcommand, &format!("{full_name} {}", subcommand.get_name()), found);
        }
    }

    fn all_help_texts() -> Vec<(String, String)> {
        let mut root = for_terminal();
        root.build();
        let mut found = Vec::new();
        help_texts(&root, "barque", &mut found);
        found
    }

    #[test]
    fn every_visible_command_is_under_one_heading() {
        let root = Cli::command();
        let visible = root.get_subcommands().filter(|command| !command.is_hide_set());
        let mut names: Vec<&str> = visible.map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|group| group.commands).copied().collect();
        names.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, names, "add the command to GROUPS");
    }

    #[test]
    fn main_help_has_the_headings_and_ends_with_examples() {
        let help = for_terminal().render_help().to_string();
        assert!(help.contains("\nSet up:\n  init         Create a cluster"), "{help}");
        let (_, examples) = help.split_once("\nExamples:\n").expect(&help);
        assert!(examples.lines().all(|line| line.is_empty() || line.starts_with("  ")), "{help}");
    }

    #[test]
    fn every_help_fits_a_terminal() {
        let mut too_long = Vec::new();
        for (name, help) in all_help_texts() {
            // clap writes the usage, in one line.
            let lines = help.lines().filter(|line| !line.starts_with("Usage: "));
            too_long.extend(lines.filter(|line| line.chars().count() > COLUMNS).map(|line| format!("{name}: {line}")));
        }
        assert!(too_long.is_empty(), "{too_long:#?}");
    }

    #[test]
    fn every_top_level_command_has_examples_unless_it_needs_none() {
        const WITHOUT_EXAMPLES: [&str; 2] = ["barque logout", "barque version"];
        for (name, help) in all_help_texts() {
            let needs_examples = name.split(' ').count() <= 2 && !WITHOUT_EXAMPLES.contains(&name.as_str());
            assert!(!needs_examples || help.contains("\nExamples:\n"), "add an example of `{name}`");
        }
    }

    #[test]
    fn wrapping_keeps_paragraphs_and_long_words() {
        assert_eq!(wrap("a bc def\n\nlongword g", 4), "a bc\ndef\n\nlongword\ng");
    }
}
