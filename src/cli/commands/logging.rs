//! Log level and format: chosen by flag, else by environment variable, else by configuration key.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use base::telemetry::{self, Format};
use clap::Args;
use config_model::LogFile;
use objects::CompactSort;
use serde_json::json;
use tracing::Level;

use crate::Error;

const LEVEL_VARIABLE: &str = "BARQUE_LOG_LEVEL";
const FORMAT_VARIABLE: &str = "BARQUE_LOG_FORMAT";
const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];
/// The crates that `debug` and `trace` apply to. Libraries stay at `info` unless they are named: below that they log
/// request bodies, which contain Secrets.
const OWN_CRATES: &str = "access_model admission agent apiserver backup_model backups barque base bucket cel client \
    commands config_model configuration consensus controllers crd dashboard dashboard_server devices distribution \
    database egress explain health identity image_archive image_model image_state maintainer maintenance \
    maintenance_model master messages network_model node notification_model notifications objects oidc \
    package_archive placement plan plan_model pod_network pods policy_feed rbac registry replica_model repository \
    rollout_model router runtime scheduler spdy state store versions views volumes";
/// Modules of a component that are in another crate: their names as part of the component, and their targets. So a level
/// for `agent` applies to all of the agent.
const ALIASES: &[(&str, &str)] = &[
    ("agent::config", "pods::config"),
    ("agent::devices", "devices"),
    ("agent::events", "pods::events"),
    ("agent::pod_network", "pod_network"),
    ("agent::volumes", "volumes"),
    ("agent::csi", "volumes::csi"),
    ("agent::local_volumes", "volumes::local"),
    ("agent::mounts", "volumes::mounts"),
    ("barque::config", "configuration"),
    ("barque::node", "node"),
    ("cli::insight::dashboard", "dashboard_server"),
    ("master::backups", "backups::local"),
    ("master::backup_store", "backups::backup_store"),
    // The names in release 0.3.0, which configuration files may still have.
    ("audit", "apiserver::audit"),
    ("events", "registry::events"),
    ("hollow", "node::hollow"),
    ("network", "router"),
    ("simulation", "plan"),
    ("storage", "database"),
    ("barque::gateway", "barque::daemons::gateway"),
    ("barque::master", "barque::daemons::master"),
    ("barque::node_stop", "barque::daemons::node_stop"),
    ("configuration::master_file", "master::config"),
    ("barque::notify", "barque::daemons::notify"),
    ("controllers::runner", "controllers::framework::runner"),
    ("controllers::bootstrap_policy", "controllers::access::bootstrap_policy"),
    ("controllers::certificates", "controllers::access::certificates"),
    ("controllers::data_keys", "controllers::access::data_keys"),
    ("controllers::signing_keys", "controllers::access::signing_keys"),
    ("controllers::token_cleaner", "controllers::access::token_cleaner"),
];

/// The format of this process's log, once it has one.
static FORMAT: OnceLock<Format> = OnceLock::new();

/// The flags of all commands that write a log.
#[derive(Debug, Clone, Default, Args)]
pub struct LogArgs {
    /// Log level: off, error, warn, info, debug or trace; also per component, as in info,consensus=debug [default:
    /// BARQUE_LOG_LEVEL, else log.level in the configuration, else info]
    #[arg(long, value_name = "LEVEL")]
    pub log_level: Option<String>,
    /// Log format [default: BARQUE_LOG_FORMAT, else log.format in the configuration, else text]
    #[arg(long, value_name = "FORMAT", value_parser = ["text", "json"])]
    pub log_format: Option<String>,
}

impl LogArgs {
    /// The flags that were given, for a child process.
    ///
    /// # Errors
    /// [`Error::Usage`] when they or the environment variables, which the child inherits, are invalid.
    pub fn for_child(&self) -> Result<Vec<String>, Error> {
        resolve(self, |name| std::env::var(name).ok(), None)?;
        let flags = [("--log-level", &self.log_level), ("--log-format", &self.log_format)];
        Ok(flags.into_iter().filter_map(|(flag, value)| Some(format!("{flag}={}", value.as_ref()?))).collect())
    }
}

/// Starts the log of this process.
pub fn init(flags: &LogArgs, file: Option<&LogFile>) -> Result<(), Error> {
    let (format, filter) = resolve(flags, |name| std::env::var(name).ok(), file)?;
    telemetry::init(format, &filter)?;
    FORMAT.get_or_init(|| format);
    Ok(())
}

