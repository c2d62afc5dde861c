//! A CSI driver whose volume handles are directories, which it bind-mounts.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags};
use prost::Message;
use volumes::csi::messages::{NodeInfo, PluginInfo, PublishVolume, ReleaseVolume};

pub const NAME: &str = "directories.example.com";

/// The driver on one node. Dropping it unmounts its volumes.
pub struct Driver {
    runtime: Option<tokio::runtime::Runtime>,
    kubelet: PathBuf,
}

impl Driver {
    pub fn start(kubelet: &Path) -> Self {
        let (runtime, socket) = (tokio::runtime::Runtime::new().unwrap(), kubelet.join("plugins_registry/d.sock"));
        let listener = runtime.block_on(async { tokio::net::UnixListener::bind(&socket) }).unwrap();
        runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let socket = socket.display().to_string();
                let service = hyper::service::service_fn(move |request| answer(socket.clone(), request));
                tokio::spawn(http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service));
            }
        });
        Self { runtime: Some(runtime), kubelet: kubelet.to_owned() }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        drop(self.runtime.take());
        for point in volumes::mount_points(&self.kubelet).unwrap_or_default().iter().rev() {
            let _ = nix::mount::umount2(point, MntFlags::MNT_DETACH);
        }
    }
}

async fn answer(endpoint: String, request: Request<Incoming>) -> hyper::Result<Response<BoxBody<Bytes, !>>> {
    let (head, body) = request.into_parts();
    let result =
        call(head.uri.path().rsplit('/').next().unwrap(), body.collect().await?.to_bytes().slice(5..), endpoint);
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", if result.is_ok() { 0 } else { 13 }.into());
    let frame = result.map(|message| [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat());
    let body = Full::from(frame.unwrap_or_default()).with_trailers(std::future::ready(Some(Ok(trailers))));
    Ok(Response::builder().header("content-type", "application/grpc").body(body.boxed()).unwrap())
}

fn call(method: &str, request: Bytes, endpoint: String) -> Result<Vec<u8>, Errno> {
    match method {
        "GetInfo" => {
            let versions = vec!["1.0.0".into()];
            return Ok(PluginInfo { kind: "CSIPlugin".into(), name: NAME.into(), endpoint, versions }.encode_to_vec());
        }
        "NodeGetInfo" => return Ok(NodeInfo { node_id: "node".into(), ..NodeInfo::default() }.encode_to_vec()),
        "NodePublishVolume" => {
            let PublishVolume { volume_id, target_path, .. } = Message::decode(request).unwrap();
            if !volumes::mounts::is_listed(Path::new(&target_path)).unwrap() {
                fs::create_dir_all(&target_path).unwrap();
                nix::mount::mount(Some(&*volume_id), &*target_path, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
            }
        }
        "NodeUnpublishVolume" => match nix::mount::umount(&*ReleaseVolume::decode(request).unwrap().path) {
            Err(Errno::EINVAL | Errno::ENOENT) => {}
            result => result?,
        },
        _ => {}
    }
    Ok(Vec::new())
}
