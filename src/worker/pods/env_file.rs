//! The files that `fileKeyRef` reads: lines of `NAME='value'`, a subset of the shell's syntax. Pure.

/// The value of the first assignment to `key`. Values may span lines; `#` begins a comment.
///
/// # Errors
/// With a message that quotes nothing from the file, when the text up to that assignment is malformed.
pub(super) fn value<'a>(text: &'a str, key: &str) -> Result<Option<&'a str>, String> {
    let first_line = |text: &'a str| text.split_once('\n').unwrap_or((text, ""));
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let malformed = |reason: &str| {
            let number = text[..text.len() - rest.len()].matches('\n').count() + 1;
            format!("line {number}: {reason}")
        };
        let (line, mut next) = first_line(rest);
        if !line.starts_with('#') {
            let name = line.split_once('=').map(|(name, _)| name);
            let name = name.filter(|name| !name.is_empty() && !name.ends_with([' ', '\t']));
            let name = name.ok_or_else(|| malformed("expected NAME='value'"))?;
            let assigned = &rest[name.len() + 1..];
            // As in a shell, a space after `=` ends an empty value.
            let mut value = "";
            if !assigned.starts_with([' ', '\t']) {
                let quoted = assigned.strip_prefix('\'').and_then(|quoted| quoted.split_once('\''));
                let (inside, after) = quoted.ok_or_else(|| malformed("the value must be in single quotes"))?;
                let (trailing, below) = first_line(after);
                if !trailing.trim().is_empty() && !trailing.trim().starts_with('#') {
                    return Err(malformed("unexpected text after the closing quote"));
                }
                (value, next) = (inside, below);
            }
            if name == key {
                return Ok(Some(value));
            }
        }
        rest = next.trim_start();
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_literal_and_errors_name_the_line() {
        let text = "# note\n\n  A='1 $B' # note\nB='two\nC=lines'\nE= 'x'\nA='again'";
        for (key, expected) in [("A", Some("1 $B")), ("B", Some("two\nC=lines")), ("C", None), ("E", Some(""))] {
            assert_eq!(value(text, key), Ok(expected), "{key}");
        }
        for line in ["hunter2", "A=hunter2", "A ='hunter2'", "='hunter2'", "A='hunter2", "A='1' hunter2"] {
            let error = value(&format!("Z='1'\n{line}"), "A").unwrap_err();
            assert!(error.starts_with("line 2: ") && !error.contains("hunter2"), "{line}: {error}");
        }
    }
}
