//! Text for people: paragraphs for terminals, lists of names, amounts and similar names.

/// The most characters in a line of a paragraph.
pub const WIDTH: usize = 100;
/// The longest text whose edit distance is computed, which takes quadratic time. No object has a longer name.
const COMPARED_BYTES_MAX: usize = 253;
/// How many names a sentence has before the others are only counted.
const NAMES_MAX: usize = 6;

/// Makes text safe for a terminal: characters that could move the cursor, change colors or reorder a line are escaped.
pub fn printable(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '\t' | '\n' | '\r' => out.push(' '),
            _ if is_control(letter) => out.extend(letter.escape_unicode()),
            _ => out.push(letter),
        }
    }
    out
}

/// Indented JSON that is safe for a terminal. `serde_json` escapes only the control characters below U+0020.
pub fn printable_json(value: &serde_json::Value) -> String {
    let mut out = String::new();
    for letter in format!("{value:#}\n").chars() {
        if letter != '\n' && is_control(letter) {
            out += &format!("\\u{:04x}", u32::from(letter));
        } else {
            out.push(letter);
        }
    }
    out
}

/// Whether a character is a control character, a Unicode line separator, or changes the direction of text.
fn is_control(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// The first `characters_max` characters of a text, with an ellipsis if it is longer.
pub fn shortened(text: &str, characters_max: usize) -> String {
    match text.char_indices().nth(characters_max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Wraps a text into lines of `WIDTH` characters. The first line begins with `prefix`, such as a bullet, and
/// the other lines are indented by the length of that prefix.
pub fn paragraph(prefix: &str, text: &str) -> String {
    let indent = prefix.chars().count();
    let mut out = prefix.to_owned();
    let mut column = indent;
    for word in printable(text).split_whitespace() {
        let length = word.chars().count();
        if column > indent && column + 1 + length > WIDTH {
            out.push('\n');
            out.extend(std::iter::repeat_n(' ', indent));
            column = indent;
        } else if column > indent {
            out.push(' ');
            column += 1;
        }
        out.push_str(word);
        column += length;
    }
    out.push('\n');
    out
}

/// Lists names in a sentence: `a`, `a and b`, `a, b and c`. A long list ends with `and 3 more`.
pub fn names<T: AsRef<str>>(all: &[T]) -> String {
    let first: Vec<&str> = all.iter().take(NAMES_MAX).map(AsRef::as_ref).collect();
    let Some((last, others)) = first.split_last() else { return String::new() };
    if others.is_empty() {
        (*last).to_owned()
    } else if all.len() > NAMES_MAX {
        // The count takes the place of `last`, and includes it.
        format!("{} and {} more", others.join(", "), all.len() - others.len())
    } else {
        format!("{} and {last}", others.join(", "))
    }
}

/// Formats a count with its noun: `1 pod`, `2 pods`.
pub fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Formats an amount of a resource as manifests do, such as `250m` or `1.5Gi`. `value` is in thousandths of a core for
/// CPU, and in bytes for memory and disk.
pub fn amount(resource: &str, value: i64) -> String {
    match resource {
        "cpu" if value % 1000 == 0 => (value / 1000).to_string(),
        "cpu" => format!("{value}m"),
        "memory" | "ephemeral-storage" => binary_quantity(value),
        _ if resource.starts_with("hugepages-") => binary_quantity(value),
        _ => value.to_string(),
    }
}

/// Formats bytes in the largest binary unit that fits, with at most one decimal: `1.5Gi`.
fn binary_quantity(bytes: i64) -> String {
    let units: [(&str, i64); 4] = [("Ti", 1 << 40), ("Gi", 1 << 30), ("Mi", 1 << 20), ("Ki", 1 << 10)];
    let (unit, unit_bytes) = units.into_iter().find(|(_, unit_bytes)| bytes >= *unit_bytes).unwrap_or(("", 1));
    let number = format!("{:.1}", bytes as f64 / unit_bytes as f64);
    format!("{}{unit}", number.trim_end_matches(".0"))
}

/// The edit distance between two names, ignoring case, if it is small enough for a typing error.
pub fn typo_distance(typed: &str, name: &str) -> Option<usize> {
    // One error, and one more for every five letters.
    let distance_max = 1 + typed.len() / 5;
    if typed.len() > COMPARED_BYTES_MAX || typed.len().abs_diff(name.len()) > distance_max {
        return None;
    }
    // The "optimal string alignment" distance counts inserted, deleted, replaced and swapped letters.
    let distance = strsim::osa_distance(&typed.to_lowercase(), &name.to_lowercase());
    (distance <= distance_max).then_some(distance)
}

/// The candidate that `typed` is most likely a misspelling of.
pub fn nearest<'a>(typed: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let with_distances = candidates.into_iter().filter_map(|name| Some((typo_distance(typed, name)?, name)));
    let (_, name) = with_distances.min()?;
    Some(name)
}

/// Whether `typed` can only be a misspelling of `name`: a letter is missing, added or swapped with its neighbor.
///
/// A name with another digit, or with one replaced letter, is no evident typo. The user may well mean a different
/// object, as with `db-1` and `db-2`, or `db-ro` and `db-rw`.
pub fn is_evident_typo(typed: &str, name: &str) -> bool {
    if typo_distance(typed, name).is_none() || digits(typed) != digits(name) {
        return false;
    }
    let typed_letters = lowercase_letters(typed);
    let name_letters = lowercase_letters(name);
    let has_one_replaced_letter = strsim::hamming(&typed_letters, &name_letters) == Ok(1);
    strsim::osa_distance(&typed_letters, &name_letters) <= 1 && !has_one_replaced_letter
}

fn digits(name: &str) -> String {
    name.replace(|letter: char| !letter.is_numeric(), "")
}

fn lowercase_letters(name: &str) -> String {
    name.replace(|letter: char| !letter.is_alphabetic(), "").to_lowercase()
}

/// The text after the first `start`, up to the next `end` or to the end of the text.
pub(crate) fn between<'t>(text: &'t str, start: &str, end: &str) -> Option<&'t str> {
    let (_, rest) = text.split_once(start)?;
    Some(rest.split_once(end).map_or(rest, |(inside, _)| inside))
}

