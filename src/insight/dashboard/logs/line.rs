//! A line of a log, its position among the lines of all pods, and its HTML.

use std::fmt;
use std::sync::Arc;

use jiff::Timestamp;
use maud::{Html, html};
use objects::log_text;
use regex::Regex;
use serde::{Deserialize, Serialize};

use super::style::Style;

/// How much of a line is shown and searched, with its timestamp.
pub const LINE_BYTES_MAX: usize = 16 * 1024;
/// The most changes of style, and the most matches, that are shown in a line. Each is an element of the page.
const CHANGES_MAX: usize = 200;
/// The classes that tell pods apart.
const POD_COLORS: [&str; 6] = ["blue", "green", "violet", "orange", "cyan", "magenta"];

/// Identifies a line, and orders it by time. The text forms of two positions have the same order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Position {
    /// Nanoseconds since 1970. A line that is stamped earlier than the line before it has the time of that line.
    pub(super) time: u64,
    pub(super) pod: Arc<str>,
    /// Counts the pod's lines of the same time, from 1. The position with 0 lies before them.
    pub(super) number: u32,
}

impl fmt::Display for Position {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:020} {} {:010}", self.time, self.pod, self.number)
    }
}

impl From<Position> for String {
    fn from(position: Position) -> Self {
        position.to_string()
    }
}

impl TryFrom<String> for Position {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let parse = || {
            let mut parts = text.split(' ');
            Some(Self {
                time: parts.next()?.parse().ok()?,
                pod: parts.next()?.into(),
                number: parts.next()?.parse().ok()?,
            })
        };
        parse().ok_or("a position must have a time, a pod and a number")
    }
}

/// Splits a line that was read with `timestamps=true` into nanoseconds since 1970 and the text. Without a timestamp, the
/// time is 0.
pub fn split_time(line: &[u8]) -> (u64, &[u8]) {
    let split = || {
        let space = line.iter().position(|byte| *byte == b' ')?;
        let time: Timestamp = str::from_utf8(&line[..space]).ok()?.parse().ok()?;
        Some((u64::try_from(time.as_nanosecond()).ok()?, &line[space + 1..]))
    };
    split().unwrap_or((0, line))
}

/// What is shown at a position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Line {
    /// A program's output, and the number of bytes that were left out at its end.
    Output { text: String, omitted: usize },
    /// A remark of the dashboard.
    Note(&'static str),
}

impl Line {
    pub fn bytes(&self) -> usize {
        match self {
            Self::Output { text, .. } => text.len(),
            Self::Note(text) => text.len(),
        }
    }

    pub fn render(&self, position: &Position, search: Option<&Regex>) -> Html {
        let time = Timestamp::from_nanosecond(position.time.into()).unwrap_or_default();
        let color = POD_COLORS[position.pod.bytes().map(usize::from).sum::<usize>() % POD_COLORS.len()];
        html! {
            div.line.remark[matches!(self, Self::Note(_))] data-position=(position.to_string()) {
                time { (format!("{time:.3} ")) }
                span.pod.(color) { (position.pod) " " }
                span.text {
                    @match self {
                        Self::Note(text) => (text),
                        Self::Output { text, omitted } => {
                            (colored(text, search))
                            @if *omitted > 0 { span.omitted { " … " (omitted) " more bytes are in the download" } }
                        },
                    }
                }
            }
        }
    }
}

/// A program's output with its styles, and with the matches of a search marked. Each line begins without a style.
fn colored(output: &str, search: Option<&Regex>) -> Html {
    let log_text::StyledText { text, mut styles } = log_text::with_styles(output);
    if let Some(first_omitted) = styles.get_mut(CHANGES_MAX) {
        first_omitted.1 = "0";
        styles.truncate(CHANGES_MAX + 1);
    }
    let matches = search.into_iter().flat_map(|search| search.find_iter(&text)).take(CHANGES_MAX);
    let matches: Vec<_> = matches.map(|found| found.range()).collect();

    let mut borders = vec![0, text.len()];
    borders.extend(styles.iter().map(|(offset, _)| *offset));
    borders.extend(matches.iter().flat_map(|range| [range.start, range.end]));
    borders.sort_unstable();
    borders.dedup();

    let mut style = Style::default();
    let mut changes = styles.into_iter().peekable();
    let mut pieces = Vec::new();
    for pair in borders.windows(2) {
        while let Some((_, sequence)) = changes.next_if(|(offset, _)| *offset <= pair[0]) {
            style.apply(sequence);
        }
        let is_match = matches.iter().any(|range| range.contains(&pair[0]));
        pieces.push((&text[pair[0]..pair[1]], style.classes(), is_match));
    }
    html! {
        @for (piece, classes, is_match) in pieces {
            @if is_match {
                mark { (piece) }
            } @else if classes.is_empty() {
                (piece)
            } @else {
                span class=(classes) { (piece) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn styles_and_matches_become_elements_and_markup_stays_text() {
        let search = Regex::new("O <").unwrap();
        assert_eq!(
            colored("\x1b[1;32mINFO\x1b[0m <b>ü\u{202e}\x1b]8;;javascript:x\x07", Some(&search)).into_string(),
            r#"<span class="green bold">INF</span><mark>O</mark><mark> &lt;</mark>b&gt;ü"#
        );
    }

    #[test]
    fn line_with_countless_styles_keeps_its_text_in_few_elements() {
        let html = colored(&"\x1b[31mx".repeat(2000), None).into_string();
        assert_eq!(html.matches("<span").count(), CHANGES_MAX);
        assert_eq!(html.matches('x').count(), 2000);
    }

    #[test]
    fn text_of_a_position_keeps_its_value_and_order() {
        let positions = [(9, "web", 10), (10, "web", 2), (10, "web", 10), (10, "web-1", 0)];
        let positions = positions.map(|(time, pod, number)| Position { time, pod: pod.into(), number });
        let texts = positions.clone().map(String::from);
        assert!(positions.is_sorted() && texts.is_sorted(), "{texts:?}");
        assert_eq!(texts.map(|text| Position::try_from(text).unwrap()), positions);
        assert!(Position::try_from("1 web".to_owned()).is_err());
    }
}
