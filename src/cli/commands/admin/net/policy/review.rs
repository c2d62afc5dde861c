//! What NetworkPolicies say about the connections of one pod, as steps of an explanation.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use explain::text::names;
use k8s_openapi::api::core::v1 as api;
use network_model::findings::Dropped;
use network_model::policies::{Connection, Direction, End, Pod, Policy, Protocol, Side, judge, label_set};
use objects::CompactSort;

use super::allowance::{Allowance, manifest};
use super::facts::PolicyFacts;
use crate::admin::net::destination::addresses;
use crate::admin::net::steps::{Explanation, RecentDrop};

const DNS_PORT: u16 = 53;
/// How many recent drops become steps; `-o json` has all.
const DROPS_SHOWN: usize = 5;
/// A drop of this age may be that of the probe.
const PROBE_AGE_SECONDS: u64 = 10;

/// Judges the connections of one pod, and collects the policies that would allow them.
pub struct Review<'a> {
    facts: &'a PolicyFacts,
    policies: Vec<Policy>,
    /// The client; `None` if there are no policies.
    source: Option<(&'a api::Pod, Pod)>,
    /// Pods without `hostNetwork`, by address.
    pods: BTreeMap<IpAddr, Pod>,
    dns: Pod,
    allowances: Vec<Allowance>,
}

/// What the policies say about one connection.
#[derive(Default)]
pub struct Decision {
    /// The ends that are isolated.
    ends: Vec<IsolatedEnd>,
    /// Whether a node has just dropped such a connection.
    pub just_dropped: bool,
}

struct IsolatedEnd {
    direction: Direction,
    /// The isolating policies, as `namespace/name`.
    policies: Vec<String>,
    /// A sentence on the rule that allows the connection, or on the lack of one.
    text: String,
    /// What would allow the connection; `None` if a rule does.
    missing: Option<Allowance>,
    /// A sentence on why the policies have no effect at this end.
    unenforced: Option<String>,
}

impl IsolatedEnd {
    fn drops(&self) -> bool {
        self.missing.is_some() && self.unenforced.is_none()
    }
}

impl Decision {
    /// Whether a node that enforces policies drops the connection.
    pub fn is_dropped(&self) -> bool {
        self.ends.iter().any(IsolatedEnd::drops)
    }

    pub fn isolates_destination(&self) -> bool {
        self.ends.iter().any(|end| end.direction == Direction::Ingress && end.unenforced.is_none())
    }

    /// `NetworkPolicy d/a drops`, or `NetworkPolicies d/a and d/b drop`.
    pub fn culprits(&self) -> String {
        let all: BTreeSet<&String> = self.ends.iter().filter(|end| end.drops()).flat_map(|end| &end.policies).collect();
        clause(&all.into_iter().cloned().collect::<Vec<_>>(), "drop")
    }
}

/// Policies as the subject of a verb.
fn clause(policies: &[String], verb: &str) -> String {
    match &policies.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [one] => format!("NetworkPolicy {one} {verb}s"),
        all => format!("NetworkPolicies {} {verb}", names(all)),
    }
}

fn has_host_network(pod: &api::Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true))
}

fn end_name(direction: Direction) -> &'static str {
    match direction {
        Direction::Egress => "source",
        Direction::Ingress => "destination",
    }
}

impl<'a> Review<'a> {
    /// The remedy for a drop.
    pub const REMEDY: &'static str = "if the connection is intended, apply the NetworkPolicy below, or add its rule to an \
                                      existing one.";

    /// A review for the pod `namespace/name`.
    pub fn new(facts: &'a PolicyFacts, namespace: &str, name: &str) -> Self {
        let namespaces: BTreeMap<Option<&str>, &api::Namespace> =
            facts.namespaces.iter().map(|one| (one.metadata.name.as_deref(), one)).collect();
        let unknown = api::Namespace::default();
        let (mut source, mut pods) = (None, BTreeMap::new());
        for object in &facts.pods {
            let pod =
                Pod::new(object, namespaces.get(&object.metadata.namespace.as_deref()).copied().unwrap_or(&unknown));
            if !has_host_network(object) {
                pods.extend(addresses(object).into_iter().map(|address| (address, pod.clone())));
            }
            if pod.namespace == namespace && pod.name == name {
                source = Some((object, pod));
            }
        }
        let system = namespaces.get(&Some(Pod::DNS_NAMESPACE)).and_then(|one| one.metadata.labels.as_ref());
        let policies = facts.policies.iter().map(Policy::new).collect();
        Self { facts, policies, source, pods, dns: Pod::dns(label_set(system)), allowances: Vec::new() }
    }

