//! `pattern`: a regular expression in Go's syntax, with the limits that schemas set.

use objects::re2;
use regex::Regex;

/// Longest pattern, in bytes.
const LENGTH_MAX: usize = 16 * 1024;

/// How large a compiled pattern may be, in bytes.
const SIZE_MAX: usize = 1024 * 1024;

/// How deep its groups may nest: patterns are also compiled on small threads.
const NESTING_MAX: u32 = 100;

/// A compiled pattern.
#[derive(Debug, Clone)]
pub struct Pattern {
    text: Box<str>,
    regex: Regex,
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Pattern {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// What is wrong with it, or that it is too large.
    pub fn new(text: &str) -> Result<Self, String> {
        if text.len() > LENGTH_MAX {
            return Err(format!("the pattern is longer than {LENGTH_MAX} bytes"));
        }
        Ok(Self { text: text.into(), regex: re2::compile(text, SIZE_MAX, NESTING_MAX)? })
    }

    /// As it was given.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Whether it matches anywhere in a text.
    pub fn is_match(&self, text: &str) -> bool {
        self.regex.is_match(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_too_long_or_too_large_when_compiled_are_rejected() {
        for pattern in ["((a{100}){100}){100}".to_owned(), "a".repeat(LENGTH_MAX + 1)] {
            assert!(Pattern::new(&pattern).is_err(), "{}", &pattern[..20]);
        }
    }
}
