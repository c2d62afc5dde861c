//! Asks every master for its own view of the cluster, which needs no quorum.
//!
//! A master that refuses the caller is not down. A survey then fails with that refusal, so that no command judges the
//! cluster by the missing views.

use std::collections::BTreeSet;
use std::time::Duration;

use client::{Address, Call, Client, Response, refusal};
use identity::Epoch;
use identity::epoch::EPOCH_HEADER;
use jiff::fmt::rfc2822::DateTimeParser;
use serde_json::{Value, json};
use tokio::task::JoinSet;

/// How long one master may take to answer; a frozen one is shown as unreachable.
const DEADLINE: Duration = Duration::from_millis(1_500);
/// The same for a view that is refreshed all the time, which a frozen master must not delay.
const QUICK_DEADLINE: Duration = Duration::from_millis(300);
/// The same for a retry. The client's own limit for a new connection still applies.
const RETRY_DEADLINE: Duration = Duration::from_secs(3);
/// How often the masters are asked again while none answers in time. From an overloaded machine, all of them seem slow.
const RETRIES_MAX: usize = 2;
/// How long a master's own address is waited for once that master has answered at another one. Outside the masters' network,
/// requests to their own addresses only time out.
const OWN_ADDRESS_DEADLINE: Duration = Duration::from_millis(300);
/// Rounds of requests: to the kubeconfig's servers, to the masters that they name, and to those of a newer epoch.
const ROUNDS_MAX: usize = 3;
/// Field that is added to a view: the seconds by which the master's clock is ahead of this machine's.
pub const CLOCK_OFFSET: &str = "clock_offset_seconds";
/// Field that is added to a view: the address at which the master has answered.
const ANSWERED_AT: &str = "answered_at";
/// Field that is added to a view: the epoch that the master has named in its response.
const EPOCH: &str = "epoch_header";
/// Part of the reason for a master of another epoch, here and in the client's own refusal.
pub const OTHER_EPOCH: &str = "rebuilt or restored";
/// Part of the reason for a master of another cluster that has the same authority, as the copy of a cluster has.
pub const OTHER_CLUSTER: &str = "belongs to another cluster";
/// Part of the reason for a master that has not answered within the deadline.
const TIMED_OUT: &str = "timed out";
/// Part of the client's reason for a connection that took too long, such as "no TLS handshake within 2s".
const CONNECTED_LATE: &str = " within ";

/// A master's name where that is known, its address, and its status or the reason why there is none.
pub type View = (Option<String>, Address, Result<Value, String>);

/// The answers of all addresses that were asked.
#[derive(Debug, Default)]
pub struct Survey {
    /// One view for each master of the cluster.
    pub masters: Vec<View>,
    /// Addresses of no master that gave no usable answer, with the reason: the kubeconfig's, and those of former masters.
    pub others: Vec<(Address, String)>,
}

/// The view of each master of the cluster that a kubeconfig leads to. The kubeconfig may name a gateway or only some
/// masters: the list of masters comes from the cluster.
///
/// # Errors
/// Only if the masters [refuse](refusal::is_refusal) the caller.
pub async fn masters(client: &Client) -> Result<Vec<View>, client::Error> {
    with_retries(|deadline| masters_within(client, deadline), Vec::as_slice).await
}

/// As [`masters`], for a caller that allows for slow masters by itself.
pub async fn masters_without_retry(client: &Client) -> Result<Vec<View>, client::Error> {
    masters_within(client, DEADLINE).await
}

/// As [`masters_without_retry`], but waits for slow masters only if no other answers.
pub async fn masters_quickly(client: &Client) -> Result<Vec<View>, client::Error> {
    let quick = masters_within(client, QUICK_DEADLINE).await?;
    if answers(&quick).next().is_some() { Ok(quick) } else { masters_without_retry(client).await }
}

async fn masters_within(client: &Client, deadline: Duration) -> Result<Vec<View>, client::Error> {
    Ok(by_member(&discover(client, false, deadline).await?))
}