/// Writes the error with which the process exits, whatever the log level.
pub fn report_failure(error: &Error) {
    let mut line = format!("barque: {error}");
    if FORMAT.get() == Some(&Format::Json) {
        let now = base::clock::now();
        line = json!({"timestamp": now, "level": "ERROR", "message": line, "target": "barque"}).to_string();
    }
    if telemetry::stderr_is_journal() {
        line = telemetry::with_priority(Level::ERROR, &line);
    }
    eprintln!("{line}");
}

/// The format and the filter. An empty value counts as not set. Pure.
fn resolve(
    flags: &LogArgs,
    variable: impl Fn(&str) -> Option<String>,
    file: Option<&LogFile>,
) -> Result<(Format, String), Error> {
    let file = file.cloned().unwrap_or_default();
    let first = |sources: [(&'static str, Option<String>); 3], default: &str| {
        let given = sources.into_iter().find_map(|(source, value)| Some((source, value.filter(|it| !it.is_empty())?)));
        given.unwrap_or_else(|| ("default", default.to_owned()))
    };
    let (flag, variable_value) = (flags.log_format.clone(), variable(FORMAT_VARIABLE));
    let (source, format) =
        first([("--log-format", flag), (FORMAT_VARIABLE, variable_value), ("log.format", file.format)], "text");
    let format = format.parse::<Format>().map_err(|error| Error::Usage(format!("{source}: {error}")))?;
    let (flag, variable_value) = (flags.log_level.clone(), variable(LEVEL_VARIABLE));
    let (source, level) =
        first([("--log-level", flag), (LEVEL_VARIABLE, variable_value), ("log.level", file.level)], "info");
    let filter = filter(&level).ok_or_else(|| {
        Error::Usage(format!(
            "{source}: {level:?} is not a log level: use one of {}, or a list such as info,consensus=debug",
            LEVELS.join(", ")
        ))
    })?;
    Ok((format, filter))
}

/// The filter of `tracing` for a log level; `None` if it is invalid. `tracing` itself would take a misspelled level for
/// the name of a module, and log nothing.
fn filter(level: &str) -> Option<String> {
    let level = level.to_ascii_lowercase();
    let is_module = |name: &str| {
        name.starts_with(|letter: char| letter.is_ascii_alphabetic())
            && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "_:".contains(letter))
    };
    let (mut general, mut named) = ("info", Vec::new());
    for part in level.split(',').map(str::trim) {
        match part.split_once('=') {
            None if LEVELS.contains(&part) => general = part,
            Some((module, level)) if is_module(module) && LEVELS.contains(&level) => named.push((module, level)),
            _ => return None,
        }
    }
    let aliased = aliased(&named);
    let aliased = aliased.iter().map(|(target, level)| (target.as_str(), *level));
    let is_named = |target: &str| named.iter().any(|(module, _)| *module == target);
    let named: Vec<_> = aliased.filter(|(target, _)| !is_named(target)).chain(named.iter().copied()).collect();
    let is_verbose = matches!(general, "debug" | "trace");
    let own = OWN_CRATES.split(' ').filter(|_| is_verbose).map(|name| (name, general));
    // An error that stops Raft ends the process with one line that says why; openraft's own lines would hide it.
    let implied = own.chain([("openraft", "off")]).filter(|(name, _)| named.iter().all(|(module, _)| module != name));
    let mut filter = vec![if is_verbose { "info" } else { general }.to_owned()];
    filter.extend(implied.chain(named.iter().copied()).map(|(module, level)| format!("{module}={level}")));
    Some(filter.join(","))
}

