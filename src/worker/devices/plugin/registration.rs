//! The service `Registration`, at which plugins announce themselves, and the watch of each plugin's devices.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::TaskGroup;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::UnixStream;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use super::directory::{Directory, Registry};
use super::endpoint::Endpoint;
use super::headers::copy_with_fixed_headers;
use super::messages::{Empty, HEALTHY, RegisterRequest, VERSION};
use crate::inventory::{RESOURCES_MAX, is_extended_resource};
use crate::state::{Devices, State};

/// How often the agent checks its socket, or tries again to open it.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

const CONNECTIONS_MAX: usize = 2 * RESOURCES_MAX;
/// The most calls at a time on one connection.
const STREAMS_MAX: u32 = 8;
/// A connection is closed after this time. A plugin needs it for one call.
const CONNECTION_DEADLINE: Duration = Duration::from_secs(60);

/// Serves plugins without end.
pub(crate) async fn serve(devices: Arc<Devices>) {
    let watches = Arc::new(TaskGroup::new("device plugins"));
    loop {
        let opened = Registry::open(&devices.options.kubelet_dir).await;
        let problem = opened.as_ref().err().cloned();
        let previous = std::mem::replace(&mut devices.lock().inventory.directory_problem, problem.clone());
        if previous != problem {
            devices.announce_change();
            if let Some(problem) = &problem {
                tracing::warn!(problem = %problem.as_message(), "failed to serve device plugins, retrying");
            }
        }
        if let Ok(registry) = opened {
            let directory = registry.directory.clone();
            accept(&registry, Registrar { devices: devices.clone(), directory, watches: watches.clone() }).await;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Accepts connections for as long as the socket is in place.
async fn accept(registry: &Registry, registrar: Registrar) {
    let connections = TaskGroup::new("device plugin registrations");
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while registry.is_in_place() {
        match tokio::time::timeout(CHECK_INTERVAL, registry.listener.accept()).await {
            Ok(Ok((stream, _))) => {
                let Ok(permit) = permits.clone().try_acquire_owned() else { continue };
                let serving = Box::pin(serve_connection(stream, registrar.clone()));
                connections.spawn("device plugin registration", async move {
                    let _ = tokio::time::timeout(CONNECTION_DEADLINE, serving).await;
                    drop(permit);
                });
            }
            Ok(Err(error)) => {
                tracing::warn!(%error, "failed to accept connection of a device plugin");
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
            Err(_) => {}
        }
    }
}

async fn serve_connection(stream: UnixStream, registrar: Registrar) {
    let (from_plugin, to_plugin) = stream.into_split();
    let (to_server, from_filter) = tokio_util::io::simplex::new(4096);
    let service = hyper::service::service_fn(move |request: http::Request<Incoming>| {
        let registrar = registrar.clone();
        async move {
            let mut server = tonic::server::Grpc::new(ProstCodec::<Empty, RegisterRequest>::default());
            Ok::<_, !>(server.unary(registrar, request.map(tonic::body::Body::new)).await)
        }
    });
    let mut builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
    builder.max_concurrent_streams(STREAMS_MAX);
    let serving = builder.serve_connection(TokioIo::new(tokio::io::join(from_filter, to_plugin)), service);
    // The plugin sees a failure of either as that of its call.
    tokio::select! {
        _ = serving => {}
        _ = copy_with_fixed_headers(from_plugin, to_server) => {}
    }
}

/// Answers calls of `Register`.
#[derive(Clone)]
struct Registrar {
    devices: Arc<Devices>,
    directory: Directory,
    watches: Arc<TaskGroup>,
}

impl tonic::server::UnaryService<RegisterRequest> for Registrar {
    type Response = Empty;
    type Future = BoxFuture<'static, Result<Response<Empty>, Status>>;

    fn call(&mut self, request: Request<RegisterRequest>) -> Self::Future {
        let registrar = self.clone();
        Box::pin(async move {
            let request = request.into_inner();
            let Err(reason) = registrar.register(&request).await else { return Ok(Response::new(Empty {})) };
            tracing::warn!(resource = request.resource_name, reason, "refused device plugin");
            if is_extended_resource(&request.resource_name) {
                registrar.devices.lock().inventory.refuse_plugin(&request.resource_name, &reason);
                registrar.devices.announce_change();
            }
            Err(Status::unknown(reason))
        })
    }
}

impl Registrar {
    /// Connects to the plugin, and makes it the one that serves its resource.
    async fn register(&self, request: &RegisterRequest) -> Result<(), String> {
        let socket = check(request)?;
        let resource = request.resource_name.clone();
        let plugin = Arc::new(Endpoint::connect(&self.directory, socket).await?);
        let mut state = self.devices.lock();
        if !state.inventory.has_room_for_plugin(&resource) {
            return Err(format!("the node already has plugins for {RESOURCES_MAX} resources"));
        }
        state.inventory.connect_plugin(&resource);
        if let Some(previous) = state.plugins.insert(resource.clone(), plugin.clone()) {
            previous.replaced.notify_one();
        }
        tracing::info!(resource, "device plugin registered");
        self.devices.announce_change();
        self.watches.spawn(format!("devices of {resource}"), Box::pin(watch(self.devices.clone(), resource, plugin)));
        Ok(())
    }
}

/// Checks a registration, and returns the path of the plugin's socket in the directory.
fn check(request: &RegisterRequest) -> Result<&str, String> {
    let RegisterRequest { version, endpoint, resource_name } = request;
    if version != VERSION {
        return Err(format!("it uses version {version:?} of the API, and the node supports only {VERSION}"));
    }
    if !is_extended_resource(resource_name) {
        return Err(format!("{resource_name:?} is not the name of an extended resource, such as example.com/gpu"));
    }
    let socket = endpoint.trim_start_matches('/');
    if socket.is_empty() || socket.split('/').any(|part| part == "..") {
        return Err(format!("its endpoint {endpoint:?} is not a socket in the directory device-plugins"));
    }
    Ok(socket)
}

/// Follows a plugin's devices until it goes away or is replaced. As with a kubelet, it must then register again.
async fn watch(devices: Arc<Devices>, resource: String, plugin: Arc<Endpoint>) {
    let outcome = tokio::select! {
        () = plugin.replaced.notified() => return,
        outcome = follow(&devices, &resource, &plugin) => outcome,
    };
    let mut state = devices.lock();
    if is_current(&state, &resource, &plugin) {
        let reason = outcome.err().map_or("it ended its list".to_owned(), |status| status.message().to_owned());
        tracing::warn!(resource, reason, "device plugin disconnected, marking its devices as unhealthy");
        state.plugins.remove(&resource);
        state.inventory.disconnect_plugin(&resource, Instant::now());
        devices.announce_change();
    }
}

async fn follow(devices: &Devices, resource: &str, plugin: &Arc<Endpoint>) -> Result<(), Status> {
    let mut lists = plugin.list_and_watch().await?;
    while let Some(list) = lists.message().await? {
        let listed = list.devices.into_iter().map(|device| (device.id, device.health == HEALTHY));
        let mut state = devices.lock();
        if is_current(&state, resource, plugin) && state.inventory.set_plugin_devices(resource, listed) {
            devices.announce_change();
        }
    }
    Ok(())
}

fn is_current(state: &State, resource: &str, plugin: &Arc<Endpoint>) -> bool {
    state.plugins.get(resource).is_some_and(|current| Arc::ptr_eq(current, plugin))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Options;
    use prost::Message;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        [&[0, 0, u8::try_from(payload.len()).unwrap(), kind, flags, 0, 0, 0, stream][..], payload].concat()
    }

    #[tokio::test]
    async fn call_whose_authority_is_a_path_is_answered() {
        let dir = tempfile::tempdir().unwrap();
        let devices = Arc::new(Devices::new(Options { kubelet_dir: dir.path().to_owned(), ..Options::default() }));
        let serving = tokio::spawn(serve(devices.clone()));
        let socket = dir.path().join("device-plugins/kubelet.sock");
        let mut stream = testkit::until_async("the socket", async || UnixStream::connect(&socket).await.ok()).await;

        let request = RegisterRequest { version: "v9".into(), endpoint: "a".into(), resource_name: "a.com/b".into() };
        let message = request.encode_to_vec();
        let body = [&[0, 0, 0, 0, u8::try_from(message.len()).unwrap()][..], &message[..]].concat();
        let sent = [
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
            frame(0x4, 0, 0, b""),
            frame(0x1, 0, 1, b"\x83\x86\x41\x0d/kubelet.sock"),
            frame(0x9, 0x4, 1, b"\x44\x1e/v1beta1.Registration/Register\x5f\x10application/grpc"),
            frame(0x0, 0x1, 1, &body),
        ];
        stream.write_all(&sent.concat()).await.unwrap();
        let kind_of_answer = loop {
            let mut head = [0; 9];
            stream.read_exact(&mut head).await.unwrap();
            stream.read_exact(&mut vec![0; usize::from(head[1]) * 256 + usize::from(head[2])]).await.unwrap();
            if head[8] == 1 {
                break head[3];
            }
        };
        assert_eq!(kind_of_answer, 0x1, "headers, and no reset of the stream");
        assert!(devices.lock().inventory.missing_plugin("a.com/b").cause.contains("version \"v9\""));
        serving.abort();
    }

    #[test]
    fn registration_needs_an_extended_resource_and_a_socket_in_the_directory() {
        for (endpoint, resource, expected) in [
            ("a.sock", "a.com/b", Some("a.sock")),
            ("/sub/a.sock", "a.com/b", Some("sub/a.sock")),
            ("../a.sock", "a.com/b", None),
            ("", "a.com/b", None),
            ("a.sock", "memory", None),
        ] {
            let request =
                RegisterRequest { version: VERSION.into(), endpoint: endpoint.into(), resource_name: resource.into() };
            assert_eq!(check(&request).ok(), expected, "{endpoint} {resource}");
        }
    }
}
