//! Quoting for the commands that messages suggest. The writer of a message does not know its reader's shell.

/// The characters that end a single-quoted string in PowerShell. A POSIX shell knows only the first.
const SINGLE_QUOTES: [char; 5] = ['\'', '\u{2018}', '\u{2019}', '\u{201a}', '\u{201b}'];

/// Returns `word` in single quotes, as one argument for a POSIX shell.
///
/// A quote inside the word is put between double quotes. PowerShell does not know the usual escape with a backslash, and
/// would run the rest of the word as a command.
pub fn single_quoted(word: &str) -> String {
    let mut quoted = String::from("'");
    for letter in word.chars() {
        if SINGLE_QUOTES.contains(&letter) {
            quoted.extend(['\'', '"', letter, '"', '\'']);
        } else {
            quoted.push(letter);
        }
    }
    quoted + "'"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_inside_a_word_need_no_backslash() {
        assert_eq!(single_quoted(r"C:\My Files\a"), r"'C:\My Files\a'");
        assert_eq!(single_quoted("a'; id"), r#"'a'"'"'; id'"#);
        assert_eq!(single_quoted("a\u{2019}; id"), "'a'\"\u{2019}\"'; id'");
    }
}