/// As [`masters`], and also looks for other clusters at the kubeconfig's addresses and those of former masters.
pub async fn survey(client: &Client) -> Result<Survey, client::Error> {
    with_retries(|deadline| survey_within(client, deadline), |survey| &survey.masters).await
}

/// As [`survey`], but makes no retries, and waits for slow masters only if no other answers.
pub async fn survey_quickly(client: &Client) -> Result<Survey, client::Error> {
    let quick = survey_within(client, QUICK_DEADLINE).await?;
    if answers(&quick.masters).next().is_some() { Ok(quick) } else { survey_within(client, DEADLINE).await }
}

/// Calls `attempt` with a deadline, and again while the masters in its result may only be slow.
async fn with_retries<T, F>(attempt: impl Fn(Duration) -> F, masters: fn(&T) -> &[View]) -> Result<T, client::Error>
where
    F: Future<Output = Result<T, client::Error>>,
{
    let mut result = attempt(DEADLINE).await?;
    for _ in 0..RETRIES_MAX {
        if !may_only_be_slow(masters(&result)) {
            break;
        }
        result = attempt(RETRY_DEADLINE).await?;
    }
    Ok(result)
}

/// Whether no master has answered, but one might with more time.
fn may_only_be_slow(views: &[View]) -> bool {
    let mut reasons = views.iter().filter_map(|(_, _, view)| view.as_ref().err());
    answers(views).next().is_none()
        && reasons.any(|reason| reason.contains(TIMED_OUT) || reason.contains(CONNECTED_LATE))
}

async fn survey_within(client: &Client, deadline: Duration) -> Result<Survey, client::Error> {
    let views = discover(client, true, deadline).await?;
    let (masters, configured) = (by_member(&views), client.endpoints().addresses());
    let others = views
        .into_iter()
        .filter(|(_, address, _)| masters.iter().all(|(_, member, _)| member != address))
        .filter_map(|(_, address, view)| Some((address, view.err()?)))
        // A former address may belong to any other cluster by now.
        .filter(|(address, reason)| configured.contains(address) || reason.contains(OTHER_EPOCH))
        .collect();
    Ok(Survey { masters, others })
}

impl Survey {
    /// The masters of a newer epoch than that of the client's servers, if the survey has found one. The client refuses its own
    /// servers from then on.
    pub fn successors(&self, client: &Client) -> Vec<Address> {
        let is_refused = |server: &Address| {
            self.others.iter().any(|(address, reason)| address == server && reason.contains(OTHER_EPOCH))
        };
        if !client.endpoints().addresses().iter().any(is_refused) {
            return Vec::new();
        }
        self.masters.iter().filter(|(_, _, view)| view.is_ok()).map(route).collect()
    }
}

/// The views of the masters at known addresses.
pub async fn named(client: &Client, masters: Vec<(Option<String>, Address)>) -> Result<Survey, client::Error> {
    let masters = with_retries(|deadline| named_within(client, masters.clone(), deadline), Vec::as_slice).await?;
    Ok(Survey { masters, others: Vec::new() })
}

async fn named_within(
    client: &Client,
    masters: Vec<(Option<String>, Address)>,
    deadline: Duration,
) -> Result<Vec<View>, client::Error> {
    let (mut views, refusal) = ask(client, masters, deadline, &[]).await;
    reject_foreign(&mut views, &client.epoch().get());
    unless_refused(views, refusal)
}

async fn discover(client: &Client, with_former: bool, deadline: Duration) -> Result<Vec<View>, client::Error> {
    let mut views: Vec<View> = Vec::new();
    let mut refusal = None;
    let mut next = client.endpoints().addresses();
    for _ in 0..ROUNDS_MAX {
        let (asked, refused) =
            ask(client, next.into_iter().map(|address| (None, address)).collect(), deadline, &views).await;
        views.extend(asked);
        refusal = refusal.or(refused);
        reject_foreign(&mut views, &client.epoch().get());
        next = unasked(&views, with_former);
    }
    unless_refused(views, refusal)
}

