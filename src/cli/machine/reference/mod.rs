//! Generates the reference pages of `docs/` from the code, and tests that the committed pages are current.

mod commands;
mod configuration;

use std::path::Path;

/// Compares a page with what was generated; with `BARQUE_WRITE_DOCUMENTS` set, writes it first.
fn assert_current(page: &str, generated: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").join(page);
    if std::env::var_os("BARQUE_WRITE_DOCUMENTS").is_some() {
        std::fs::write(&path, generated).expect("the page is writable");
    }
    let committed = std::fs::read_to_string(&path).unwrap_or_default();
    let mut lines = generated.lines().zip(committed.lines().chain(std::iter::repeat("")));
    let difference = lines.find(|(generated, committed)| generated != committed);
    assert!(
        generated == committed,
        "{page} is out of date: run `make reference`. First difference (generated, committed): {difference:#?}"
    );
}

/// Plain text as one line of Markdown that is also valid in a table cell. Code spans are kept.
fn inline(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|");
    let escape = |(index, part): (usize, &str)| match index % 2 {
        0 => part.replace('<', "\\<").replace('*', "\\*"),
        _ => part.to_owned(),
    };
    line.split('`').enumerate().map(escape).collect::<Vec<_>>().join("`")
}

/// The values as code spans, separated by commas.
fn code_list(values: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    values.into_iter().map(|value| format!("`{}`", value.as_ref())).collect::<Vec<_>>().join(", ")
}

#[test]
fn the_command_reference_is_current() {
    assert_current("docs/reference/commands.md", &commands::page());
}

#[test]
fn the_configuration_reference_is_current() {
    assert_current("docs/reference/configuration.md", &configuration::page());
}

#[test]
fn help_text_is_escaped_for_tables() {
    assert_eq!(inline("source <(a | b)\n  or `c <d*` *"), "source \\<(a \\| b) or `c <d*` \\*");
}
