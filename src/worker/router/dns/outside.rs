//! Answers to questions for names outside the cluster: kept ones, and those of other name servers.

use super::cache::{Cache, Kept, Key, key};
use super::locked;
use super::message::Reply;
use super::upstream::Upstream;
use base::{task, within};
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{RData, Record};
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, watch};

/// Limits of kept answers.
const ENTRIES: usize = 2048;
const BYTES: usize = 1 << 20;
/// How many questions are with name servers at once.
const FLIGHTS: usize = 384;
/// How long name servers have before an expired answer is given.
const PATIENCE: Duration = Duration::from_millis(1000);
/// The end of all waiting; the name servers' own deadlines are shorter.
const DEADLINE: Duration = Duration::from_secs(5);
/// For how long an answer is kept at most, whatever it says.
const LONGEST_LIFE: u32 = 3600;
/// Seconds for which clients may keep an answer that has expired.
const STALE_TTL: u32 = 5;

/// What comes of a question: the message, or `None` if no server had an answer.
type Outcome = Option<Arc<[u8]>>;
type Flight = watch::Receiver<Option<Outcome>>;

/// Names outside the cluster.
#[derive(Debug)]
pub(super) struct Outside {
    cache: Mutex<Cache>,
    /// Questions that are with a name server. Who asks the same waits for the same answer.
    flights: Mutex<HashMap<Key, Flight>>,
}

impl Outside {
    pub(super) fn new() -> Self {
        Self { cache: Mutex::new(Cache::new(ENTRIES, BYTES)), flights: Mutex::default() }
    }

    /// The kept answer, unless it has expired.
    pub(super) fn fresh(&self, upstream: &Upstream, question: &Query) -> Option<Reply> {
        let kept = locked(&self.cache).get(&key(question, &upstream.id), Instant::now()).filter(|kept| kept.fresh);
        let found = kept.and_then(|kept| reply(&kept, question));
        upstream.counters.searched(found.as_ref().map(|reply| !reply.answers.is_empty()));
        found
    }

    /// The answer to a question: a kept one, that of a name server, or an expired one if no server has any.
    pub(super) async fn answer(self: &Arc<Self>, upstream: &Arc<Upstream>, question: &Query) -> Reply {
        let key = key(question, &upstream.id);
        let kept = locked(&self.cache).get(&key, Instant::now());
        if let Some(fresh) = kept.as_ref().filter(|kept| kept.fresh).and_then(|kept| reply(kept, question)) {
            return fresh;
        }
        let patience = match &kept {
            None => DEADLINE,
            // They were silent a moment ago. They are asked all the same, and the next client hears what they say.
            Some(_) if upstream.is_silent() => Duration::ZERO,
            Some(_) => PATIENCE,
        };
        // The client and the query both hold the permit: either may end first.
        let permit =
            upstream.permits().map(|permits| Arc::clone(permits).try_acquire_owned().map(Arc::new)).transpose();
        let flight = permit.as_ref().ok().and_then(|permit| self.flight(upstream, key, question, permit.clone()));
        let answered = match flight {
            Some(mut flight) => within(patience, "a DNS response", landed(&mut flight)).await.ok().flatten(),
            None => None,
        };
        let answered = answered.map(|message| Kept { message, age: Duration::ZERO, fresh: true });
        let best = answered.or(kept).and_then(|kept| reply(&kept, question));
        best.unwrap_or_else(|| Reply::code(ResponseCode::ServFail))
    }

    /// Joins those who wait for the same answer, or asks. `None`: too many questions are under way.
    fn flight(
        self: &Arc<Self>,
        upstream: &Arc<Upstream>,
        key: Key,
        question: &Query,
        permit: Option<Arc<OwnedSemaphorePermit>>,
    ) -> Option<Flight> {
        let mut flights = locked(&self.flights);
        // A closed one has ended without removing itself.
        if let Some(flight) = flights.get(&key).filter(|flight| flight.has_changed().is_ok()) {
            return Some(flight.clone());
        }
        if flights.len() >= FLIGHTS {
            flights.retain(|_, flight| flight.has_changed().is_ok());
            if flights.len() >= FLIGHTS {
                return None;
            }
        }
        let (landing, flight) = watch::channel(None);
        flights.insert(Arc::clone(&key), flight.clone());
        let (outside, upstream, question) = (Arc::clone(self), Arc::clone(upstream), question.clone());
        // It goes on when the client has gone: the answer is kept for the next one.
        task::spawn("upstream DNS query", async move {
            let outcome = outside.ask(&upstream, &key, &question).await;
            drop(permit);
            locked(&outside.flights).remove(&key);
            landing.send_replace(Some(outcome));
        });
        Some(flight)
    }

