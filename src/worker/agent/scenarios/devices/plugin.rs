//! A device plugin for tests, whose gRPC server and client are tonic's. Each container gets its devices in `$IDS`.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use ::devices::plugin::messages::{
    AllocateRequest, AllocateResponse, ContainerAllocateResponse, Device, DeviceIds, DevicePluginOptions, Empty,
    HEALTHY, ListAndWatchResponse, PreferredAllocationRequest, PreferredAllocationResponse, RegisterRequest, VERSION,
};
use http::uri::PathAndQuery;
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tonic::body::Body;
use tonic::transport::{Endpoint, Uri};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;
use tower::service_fn;

/// A running plugin. Dropping it closes its connections, as its death would.
pub(super) struct Plugin {
    directory: PathBuf,
    socket: String,
    resource: String,
    behavior: Arc<Behavior>,
    server: JoinHandle<()>,
}

#[derive(Default)]
struct Behavior {
    options: DevicePluginOptions,
    /// Each device is a letter, and an uppercase one is unhealthy.
    devices: watch::Sender<String>,
    /// Whether `Allocate` does not answer.
    hangs: watch::Sender<bool>,
    calls: Mutex<Vec<String>>,
}

impl Drop for Plugin {
    fn drop(&mut self) {
        self.server.abort();
    }
}

impl Plugin {
    /// Opens its socket for the agent with this data folder, and does not register yet.
    pub async fn serve(dir: &Path, resource: &str, devices: &str, options: DevicePluginOptions) -> Self {
        let directory = dir.join("kubelet/device-plugins");
        let kubelet = directory.join("kubelet.sock");
        testkit::until_async("the agent's socket", async || UnixStream::connect(&kubelet).await.ok()).await;
        let socket = format!("{}-{devices}.sock", resource.replace('/', "-"));
        let _ = std::fs::remove_file(directory.join(&socket));
        let listener = UnixListener::bind(directory.join(&socket)).unwrap();
        let devices = watch::Sender::new(devices.to_owned());
        let behavior = Arc::new(Behavior { options, devices, ..Behavior::default() });
        let server = tokio::spawn(accept(listener, behavior.clone()));
        Self { directory, socket, resource: resource.to_owned(), behavior, server }
    }

    /// A registered plugin without the optional methods.
    pub async fn start(dir: &Path, resource: &str, devices: &str) -> Self {
        let plugin = Self::serve(dir, resource, devices, DevicePluginOptions::default()).await;
        plugin.register(VERSION).await.unwrap();
        plugin
    }

    pub async fn register(&self, version: &str) -> Result<(), Status> {
        let kubelet = self.directory.join("kubelet.sock");
        let connector = service_fn(move |_: Uri| {
            let kubelet = kubelet.clone();
            async move { UnixStream::connect(kubelet).await.map(TokioIo::new) }
        });
        let channel = Endpoint::from_static("http://localhost").connect_with_connector(connector).await.unwrap();
        let mut client = tonic::client::Grpc::new(channel);
        client.ready().await.unwrap();
        let request = RegisterRequest {
            version: version.to_owned(),
            endpoint: self.socket.clone(),
            resource_name: self.resource.clone(),
        };
        let path = PathAndQuery::from_static("/v1beta1.Registration/Register");
        client.unary(Request::new(request), path, ProstCodec::<RegisterRequest, Empty>::default()).await.map(drop)
    }

    pub fn set_devices(&self, devices: &str) {
        self.behavior.devices.send_replace(devices.to_owned());
    }

    pub fn set_hanging(&self, hangs: bool) {
        self.behavior.hangs.send_replace(hangs);
    }

    /// The calls about containers, such as `Allocate ab`.
    pub fn calls(&self) -> Vec<String> {
        self.behavior.calls.lock().unwrap().clone()
    }

    pub fn has_socket(&self) -> bool {
        self.directory.join(&self.socket).exists()
    }
}

