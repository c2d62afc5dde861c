//! A simplified model of iptables and nftables rules: enough to tell whether a new connection is dropped. Pure.
//!
//! Rules with a condition that the model lacks are ignored. A rule for some sources or interfaces counts if it accepts and
//! not if it drops, so a port that is open to the wrong sources is not noticed here, but by the other members' checks.

use std::collections::BTreeMap;

use serde_json::Value;

/// The deepest nesting of chains that nftables allows.
const DEPTH_MAX: usize = 16;
/// The prefix of the host's links to Barque's routers.
const ROUTER_LINK: &str = "bq";

/// The first packet of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Packet {
    /// From another machine, to a port of this protocol.
    Port(&'static str, u16),
    /// From a pod, through its router's link.
    Pod,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Action {
    #[default]
    Continue,
    Accept,
    Drop,
    Return,
    Jump(String),
}

#[derive(Debug, Default)]
struct Rule {
    /// Empty for all.
    protocols: Vec<String>,
    ports: Option<Vec<(u64, u64)>>,
    interfaces: Option<Vec<String>>,
    has_address: bool,
    is_ignored: bool,
    action: Action,
}

impl Rule {
    fn matches(&self, packet: Packet) -> bool {
        let on = |wanted: fn(&str) -> bool| self.interfaces.as_ref().is_none_or(|all| all.iter().any(|it| wanted(it)));
        let is_for_packet = match packet {
            Packet::Port(protocol, port) => {
                on(|name| name != "lo" && ![ROUTER_LINK, "docker", "br-"].iter().any(|it| name.starts_with(it)))
                    && (self.protocols.is_empty() || self.protocols.iter().any(|it| it == protocol))
                    && self
                        .ports
                        .as_ref()
                        .is_none_or(|all| all.iter().any(|it| (it.0..=it.1).contains(&u64::from(port))))
            }
            Packet::Pod => on(|name| name.starts_with(ROUTER_LINK)) && self.protocols.is_empty() && !self.has_address,
        };
        let is_partial = self.has_address || self.interfaces.is_some();
        is_for_packet && !self.is_ignored && !(is_partial && matches!(self.action, Action::Drop | Action::Return))
    }
}

#[derive(Debug, Default)]
struct Chain {
    drops_by_default: bool,
    rules: Vec<Rule>,
}

/// The chains of one table.
#[derive(Debug, Default)]
pub struct Table(BTreeMap<String, Chain>);

impl Table {
    /// Whether a base chain drops a packet.
    pub fn drops(&self, chain: &str, packet: Packet) -> bool {
        self.walk(chain, packet, 0).unwrap_or_else(|| self.0.get(chain).is_some_and(|chain| chain.drops_by_default))
    }

    /// Whether the packet is dropped; `None` if no rule decides.
    fn walk(&self, chain: &str, packet: Packet, depth: usize) -> Option<bool> {
        let chain = self.0.get(chain).filter(|_| depth < DEPTH_MAX)?;
        for rule in chain.rules.iter().filter(|rule| rule.matches(packet)) {
            let verdict = match &rule.action {
                Action::Continue => None,
                Action::Accept => Some(false),
                Action::Drop => Some(true),
                Action::Return => return None,
                Action::Jump(target) => self.walk(target, packet, depth + 1),
            };
            if verdict.is_some() {
                return verdict;
            }
        }
        None
    }

    /// Reads the output of `iptables -S`.
    pub fn from_iptables(listing: &str) -> Self {
        let mut table = Self::default();
        for line in listing.lines() {
            // Quoted comments and log prefixes can look like options.
            let unquoted = line.split('"').step_by(2).collect::<Vec<_>>().join("_");
            match unquoted.split_whitespace().collect::<Vec<_>>()[..] {
                ["-P", chain, policy] => table.chain(chain).drops_by_default = policy == "DROP",
                ["-A", chain, ref options @ ..] => table.chain(chain).rules.push(iptables_rule(options)),
                _ => {}
            }
        }
        table
    }

    /// Reads the output of `nft -j list table`.
    pub fn from_nftables(listing: &Value) -> Self {
        let items = || listing["nftables"].as_array().into_iter().flatten();
        let sets: BTreeMap<String, &Value> = items()
            .filter_map(|item| Some((format!("@{}", item["set"]["name"].as_str()?), &item["set"]["elem"])))
            .collect();
        let mut table = Self::default();
        for item in items() {
            if let Some(name) = item["chain"]["name"].as_str() {
                table.chain(name).drops_by_default = item["chain"]["policy"] == "drop";
            } else if let (Some(chain), Some(parts)) = (item["rule"]["chain"].as_str(), item["rule"]["expr"].as_array())
            {
                table.chain(chain).rules.extend(nftables_rules(parts, &sets));
            }
        }
        table
    }

    fn chain(&mut self, name: &str) -> &mut Chain {
        self.0.entry(name.to_owned()).or_default()
    }
}

fn iptables_rule(options: &[&str]) -> Rule {
    let mut rule = Rule::default();
    for pair in options.chunks(2) {
        match *pair {
            ["-m" | "--comment", _] | ["--dst-type", "LOCAL"] => {}
            ["--ctstate" | "--state", states] if states.contains("NEW") => {}
            ["-p", protocol] => rule.protocols.push(protocol.to_owned()),
            ["-s" | "-d", _] | ["--src-range", _] => rule.has_address = true,
            ["-i", name] => rule.interfaces = Some(vec![name.to_owned()]),
            ["--dport" | "--dports", list] => {
                let range = |text: &str| {
                    let (first, last) = text.split_once(':').unwrap_or((text, text));
                    Some((first.parse().ok()?, last.parse().ok()?))
                };
                rule.ports = Some(list.split(',').filter_map(range).collect());
            }
            ["-j" | "-g", target] => {
                rule.action = match target {
                    "ACCEPT" => Action::Accept,
                    "DROP" | "REJECT" => Action::Drop,
                    "RETURN" => Action::Return,
                    chain => Action::Jump(chain.to_owned()),
                };
                break;
            }
            _ => rule.is_ignored = true,
        }
    }
    rule
}

/// The rules for one of nftables: one for each entry of a verdict map.
fn nftables_rules(parts: &[Value], sets: &BTreeMap<String, &Value>) -> Vec<Rule> {
    let rule = |entry: Option<(&Value, &Value)>| {
        let mut rule = Rule::default();
        for part in parts {
            if let Some(test) = part.get("match") {
                rule.is_ignored |= !matches!(test["op"].as_str(), Some("==" | "in"));
                add_condition(&mut rule, &test["left"], &elements(&test["right"], sets));
            } else if let (Some(map), Some((key, verdict))) = (part.get("vmap"), entry) {
                add_condition(&mut rule, &map["key"], &[key]);
                rule.action = nftables_action(verdict);
            } else if rule.action == Action::Continue {
                rule.is_ignored |= part.get("limit").is_some() || part.get("xt").is_some();
                rule.action = nftables_action(part);
            }
        }
        rule
    };
    match parts.iter().find_map(|part| part["vmap"]["data"]["set"].as_array()) {
        Some(entries) => entries.iter().map(|entry| rule(Some((&entry[0], &entry[1])))).collect(),
        None => vec![rule(None)],
    }
}

fn nftables_action(part: &Value) -> Action {
    match part.as_object().and_then(|part| part.iter().next()).map(|(key, value)| (key.as_str(), value)) {
        Some(("accept", _)) => Action::Accept,
        Some(("drop" | "reject", _)) => Action::Drop,
        Some(("return", _)) => Action::Return,
        Some(("jump" | "goto", to)) => Action::Jump(to["target"].as_str().unwrap_or_default().to_owned()),
        _ => Action::Continue,
    }
}

/// The values on the right of a match: one, a list, an anonymous set or a named one.
fn elements<'a>(right: &'a Value, sets: &BTreeMap<String, &'a Value>) -> Vec<&'a Value> {
    let list = right.as_str().and_then(|name| sets.get(name).copied()).or(right.get("set")).unwrap_or(right);
    list.as_array().map_or_else(|| vec![list], |list| list.iter().collect())
}

fn add_condition(rule: &mut Rule, left: &Value, values: &[&Value]) {
    let names = || values.iter().filter_map(|value| value.as_str().map(str::to_owned)).collect::<Vec<_>>();
    let key = [&left["payload"]["field"], &left["meta"]["key"], &left["ct"]["key"]].into_iter().find_map(Value::as_str);
    match key {
        Some("dport") => {
            let range = |value: &&Value| match value.as_u64() {
                Some(port) => Some((port, port)),
                None => value["range"][0].as_u64().zip(value["range"][1].as_u64()),
            };
            rule.ports = Some(values.iter().filter_map(range).collect());
            rule.protocols.extend(left["payload"]["protocol"].as_str().filter(|it| *it != "th").map(str::to_owned));
        }
        Some("l4proto" | "protocol" | "nexthdr") => rule.protocols = names(),
        Some("iif" | "iifname") => rule.interfaces = Some(names()),
        Some("saddr" | "daddr") => rule.has_address = true,
        Some("state") => rule.is_ignored |= !names().iter().any(|state| state == "new"),
        _ => rule.is_ignored = true,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const API: Packet = Packet::Port("tcp", 6443);

    #[test]
    fn iptables_rules_are_followed_through_chains() {
        let ufw = "-P INPUT DROP\n-A INPUT -j before\n-A before -i lo -j ACCEPT\n\
                   -A before -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT\n-A before -j not-local\n-A before -j user\n\
                   -A not-local -m addrtype --dst-type LOCAL -j RETURN\n-A not-local -j DROP\n";
        for (rule, drops) in [
            ("", true),
            ("-p tcp -m tcp --dport 6443 -j ACCEPT", false),
            ("-p udp -m udp --dport 6443 -j ACCEPT", true),
            ("-p tcp -m multiport --dports 22,6000:7000 -m comment --comment \"a -j DROP\" -j ACCEPT", false),
            ("-s 10.0.0.0/24 -j ACCEPT", false),
            ("-i bq12 -j ACCEPT", true),
            ("-j user", true),
        ] {
            assert_eq!(Table::from_iptables(&format!("{ufw}-A user {rule}")).drops("INPUT", API), drops, "{rule}");
        }
        for (rule, drops) in [("-j REJECT --reject-with icmp-host-prohibited", true), ("-s 10.9.9.9/32 -j DROP", false)]
        {
            assert_eq!(Table::from_iptables(&format!("-P INPUT ACCEPT\n-A INPUT {rule}")).drops("INPUT", API), drops);
        }
    }

    #[test]
    fn nftables_rules_are_matched_by_port_set_and_link() {
        let accept = |left: &Value, right: Value| json!([{"match": {"op": "==", "left": left, "right": right}}, {"accept": null}]);
        let (port, link) =
            (json!({"payload": {"protocol": "tcp", "field": "dport"}}), json!({"meta": {"key": "iifname"}}));
        let by_link = json!([{"vmap": {"key": link, "data": {"set": [["eth0", {"accept": null}]]}}}]);
        for (rule, expected) in [
            (accept(&json!({"ct": {"key": "state"}}), json!(["established", "related"])), [true, true]),
            (accept(&port, json!(22)), [true, true]),
            (accept(&port, json!({"set": [22, {"range": [6000, 7000]}]})), [false, true]),
            (accept(&port, json!("@open")), [false, true]),
            (accept(&link, json!("lo")), [true, true]),
            (accept(&link, json!("bq*")), [true, false]),
            (by_link, [false, true]),
        ] {
            let table = Table::from_nftables(&json!({"nftables": [
                {"set": {"name": "open", "elem": [6443]}},
                {"chain": {"name": "in", "policy": "drop"}},
                {"rule": {"chain": "in", "expr": rule}},
            ]}));
            assert_eq!([API, Packet::Pod].map(|packet| table.drops("in", packet)), expected, "{rule}");
        }
    }
}