    async fn ask(&self, upstream: &Upstream, key: &Key, question: &Query) -> Outcome {
        let mut message = upstream.ask(question).await.ok()?;
        let lifetime = lifetime(&message);
        // Neither of these is part of the answer, and names in the additional section are hints at best.
        message.edns = None;
        message.additionals.clear();
        let bytes: Arc<[u8]> = message.to_vec().ok()?.into();
        if lifetime > 0 {
            let lifetime = Duration::from_secs(lifetime.into());
            locked(&self.cache).put(Arc::clone(key), Arc::clone(&bytes), lifetime, Instant::now());
        }
        Some(bytes)
    }
}

async fn landed(flight: &mut Flight) -> Outcome {
    flight.wait_for(Option::is_some).await.ok()?.clone().flatten()
}

/// For how many seconds an answer holds: as its shortest record says, and a negative one as its SOA record says.
fn lifetime(message: &Message) -> u32 {
    let is_asked = |record: &Record| message.queries.iter().any(|one| one.query_type() == record.record_type());
    let shortest = message.answers.iter().map(|record| record.ttl).min();
    let seconds = if message.response_code == ResponseCode::NoError && message.answers.iter().any(is_asked) {
        shortest
    } else {
        let negative = message.authorities.iter().find_map(|record| match &record.data {
            RData::SOA(soa) => Some(record.ttl.min(soa.minimum)),
            _ => None,
        });
        negative.map(|negative| negative.min(shortest.unwrap_or(negative)))
    };
    seconds.unwrap_or(0).min(LONGEST_LIFE)
}

