//! The result of `barque net why`, as JSON and as text.

use std::net::IpAddr;

use serde::Serialize;
use serde_json::Value;

use explain::text::paragraph;

/// The stable form of `-o json`.
#[derive(Debug, Default, Serialize)]
pub struct Explanation {
    pub steps: Vec<Step>,
    /// What to do about the first step that fails; `None` if the pod reaches its target.
    pub remedy: Option<String>,
    /// A `List` of the NetworkPolicies that would allow the connections; `None` if no policy forbids them.
    pub manifest: Option<Value>,
    /// The pod's packets that NetworkPolicies have dropped recently, newest first.
    pub drops: Vec<RecentDrop>,
}

/// One step of the way.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Step {
    /// `pod`, `dns`, `service`, `endpoint`, `target`, `policy`, `drops` or `cause`.
    pub about: &'static str,
    pub ok: bool,
    /// Whether it deserves attention although it is no failure.
    pub warning: bool,
    pub text: String,
}

/// Dropped packets with the same destination.
#[derive(Debug, Serialize)]
pub struct RecentDrop {
    /// The node that dropped them.
    pub node: String,
    /// `egress` if the policies of the source dropped them, `ingress` if those of the destination did.
    pub direction: &'static str,
    pub destination: IpAddr,
    /// Both are `None` for protocols without ports.
    pub protocol: Option<&'static str>,
    pub port: Option<u16>,
    pub packets: u64,
    /// Seconds since the last one.
    pub age_seconds: u64,
}

impl Explanation {
    pub fn good(&mut self, about: &'static str, text: String) {
        self.steps.push(Step { about, ok: true, warning: false, text });
    }

    pub fn warn(&mut self, about: &'static str, text: String) {
        self.steps.push(Step { about, ok: true, warning: true, text });
    }

    /// Adds a step that fails. The remedy of the first one stays.
    pub fn bad(&mut self, about: &'static str, text: String, remedy: impl Into<String>) {
        self.steps.push(Step { about, ok: false, warning: false, text });
        self.remedy.get_or_insert_with(|| remedy.into());
    }

    /// The explanation for people. It ends with the manifest, from the first line `---` on.
    pub fn render(&self) -> String {
        let step = |step: &Step| {
            let mark = match (step.ok, step.warning) {
                (false, _) => '!',
                (true, true) => '-',
                (true, false) => ' ',
            };
            paragraph(&format!("{mark} {:<9} ", step.about), &step.text)
        };
        let mut text: String = self.steps.iter().map(step).collect();
        if let Some(remedy) = &self.remedy {
            text += &format!("\n{}", paragraph("What to do: ", remedy));
        }
        if let Some(Value::Array(items)) = self.manifest.as_ref().map(|list| &list["items"]) {
            text += "\nTo allow the connection, pass this to `kubectl apply -f -`:\n";
            for item in items {
                text += &format!("---\n{}\n", yaml(item).join("\n"));
            }
        }
        text
    }
}

/// The lines of a value in YAML's block style.
fn yaml(value: &Value) -> Vec<String> {
    let mut lines = Vec::new();
    match value {
        Value::Object(map) if !map.is_empty() => {
            for (key, value) in map {
                let (key, inner) = (scalar(key), yaml(value));
                let is_block = value.as_object().is_some_and(|map| !map.is_empty())
                    || value.as_array().is_some_and(|list| !list.is_empty());
                if is_block {
                    let indent = if value.is_array() { "" } else { "  " };
                    lines.push(format!("{key}:"));
                    lines.extend(inner.iter().map(|line| format!("{indent}{line}")));
                } else {
                    lines.push(format!("{key}: {}", inner.concat()));
                }
            }
        }
        Value::Array(list) if !list.is_empty() => {
            for (index, line) in list.iter().flat_map(|item| yaml(item).into_iter().enumerate()) {
                lines.push(format!("{} {line}", if index == 0 { '-' } else { ' ' }));
            }
        }
        Value::String(text) => lines.push(scalar(text)),
        other => lines.push(other.to_string()),
    }
    lines
}

/// A string, quoted unless every YAML parser reads it as one.
fn scalar(text: &str) -> String {
    const KEYWORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];
    let is_plain = text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.chars().all(|one| one.is_ascii_alphanumeric() || "./_-".contains(one))
        && !KEYWORDS.contains(&text.to_lowercase().as_str());
    if is_plain { text.to_owned() } else { Value::from(text).to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn yaml_output_quotes_strings_that_look_like_other_types() {
        let value = json!({
            "labels": {"a.b/c": "true", "on": "1", "empty": "", "cidr": "fd00::/64", "plain": "web"},
            "rules": [{"from": [{"podSelector": {}}, {"x": []}], "ports": [{"port": 80}]}, "No"],
        });
        let text = yaml(&value).join("\n");
        assert_eq!(serde_saphyr::from_str::<Value>(&text).unwrap(), value, "{text}");
        assert!(text.contains("  plain: web\n") && text.contains("rules:\n- from:\n  - podSelector: {}\n"), "{text}");
    }
}