async fn accept(listener: UnixListener, behavior: Arc<Behavior>) {
    let mut connections = JoinSet::new();
    loop {
        let (stream, _) = listener.accept().await.unwrap();
        let behavior = behavior.clone();
        let service = hyper::service::service_fn(move |request: http::Request<Incoming>| {
            let answering = answer(behavior.clone(), request.map(Body::new));
            async move { Ok::<_, !>(answering.await) }
        });
        let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        connections.spawn(builder.serve_connection(TokioIo::new(stream), service));
    }
}

struct Method<F>(F);

impl<Q, R, F: Fn(Q) -> R> tonic::server::UnaryService<Q> for Method<F> {
    type Response = R;
    type Future = std::future::Ready<Result<Response<R>, Status>>;

    fn call(&mut self, request: Request<Q>) -> Self::Future {
        std::future::ready(Ok(Response::new((self.0)(request.into_inner()))))
    }
}

async fn unary<Q, R>(request: http::Request<Body>, answer: impl Fn(Q) -> R) -> http::Response<Body>
where
    Q: Message + Default + 'static,
    R: Message + 'static,
{
    tonic::server::Grpc::new(ProstCodec::<R, Q>::default()).unary(Method(answer), request).await
}

/// The method `ListAndWatch`.
struct Lists(watch::Receiver<String>);

impl tonic::server::ServerStreamingService<Empty> for Lists {
    type Response = ListAndWatchResponse;
    type ResponseStream = futures::stream::BoxStream<'static, Result<ListAndWatchResponse, Status>>;
    type Future = std::future::Ready<Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, _: Request<Empty>) -> Self::Future {
        self.0.mark_changed();
        let lists = futures::stream::unfold(self.0.clone(), |mut letters| async move {
            letters.changed().await.ok()?;
            let device = |letter: char| Device {
                id: letter.to_ascii_lowercase().to_string(),
                health: if letter.is_lowercase() { HEALTHY } else { "Unhealthy" }.to_owned(),
            };
            let devices = letters.borrow_and_update().chars().map(device).collect();
            Some((Ok(ListAndWatchResponse { devices }), letters))
        });
        let lists: Self::ResponseStream = Box::pin(lists);
        std::future::ready(Ok(Response::new(lists)))
    }
}

async fn answer(behavior: Arc<Behavior>, request: http::Request<Body>) -> http::Response<Body> {
    let path = request.uri().path().to_owned();
    let method = path.strip_prefix("/v1beta1.DevicePlugin/").unwrap();
    let note = |ids: &[String]| behavior.calls.lock().unwrap().push(format!("{method} {}", ids.concat()));
    match method {
        "GetDevicePluginOptions" => unary(request, |_: Empty| behavior.options.clone()).await,
        "ListAndWatch" => {
            let mut server = tonic::server::Grpc::new(ProstCodec::<ListAndWatchResponse, Empty>::default());
            server.server_streaming(Lists(behavior.devices.subscribe()), request).await
        }
        // It prefers the last devices.
        "GetPreferredAllocation" => {
            unary(request, |call: PreferredAllocationRequest| {
                let available = &call.container_requests[0].available;
                note(available);
                let ids = available.iter().rev().cloned().collect();
                PreferredAllocationResponse { container_responses: vec![DeviceIds { ids }] }
            })
            .await
        }
        "Allocate" => {
            let response = unary(request, |call: AllocateRequest| {
                let ids = &call.container_requests[0].ids;
                note(ids);
                let envs = [("IDS".to_owned(), ids.concat())].into();
                AllocateResponse { container_responses: vec![ContainerAllocateResponse { envs, ..Default::default() }] }
            })
            .await;
            let _ = behavior.hangs.subscribe().wait_for(|hangs| !hangs).await;
            response
        }
        "PreStartContainer" => {
            unary(request, |call: DeviceIds| {
                note(&call.ids);
                Empty {}
            })
            .await
        }
        other => panic!("{other}"),
    }
}
