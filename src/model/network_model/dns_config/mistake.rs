//! Mistakes in the ConfigMap, and their text for an event.

use std::fmt;

/// How many mistakes a message lists. An event's message has at most 1,024 bytes.
const SHOWN_MAX: usize = 3;
/// How many bytes of the administrator's text a message repeats.
const QUOTE_MAX: usize = 80;

/// One mistake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mistake {
    /// The key of the ConfigMap.
    pub key: String,
    /// The line in that key, from 1; `None` if the key as a whole is wrong.
    pub line: Option<usize>,
    /// What is wrong, and what to do.
    pub text: String,
}

/// All mistakes of a ConfigMap: the first few, and the number of the others.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Mistakes {
    first: Vec<Mistake>,
    more: usize,
}

impl Mistakes {
    /// Adds one.
    pub fn add(&mut self, key: &str, line: Option<usize>, text: impl Into<String>) {
        if self.first.len() < SHOWN_MAX {
            self.first.push(Mistake { key: key.to_owned(), line, text: text.into() });
        } else {
            self.more += 1;
        }
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.first.is_empty()
    }
}

impl fmt::Display for Mistake {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "key {}", quoted(&self.key))?;
        if let Some(line) = self.line {
            write!(out, ", line {line}")?;
        }
        write!(out, ": {}", self.text)
    }
}

impl fmt::Display for Mistakes {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let first: Vec<String> = self.first.iter().map(Mistake::to_string).collect();
        out.write_str(&first.join("; "))?;
        if self.more > 0 {
            write!(out, "; and {} more", self.more)?;
        }
        Ok(())
    }
}

impl std::error::Error for Mistakes {}

/// A word in quotes, shortened, with invisible characters escaped.
pub(crate) fn quoted(word: &str) -> String {
    let mut text = String::new();
    for letter in word.chars() {
        if text.len() >= QUOTE_MAX {
            text.push_str("...");
            break;
        }
        text.extend(letter.escape_debug());
    }
    format!("\"{text}\"")
}
