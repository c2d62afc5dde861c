//! The part of `leave` that involves the cluster: its checks, and the removal of the master and the Node.

use std::net::{IpAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use access_model::api::Target;
use client::{Address, Call, Client, Endpoints};
use commands::access::revoke;
use commands::admin::drain::{self, Patience, Workloads};
use commands::admin::{quorum, removal, status};
use commands::args::LeaveArgs;
use commands::progress::Progress;
use commands::{kubeconfig, paths};
use health::stop_facts;
use http::Method;
use identity::{ReloadableCert, names, tls};
use k8s_openapi::api::core::v1::Node;
use maintenance_model::stop::{self, Action, Stop};
use serde::Deserialize;
use serde_json::{Value, json};

use super::images;
use crate::member::{self, Member};
use crate::{Error, systemd};

/// How long one master may take to send its status.
const STATUS_DEADLINE: Duration = Duration::from_secs(5);

/// Why the machine cannot leave in an orderly way.
#[derive(Debug)]
pub enum Obstacle {
    /// No master answers, there is no quorum, or the credentials are unusable.
    Unreachable(String),
    LastMaster,
    /// The other masters would have no quorum; with the leader's reason.
    NeededForQuorum(String),
    /// This master answers at that address although the machine's service is stopped or cut off: the machine is probably a clone.
    RunsElsewhere(String),
    /// The machine at this address can still take the node back: this one is a clone, or has its disk.
    NodeClaimed(IpAddr),
    /// As `NodeClaimed`, but a master of the cluster runs here, which the quorum may need.
    NodeClaimedBesideMaster(IpAddr),
    /// The cluster has a quorum and counts on this master, but a check failed.
    Failed(String),
}

impl<E: Into<Error>> From<E> for Obstacle {
    fn from(error: E) -> Self {
        Self::Unreachable(error.into().to_string())
    }
}

/// What the cluster still has of this machine.
pub struct Departure {
    client: Client,
    master: Option<Seat>,
    node: Option<OwnNode>,
    /// The name of its node, unless another machine has taken that over.
    node_name: Option<String>,
    /// Whether the machine has a copy of the node and the kubeconfig of another.
    is_clone: bool,
    /// Whether the cluster's level lets pods move.
    has_moves: bool,
}

/// A member of the Raft group, as in a master's status.
#[derive(Debug, Clone, Deserialize)]
struct Seat {
    id: u64,
    name: String,
}

struct OwnNode {
    name: String,
    uid: Option<String>,
    workloads: Workloads,
    /// The address of a machine from which this one has just taken the node over.
    senior_machine: Option<IpAddr>,
}

impl Departure {
    /// Asks the cluster, at the addresses that the member knows and at `seen`. Changes nothing.
    pub async fn examine(member: &Member, seen: &[String]) -> Result<Self, Obstacle> {
        let client = connect(member, seen)?;
        let views = status::masters(&client).await?;
        let Some(view) = status::best(&views) else {
            let reasons: Vec<String> = views.into_iter().filter_map(|(.., view)| view.err()).collect();
            return Err(Obstacle::Unreachable(format!("no master answers ({})", reasons.join("; "))));
        };
        client.endpoints().replace(views.iter().map(|(_, address, _)| address.clone()))?;
        let mut master = None;
        let mut is_master_running = false;
        if let Some(member::Master { id: Some(id), api, .. }) = &member.master {
            let id = *id;
            let Seats(seats) = decode(view["members"].clone(), "the list of masters")?;
            // By id: a replacement of this master has its name.
            master = seats.iter().find(|seat| seat.id == id).cloned();
            let running = views.iter().find(|(.., view)| view.as_ref().is_ok_and(|view| view["id"] == id));
            is_master_running = master.is_some() && running.is_some();
            if is_master_running
                && let Some((_, address, _)) = running
                && Box::pin(runs_elsewhere(&client, id, api, address)).await?
            {
                return Err(Obstacle::RunsElsewhere(address.authority()));
            }
            if master.as_ref().is_some_and(|seat| is_last_voter(&views, &seat.name)) {
                return Err(Obstacle::LastMaster);
            }
            quorum::require(&client).await?;
        }
        // The cluster works. To stop its master without removing it could end that, so --force does not overrule these errors.
        let has_seat = master.is_some();
        let failed = |error: commands::Error| if has_seat { Obstacle::Failed(error.to_string()) } else { error.into() };
        if let Some(Seat { id, .. }) = master {
            removal::check_releases(&views).map_err(failed)?;
            match removal::request(&client, &id.to_string(), true).await {
                Ok(_) => {}
                Err(commands::Error::Client(client::Error::Api { code: 409, message, .. })) => {
                    return Err(Obstacle::NeededForQuorum(message));
                }
                Err(error) => return Err(failed(error)),
            }
        }
        let is_clone = member.node.as_ref().is_some_and(|own| node::is_clone(&own.dir));
        let (node, node_name) = match &member.node {
            Some(member::Node { dir, record: Some(record), .. }) if !is_clone => {
                quorum::guard(&client, own_node(&client, &record.name, dir)).await.map_err(failed)?
            }
            _ => (None, None),
        };
        if let Some(address) = node.as_ref().and_then(|own| own.senior_machine) {
            if is_master_running {
                return Err(Obstacle::NodeClaimedBesideMaster(address));
            }
            return Err(Obstacle::NodeClaimed(address));
        }
        let has_moves = view["level"]["cluster"].as_u64().is_some_and(|level| level >= u64::from(state::level::MOVES));
        Ok(Self { client, master, node, node_name, is_clone, has_moves })
    }

    /// The addresses of the masters.
    pub fn masters(&self) -> Vec<String> {
        self.client.endpoints().addresses().iter().map(Address::authority).collect()
    }

    /// The pods, volumes and images that no other node would take over.
    pub fn losses(&self) -> &[String] {
        self.node.as_ref().map_or(&[], |node| &node.workloads.losses)
    }

    /// What would be done, for `--dry-run`.
    pub fn steps(&self) -> Vec<String> {
        let mut steps = Vec::new();
        if let Some(OwnNode { name, workloads, .. }) = &self.node {
            steps.push(format!("cordon node {name}"));
            steps.extend(workloads.evicted.iter().map(|pod| format!("move or evict pod {pod}")));
            steps.push(format!("delete node {name}"));
        }
        steps.extend(self.master.iter().map(|seat| format!("remove master {}", seat.name)));
        steps.push("revoke this machine's certificates".into());
        steps
    }

    /// Cordons and drains the node. With `--force`, pods that are still there at the timeout are only named.
    pub async fn drain(&self, args: &LeaveArgs, progress: &mut Progress) -> Result<(), Error> {
        let LeaveArgs { timeout, force, accept_data_loss, .. } = *args;
        let Some(OwnNode { name, workloads, .. }) = &self.node else { return Ok(()) };
        progress.begin(&format!("drain node {name}"));
        // Without an agent, evicted pods stay Terminating.
        let wait_for_exit = systemd::state(systemd::NODE).await?.main_pid.is_some();
        let patience = Patience { timeout, idle_timeout: timeout, wait_for_exit, spares_last_working_pods: false };
        if !self.has_moves && !workloads.evicted.is_empty() {
            progress.note(plan_model::NO_MOVES);
        }
        let draining = async {
            drain::run(&self.client, name, drain::Caller::Node, patience, progress).await?;
            drain::await_takeovers(&self.client, name, &workloads.last_copies, timeout).await?;
            images::await_copies(&self.client, name, accept_data_loss || force, timeout).await
        };
        match quorum::guard(&self.client, Box::pin(draining)).await {
            Err(error) if force => progress.note(&format!("continuing because of --force: {error}")),
            Err(error) => {
                return Err(Error::Machine(format!(
                    "failed to drain node {name}: {error}\nThe machine is still a member. Run `barque leave` again (--timeout \
                     waits longer, --force stops these pods anyway), or stay with `kubectl uncordon {name}`"
                )));
            }
            Ok(()) => {}
        }
        Ok(())
    }

    /// Removes the master. Returns what the user should know.
    pub async fn remove_master(&self, progress: &mut Progress) -> Result<Option<String>, Error> {
        let Some(Seat { id, name, .. }) = &self.master else { return Ok(None) };
        progress.begin(&format!("remove master {name}"));
        let answer = removal::request(&self.client, &id.to_string(), false).await?;
        let count = |field: &str| answer[field].as_u64().unwrap_or_default();
        Ok(Some(tolerance(count("voters"), count("tolerates"))))
    }

    /// Revokes the node's certificates, and the administrator's in the machine's kubeconfig. The last request to the cluster.
    /// Returns what the user should know.
    pub async fn revoke(&self, progress: &mut Progress) -> Vec<String> {
        progress.begin("revoke certificates");
        let mut notes = Vec::new();
        let installed = revoke::certificate_in(Path::new(paths::KUBECONFIG)).ok();
        if let Some(own) = installed.filter(|own| own.groups.iter().any(|it| it == names::GROUP_ADMINISTRATORS))
            && crate::kubeconfig::installed_id().is_some()
            && !self.is_clone
        {
            notes.push(match revoke::on_departure(&self.client, Target::Certificate(own)).await {
                Ok(_) => {
                    format!("Revoked the certificate in {}. `barque access` lists any earlier ones.", paths::KUBECONFIG)
                }
                Err(error) => format!("Warning: copies of {} stay valid: {error}.", paths::KUBECONFIG),
            });
        }
        if let Some(name) = &self.node_name
            && let Err(error) = revoke::on_departure(&self.client, Target::User(names::node_user(name))).await
        {
            notes.push(format!(
                "The node's certificate may still be valid ({error}). As an administrator, run:\n  barque revoke node/{name}"
            ));
        }
        notes
    }

    /// Deletes the Node. Returns what the user has to do if the cluster does not let the node do that itself.
    pub async fn delete_node(&self, progress: &mut Progress) -> Result<Option<String>, Error> {
        let Some(OwnNode { name, uid, .. }) = &self.node else { return Ok(None) };
        progress.begin(&format!("delete node {name}"));
        let call = Call::new(Method::DELETE, format!("/api/v1/nodes/{name}"))
            .json(&json!({"preconditions": {"uid": uid}}))
            .deadline(quorum::DEADLINE)
            .repeatable();
        match quorum::guard(&self.client, self.client.json(call)).await {
            Err(commands::Error::Client(error)) if error.is_not_found() || error.is_conflict() => Ok(None),
            Err(commands::Error::Client(error)) if error.code() == Some(403) => Ok(Some(format!(
                "The Node object remains ({error}). As an administrator, run:\n  kubectl delete node {name}"
            ))),
            Err(error) => Err(error.into()),
            Ok(_) => {
                // The garbage collector does the same, but only after a minute in which they would still show as Running.
                if let Err(error) = drain::delete_remaining_pods(&self.client, name).await {
                    progress.note(&format!(
                        "failed to delete the node's remaining pods, which go within a minute: {error}"
                    ));
                }
                Ok(None)
            }
        }
    }
}

/// A client that does not depend on the node's gateway, which stops with the agent.
fn connect(member: &Member, seen: &[String]) -> Result<Client, Error> {
    let identity = member.identity()?.ok_or_else(|| Error::Machine("this machine has no credentials".into()))?;
    let of_master = member.master.iter().flat_map(|own| [&own.api].into_iter().chain(&own.joined_through));
    let of_node = member.node.iter().flat_map(|node| &node.masters);
    let addresses = kubeconfig::servers::parse_distinct(seen.iter().chain(of_master).chain(of_node).cloned())?;
    let credential = match member.master.as_ref().filter(|_| identity.node_file.is_none()) {
        Some(own) => master::temporary_administrator(&own.dir)?.1,
        None => identity.credential,
    };
    let tls = tls::api_client(&identity.trust, Some(ReloadableCert::new(credential)?))?;
    Ok(Client::new(Endpoints::in_order(addresses)?, tls))
}

/// Whether master `id`, which the cluster knows at `address`, is not the process that this machine reaches at `own_api`.
async fn runs_elsewhere(client: &Client, id: u64, own_api: &str, address: &Address) -> Result<bool, Error> {
    if systemd::state(systemd::MASTER).await?.main_pid.is_none() {
        return Ok(true);
    }
    let Ok(own) = own_api.parse::<Address>() else { return Ok(false) };
    if address.host().parse::<IpAddr>().is_ok_and(|ip| UdpSocket::bind((ip, 0)).is_ok()) {
        return Ok(false);
    }
    // The address may still lead here, by a name or through NAT.
    let before = view_at(client, &own).await;
    let at_address = view_at(client, address).await;
    let after = view_at(client, &own).await;
    Ok(is_cut_off_clone(id, [&before, &after], &at_address))
}

/// The status of the master at an address; null if it does not answer.
async fn view_at(client: &Client, address: &Address) -> Value {
    let call = Call::get("/barque/v1/status").deadline(STATUS_DEADLINE);
    client.request_to(address, call).await.and_then(|answer| answer.json("the status")).unwrap_or_default()
}

/// Whether master `id` has a leader at its address, but none on this machine: the other masters do not talk to a clone.
/// The `own` views are from before and after the other one, because a single process may find or lose its leader meanwhile.
fn is_cut_off_clone(id: u64, own: [&Value; 2], at_address: &Value) -> bool {
    let has_leader = |view: &Value| view["id"] == id && view["quorum"] == true;
    has_leader(at_address) && !own.into_iter().any(has_leader)
}

/// The Node of this name, unless it is gone or another machine has taken it over; and the name, unless the latter.
async fn own_node(client: &Client, name: &str, dir: &Path) -> Result<(Option<OwnNode>, Option<String>), Error> {
    let object = match client.json(Call::get(format!("/api/v1/nodes/{name}")).deadline(quorum::DEADLINE)).await {
        Err(error) if error.is_not_found() => return Ok((None, Some(name.to_owned()))),
        found => found?,
    };
    let senior_machine = node::senior_machine(dir, &object);
    let node: Node = decode(object, "the Node")?;
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    // The copy of a running VM has the boot id of its original, which alone can keep the Node ready.
    let has_agent = systemd::state(systemd::NODE).await?.active_state == "active";
    let boot = if !has_agent && has_ready_agent(&node) { "" } else { boot.trim() };
    if is_of_another_machine(&node, boot, |address| UdpSocket::bind((address, 0)).is_ok()) {
        return Ok((None, None));
    }
    let mut workloads = drain::survey(client, name).await?;
    workloads.losses.extend(images::losses(client, name).await?);
    let own = OwnNode { name: name.to_owned(), uid: node.metadata.uid, workloads, senior_machine };
    Ok((Some(own), Some(name.to_owned())))
}

fn has_ready_agent(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.reason.as_deref() == Some("KubeletReady"))
}

