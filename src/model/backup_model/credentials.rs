//! S3 credentials, from files as AWS's tools, rclone, s3cmd, restic and providers' consoles write them.
//!
//! Credentials come only from such a file: never from the environment, or from a cloud's metadata service.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Secret;

/// The names of the settings, as [`normalize`] returns them.
const KEY_ID: &[&str] = &["accesskeyid", "accesskey", "keyid", "applicationkeyid"];
const SECRET: &[&str] = &["secretaccesskey", "secretkey", "applicationkey"];
const SESSION_TOKEN: &[&str] = &["sessiontoken", "securitytoken"];
const REGION: &[&str] = &["region", "defaultregion"];
/// The prefixes that shells and providers put before these names, in this order.
const PREFIXES: [&str; 8] = ["export", "set", "$env", "aws", "b2", "minio", "s3", "scw"];

/// A name and its value.
type Setting = (String, String);

/// An access key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Credentials {
    /// The key's id.
    pub access_key_id: String,
    /// The key's secret.
    pub secret_access_key: Secret,
    /// The token of a temporary key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_token: Option<Secret>,
}

impl Credentials {
    /// Parses lines of `NAME=VALUE` or `NAME: VALUE`, JSON, or CSV with headings. Of several profiles, `default` is used.
    ///
    /// # Errors
    /// With a message that quotes nothing of the file.
    pub fn parse(text: &str) -> Result<Self, String> {
        let settings = settings(text);
        let find = |names: &[&str]| {
            let mut found = values(&settings, names);
            if found.len() > 1 {
                return Err("it has several keys: keep one, or name its profile [default]");
            }
            Ok(found.pop_first().map(str::to_owned))
        };
        let (Some(access_key_id), Some(secret)) = (find(KEY_ID)?, find(SECRET)?) else {
            return Err(
                "it must have the lines AWS_ACCESS_KEY_ID=... and AWS_SECRET_ACCESS_KEY=..., or be the CSV or \
                        JSON file of an access key"
                    .into(),
            );
        };
        Ok(Self { access_key_id, secret_access_key: Secret(secret), session_token: find(SESSION_TOKEN)?.map(Secret) })
    }
}

/// The region in a credentials file, if it names exactly one.
pub fn region(text: &str) -> Option<String> {
    let settings = settings(text);
    let mut found = values(&settings, REGION);
    if found.len() > 1 {
        return None;
    }
    found.pop_first().map(str::to_owned)
}

/// The different values that the settings of these names have.
fn values<'a>(settings: &'a [Setting], names: &[&str]) -> BTreeSet<&'a str> {
    let named = settings.iter().filter(|(name, _)| names.contains(&normalize(name).as_str()));
    named.map(|(_, value)| value.trim()).filter(|value| !value.is_empty()).collect()
}

fn normalize(name: &str) -> String {
    let name = name.to_ascii_lowercase().replace(['_', '-', ' ', '\t', ':'], "");
    PREFIXES.iter().fold(name.as_str(), |rest, prefix| rest.strip_prefix(prefix).unwrap_or(rest)).to_owned()
}

fn settings(text: &str) -> Vec<Setting> {
    let text = text.trim_start_matches('\u{feff}');
    if let Ok(json) = serde_json::from_str::<Value>(text) {
        return json_fields(&json);
    }
    let lines: Vec<&str> = text.split(['\r', '\n']).filter(|line| !line.trim().is_empty()).collect();
    table_cells(&lines).unwrap_or_else(|| assignments(&lines))
}

/// The text fields at any depth: AWS's tools wrap a key in `AccessKey` or `Credentials`.
fn json_fields(json: &Value) -> Vec<Setting> {
    let mut fields = Vec::new();
    for (name, value) in json.as_object().into_iter().flatten() {
        match value.as_str() {
            Some(text) => fields.push((name.clone(), text.to_owned())),
            None => fields.extend(json_fields(value)),
        }
    }
    fields
}

/// The cells of a CSV file with their headings; `None` if the lines are not one. Spreadsheets may save it with semicolons
/// or tabs.
fn table_cells(lines: &[&str]) -> Option<Vec<Setting>> {
    let (first, rows) = lines.split_first()?;
    let separator = first.chars().find(|letter| [',', ';', '\t'].contains(letter))?;
    let headings = split_row(first, separator);
    let has_heading = |names: &[&str]| headings.iter().any(|heading| names.contains(&normalize(heading).as_str()));
    if !has_heading(KEY_ID) || !has_heading(SECRET) {
        return None;
    }
    Some(rows.iter().flat_map(|row| headings.iter().cloned().zip(split_row(row, separator))).collect())
}

/// Splits at the separators outside quotes, and drops the quotes: no key contains one.
fn split_row(row: &str, separator: char) -> Vec<String> {
    let mut cells = Vec::new();
    let mut cell = String::new();
    let mut is_quoted = false;
    for letter in row.chars() {
        if letter == '"' {
            is_quoted = !is_quoted;
        } else if letter == separator && !is_quoted {
            cells.push(std::mem::take(&mut cell));
        } else {
            cell.push(letter);
        }
    }
    cells.push(cell);
    cells
}

fn assignments(lines: &[&str]) -> Vec<Setting> {
    let mut lines: Vec<&str> = lines.iter().map(|line| line.trim()).collect();
    if let Some(start) = lines.iter().position(|line| line.eq_ignore_ascii_case("[default]")) {
        lines = lines[start + 1..].iter().copied().take_while(|line| !line.starts_with('[')).collect();
    }
    lines.into_iter().filter_map(assignment).collect()
}

fn assignment(line: &str) -> Option<Setting> {
    let line = line.split(" #").next()?;
    // PowerShell's `$Env:NAME=VALUE` has a colon in the name.
    let separators: &[char] = if line.starts_with('$') { &['='] } else { &['=', ':'] };
    let (name, value) = line.split_once(separators)?;
    Some((name.to_owned(), value.trim().trim_matches(['"', '\'']).to_owned()))
}
