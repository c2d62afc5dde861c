//! The paths by which messages cite pages of the manual.

use std::path::Path;

/// The path of a page on this machine. `page` is its path in the checkout, and may end with an anchor.
pub fn cite(page: &str) -> String {
    match std::env::current_exe() {
        Ok(program) => cite_beside(&program, page),
        Err(_) => page.to_owned(),
    }
}

/// A package has the program in `PREFIX/bin`, and the pages in `PREFIX/share/doc/barque/docs`. Without that
/// directory, the path in the checkout is cited.
fn cite_beside(program: &Path, page: &str) -> String {
    let Some(prefix) = program.ancestors().nth(2) else { return page.to_owned() };
    let installed = prefix.join("share/doc/barque");
    if installed.join("docs").is_dir() { installed.join(page).display().to_string() } else { page.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "docs/operate/machines.md#remove-a-master";

    #[test]
    fn an_installed_program_cites_the_installed_page() {
        let prefix = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(prefix.path().join("share/doc/barque/docs")).unwrap();
        let cited = cite_beside(&prefix.path().join("bin/barque"), PAGE);
        assert_eq!(cited, format!("{}/share/doc/barque/{PAGE}", prefix.path().display()));
    }

    #[test]
    fn a_program_without_a_package_cites_the_checkout() {
        let target = tempfile::tempdir().unwrap();
        assert_eq!(cite_beside(&target.path().join("debug/barque"), PAGE), PAGE);
    }
}
