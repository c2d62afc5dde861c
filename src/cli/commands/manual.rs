//! `barque man` and `barque completion`: manual pages and shell completions, generated from the command line's
//! definition.

use std::path::Path;

use clap::builder::Resettable;
use clap::{Arg, Command, CommandFactory};

use crate::Error;
use crate::args::{Cli, CompletionArgs, ManArgs, help};
use crate::output::print_out;

/// Prints the manual page, or writes one for each command into a folder.
pub fn man(args: &ManArgs) -> Result<(), Error> {
    // A page's foot has room for the release alone.
    let mut root = help::with_examples().version(versions::release());
    root.build();
    match &args.dir {
        Some(dir) => {
            std::fs::create_dir_all(dir).map_err(Error::file("create", dir))?;
            write_pages(&root, dir).map_err(Error::file("write man pages to", dir))
        }
        None => print_out(render(&root).map_err(Error::file("make", Path::new("the manual page")))?.as_bytes()),
    }
}

/// Writes the pages of a command and of all visible ones below it.
fn write_pages(command: &Command, dir: &Path) -> std::io::Result<()> {
    let name = command.get_display_name().unwrap_or(command.get_name());
    std::fs::write(dir.join(format!("{name}.1")), render(command)?)?;
    let mut visible = command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set());
    visible.try_for_each(|subcommand| write_pages(subcommand, dir))
}

fn render(command: &Command) -> std::io::Result<String> {
    let mut page = Vec::new();
    clap_mangen::Man::new(command.clone()).render(&mut page)?;
    // clap_mangen has one fixed title for the text at the end of the help.
    Ok(String::from_utf8_lossy(&page).replace(".SH EXTRA\nExamples:\n", ".SH EXAMPLES\n"))
}

/// Prints the completions of a shell.
pub fn completion(args: &CompletionArgs) -> Result<(), Error> {
    print_out(&completion_script(args.shell))
}

fn completion_script(shell: clap_complete::Shell) -> Vec<u8> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut without_hidden(Cli::command()), "barque", &mut script);
    script
}

/// Returns a command without the hidden flags and subcommands in and below it, which clap_complete would offer.
fn without_hidden(command: Command) -> Command {
    const NO_FLAG: Resettable<clap::Id> = Resettable::Reset;

    let command = command.mut_subcommands(without_hidden);
    if !command.get_arguments().any(Arg::is_hide_set) && !command.get_subcommands().any(Command::is_hide_set) {
        return command;
    }

    // clap cannot remove anything from a command, so the visible parts are copied. A name must be `'static`.
    let name: &'static str = command.get_name().to_owned().leak();
    let mut visible = Command::new(name).about(command.get_about().cloned().unwrap_or_default());
    for argument in command.get_arguments().filter(|argument| !argument.is_hide_set()) {
        // These rules may name a hidden flag.
        visible = visible.arg(argument.clone().conflicts_with(NO_FLAG).requires(NO_FLAG));
    }
    let subcommands = command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set());
    visible.subcommands(subcommands.cloned()).hide(command.is_hide_set())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page_names(command: &Command, name: &str, found: &mut Vec<String>) {
        found.push(format!("{name}.1"));
        for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
            page_names(subcommand, &format!("{name}-{}", subcommand.get_name()), found);
        }
    }

    #[test]
    fn completions_offer_only_the_present_spellings() {
        use clap::ValueEnum;

        for shell in clap_complete::Shell::value_variants() {
            let script = String::from_utf8(completion_script(*shell)).unwrap();
            for present in ["join-timeout", "context-name", "accept-data-loss"] {
                assert!(script.contains(present), "{shell}: {present}");
            }
            for hidden in ["join-seconds", "accept-loss", "stop-only"] {
                assert!(!script.contains(hidden), "{shell}: {hidden}");
            }
        }
        let root = without_hidden(Cli::command());
        let backup = root.find_subcommand("backup").unwrap();
        assert!(backup.find_subcommand("verify").is_none());
        assert!(backup.find_subcommand("file").unwrap().find_subcommand("verify").is_some());
    }

    #[test]
    fn every_command_has_a_man_page() {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().join("man1");
        man(&ManArgs { dir: Some(dir.clone()) }).unwrap();
        let mut found: Vec<String> =
            std::fs::read_dir(&dir).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
        found.sort();
        let mut wanted = Vec::new();
        page_names(&Cli::command(), "barque", &mut wanted);
        wanted.sort();
        assert_eq!(found, wanted);
        let page = std::fs::read_to_string(dir.join("barque-token-create.1")).unwrap();
        assert!(page.contains("Number of machines that can join"), "{page}");
        assert!(page.contains(".SH EXAMPLES\n"), "{page}");
    }
}
