//! The ports at which load balancers ask for a node's [`Health`], open to everybody who reaches the machine. So each
//! connection has one answer and a deadline, and their number has a limit.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use base::{Shutdown, Stopping};
use futures::future::BoxFuture;
use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use network_model::view::changes::Subset;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use crate::Mode;
use crate::context::Context;
use crate::health::{Answer, Health, Question};
use crate::notices::report;

/// How long a connection may take.
const DEADLINE: Duration = Duration::from_secs(5);
/// The most connections to one port at a time.
const CONNECTIONS_MAX: usize = 64;
/// The pause before a port that is taken is tried again.
const RETRY: Duration = Duration::from_secs(5);

/// Answers load balancers until `stopping`.
pub fn serve_health(context: Arc<Context>, stopping: Stopping) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let Some(own) = context.health_port else { return };
        let (mut views, mut modes) = (context.network.view.subscribe(), context.network.mode.subscribe());
        let health = watch::Sender::new(Health::default());
        let mut open: BTreeMap<u16, Shutdown> = BTreeMap::new();
        let mut checked = Subset::new(|service| service.health_port.is_some());
        loop {
            let network = matches!(&*modes.borrow_and_update(), Mode::Routed(_)) && !context.network.numbers.is_late();
            let view = views.borrow_and_update().clone().unwrap_or_default();
            let now = base::clock::now();
            let found = Health::new(checked.update(&view), &context.node, network, now);
            let updated = if network { now } else { health.borrow().updated };
            let found = Health { updated, ..found };
            open.retain(|port, end| {
                let stays = *port == own || found.services.contains_key(port);
                if !stays {
                    end.trigger();
                }
                stays
            });
            let services = found.services.keys().copied().filter(|port| *port != own);
            let questions: Vec<_> = services.map(|port| (port, Question::Service(port))).collect();
            health.send_replace(found);
            for (port, question) in questions.into_iter().chain([(own, Question::Node)]) {
                open.entry(port).or_insert_with(|| {
                    let end = stopping.child();
                    let (context, health, ending) = (context.clone(), health.subscribe(), end.stopping());
                    base::task::spawn(format!("health at port {port}"), async move {
                        ending.unless(serve(&context, port, question, health)).await;
                    });
                    end
                });
            }
            tokio::select! {
                () = stopping.stopped() => return,
                Ok(()) = views.changed() => {}
                Ok(()) = modes.changed() => {}
            }
        }
    })
}

/// Answers at a port. One that something else has is left to it, and tried again later.
async fn serve(context: &Context, port: u16, question: Question, health: watch::Receiver<Health>) {
    let address = SocketAddr::new(listen_at(context.address, context.share), port);
    let (mut logged, mut told) = (false, false);
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => accept(&listener, question, &health).await,
            Err(error) => {
                // Local clusters on one machine have nodes at the same addresses, and no load balancers.
                let is_local = address.ip().is_loopback() && question == Question::Node;
                if !logged && !is_local {
                    tracing::warn!(%address, %error, "failed to bind health-check port, retrying");
                    logged = true;
                }
                told = told || tell(context, address, question, &health, &error).await;
            }
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Where a node listens: at all addresses of its machine. Several nodes on one machine, as in a local cluster, listen
/// each at its own.
fn listen_at(own: IpAddr, nodes_here: u32) -> IpAddr {
    match own {
        _ if own.is_loopback() || nodes_here > 1 => own,
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    }
}

/// Reports at its Service that a port cannot be opened. Returns whether that has arrived.
async fn tell(
    context: &Context,
    address: SocketAddr,
    question: Question,
    health: &watch::Receiver<Health>,
    error: &io::Error,
) -> bool {
    let service = match question {
        Question::Service(port) => health.borrow().services.get(&port).cloned(),
        Question::Node => None,
    };
    let Some(service) = service else { return true };
    let remedy = match error.kind() {
        io::ErrorKind::AddrNotAvailable => "No interface has that address: correct the node's key `address`".to_owned(),
        _ => format!("Find the process that uses the port: ss -lntp sport = {}", address.port()),
    };
    let message = format!(
        "Node {} failed to bind health-check port {address} ({error}), so load balancers treat it as having no \
         endpoints. {remedy}",
        context.node
    );
    report(context, &service.namespace, &service.name, "FailedToStartServiceHealthcheck", message).await
}

async fn accept(listener: &TcpListener, question: Question, health: &watch::Receiver<Health>) {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::debug!(%error, "failed to accept health-check connection");
                return;
            }
        };
        // Without a free place the connection is closed.
        let Ok(place) = places.clone().try_acquire_owned() else { continue };
        let health = health.clone();
        base::task::spawn("health", async move {
            let _place = place;
            // Load balancers that give up early are no fault.
            let _ = timeout(DEADLINE, converse(stream, question, health)).await;
        });
    }
}

async fn converse(stream: TcpStream, question: Question, health: watch::Receiver<Health>) -> Result<(), hyper::Error> {
    let service = service_fn(move |request: Request<Incoming>| {
        let answer = health.borrow().answer(question, request.uri().path(), base::clock::now());
        async move { Ok::<_, !>(response(answer)) }
    });
    http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service).await
}

fn response(answer: Option<Answer>) -> Response<String> {
    let Some(Answer { status, weight, body }) = answer else {
        let mut response = Response::new(String::new());
        *response.status_mut() = StatusCode::NOT_FOUND;
        return response;
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if let Some((name, weight)) = weight {
        headers.insert(name, HeaderValue::from(weight));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_port_binds_to_the_node_address_when_nodes_share_a_machine() {
        for (own, nodes_here, expected) in [
            ("192.0.2.1", 1, "0.0.0.0"),
            ("192.0.2.1", 2, "192.0.2.1"),
            ("127.0.0.11", 1, "127.0.0.11"),
            ("2001:db8::1", 1, "::"),
        ] {
            assert_eq!(listen_at(own.parse().unwrap(), nodes_here).to_string(), expected, "{own}");
        }
    }
}
