//! Writes a JSON value as YAML in kubectl's layout, so that an edited kubeconfig looks as its user knows it.

use serde_json::Value;

/// The words that some YAML parser reads as a boolean, a number or null.
const KEYWORDS: [&str; 12] = ["true", "false", "null", "yes", "no", "on", "off", "y", "n", "nan", "inf", "infinity"];

/// Returns the value in YAML's block style, with a final line break.
pub fn to_yaml(value: &Value) -> String {
    lines(value).join("\n") + "\n"
}

/// Returns the lines of a value, without the indentation of its parents.
fn lines(value: &Value) -> Vec<String> {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            fields.iter().flat_map(|(key, value)| field_lines(key, value)).collect()
        }
        Value::Array(items) if !items.is_empty() => items.iter().flat_map(item_lines).collect(),
        Value::String(text) => vec![string(text)],
        // For numbers, booleans, null, `{}` and `[]`, JSON is valid YAML.
        other => vec![other.to_string()],
    }
}

fn field_lines(key: &str, value: &Value) -> Vec<String> {
    let key = string(key);
    let value_lines = lines(value);
    let indent = match value {
        Value::Object(fields) if !fields.is_empty() => "  ",
        // kubectl does not indent a list below its key.
        Value::Array(items) if !items.is_empty() => "",
        _ => return vec![format!("{key}: {}", value_lines.concat())],
    };
    let mut result = vec![format!("{key}:")];
    result.extend(value_lines.iter().map(|line| format!("{indent}{line}")));
    result
}

fn item_lines(item: &Value) -> Vec<String> {
    let mut result = lines(item);
    for (index, line) in result.iter_mut().enumerate() {
        line.insert_str(0, if index == 0 { "- " } else { "  " });
    }
    result
}

/// Returns a string as a YAML scalar: in quotes, unless every parser reads it as that string without them.
fn string(text: &str) -> String {
    let is_plain = text.starts_with(|first: char| first.is_ascii_alphabetic() || first == '/')
        && !text.ends_with(':')
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._/@:+=".contains(&byte))
        && !KEYWORDS.contains(&text.to_ascii_lowercase().as_str());
    if is_plain { text.to_owned() } else { Value::from(text).to_string() }
}