/// A refusal counts unless a master with a quorum has answered: one without may have outdated roles and revocations.
fn unless_refused(views: Vec<View>, refusal: Option<client::Error>) -> Result<Vec<View>, client::Error> {
    let has_quorum = answers(&views).any(|view| view["quorum"] == true);
    match refusal {
        Some(error) if !has_quorum => Err(error),
        _ => Ok(views),
    }
}

/// The addresses of members and of former masters that were not asked yet.
fn unasked(views: &[View], with_former: bool) -> Vec<Address> {
    let members = by_member(views).into_iter().map(|(_, address, _)| address);
    let former = answers(views)
        .filter(|_| with_former)
        .filter_map(|view| view["health"]["former_masters"].as_array())
        .flatten()
        .filter_map(|url| url.as_str()?.parse::<Address>().ok());
    let wanted: BTreeSet<Address> = members.chain(former).collect();
    wanted.into_iter().filter(|address| views.iter().all(|(_, asked, _)| asked != address)).collect()
}

/// Asks all of them at once. `earlier` are the views of earlier rounds. Also returns a refusal of the caller, if any master has
/// sent one.
async fn ask(
    client: &Client,
    masters: Vec<(Option<String>, Address)>,
    deadline: Duration,
    earlier: &[View],
) -> (Vec<View>, Option<client::Error>) {
    let mut views: Vec<View> = Vec::new();
    let mut requests = JoinSet::new();
    for (position, (name, address)) in masters.into_iter().enumerate() {
        views.push((name, address.clone(), Err(format!("{address}: {TIMED_OUT}"))));
        let client = client.clone();
        requests.spawn(async move {
            let call = Call::get("/barque/v1/status").deadline(deadline);
            (position, client.request_to(&address, call).await.and_then(|answer| decode(&answer)))
        });
    }
    let mut pending: BTreeSet<usize> = (0..views.len()).collect();
    let mut refusal = None;
    loop {
        let mut awaited = pending.iter().map(|position| &views[*position].1);
        let finished = if awaited.all(|address| has_answered(address, earlier) || has_answered(address, &views)) {
            tokio::time::timeout(OWN_ADDRESS_DEADLINE, requests.join_next()).await.unwrap_or(None)
        } else {
            requests.join_next().await
        };
        let Some(Ok((position, answer))) = finished else { return (views, refusal) };
        pending.remove(&position);
        let (_, address, view) = &mut views[position];
        *view = match answer {
            Ok(Some(view)) => Ok(view),
            Ok(None) => Err(format!("{address}: not a master")),
            Err(client::Error::Unreachable { reasons, .. }) => Err(reasons),
            Err(error) => {
                let reason = format!("{address}: {error}");
                if refusal::is_refusal(&error) {
                    refusal = Some(error);
                }
                Err(reason)
            }
        };
    }
}

/// Whether the master whose own address this is has answered, at any address.
fn has_answered(address: &Address, views: &[View]) -> bool {
    let url = address.to_string();
    answers(views).any(|view| {
        let mut members = view["members"].as_array().into_iter().flatten();
        members.any(|member| member["id"] == view["id"] && member["api"] == url)
    })
}

/// The status in a response, with the epoch and the clock of its headers; `None` if it is not that of a master.
fn decode(response: &Response) -> Result<Option<Value>, client::Error> {
    let mut view = response.json("the status")?;
    if !view["id"].is_u64() {
        return Ok(None);
    }
    let header = |name: &str| response.headers.get(name).and_then(|value| value.to_str().ok());
    view[ANSWERED_AT] = json!(response.master);
    view[EPOCH] = json!(header(EPOCH_HEADER));
    let clock = header("date").and_then(|date| DateTimeParser::new().parse_timestamp(date).ok());
    view[CLOCK_OFFSET] = json!(clock.map(|clock| clock.as_second() - base::clock::now().as_second()));
    Ok(Some(view))
}

