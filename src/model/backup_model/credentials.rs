//! S3 credentials, from files as AWS's tools, rclone, s3cmd, restic and providers' consoles write them.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Secret;

/// An access key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Credentials {
    /// Its id.
    pub access_key_id: String,
    /// Its secret.
    pub secret_access_key: Secret,
}

impl Credentials {
    /// Parses lines of `NAME=VALUE` or `NAME: VALUE`, or a JSON object. Of several profiles, `default` is used.
    ///
    /// # Errors
    /// With a message that quotes nothing of the file.
    pub fn parse(text: &str) -> Result<Self, String> {
        let json = serde_json::from_str::<Value>(text).unwrap_or_default();
        let pairs = match json.get("AccessKey").filter(|it| it.is_object()).unwrap_or(&json).as_object() {
            Some(fields) => fields.iter().filter_map(|(name, value)| Some((name.as_str(), value.as_str()?))).collect(),
            None => assignments(text),
        };
        let find = |names: &[&str]| {
            let mut found = pairs.iter().filter(|(name, value)| {
                let name = name.to_ascii_lowercase().replace(['_', '-', ' '], "");
                !value.is_empty() && names.contains(&name.trim_start_matches("export").trim_start_matches("aws"))
            });
            match (found.next(), found.next()) {
                (_, Some(_)) => Err("it has several keys: keep one, or name its profile [default]"),
                (first, None) => Ok(first.map(|(_, value)| (*value).to_owned())),
            }
        };
        if find(&["sessiontoken"])?.is_some() {
            return Err("it has a session token, which expires: create a permanent access key".into());
        }
        match (find(&["accesskeyid", "accesskey"])?, find(&["secretaccesskey", "secretkey"])?) {
            (Some(access_key_id), Some(secret)) => Ok(Self { access_key_id, secret_access_key: Secret(secret) }),
            _ => Err("it must have the lines AWS_ACCESS_KEY_ID=... and AWS_SECRET_ACCESS_KEY=...".into()),
        }
    }
}

fn assignments(text: &str) -> Vec<(&str, &str)> {
    let mut lines: Vec<&str> = text.split(['\r', '\n']).map(str::trim).collect();
    if let Some(start) = lines.iter().position(|line| line.eq_ignore_ascii_case("[default]")) {
        lines = lines[start + 1..].iter().copied().take_while(|line| !line.starts_with('[')).collect();
    }
    let pairs = lines.into_iter().filter_map(|line| line.split(" #").next()?.split_once(['=', ':']));
    pairs.map(|(name, value)| (name.trim(), value.trim().trim_matches(['"', '\'']))).collect()
}