/// The levels that the named modules imply for the targets of [`ALIASES`]. The most specific name decides.
fn aliased<'a>(named: &[(&str, &'a str)]) -> BTreeMap<String, &'a str> {
    let mut named = named.to_vec();
    named.compact_sort_by_key(|(module, _)| module.len());
    let mut levels = BTreeMap::new();
    for (module, level) in named {
        for &(alias, target) in ALIASES {
            if let Some(rest) = module.strip_prefix(alias) {
                levels.insert(format!("{target}{rest}"), level);
            } else if alias.starts_with(module) && !target.starts_with(module) {
                levels.insert(target.to_owned(), level);
            }
        }
    }
    levels
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn resolved(flag: Option<&str>, variable: Option<&str>, key: Option<&str>) -> Result<String, String> {
        let flags = LogArgs { log_level: flag.map(str::to_owned), log_format: None };
        let file = LogFile { level: key.map(str::to_owned), format: None };
        let environment = |name: &str| variable.filter(|_| name == LEVEL_VARIABLE).map(str::to_owned);
        resolve(&flags, environment, Some(&file)).map(|(_, filter)| filter).map_err(|error| error.to_string())
    }

    #[test]
    fn flag_overrides_variable_and_variable_overrides_key() {
        assert_eq!(resolved(None, None, None).unwrap(), "info,openraft=off");
        assert_eq!(resolved(None, Some(""), Some("WARN")).unwrap(), "warn,openraft=off");
        assert_eq!(resolved(None, Some("error"), Some("warn")).unwrap(), "error,openraft=off");
        assert_eq!(resolved(Some("off"), Some("error"), Some("warn")).unwrap(), "off,openraft=off");
    }

    #[test]
    fn invalid_level_names_its_source() {
        for level in ["verbose", "info,", "consensus", "consensus=loud", "a=b=c", "=debug", "[span]=debug"] {
            assert!(resolved(Some(level), None, None).unwrap_err().starts_with("--log-level: "), "{level}");
            assert!(resolved(None, Some(level), None).unwrap_err().starts_with("BARQUE_LOG_LEVEL: "), "{level}");
            assert!(resolved(None, None, Some(level)).unwrap_err().starts_with("log.level: "), "{level}");
        }
    }

    #[test]
    fn debug_applies_to_libraries_only_when_they_are_named() {
        let debug = filter("debug,agent=warn").unwrap();
        assert!(debug.starts_with("info,") && debug.contains(",consensus=debug,"), "{debug}");
        assert!(debug.ends_with(",agent=warn") && !debug.contains("agent=debug"), "{debug}");
        assert_eq!(filter("openraft=debug").unwrap(), "info,openraft=debug");
    }

    #[test]
    fn log_level_for_agent_also_applies_to_the_worker_crates() {
        let levels = |text: &str, target: &str| -> Vec<String> {
            let (filter, prefix) = (filter(text).unwrap(), format!("{target}="));
            filter.split(',').filter_map(|part| Some(part.strip_prefix(&prefix)?.to_owned())).collect()
        };
        assert_eq!(levels("debug,agent=warn", "pod_network"), ["warn"]);
        assert_eq!(levels("agent::volumes=debug,agent=warn", "volumes"), ["debug"]);
        assert_eq!(levels("volumes=trace,agent=warn", "volumes"), ["trace"]);
        assert_eq!(levels("agent::local_volumes::image=debug", "volumes::local::image"), ["debug"]);
        assert!(levels("agent::volumes=debug", "pod_network").is_empty());
    }

    #[test]
    fn log_level_for_master_also_applies_to_its_backups() {
        for (level, part) in [
            ("master=debug", "backups::local=debug"),
            ("master=debug", "backups::backup_store=debug"),
            ("master::backups=warn", "backups::local=warn"),
            ("master::backup_store::leader=off", "backups::backup_store::leader=off"),
        ] {
            let filter = filter(level).unwrap();
            assert!(filter.split(',').any(|directive| directive == part), "{filter}");
        }
    }

    #[test]
    fn former_name_does_not_override_a_more_specific_level() {
        let levels = "controllers=warn,controllers::access=debug";
        assert_eq!(filter(levels).unwrap(), format!("info,openraft=off,{levels}"));
    }

    #[test]
    fn component_names_of_release_0_3_0_still_select_their_modules() {
        let filter = filter("storage=debug,network::dns=trace,controllers::runner=off").unwrap();
        for part in ["database=debug", "router::dns=trace", "controllers::framework::runner=off"] {
            assert!(filter.split(',').any(|it| it == part), "{filter}");
        }
    }

    #[test]
    fn log_filter_lists_every_workspace_crate() {
        let paths =
            include_str!("../../../Cargo.toml").lines().filter_map(|line| line.split_once(" = { path = \"src/"));
        // The library of `machine` is named `barque`.
        let names: Vec<&str> = paths.map(|(name, _)| if name == "machine" { "barque" } else { name }).collect();
        assert_eq!(BTreeSet::from_iter(OWN_CRATES.split(' ')), BTreeSet::from_iter(names), "update OWN_CRATES");
    }
}
