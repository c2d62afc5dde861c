//! The resolver: answers each question from the newest view, or finds out who else knows.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use base::random;
use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::{Name, Record, RecordType};
use network_model::dns_config::Rules;
use network_model::view::View;
use network_model::view::changes::Subset;
use tokio::sync::watch;

use super::answer::{alias, authority};
use super::counters::Counted;
use super::custom::{Custom, Decision};
use super::fair::Places;
use super::message::Reply;
use super::outside::Outside;
use super::upstream::Upstream;
use super::{Answer, Counters, Error, Index, answer, locked};

/// How many names may stand for one another in a row.
const ALIASES: usize = 8;
/// How many questions of a pod, and of all, wait for name servers.
const WAITING: (usize, usize) = (192, 384);
/// How many connections a pod may have, and all.
const CONNECTIONS: (usize, usize) = (16, 128);

/// The DNS server of a node.
#[derive(Debug)]
pub struct Resolver {
    zone: Name,
    current: Mutex<Current>,
    outside: Arc<Outside>,
    /// The node's name servers.
    pub(super) upstream: Arc<Upstream>,
    pub(super) waiting: Places,
    pub(super) connections: Places,
}

#[derive(Debug)]
struct Current {
    views: watch::Receiver<Option<View>>,
    pods: Arc<BTreeMap<IpAddr, String>>,
    /// The index of the newest view that was asked for.
    index: Option<Arc<Index>>,
    headless_services: Subset,
    outdated: bool,
    rules: watch::Receiver<Arc<Rules>>,
    /// Rebuilt on first use after the rules change.
    custom: Option<Arc<Custom>>,
}

/// How far a question was answered at once.
#[derive(Debug)]
pub(super) enum Step {
    /// Completely.
    Done(Reply),
    /// The rest is for name servers outside.
    Outside(Pending),
}

/// A question for name servers outside.
#[derive(Debug)]
pub(super) struct Pending {
    /// The aliases that led there.
    aliases: Vec<Record>,
    question: Query,
    upstream: Arc<Upstream>,
}

impl Resolver {
    /// A resolver for the cluster's `zone` (`cluster.local`), which asks the name servers in the file `upstream`, a
    /// resolv.conf, for all other names. While there is no view, names of the cluster fail.
    ///
    /// # Errors
    /// [`Error::Zone`] when `zone` is no domain name.
    pub fn new(views: watch::Receiver<Option<View>>, zone: &str, upstream: PathBuf) -> Result<Self, Error> {
        let name = Name::from_ascii(zone).ok().filter(|name| name.iter().len() > 0);
        let mut name = name.ok_or_else(|| Error::Zone(zone.to_owned()))?;
        name.set_fqdn(true);
        let (_, rules) = watch::channel(Arc::default());
        Ok(Self {
            zone: name,
            current: Mutex::new(Current {
                headless_services: Index::headless_services(),
                views,
                pods: Arc::default(),
                index: None,
                outdated: true,
                rules,
                custom: None,
            }),
            outside: Arc::new(Outside::new()),
            upstream: Arc::new(Upstream::new(upstream)),
            waiting: Places::new(WAITING.0, WAITING.1),
            connections: Places::new(CONNECTIONS.0, CONNECTIONS.1),
        })
    }

    /// Applies the administrator's rules, and each later version from the next question on.
    #[must_use]
    pub fn with_rules(self, rules: watch::Receiver<Arc<Rules>>) -> Self {
        let mut current = locked(&self.current);
        (current.rules, current.custom) = (rules, None);
        drop(current);
        self
    }

    /// Tells the namespaces of the node's own pods by their addresses. Other pods are known from endpoints.
    pub fn set_pods(&self, pods: BTreeMap<IpAddr, String>) {
        let mut current = locked(&self.current);
        current.pods = Arc::new(pods);
        current.outdated = true;
    }

    /// What it counts, until it ends.
    pub fn counters(&self) -> &Arc<Counters> {
        &self.upstream.counters
    }

    /// Counts a question.
    pub(super) fn count(&self, question: &Query, from: SocketAddr, by_tcp: bool) -> Counted {
        self.counters().asked(question, self.zone.zone_of(question.name()), from, by_tcp)
    }

