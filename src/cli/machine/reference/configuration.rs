//! `docs/reference/configuration.md`, from the types of the configuration files: their doc comments and defaults.

use backups::local::Retention;
use configuration::NodeFile;
use master::config::MasterFile;
use objects::CompactSort;
use objects::allocation::Network;
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

use super::{code_list, inline};

const HEAD: &str = "\
# Configuration reference

<!-- Generated from the types in src/roles/configuration/ and src/roles/master/config/ by `make reference`. Do not edit. -->

A master reads `/etc/barque/master.yaml` and a node agent reads `/etc/barque/node.yaml`, once at startup: restart the service after a
change. `barque init` and `barque join` write both files, and you can also [write them yourself](../start/configuration-files.md). Unknown keys are errors.
";

const MASTER: &str = "
## master.yaml

`master.yaml` in `/usr/share/doc/barque/examples` (in a checkout: `config/`) is a commented example.
";

const NODE: &str = "
## node.yaml

`node.yaml` in `/usr/share/doc/barque/examples` (in a checkout: `config/`) is a commented example. The flags of [`barque node`](commands.md#barque-node) override the file.
";

const LOGGING: &str = "
## Logging

Masters, agents and gateways log to standard error. The flags `--log-level` and `--log-format` override the environment variables
`BARQUE_LOG_LEVEL` and `BARQUE_LOG_FORMAT`, which override `log.level` and `log.format`.

- The levels are `off`, `error`, `warn`, `info` (default), `debug` and `trace`. A level can be set per [crate](../architecture.md#crates) or
  module: `info,consensus=debug,volumes::csi=debug`.
- `debug` and `trace` apply to Barque's own code. Libraries stay at `info` unless you name them (`bollard=debug`); their output can contain
  Secrets.
- The formats are `text` (default) and `json`. A JSON line has `timestamp`, `level`, `target`, `message` and the record's own fields. The
  error with which a process exits is such a line too, unless the configuration could not be read.
- In the systemd journal each line has a priority: `journalctl -u barque-master -p warning` shows only warnings and errors.
- `barque up` passes the flags and variables to the processes that it starts. They log to `.barque/NAME/log`.
";

pub fn page() -> String {
    let retention = Retention::default();
    let master = json!({
        "podRange": Network::DEFAULT.pods.to_string(),
        "serviceRange": Network::DEFAULT.services.to_string(),
        "backups": {"keptHourly": retention.hourly, "keptDaily": retention.daily, "keptWeekly": retention.weekly},
    });
    let master_table = table::<MasterFile>(&master);
    let node_table = table::<NodeFile>(&crate::daemons::node::defaults());
    format!("{HEAD}{MASTER}{master_table}{NODE}{node_table}{LOGGING}")
}

/// One row for each key of a file. `defaults` has those that the program applies after parsing.
fn table<File: JsonSchema>(defaults: &Value) -> String {
    let settings = SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
    let schema = settings.into_generator().into_root_schema_for::<File>();
    format!("\n| Key | Type | Default | Description |\n|---|---|---|---|\n{}", rows("", schema.as_value(), defaults))
}

/// The rows of a section: required keys first, then in alphabetical order.
fn rows(prefix: &str, section: &Value, defaults: &Value) -> String {
    let is_required = |key: &str| list(&section["required"]).iter().any(|required| required == key);
    let mut keys: Vec<(&String, &Value)> = section["properties"].as_object().into_iter().flatten().collect();
    keys.compact_sort_by_key(|(key, _)| (!is_required(key), *key));
    let mut text = String::new();
    for (key, schema) in keys {
        let path = format!("{prefix}{key}");
        let comment = schema["description"].as_str().unwrap_or_else(|| panic!("{path} has no doc comment"));
        let (mut description, stated) = split_default(&inline(comment));
        // An optional value is "this or null".
        let inner = list(&schema["anyOf"]).first().unwrap_or(schema);
        let default = match [&defaults[key], &schema["default"]].into_iter().find_map(scalar) {
            _ if is_required(key) => "required".to_owned(),
            None => stated,
            Some(value) if stated.is_empty() || stated == value => format!("`{value}`"),
            Some(value) => {
                assert!(stated.contains(&format!("`{value}`")), "{path} defaults to {value}, not to {stated}");
                stated
            }
        };
        for choice in list(&inner["oneOf"]) {
            let meaning = inline(choice["description"].as_str().unwrap_or_default());
            description += &format!("<br>{}: {meaning}", code_list(choice["const"].as_str()));
        }
        text += &format!("| `{path}` | {} | {default} | {description} |\n", type_name(inner));
        text += &rows(&format!("{path}."), inner, &defaults[key]);
        text += &rows(&format!("{path}[]."), &inner["items"], &Value::Null);
    }
    text
}

/// A doc comment without its sentence "Defaults to X.", and X.
fn split_default(comment: &str) -> (String, String) {
    let Some((before, rest)) = comment.split_once(" Defaults to ") else { return (comment.to_owned(), String::new()) };
    let (default, after) = rest.split_once(". ").unwrap_or((rest.trim_end_matches('.'), ""));
    (format!("{before} {after}").trim_end().to_owned(), default.to_owned())
}

fn type_name(schema: &Value) -> &str {
    match list(&schema["type"]).first().unwrap_or(&schema["type"]).as_str() {
        Some("object") if schema["properties"].is_object() => "section",
        Some("object") => "map",
        Some("array") => "list",
        Some(name) => name,
        // A choice of names.
        None => "string",
    }
}

fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        _ => None,
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
