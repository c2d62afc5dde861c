//! Validation of a pod's `dnsConfig`.
//!
//! Follows `validatePodDNSConfig` in `pkg/apis/core/validation/validation.go`.

use serde_json::Value;

use crate::validation::{Faults, is_empty, list, names, text};
use crate::values;

/// Limits of the C library on Linux.
const SERVERS_MAX: usize = 3;
const SEARCHES_MAX: usize = 32;
const SEARCH_LETTERS_MAX: usize = 2048;

/// Validates `dnsConfig`, at `path`, in a pod spec.
pub(super) fn config(faults: &mut Faults, path: &str, spec: &Value) {
    let config = &spec["dnsConfig"];
    let at = |field: &str| format!("{path}.{field}");
    if spec["dnsPolicy"] == "None" {
        if config.is_null() {
            return faults.required(path, "must provide `dnsConfig` when `dnsPolicy` is None");
        }
        if is_empty(&config["nameservers"]) {
            let detail = "must provide at least one DNS nameserver when `dnsPolicy` is None";
            return faults.required(&at("nameservers"), detail);
        }
    }
    let (servers, searches) = (&config["nameservers"], &config["searches"]);
    if values::list(servers).len() > SERVERS_MAX {
        faults.invalid(&at("nameservers"), servers, format!("must not have more than {SERVERS_MAX} nameservers"));
    }
    for (path, server) in list(&at("nameservers"), servers) {
        faults.address(&path, server);
    }
    let domains: Vec<&str> = values::list(searches).iter().map(values::text).collect();
    if domains.len() > SEARCHES_MAX {
        faults.invalid(&at("searches"), searches, format!("must not have more than {SEARCHES_MAX} search paths"));
    }
    if domains.join(" ").len() > SEARCH_LETTERS_MAX {
        let detail =
            format!("must not have more than {SEARCH_LETTERS_MAX} characters (including spaces) in the search list");
        faults.invalid(&at("searches"), searches, detail);
    }
    for (path, domain) in list(&at("searches"), searches) {
        // A dot is the root domain, alone or at the end.
        let name = values::text(domain);
        let name = if name == "." { continue } else { name.strip_suffix('.').unwrap_or(name) };
        faults.named(&path, name, names::dns_search_domain(name));
    }
    for (path, option) in list(&at("options"), &config["options"]) {
        if text(option, "name").is_empty() {
            faults.required(&path, "must not be empty");
        }
    }
}