    /// Judges a connection from the pod. For a Service, `destination` is an endpoint.
    pub fn decide(&self, protocol: Protocol, destination: SocketAddr) -> Decision {
        let address = destination.ip();
        let Some(source) = self.source_end(address) else { return Decision::default() };
        let connection = Connection { source, destination: self.end_at(address), protocol, port: destination.port() };
        let verdict = judge(&self.policies, &connection);
        let sides = [(Direction::Egress, &verdict.egress), (Direction::Ingress, &verdict.ingress)];
        let ends = sides.into_iter().filter(|_| !verdict.exempt);
        let just_dropped = self.own_drops().any(|(_, one)| {
            let port = one.port.map(|(_, port)| port);
            one.destination == address && port == Some(destination.port()) && one.age_seconds <= PROBE_AGE_SECONDS
        });
        let mut ends: Vec<IsolatedEnd> =
            ends.filter_map(|(direction, side)| self.isolated_end(&connection, direction, side)).collect();
        if just_dropped && !ends.iter().any(IsolatedEnd::drops) {
            // A node that has failed to apply some policies still enforces others.
            ends.iter_mut().filter(|end| end.missing.is_some()).for_each(|end| end.unenforced = None);
        }
        Decision { ends, just_dropped }
    }

    fn source_end(&self, destination: IpAddr) -> Option<End<'_>> {
        let (object, pod) = self.source.as_ref()?;
        if has_host_network(object) {
            // A machine reaches the pods of each of its nodes as that node.
            let own = self.facts.node(&pod.node)?;
            let mut nodes = self.facts.nodes.iter();
            let node = nodes.find(|one| one.has_pod_address(destination) && one.shares_machine(own)).unwrap_or(own);
            return Some(End::Node(&node.node.name, node.source_for(destination)?));
        }
        let address = addresses(object).into_iter().find(|own| own.is_ipv4() == destination.is_ipv4())?;
        Some(End::Pod(pod, address))
    }

    fn end_at(&self, address: IpAddr) -> End<'_> {
        if self.facts.dns == Some(address) {
            End::Dns(&self.dns, address)
        } else if self.facts.api == Some(address) && !self.facts.masters.is_empty() {
            End::Api(&self.facts.masters)
        } else if let Some(pod) = self.pods.get(&address) {
            End::Pod(pod, address)
        } else if let Some(node) = self.facts.nodes.iter().find(|node| node.has_address(address)) {
            End::Node(&node.node.name, address)
        } else {
            End::Address(address)
        }
    }

    fn isolated_end(&self, connection: &Connection<'_>, direction: Direction, side: &Side<'_>) -> Option<IsolatedEnd> {
        let own = match direction {
            Direction::Egress => connection.source,
            Direction::Ingress => connection.destination,
        };
        let End::Pod(pod, _) = own else { return None };
        let first = side.isolating.first()?;
        let object = &self.facts.policies[self.policies.iter().position(|one| std::ptr::eq(one, *first))?];
        let policies: Vec<String> =
            side.isolating.iter().map(|one| format!("{}/{}", one.namespace, one.name)).collect();
        let (end, field) = (end_name(direction), direction.as_str());
        let text = match side.allowing.first() {
            Some(rule) => {
                let Policy { namespace, name, .. } = rule.policy;
                format!("NetworkPolicy {namespace}/{name} allows it at the {end}, by spec.{field}[{}].", rule.index)
            }
            None => {
                let isolates = clause(&policies, "isolate");
                format!("{isolates} the {end} for {field}, and no rule allows {}.", traffic(connection, direction))
            }
        };
        let missing = side.allowing.is_empty().then(|| Allowance::new(connection, direction, pod, object));
        Some(IsolatedEnd { direction, policies, text, missing, unenforced: self.facts.unenforced(&pod.node) })
    }

    /// Adds a step for each distinct finding about these connections.
    pub fn report(&mut self, decisions: &[Decision], out: &mut Explanation) {
        let mut told = BTreeSet::new();
        for end in decisions.iter().flat_map(|decision| &decision.ends) {
            self.allowances.extend(end.missing.clone());
            if !told.insert((&end.text, &end.unenforced)) {
                continue;
            }
            match &end.unenforced {
                Some(unenforced) => out.warn("policy", format!("{} {unenforced}", end.text)),
                None if end.drops() => out.bad("policy", end.text.clone(), Self::REMEDY),
                None => out.good("policy", end.text.clone()),
            }
        }
    }

    /// Adds a step if egress policies keep the pod from the cluster's DNS. That is a failure only if it `needs` a name.
    pub fn dns(&mut self, needs: bool, out: &mut Explanation) {
        let spec = self.source.as_ref().and_then(|(pod, _)| pod.spec.as_ref());
        let uses_dns = spec.is_some_and(|spec| !matches!(spec.dns_policy.as_deref(), Some("Default" | "None")));
        let Some(address) = self.facts.dns.filter(|_| uses_dns) else { return };
        let forbidding = |protocol| {
            self.decide(protocol, SocketAddr::new(address, DNS_PORT)).ends.into_iter().find(|end| end.missing.is_some())
        };
        let (udp, tcp) = (forbidding(Protocol::Udp), forbidding(Protocol::Tcp));
        match (udp, tcp) {
            (Some(end), _) => {
                match &end.unenforced {
                    Some(unenforced) => out.warn("dns", format!("{} {unenforced}", end.text)),
                    None if needs => {
                        out.bad("dns", format!("The pod cannot resolve names: {}", end.text), Self::REMEDY)
                    }
                    None => out.warn("dns", format!("The pod cannot resolve names: {}", end.text)),
                }
                self.allowances.extend(end.missing.filter(|_| needs));
            }
            (None, Some(end)) if end.drops() => {
                out.warn(
                    "dns",
                    format!("The pod cannot receive DNS responses that are too large for UDP: {}", end.text),
                );
            }
            _ => {}
        }
    }

    /// Adds the recent drops and the manifest.
    pub fn finish(self, out: &mut Explanation) {
        let unlabeled: BTreeSet<&str> =
            self.allowances.iter().flat_map(|one| &one.unlabeled).map(String::as_str).collect();
        if !unlabeled.is_empty() {
            let text = format!(
                "The policy below cannot select {} by labels, so it is wider than needed or names an address that will \
                 change. Add labels, and run this command again.",
                names(&Vec::from_iter(unlabeled))
            );
            out.warn("policy", text);
        }
        out.manifest = manifest(&self.allowances, &self.policies);

        let mut drops: Vec<RecentDrop> = self.own_drops().map(|(node, one)| recent_drop(node, one)).collect();
        drops.compact_sort_by_key(|one| one.age_seconds);
        for one in drops.iter().take(DROPS_SHOWN) {
            out.warn("drops", self.describe(one));
        }
        if drops.len() > DROPS_SHOWN {
            out.warn("drops", format!("`-o json` lists {} more.", drops.len() - DROPS_SHOWN));
        }
        out.drops = drops;
        for (node, drops) in &self.facts.drops {
            if let Err(reason) = drops
                && self.facts.unenforced(node).is_none()
            {
                out.warn("drops", format!("Failed to get recent drops from the agent on {node}: {reason}."));
            }
        }
    }

    /// The dropped packets that the pod has sent, each with the node that dropped them.
    fn own_drops(&self) -> impl Iterator<Item = (&str, &Dropped)> {
        let reported = self.facts.drops.iter().filter_map(|(node, drops)| Some((node.as_str(), drops.as_ref().ok()?)));
        let all = reported.flat_map(|(node, drops)| drops.iter().map(move |one| (node, one)));
        all.filter(move |(_, one)| {
            matches!(self.source_end(one.source), Some(End::Pod(_, own) | End::Node(_, own)) if own == one.source)
        })
    }

    fn describe(&self, one: &RecentDrop) -> String {
        let RecentDrop { node, direction, destination, packets, age_seconds, .. } = one;
        let place = match one.port.zip(one.protocol) {
            Some((port, protocol)) => format!("{}/{protocol}", SocketAddr::new(*destination, port)),
            None => destination.to_string(),
        };
        let owner = match self.end_at(*destination) {
            End::Pod(pod, _) => format!(" (pod {}/{})", pod.namespace, pod.name),
            End::Dns(..) => " (DNS)".to_owned(),
            End::Api(_) => " (the API)".to_owned(),
            End::Node(node, _) => format!(" (node {node})"),
            End::Address(_) => String::new(),
        };
        let unit = if *packets == 1 { "packet" } else { "packets" };
        format!("{node} dropped {packets} {unit} to {place}{owner} at {direction}, the last {age_seconds} s ago.")
    }
}