/// Replaces the views of masters of another epoch or cluster by that reason. The client refuses an older epoch only once it has
/// seen the newer one, which depends on who answers first.
fn reject_foreign(views: &mut [View], newest: &Epoch) {
    let epoch = |view: &Value| view[EPOCH].as_str().unwrap_or_default().parse::<Epoch>().unwrap_or_default();
    for (_, address, view) in views.iter_mut() {
        if view.as_ref().is_ok_and(|view| epoch(view) != *newest) {
            *view = Err(format!("{address}: it belongs to the cluster from before it was {OTHER_EPOCH}"));
        }
    }
    // The cluster that most addresses lead to; of equal ones, the first.
    let ids: Vec<String> = answers(views).filter_map(|view| view["cluster"].as_str().map(str::to_owned)).collect();
    let Some(own) = ids.iter().rev().max_by_key(|id| ids.iter().filter(|other| other == id).count()) else { return };
    for (_, address, view) in views.iter_mut() {
        let id = view.as_ref().ok().and_then(|view| view["cluster"].as_str()).map(str::to_owned);
        if let Some(other) = id.filter(|id| id != own) {
            *view = Err(format!("{address}: it {OTHER_CLUSTER}, {other}"));
        }
    }
}

/// One view of each master of the cluster, at the address by which the cluster knows it; the views as they are when no
/// master answered.
fn by_member(views: &[View]) -> Vec<View> {
    let members = best(views).and_then(|view| view["members"].as_array()).map_or(&[][..], Vec::as_slice);
    let own = |member: &Value| {
        let address = member["api"].as_str()?.parse::<Address>().ok()?;
        let of_member = answers(views).filter(|view| view["id"] == member["id"]);
        // The answer at the master's own address is preferred: a gateway may lead to another master next time.
        let preferred = of_member.min_by_key(|view| answered_at(view).as_ref() != Some(&address));
        let view = preferred.cloned().ok_or_else(|| match views.iter().find(|(_, asked, _)| *asked == address) {
            Some((_, _, Err(reason))) => reason.clone(),
            Some((_, _, Ok(other))) => format!("{address}: a different master responded, with ID {}", other["id"]),
            None => format!("{address}: not queried"),
        });
        Some((member["name"].as_str().map(str::to_owned), address, view))
    };
    let known: Vec<View> = members.iter().filter_map(own).collect();
    if known.is_empty() { views.to_vec() } else { known }
}

/// The most reliable view: of those with a quorum, that of the highest term; within it, the leader's, then that of the
/// master that has applied most. A master that is cut off may raise its term alone.
pub fn best(views: &[View]) -> Option<&Value> {
    answers(views).max_by_key(|view| {
        (view["quorum"] == true, view["term"].as_u64(), view["role"] == "leader", view["last_applied"].as_u64())
    })
}

/// The address for a request to one master: its own, unless it has answered only at another one.
pub fn route((_, address, view): &View) -> Address {
    view.as_ref().ok().and_then(answered_at).unwrap_or_else(|| address.clone())
}

/// Whether this machine is outside the masters' network: masters answer, but none at its own address.
pub fn is_outside(masters: &[View]) -> bool {
    let answers_directly = |master: &View| master.2.is_ok() && route(master) == master.1;
    answers(masters).next().is_some() && !masters.iter().any(answers_directly)
}

fn answered_at(view: &Value) -> Option<Address> {
    view[ANSWERED_AT].as_str()?.parse().ok()
}

/// Whether a master is unreachable because one side refuses the dates of the other's certificate.
pub fn is_about_dates(reason: &str) -> bool {
    reason.contains("clocks") || reason.contains("CertificateExpired")
}