    /// Answers a question as far as that needs no waiting.
    pub(super) fn step(&self, question: &Query) -> Step {
        let index = self.index();
        // A counter would give clients that always ask for two types the same address each time.
        let turn = random::below(usize::MAX);
        let mut aliases = Vec::new();
        let mut question = question.clone();
        while aliases.len() < ALIASES {
            // Whose addresses are the cluster's is not known without a view, either.
            let is_address = question.name().iter().next_back().is_some_and(|last| last.eq_ignore_ascii_case(b"arpa"));
            let found = match &index {
                Some(index) => answer(index, &question, turn),
                None if is_address || self.zone.zone_of(question.name()) => break,
                None => Answer::Forward,
            };
            let soa = || index.as_deref().and_then(authority);
            let target = match found {
                Answer::Found { answers, additional } => {
                    let authorities = answers.is_empty().then(soa).flatten().into_iter().collect();
                    let reply = Reply { answers, authorities, additionals: additional, ..own(ResponseCode::NoError) };
                    return Step::Done(after(aliases, reply));
                }
                Answer::Missing => {
                    let reply = Reply { authorities: soa().into_iter().collect(), ..own(ResponseCode::NXDomain) };
                    return Step::Done(after(aliases, reply));
                }
                Answer::Alias(target) => target,
                Answer::Forward => match self.custom().decide(&question, turn) {
                    Decision::Found(answers) => {
                        return Step::Done(after(aliases, Reply { answers, ..own(ResponseCode::NoError) }));
                    }
                    Decision::Missing => return Step::Done(after(aliases, own(ResponseCode::NXDomain))),
                    Decision::Alias(target) => target,
                    Decision::Forward(upstream) => return self.outside(Pending { aliases, question, upstream }),
                },
            };
            aliases.push(alias(&question, &target));
            if question.query_type() == RecordType::CNAME {
                return Step::Done(after(aliases, own(ResponseCode::NoError)));
            }
            question.set_name(target);
        }
        // There is no view yet, or the aliases form a loop.
        Step::Done(Reply::code(ResponseCode::ServFail))
    }

    /// Answers a question for a name outside the cluster, after the aliases that led there.
    pub(super) async fn ask(&self, pending: Pending) -> Reply {
        let reply = self.outside.answer(&pending.upstream, &pending.question).await;
        after(pending.aliases, reply)
    }

    fn outside(&self, pending: Pending) -> Step {
        match self.outside.fresh(&pending.upstream, &pending.question) {
            Some(reply) => Step::Done(after(pending.aliases, reply)),
            None => Step::Outside(pending),
        }
    }

    /// The newest rules.
    fn custom(&self) -> Arc<Custom> {
        let mut current = locked(&self.current);
        let Current { rules, custom, .. } = &mut *current;
        let rules = rules.borrow_and_update();
        if rules.has_changed() {
            *custom = None;
        }
        Arc::clone(custom.get_or_insert_with(|| Arc::new(Custom::new(Arc::clone(&rules), &self.upstream))))
    }

    /// The index of the newest view, rebuilt if there is a newer one.
    fn index(&self) -> Option<Arc<Index>> {
        let mut current = locked(&self.current);
        let Current { views, pods, index, headless_services, outdated, .. } = &mut *current;
        let view = views.borrow_and_update();
        if view.has_changed() || *outdated {
            let rebuilt = view.as_ref().map(|view| Index::new(view, headless_services, &self.zone));
            *index = rebuilt.map(|rebuilt| Arc::new(rebuilt.with_pods(Arc::clone(pods))));
            *outdated = false;
        }
        index.clone()
    }
}

/// An authoritative answer without records.
fn own(code: ResponseCode) -> Reply {
    Reply { own: true, ..Reply::code(code) }
}

/// An answer, after the aliases that led there.
fn after(mut aliases: Vec<Record>, reply: Reply) -> Reply {
    if reply.code == ResponseCode::ServFail {
        return reply;
    }
    aliases.extend(reply.answers);
    Reply { answers: aliases, ..reply }
}