/// Quotes a word for a shell, if it needs that.
pub fn quoted(word: &str) -> String {
    let is_plain = word.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.:/".contains(letter));
    if is_plain { word.to_owned() } else { messages::shell::single_quoted(word) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terminal_escape_codes_are_neutralized() {
        let shown = paragraph("", "a\u{1b}[2Jb\u{9b}c\u{7f}\u{202e}d\r\nü");
        assert_eq!(shown, "a\\u{1b}[2Jb\\u{9b}c\\u{7f}\\u{202e}d ü\n");
    }

    #[test]
    fn json_escapes_all_control_characters_and_keeps_its_value() {
        let value = serde_json::json!(["\u{1b}\u{9b}\\\u{202e}\nü"]);
        let shown = printable_json(&value);
        assert_eq!(shown, "[\n  \"\\u001b\\u009b\\\\\\u202e\\nü\"\n]\n");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&shown).unwrap(), value);
    }

    #[test]
    fn resource_amounts_are_formatted_as_kubernetes_quantities() {
        let shown =
            [("cpu", 2000), ("cpu", 250), ("memory", 3 << 29), ("memory", 64 << 20), ("memory", 0), ("pods", 3)];
        assert_eq!(shown.map(|(resource, value)| amount(resource, value)), ["2", "250m", "1.5Gi", "64Mi", "0", "3"]);
    }

    #[test]
    fn name_is_suggested_only_within_a_small_edit_distance() {
        assert_eq!(nearest("wbe", ["db", "web", "cache"]), Some("web"));
        assert_eq!(nearest("Web", ["wee", "web"]), Some("web"));
        assert_eq!(nearest("queue", ["db", "web"]), None);
    }

    #[test]
    fn variants_of_a_name_are_no_evident_typos() {
        for (typed, name) in [("wbe", "web"), ("setings", "settings"), ("DB_USER", "db-user")] {
            assert!(is_evident_typo(typed, name), "{typed}");
        }
        for (typed, name) in [("api-v2", "api-v1"), ("app-ro", "app-rw"), ("credentials-eu", "credentials-us")] {
            assert!(!is_evident_typo(typed, name), "{typed}");
        }
    }

    #[test]
    fn lines_are_broken_between_words_and_indented() {
        let text = paragraph("! ", &"word ".repeat(40));
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines.len() == 3 && lines.iter().all(|line| line.len() <= WIDTH), "{text}");
        assert!(lines[0].starts_with("! word word") && lines[1].starts_with("  word"), "{text}");
        assert_eq!(paragraph("", &"x".repeat(150)).len(), 151, "a word stays whole");
    }

    #[test]
    fn long_name_lists_are_abbreviated_with_a_count() {
        let list = |count: usize| names(&["a", "b", "c", "d", "e", "f", "g", "h"][..count]);
        assert_eq!([0, 1, 2, 3].map(list), ["", "a", "a and b", "a, b and c"]);
        assert_eq!(list(6), "a, b, c, d, e and f");
        assert_eq!(list(8), "a, b, c, d, e and 3 more");
    }
}