fn answers(views: &[View]) -> impl Iterator<Item = &Value> {
    views.iter().filter_map(|(_, _, view)| view.as_ref().ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{at, view};

    fn ports(views: &[View]) -> Vec<(u16, bool)> {
        views.iter().map(|(_, address, view)| (address.port(), view.is_ok())).collect()
    }

    #[test]
    fn gateway_endpoint_neither_hides_nor_duplicates_a_master() {
        // The first address leads to the second master, which is named as well; the third is dead.
        let views = [at(7443, Ok(view(2, "leader"))), at(2, Ok(view(2, "leader"))), at(3, Err("refused"))];
        assert_eq!(ports(&by_member(&views)), [(1, false), (2, true), (3, false)]);
        assert_eq!(unasked(&views, true).iter().map(Address::port).collect::<Vec<_>>(), [1]);
        assert_eq!(by_member(&views[2..]).len(), 1, "no master names the others");
    }

    #[test]
    fn refusal_ends_a_survey_unless_a_master_with_a_quorum_has_answered() {
        let mut cut_off = view(1, "follower");
        cut_off["quorum"] = json!(false);
        for (first, is_refused, fails) in [
            (Err("dead"), true, true),
            (Ok(cut_off), true, true),
            (Ok(view(1, "leader")), true, false),
            (Err("dead"), false, false),
        ] {
            let views = vec![at(1, first), at(2, Err("no view"))];
            let refusal = is_refused.then(|| client::Error::Token("the session has ended".into()));
            assert_eq!(unless_refused(views.clone(), refusal).is_err(), fails, "{views:?}");
        }
    }

    #[test]
    fn master_is_reached_at_a_translated_address_only_if_its_own_does_not_answer() {
        let answer = |port: u16| {
            let mut view = view(2, "leader");
            view[ANSWERED_AT] = json!(format!("https://127.0.0.1:{port}"));
            at(port, Ok(view))
        };
        assert_eq!(unasked(&[answer(7443)], false).iter().map(Address::port).collect::<Vec<_>>(), [1, 2, 3]);
        let owners = [2, 3].map(|port| has_answered(&at(port, Err("")).1, &[answer(7443)]));
        assert_eq!(owners, [true, false]);
        for (own, port, outside) in [(answer(2), 2, false), (at(2, Err("timed out")), 7443, true)] {
            let masters = by_member(&[answer(7443), own]);
            assert_eq!((route(&masters[1]).port(), is_outside(&masters)), (port, outside));
        }
        assert!(!is_outside(&[at(2, Err("timed out"))]));
    }

    #[test]
    fn masters_get_more_time_only_if_none_has_answered_and_one_has_timed_out() {
        let slow = at(1, Err("https://127.0.0.1:1: timed out"));
        assert!(may_only_be_slow(&[slow.clone(), at(2, Err("refused"))]));
        assert!(may_only_be_slow(&[at(1, Err("https://127.0.0.1:1: no TLS handshake within 2s"))]));
        assert!(!may_only_be_slow(&[slow, at(2, Ok(view(2, "leader")))]));
        assert!(!may_only_be_slow(&[at(1, Err("refused")), at(2, Err("refused"))]));
    }

    #[test]
    fn former_masters_are_queried_only_when_requested() {
        let mut restored = view(1, "leader");
        restored["health"]["former_masters"] = json!(["https://127.0.0.1:1", "https://127.0.0.1:9"]);
        let views = [at(1, Ok(restored)), at(2, Err("refused")), at(3, Err("refused"))];
        assert_eq!(unasked(&views, true).iter().map(Address::port).collect::<Vec<_>>(), [9]);
        assert!(unasked(&views, false).is_empty());
    }

    #[test]
    fn responses_from_masters_of_another_epoch_or_cluster_are_rejected() {
        let with = |id: u64, field: &str, value: &str| {
            let mut view = view(id, "leader");
            view[field] = json!(value);
            at(u16::try_from(id).unwrap(), Ok(view))
        };
        let mut views = [with(1, EPOCH, "9-a-1"), with(2, EPOCH, "9-b-1"), at(3, Ok(view(3, "leader")))];
        reject_foreign(&mut views, &"9-b-1".parse().unwrap());
        assert_eq!(ports(&views), [(1, false), (2, true), (3, false)]);
        let mut views = [with(1, "cluster", "copy"), with(2, "cluster", "c1"), with(3, "cluster", "c1")];
        reject_foreign(&mut views, &Epoch::default());
        assert_eq!(ports(&views), [(1, false), (2, true), (3, true)]);
    }
}