/// Whether a Node reports both another boot and an address that this machine lacks, as a replacement or a clone's original does.
fn is_of_another_machine(node: &Node, boot: &str, is_local: impl Fn(IpAddr) -> bool) -> bool {
    let Some(status) = &node.status else { return false };
    let internal = status.addresses.iter().flatten().filter(|address| address.type_ == "InternalIP");
    let addresses: Vec<IpAddr> = internal.filter_map(|address| address.address.parse().ok()).collect();
    status.node_info.as_ref().is_some_and(|info| info.boot_id != boot)
        && !addresses.is_empty()
        && !addresses.into_iter().any(is_local)
}

/// Asks the stop decision. Its other obstacle, a missing quorum, may be an election, for which the caller waits.
fn is_last_voter(views: &[status::View], master: &str) -> bool {
    let cluster = stop_facts::from_observation(&status::observation_of(views.to_vec()));
    let verdict = stop::decide(&cluster, &Stop::new(Action::Leave, Some(master), None));
    verdict.obstacles.iter().any(|obstacle| matches!(obstacle, stop::Obstacle::LastVoter(_)))
}

fn tolerance(voters: u64, tolerates: u64) -> String {
    match (voters, tolerates) {
        (1, _) => "The cluster has 1 master and tolerates no failure. Join two more.".into(),
        (_, 0) => format!("The cluster has {voters} masters and tolerates no failure. Join another one."),
        (_, 1) => format!("The cluster has {voters} masters and tolerates 1 failure."),
        _ => format!("The cluster has {voters} masters and tolerates {tolerates} failures."),
    }
}