/// The traffic that a rule of this direction would have to allow. Endpoints are not named, so that replicas share a step.
fn traffic(connection: &Connection<'_>, direction: Direction) -> String {
    let port = format!("port {}/{}", connection.port, connection.protocol.as_str().to_lowercase());
    match (direction, connection.source, connection.destination) {
        (Direction::Ingress, End::Pod(pod, _), _) => format!("{port} from pod {}/{}", pod.namespace, pod.name),
        (Direction::Ingress, End::Node(node, address), _) => format!("{port} from node {node} at {address}"),
        (Direction::Egress, _, End::Dns(..)) => format!("{port} of the pods k8s-app=kube-dns in kube-system"),
        (Direction::Egress, _, End::Api(masters)) => {
            let masters: Vec<String> = masters.iter().map(SocketAddr::to_string).collect();
            format!("the API at {}", names(&masters.iter().map(String::as_str).collect::<Vec<_>>()))
        }
        _ => format!("{port} of this destination"),
    }
}

fn recent_drop(node: &str, dropped: &Dropped) -> RecentDrop {
    RecentDrop {
        node: node.to_owned(),
        direction: dropped.direction.as_str(),
        destination: dropped.destination,
        protocol: dropped.port.map(|(protocol, _)| protocol.as_str()),
        port: dropped.port.map(|(_, port)| port),
        packets: dropped.packets,
        age_seconds: dropped.age_seconds,
    }
}