/// Makes an answer of a kept message: with the letters of this question and the time that is left.
fn reply(kept: &Kept, question: &Query) -> Option<Reply> {
    let message = Message::from_vec(&kept.message).ok()?;
    let age = u32::try_from(kept.age.as_secs()).unwrap_or(u32::MAX);
    let current = |mut record: Record| {
        record.ttl = if kept.fresh { record.ttl.saturating_sub(age) } else { STALE_TTL };
        if record.name == question.name {
            record.name = question.name.clone();
        }
        record
    };
    Some(Reply {
        code: message.metadata.response_code,
        own: false,
        answers: message.answers.into_iter().map(current).collect(),
        authorities: message.authorities.into_iter().map(current).collect(),
        additionals: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::upstream::WAITING_WHILE_SILENT;
    use hickory_proto::op::{MessageType, OpCode};
    use hickory_proto::rr::rdata::SOA;
    use hickory_proto::rr::{Name, RecordType};
    use std::net::IpAddr;
    use std::path::PathBuf;
    use std::task::{Context, Waker};
    use tokio::net::UdpSocket;

    fn answered(id: u16, question: &Query, ttl: u32, last: u8) -> Message {
        let mut message = Message::new(id, MessageType::Response, OpCode::Query);
        message.queries.push(question.clone());
        let address = RData::from(IpAddr::from([192, 0, 2, last]));
        message.answers.push(Record::from_rdata(question.name().clone(), ttl, address));
        message
    }

    #[tokio::test]
    async fn stale_answers_are_served_while_upstream_servers_are_silent() {
        let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("resolv.conf");
        std::fs::write(&file, format!("nameserver {}", server.local_addr().unwrap())).unwrap();
        let (outside, upstream) = (Arc::new(Outside::new()), Arc::new(Upstream::new(file)));
        let question = Query::query(Name::from_ascii("a.example.").unwrap(), RecordType::A);
        let old = answered(1, &question, 60, 1).to_vec().unwrap().into();
        let an_hour_ago = Instant::now().checked_sub(Duration::from_secs(3600)).unwrap();
        locked(&outside.cache).put(key(&question, ""), old, Duration::from_secs(60), an_hour_ago);
        assert!(outside.fresh(&upstream, &question).is_none());

        let shown = |reply: Reply| format!("{} {}", reply.answers[0].ttl, reply.answers[0].data);
        assert_eq!(shown(outside.answer(&upstream, &question).await), "5 192.0.2.1");

        // The server is still being asked, or is asked again.
        let asked = question.clone();
        tokio::spawn(async move {
            let mut buffer = [0; 2000];
            while let Ok((length, from)) = server.recv_from(&mut buffer).await {
                let id = Message::from_vec(&buffer[..length]).unwrap().id;
                server.send_to(&answered(id, &asked, 3600, 2).to_vec().unwrap(), from).await.unwrap();
            }
        });
        assert!(landed(&mut outside.flight(&upstream, key(&question, ""), &question, None).unwrap()).await.is_some());
        assert!(shown(outside.fresh(&upstream, &question).unwrap()).ends_with(" 192.0.2.2"));
    }

    #[tokio::test]
    async fn pending_queries_are_capped_while_a_zones_servers_do_not_respond() {
        let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let zone = Arc::new(Upstream::new(PathBuf::new()).for_zone("test", &[server.local_addr().unwrap()]));
        let outside = Arc::new(Outside::new());
        let question = |at: usize| Query::query(Name::from_ascii(format!("n{at}.test.")).unwrap(), RecordType::A);
        assert!(zone.ask(&question(0)).await.is_err());

        let questions: Vec<Query> = (0..WAITING_WHILE_SILENT + 5).map(question).collect();
        let mut clients: Vec<_> = questions.iter().map(|one| Box::pin(outside.answer(&zone, one))).collect();
        let mut context = Context::from_waker(Waker::noop());
        clients.retain_mut(|client| client.as_mut().poll(&mut context).is_pending());
        assert_eq!([clients.len(), locked(&outside.flights).len()], [WAITING_WHILE_SILENT; 2]);

        tokio::spawn(async move {
            let mut buffer = [0; 2000];
            while let Ok((length, from)) = server.recv_from(&mut buffer).await {
                let query = Message::from_vec(&buffer[..length]).unwrap();
                server.send_to(&answered(query.id, &query.queries[0], 60, 1).to_vec().unwrap(), from).await.unwrap();
            }
        });
        assert_eq!(clients.remove(0).await.answers.len(), 1);
        assert!(zone.permits().is_none(), "one answer lifts the limit");
    }

    #[tokio::test]
    async fn one_slow_name_does_not_limit_the_other_names_of_its_zone() {
        let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let default = Upstream::new(PathBuf::new());
        let [zone, root] = ["test", ""].map(|name| default.for_zone(name, &[server.local_addr().unwrap()]));
        let question = |name: &str| Query::query(Name::from_ascii(name).unwrap(), RecordType::A);
        let (slow, quick) = (question("slow.test."), question("quick.test."));
        let served = quick.clone();
        tokio::spawn(async move {
            let mut buffer = [0; 2000];
            while let Ok((length, from)) = server.recv_from(&mut buffer).await {
                let query = Message::from_vec(&buffer[..length]).unwrap();
                if query.queries[0] == served {
                    server.send_to(&answered(query.id, &served, 60, 1).to_vec().unwrap(), from).await.unwrap();
                }
            }
        });
        let answers = tokio::join!(zone.ask(&slow), zone.ask(&quick), root.ask(&slow));
        assert!(matches!(answers, (Err(_), Ok(_), Err(_))), "{answers:?}");
        assert!(zone.permits().is_none() && root.permits().is_none());
    }

    #[test]
    fn answers_are_cached_for_their_shortest_ttl() {
        let question = Query::query(Name::from_ascii("a.example.").unwrap(), RecordType::A);
        let soa = |ttl, minimum| {
            let soa = SOA::new(Name::root(), Name::root(), 1, 1, 1, 1, minimum);
            Record::from_rdata(Name::root(), ttl, RData::SOA(soa))
        };
        let mut message = answered(1, &question, 300, 1);
        message.answers.push(answered(1, &question, 60, 2).answers.remove(0));
        assert_eq!(lifetime(&message), 60);
        message.answers.clear();
        assert_eq!(lifetime(&message), 0, "nothing says how long there will be none");
        message.authorities.push(soa(900, 30));
        assert_eq!(lifetime(&message), 30);
        message.authorities = vec![soa(20, 30)];
        assert_eq!(lifetime(&message), 20);
        assert_eq!(lifetime(&answered(1, &question, 1_000_000, 1)), LONGEST_LIFE);
    }
}
