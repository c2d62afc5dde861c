//! The resolver at sockets, with a name server that the tests play.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use base::Shutdown;
use base::shutdown::TriggerOnDrop;
use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use network_model::dns_config;
use network_model::dns_config::Rules;
use network_model::view::View;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;

use super::cluster;
use crate::dns::Resolver;

struct Node {
    views: watch::Sender<Option<View>>,
    rules: watch::Sender<Arc<Rules>>,
    resolver: SocketAddr,
    server: UdpSocket,
    server_tcp: TcpListener,
    _folder: TempDir,
    _running: TriggerOnDrop,
}

/// Sockets for UDP and TCP with one address.
async fn sockets() -> (UdpSocket, TcpListener) {
    loop {
        let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        if let Ok(tcp) = TcpListener::bind(udp.local_addr().unwrap()).await {
            return (udp, tcp);
        }
    }
}

impl Node {
    async fn start(view: Option<View>) -> Self {
        let (server, server_tcp) = sockets().await;
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("resolv.conf");
        std::fs::write(&file, format!("nameserver {}\n", server.local_addr().unwrap())).unwrap();
        let (views, receiver) = watch::channel(view);
        let rules = watch::Sender::default();
        let resolver = Arc::new(Resolver::new(receiver, "cluster.local", file).unwrap().with_rules(rules.subscribe()));
        let (udp, tcp) = sockets().await;
        let address = udp.local_addr().unwrap();
        let running = Shutdown::new().trigger_on_drop();
        tokio::spawn(resolver.serve(udp, tcp, running.stopping()));
        Self { views, rules, resolver: address, server, server_tcp, _folder: folder, _running: running }
    }

    fn set_rules(&self, keys: &[(&str, &str)]) {
        let data = keys.iter().map(|(key, text)| ((*key).to_owned(), (*text).to_owned())).collect();
        self.rules.send_replace(Arc::new(dns_config::parse(&data, &[]).unwrap()));
    }

    async fn ask(&self, name: &str) -> Message {
        self.ask_for(name, RecordType::A).await
    }

    async fn ask_for(&self, name: &str, kind: RecordType) -> Message {
        let mut query = question(name);
        query.queries[0].set_query_type(kind);
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        socket.send_to(&query.to_vec().unwrap(), self.resolver).await.unwrap();
        let mut buffer = [0; 2000];
        let length = in_time(socket.recv(&mut buffer)).await.unwrap();
        let answer = Message::from_vec(&buffer[..length]).unwrap();
        assert_eq!((answer.id, answer.queries[0].name().to_string()), (7, name.to_owned()), "letters are kept");
        answer
    }

    /// Takes the next question that reaches the name server.
    async fn asked(&self) -> (Message, SocketAddr) {
        let mut buffer = [0; 2000];
        let (length, from) = in_time(self.server.recv_from(&mut buffer)).await.unwrap();
        (Message::from_vec(&buffer[..length]).unwrap(), from)
    }
}

async fn in_time<T>(future: impl Future<Output = T>) -> T {
    base::within(Duration::from_secs(20), "a message", future).await.unwrap()
}