#[derive(Deserialize)]
struct Seats(Vec<Seat>);

impl views::View for Seats {}

fn decode<T: views::View>(value: Value, what: &str) -> Result<T, client::Error> {
    views::from_value(value).map_err(|error| client::Error::Answer { what: what.into(), reason: error.to_string() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sole_voter_counts_as_the_last_one_even_if_a_learner_exists() {
        let views = |is_second_a_voter: bool| {
            let mut view = health::samples::view(1, "leader");
            view["members"].as_array_mut().unwrap().truncate(2);
            view["members"][1]["voter"] = json!(is_second_a_voter);
            [health::samples::at(1, Ok(view)), health::samples::at(2, Err("refused"))]
        };
        assert!(is_last_voter(&views(false), "m1"));
        assert!(!is_last_voter(&views(false), "m2") && !is_last_voter(&views(true), "m1"));
    }

    #[test]
    fn running_master_is_a_clone_if_only_the_one_at_its_address_has_a_leader() {
        let connected = json!({"id": 1, "quorum": true});
        let cut_off = json!({"id": 1, "quorum": false});
        let other = json!({"id": 2, "quorum": true});
        let silent = Value::Null;
        for (own, at_address, expected) in [
            ([&cut_off, &cut_off], &connected, true),
            ([&silent, &silent], &connected, true),
            ([&connected, &connected], &connected, false),
            ([&cut_off, &connected], &connected, false),
            ([&connected, &cut_off], &connected, false),
            ([&cut_off, &cut_off], &cut_off, false),
            ([&cut_off, &cut_off], &silent, false),
            ([&cut_off, &cut_off], &other, false),
        ] {
            assert_eq!(is_cut_off_clone(1, own, at_address), expected, "{own:?} {at_address}");
        }
    }

    #[test]
    fn node_belongs_to_another_machine_only_if_boot_id_and_address_both_differ() {
        let status = json!({"nodeInfo": {"bootID": "b"}, "addresses": [{"type": "InternalIP", "address": "10.0.0.1"}]});
        let node: Node = decode(json!({ "status": status }), "").unwrap();
        for (boot, is_local, expected) in
            [("b", true, false), ("b", false, false), ("c", true, false), ("c", false, true)]
        {
            assert_eq!(is_of_another_machine(&node, boot, |_| is_local), expected, "{boot} {is_local}");
        }
        assert!(!is_of_another_machine(&Node::default(), "b", |_| false));
    }
}
