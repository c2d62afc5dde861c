//! Texts for the record and for people. Those that come from machines are limited, and lose their control characters.

const CHARACTERS_MAX: usize = 500;
const LOG_LINES_MAX: usize = 30;
const NAMES_MAX: usize = 10;

/// Returns a text as one line of limited length.
pub fn line(text: &str) -> String {
    let printable = |character: char| if character.is_control() { ' ' } else { character };
    let mut line: String = text.trim().chars().take(CHARACTERS_MAX).map(printable).collect();
    if text.trim().chars().nth(CHARACTERS_MAX).is_some() {
        line.push('…');
    }
    line
}

/// Returns a text as one line without a final period, so that it can end another sentence.
pub fn clause(text: &str) -> String {
    line(text).trim_end_matches('.').to_owned()
}

/// Returns the last lines of a log.
pub fn log(lines: &[String]) -> Vec<String> {
    let first = lines.len().saturating_sub(LOG_LINES_MAX);
    lines[first..].iter().map(|text| line(text)).collect()
}

/// Lists the first few names, and counts the others.
pub fn names(names: &[&str]) -> String {
    if names.len() <= NAMES_MAX {
        return names.join(", ");
    }
    format!("{} and {} more", names[..NAMES_MAX].join(", "), names.len() - NAMES_MAX)
}

/// Returns the release that a machine claims to run; empty if the text is no version.
pub fn release(text: &str) -> String {
    if crate::package::is_version(text) { text.to_owned() } else { String::new() }
}
