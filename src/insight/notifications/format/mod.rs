//! Writes a message in the form that its receiver takes. Pure.

mod inert;
#[cfg(test)]
mod tests;

use health::finding::Severity;
use jiff::Timestamp;
use notification_model::Format;
use serde_json::json;

use self::inert::inert;
use crate::schedule::{Entry, Event};

/// Discord refuses more than 2,000 characters, and a character has at least one byte. The rest is for the code fence.
const SLACK_BYTES_MAX: usize = 1_990;
/// ntfy turns a message of more than 4,096 bytes into an attachment.
const TEXT_BYTES_MAX: usize = 4_000;
const JSON_ENTRIES_MAX: usize = 100;
/// The longest text or remedy of one finding, so that at least one finding fits into every message.
const SENTENCES_BYTES_MAX: usize = 600;
/// The room that is kept for the line that counts the findings that do not fit.
const LAST_LINE_BYTES: usize = 60;

const TEST: &str = "This is a test. Problems of this cluster will be reported here.";

/// The content of one message, in any format.
pub struct Message<'a> {
    /// The cluster's name for people.
    pub cluster: &'a str,
    /// The cluster's id, which differs in each copy of a cluster.
    pub cluster_id: &'a str,
    /// The name of the master that sends it.
    pub master: &'a str,
    pub time: Timestamp,
    /// The findings, the most urgent first. A test message has none.
    pub entries: &'a [Entry],
}

/// The body of a request.
pub struct Body {
    pub content_type: &'static str,
    pub text: String,
}

impl Message<'_> {
    pub fn body(&self, format: Format) -> Body {
        match format {
            Format::Slack => {
                // In a code block, none of the three programs reads `*`, `_`, `#`, `~` or `:name:` as markup.
                let text = format!("```\n{}\n```", self.text(SLACK_BYTES_MAX));
                let payload = json!({"text": text, "parse": "none", "unfurl_links": false, "unfurl_media": false});
                Body { content_type: "application/json", text: payload.to_string() }
            }
            Format::Text => Body { content_type: "text/plain; charset=utf-8", text: self.text(TEXT_BYTES_MAX) },
            Format::Json => Body { content_type: "application/json", text: self.json() },
        }
    }

    /// Whether the message reports a critical finding that has not ended.
    pub fn is_urgent(&self) -> bool {
        self.entries.iter().any(|entry| entry.severity == Severity::Critical && entry.event != Event::Resolved)
    }

    fn json(&self) -> String {
        let shown = &self.entries[..self.entries.len().min(JSON_ENTRIES_MAX)];
        let payload = json!({
            "cluster": self.cluster,
            "cluster_id": self.cluster_id,
            "master": self.master,
            "time": self.time,
            "test": self.entries.is_empty(),
            "findings": shown,
            "omitted": self.entries.len() - shown.len(),
        });
        payload.to_string()
    }

    fn text(&self, bytes_max: usize) -> String {
        let mut text = shorten(inert(&format!("Barque cluster {}: {}", self.cluster, self.summary())));
        if self.entries.is_empty() {
            return format!("{text}\n\n{TEST}");
        }
        // The first entry is always whole. Another is whole only if all after it still fit with one line each.
        let lines: Vec<String> = self.entries.iter().map(line).collect();
        let mut bytes_of_lines: usize = lines.iter().map(String::len).sum();
        for (position, (entry, line)) in self.entries.iter().zip(&lines).enumerate() {
            bytes_of_lines -= line.len();
            let room = bytes_max - LAST_LINE_BYTES - text.len();
            let paragraph = paragraph(entry);
            if position == 0 || paragraph.len() + bytes_of_lines <= room {
                text += &paragraph;
            } else if line.len() <= room {
                text += line;
            } else {
                let omitted = self.entries.len() - position;
                return format!("{text}\n\nAnd {omitted} more: see 'barque status'.");
            }
        }
        text
    }

    /// The numbers of entries, as in `1 critical, 2 resolved`.
    fn summary(&self) -> String {
        let mut parts = Vec::new();
        for wanted in ["critical", "warning", "info", "resolved"] {
            match self.entries.iter().filter(|entry| class(entry) == wanted).count() {
                0 => {}
                count if count > 1 && wanted == "warning" => parts.push(format!("{count} warnings")),
                count => parts.push(format!("{count} {wanted}")),
            }
        }
        if parts.is_empty() { "test".to_owned() } else { parts.join(", ") }
    }
}

fn class(entry: &Entry) -> &'static str {
    if entry.event == Event::Resolved { "resolved" } else { entry.severity.name() }
}

fn label(entry: &Entry) -> String {
    let still = if entry.event == Event::Reminder { "STILL " } else { "" };
    format!("{still}{}", class(entry).to_uppercase())
}

/// The short form of an entry, with the line break before it.
fn line(entry: &Entry) -> String {
    format!("\n{}: {}", label(entry), shorten(inert(&format!("{} {}", entry.code, entry.subject))))
}

/// The whole entry, with an empty line before it.
fn paragraph(entry: &Entry) -> String {
    let mut paragraph = format!("\n\n{}: {}", label(entry), shorten(inert(&entry.message)));
    if !entry.remedy.is_empty() {
        paragraph += "\nRemedy: ";
        paragraph += &shorten(inert(&entry.remedy));
    }
    paragraph
}

fn shorten(mut text: String) -> String {
    if text.len() > SENTENCES_BYTES_MAX {
        text.truncate(text.floor_char_boundary(SENTENCES_BYTES_MAX));
        text.push('…');
    }
    text
}
