//! `barque man` and `barque completion`: manual pages and shell completions, generated from the command line's
//! definition.

use std::io::Write;
use std::path::Path;

use clap::CommandFactory;

use crate::args::{Cli, CompletionArgs, ManArgs};
use crate::{Error, version};

/// Prints the manual page, or writes one for each command into a folder.
pub fn man(args: &ManArgs) -> Result<(), Error> {
    // A page's foot has room for the release alone.
    let grammar = Cli::command().version(version::RELEASE);
    if let Some(dir) = &args.dir {
        std::fs::create_dir_all(dir).map_err(Error::file("create", dir))?;
        return clap_mangen::generate_to(grammar, dir).map_err(Error::file("write man pages to", dir));
    }
    let mut page = Vec::new();
    clap_mangen::Man::new(grammar).render(&mut page).map_err(Error::file("make", Path::new("the manual page")))?;
    print_out(&page)
}

/// Prints the completions of a shell.
pub fn completion(args: &CompletionArgs) -> Result<(), Error> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "barque", &mut script);
    print_out(&script)
}

/// Prints all of it; a reader that has gone away is an error, not a panic.
pub fn print_out(bytes: &[u8]) -> Result<(), Error> {
    let mut out = std::io::stdout().lock();
    out.write_all(bytes).and_then(|()| out.flush()).map_err(Error::file("write to", Path::new("standard output")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_a_man_page() {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().join("man1");
        man(&ManArgs { dir: Some(dir.clone()) }).unwrap();
        let mut found: Vec<String> =
            std::fs::read_dir(&dir).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
        found.sort();
        let mut wanted = vec!["barque.1".to_owned()];
        for command in Cli::command().get_subcommands() {
            wanted.push(format!("barque-{}.1", command.get_name()));
            wanted.extend(
                command.get_subcommands().map(|it| format!("barque-{}-{}.1", command.get_name(), it.get_name())),
            );
        }
        wanted.sort();
        assert_eq!(found, wanted);
        let page = std::fs::read_to_string(dir.join("barque-token-create.1")).unwrap();
        assert!(page.contains("Number of machines that can join"), "{page}");
    }
}