fn question(name: &str) -> Message {
    let mut message = Message::new(7, MessageType::Query, OpCode::Query);
    message.queries.push(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
    message
}

/// The answer to a question: `count` addresses.
fn answered(question: &Message, count: u8) -> Message {
    let mut answer = Message::new(question.id, MessageType::Response, OpCode::Query);
    answer.queries = question.queries.clone();
    let name = answer.queries[0].name().clone();
    answer.answers = (1..=count)
        .map(|last| Record::from_rdata(name.clone(), 60, RData::from(IpAddr::from([192, 0, 2, last]))))
        .collect();
    answer
}

fn shown(message: &Message) -> String {
    let records = message.answers.iter().chain(&message.authorities);
    let records: Vec<String> = records.map(|one| format!("{} {}", one.name, one.record_type())).collect();
    format!("{:?}: {}", message.response_code, records.join(", "))
}

#[tokio::test]
async fn identical_concurrent_queries_share_one_upstream_answer() {
    let node = Node::start(Some(cluster())).await;
    let serve = async {
        let (question, from) = node.asked().await;
        // None of these is the answer: another id, another question, another sender.
        let mut forged = answered(&question, 9);
        forged.metadata.id = question.id.wrapping_add(1);
        node.server.send_to(&forged.to_vec().unwrap(), from).await.unwrap();
        let mut forged = answered(&question, 9);
        forged.queries[0].set_query_type(RecordType::AAAA);
        node.server.send_to(&forged.to_vec().unwrap(), from).await.unwrap();
        let stranger = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        // The kernel may refuse it at once.
        let _ = stranger.send_to(&answered(&question, 9).to_vec().unwrap(), from).await;
        node.server.send_to(&answered(&question, 1).to_vec().unwrap(), from).await.unwrap();
    };
    let (first, second, ()) = tokio::join!(node.ask("a.example."), node.ask("A.example."), serve);
    let kept = node.ask("a.EXAMPLE.").await;
    for answer in [first, second, kept] {
        assert_eq!((answer.answers.len(), answer.authoritative), (1, false));
        assert_eq!(answer.answers[0].name.to_string(), answer.queries[0].name().to_string());
    }
    let (_, next) = tokio::join!(node.ask("b.example."), async {
        let (question, from) = node.asked().await;
        node.server.send_to(&answered(&question, 1).to_vec().unwrap(), from).await.unwrap();
        question.queries[0].name().to_string()
    });
    assert_eq!(next, "b.example.", "the first name was asked once");
}

#[tokio::test]
async fn long_answers_are_complete_over_tcp() {
    let node = Node::start(Some(cluster())).await;
    let serve = async {
        let (question, from) = node.asked().await;
        let mut cut = answered(&question, 1);
        cut.metadata.truncation = true;
        node.server.send_to(&cut.to_vec().unwrap(), from).await.unwrap();
        let (mut stream, _) = in_time(node.server_tcp.accept()).await.unwrap();
        let question = receive(&mut stream).await;
        send(&mut stream, &answered(&question, 100)).await;
    };
    let (short, ()) = tokio::join!(node.ask("long.example."), serve);
    assert!(short.truncation);
    let mut stream = TcpStream::connect(node.resolver).await.unwrap();
    for name in ["long.example.", "web.shop.svc.cluster.local."] {
        send(&mut stream, &question(name)).await;
        let whole = receive(&mut stream).await;
        let expected = if name == "long.example." { 100 } else { 1 };
        assert_eq!((whole.truncation, whole.answers.len()), (false, expected), "{name}");
    }
}

async fn send(stream: &mut TcpStream, message: &Message) {
    let bytes = message.to_vec().unwrap();
    stream.write_u16(bytes.len().try_into().unwrap()).await.unwrap();
    stream.write_all(&bytes).await.unwrap();
}

async fn receive(stream: &mut TcpStream) -> Message {
    let length = in_time(stream.read_u16()).await.unwrap();
    let mut bytes = vec![0; length.into()];
    in_time(stream.read_exact(&mut bytes)).await.unwrap();
    Message::from_vec(&bytes).unwrap()
}

#[tokio::test]
async fn cluster_records_follow_state_changes() {
    let node = Node::start(None).await;
    assert_eq!(node.ask("web.shop.svc.cluster.local.").await.response_code, ResponseCode::ServFail);
    assert_eq!(node.ask("7.0.96.10.in-addr.arpa.").await.response_code, ResponseCode::ServFail);
    node.views.send_replace(Some(cluster()));
    for (name, expected) in [
        ("Web.shop.svc.cluster.local.", "NoError: Web.shop.svc.cluster.local. A"),
        ("dns-version.cluster.local.", "NoError: cluster.local. SOA"),
        ("nobody.shop.svc.cluster.local.", "NXDomain: cluster.local. SOA"),
        ("near.shop.svc.cluster.local.", "NoError: near.shop.svc.cluster.local. CNAME, web.shop.svc.cluster.local. A"),
        ("lost.shop.svc.cluster.local.", "NXDomain: lost.shop.svc.cluster.local. CNAME, cluster.local. SOA"),
        ("round.shop.svc.cluster.local.", "ServFail: "),
    ] {
        let answer = node.ask(name).await;
        assert_eq!(shown(&answer), expected, "{name}");
        assert!(answer.answers.iter().chain(&answer.authorities).all(|record| record.ttl == 5));
    }
    let (far, ()) = tokio::join!(node.ask("far.shop.svc.cluster.local."), async {
        let (question, from) = node.asked().await;
        node.server.send_to(&answered(&question, 1).to_vec().unwrap(), from).await.unwrap();
    });
    assert_eq!(shown(&far), "NoError: far.shop.svc.cluster.local. CNAME, www.example.org. A");
    node.views.send_replace(Some(View::default()));
    assert_eq!(node.ask("web.shop.svc.cluster.local.").await.response_code, ResponseCode::NXDomain);
}

/// The code of a response and the data of its answers.
fn data(message: &Message) -> String {
    let data: Vec<String> = message.answers.iter().map(|one| one.data.to_string()).collect();
    format!("{:?}: {}", message.response_code, data.join(" "))
}

#[tokio::test]
async fn custom_hosts_and_rewrites_resolve_without_upstream_servers() {
    let node = Node::start(None).await;
    let hosts = "192.0.2.1 nas.test www.example.org\n2001:db8::1 nas.test\n192.0.2.2 *.apps.test\n10.96.0.7 web.test";
    let long = vec!["a".repeat(60); 4].join(".");
    let rewrite = format!(
        "git.test web.shop.svc.cluster.local\nfiles.test nas.test\n.k8s.test .svc.cluster.local\n.local .apps.test\n\
         .long.test .{long}"
    );
    node.set_rules(&[("hosts", hosts), ("rewrite", &rewrite)]);
    assert_eq!(data(&node.ask("files.test.").await), "NoError: nas.test. 192.0.2.1", "it needs no view");
    assert_eq!(data(&node.ask("git.test.").await), "ServFail: ");
    node.views.send_replace(Some(cluster()));
    for (name, kind, expected) in [
        ("NAS.test.", RecordType::A, "NoError: 192.0.2.1"),
        ("nas.test.", RecordType::AAAA, "NoError: 2001:db8::1"),
        ("nas.test.", RecordType::MX, "NoError: "),
        ("x.apps.test.", RecordType::A, "NoError: 192.0.2.2"),
        ("x.apps.test.", RecordType::AAAA, "NoError: "),
        ("1.2.0.192.in-addr.arpa.", RecordType::PTR, "NoError: nas.test."),
        ("git.test.", RecordType::A, "NoError: web.shop.svc.cluster.local. 10.96.0.7"),
        ("git.test.", RecordType::CNAME, "NoError: web.shop.svc.cluster.local."),
        ("web.shop.k8s.test.", RecordType::AAAA, "NoError: web.shop.svc.cluster.local. fd00::7"),
        ("no.shop.k8s.test.", RecordType::A, "NXDomain: no.shop.svc.cluster.local."),
        ("twenty-more-letters.long.test.", RecordType::A, "NXDomain: "),
        // The target of an ExternalName Service.
        ("far.shop.svc.cluster.local.", RecordType::A, "NoError: www.example.org. 192.0.2.1"),
        // The cluster's names and addresses come first.
        ("x.local.", RecordType::A, "NoError: x.apps.test. 192.0.2.2"),
        ("x.shop.svc.cluster.local.", RecordType::A, "NXDomain: "),
        ("7.0.96.10.in-addr.arpa.", RecordType::PTR, "NoError: web.shop.svc.cluster.local."),
    ] {
        let answer = node.ask_for(name, kind).await;
        assert_eq!(data(&answer), expected, "{name} {kind}");
        assert!(answer.answers.iter().take(1).all(|record| record.name.to_string() == name && record.ttl == 5));
    }
}

#[tokio::test]
async fn a_change_of_rules_bypasses_cached_and_pending_answers() {
    let node = Node::start(Some(cluster())).await;
    let [first, second] = [sockets().await.0, sockets().await.0];
    let forward = |zone: &str, server: &UdpSocket| {
        let zones = format!("{zone} {}", server.local_addr().unwrap());
        node.set_rules(&[("forward", &zones), ("rewrite", ".old.test .corp.test")]);
    };
    let received = async |server: &UdpSocket| {
        let mut buffer = [0; 2000];
        let (length, from) = in_time(server.recv_from(&mut buffer)).await.unwrap();
        (Message::from_vec(&buffer[..length]).unwrap(), from)
    };
    // The number of records tells the servers apart.
    let ask_at = async |name: &str, server: &UdpSocket, count: u8| {
        let serve = async {
            loop {
                let (question, from) = received(server).await;
                server.send_to(&answered(&question, count).to_vec().unwrap(), from).await.unwrap();
            }
        };
        tokio::select! {
            answer = node.ask(name) => answer.answers.len(),
            () = serve => unreachable!(),
        }
    };
    assert_eq!(ask_at("a.corp.test.", &node.server, 1).await, 1);
    forward("corp.test", &first);
    assert_eq!(ask_at("a.corp.test.", &first, 2).await, 2);
    assert_eq!(node.ask("a.old.test.").await.answers.len(), 3, "an alias and the cached answer");
    assert_eq!(ask_at("a.other.test.", &node.server, 1).await, 1);

    // The first server answers after it was replaced.
    tokio::join!(node.ask("b.corp.test."), async {
        let (question, from) = received(&first).await;
        forward(".", &second);
        assert_eq!(ask_at("b.corp.test.", &second, 4).await, 4);
        first.send_to(&answered(&question, 2).to_vec().unwrap(), from).await.unwrap();
    });
    for name in ["a.corp.test.", "b.corp.test.", "a.other.test."] {
        assert_eq!(ask_at(name, &second, 4).await, 4, "{name}");
    }
    node.set_rules(&[("hosts", "192.0.2.9 a.corp.test")]);
    assert_eq!(data(&node.ask("a.corp.test.").await), "NoError: 192.0.2.9");
    assert_eq!(ask_at("b.corp.test.", &node.server, 1).await, 1);

    node.set_rules(&[("forward", &format!("loop.test {}", node.resolver))]);
    assert_eq!(data(&node.ask("a.loop.test.").await), "ServFail: ");
}
