//! A store behind a company's proxy, and one in the cluster, which is reached without it.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;

use harness::browser::isolate_network;
use harness::fixture::{run, with_environment};
use harness::s3::{self, S3Server};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::json;
use testkit::precondition::is_root;
use testkit::{Admits, CompanyProxy, require};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use super::https::terminate_tls;
use super::{BARQUE, CLAIM, NEEDS, Shop};

/// The store's address in the test's own network namespace, which has no route to it unless the test adds one.
const STORE: &str = "192.0.2.10";

/// A cluster whose processes have `HTTPS_PROXY`, and the store's CA in `SSL_CERT_DIR`.
struct Site {
    shop: Shop,
    proxy: CompanyProxy,
    /// The arguments that enable backups.
    enable: String,
    _runtime: Runtime,
}

impl Site {
    fn start() -> Self {
        isolate_network();
        let server = S3Server::start().unwrap();
        let request = format!(
            "req -x509 -newkey ed25519 -nodes -keyout key.pem -out ca.pem -subj /CN=store \
             -addext subjectAltName=IP:{STORE} -addext basicConstraints=CA:FALSE"
        );
        let dir = server.file("tls");
        std::fs::create_dir(&dir).unwrap();
        run(Command::new("openssl").args(request.split(' ')).current_dir(&dir)).unwrap();
        let chain = vec![CertificateDer::from_pem_file(dir.join("ca.pem")).unwrap()];
        let key = PrivateKeyDer::from_pem_file(dir.join("key.pem")).unwrap();
        let config = rustls::ServerConfig::builder_with_provider(identity::tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .unwrap();
        let runtime = Runtime::new().unwrap();
        let listener = runtime.block_on(TcpListener::bind("0.0.0.0:0")).unwrap();
        let url = format!("https://{STORE}:{}", listener.local_addr().unwrap().port());
        runtime.spawn(terminate_tls(listener, std::sync::Arc::new(config).into(), server.url().replace("http://", "")));

        let proxy = CompanyProxy::start(Ipv4Addr::LOCALHOST, Admits::Authenticated);
        let proxy_url = proxy.url("http");
        let variables = [("HTTPS_PROXY", proxy_url.as_str()), ("SSL_CERT_DIR", dir.to_str().unwrap())];
        let program = with_environment(&dir, Path::new(BARQUE), &variables).unwrap();
        let enable = server.enable().replace(&server.proxy.url(), &url);
        Self { shop: Shop::with_program(&program, server, 1, 1), proxy, enable, _runtime: runtime }
    }

    fn back_up_and_restore(&self) {
        self.shop.ok(&self.enable);
        self.shop.back_up();
        self.shop.write("unsaved");
        self.shop.ok("restore pvc/data-db-0 -n shop");
        assert_eq!(self.shop.read("shop", CLAIM), "first");
    }
}

#[test]
fn store_is_reached_only_through_the_proxy() {
    require!(s3::is_installed(), "{NEEDS}");
    require!(is_root(), "root");
    let site = Site::start();
    site.proxy.admit(Admits::Nothing);
    site.shop.refused(&site.enable, &format!("through the proxy http://{} of HTTPS_PROXY", site.proxy.address()));
    site.proxy.admit(Admits::Authenticated);
    site.back_up_and_restore();
}

#[test]
fn store_that_worked_without_the_proxy_still_works_if_the_proxy_refuses() {
    require!(s3::is_installed(), "{NEEDS}");
    require!(is_root(), "root");
    let site = Site::start();
    run(Command::new("ip").args(["address", "add", STORE, "dev", "lo"])).unwrap();
    site.proxy.admit(Admits::Nothing);
    site.back_up_and_restore();
    assert!(!site.proxy.take_requests().is_empty());
}

#[test]
fn store_at_the_address_of_a_node_is_reached_without_the_proxy() {
    require!(s3::is_installed(), "{NEEDS}");
    require!(is_root(), "root");
    let site = Site::start();
    run(Command::new("ip").args(["address", "add", STORE, "dev", "lo"])).unwrap();
    site.shop.apply(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "storage"},
        "spec": {"unschedulable": true}, "status": {"addresses": [{"type": "InternalIP", "address": STORE}]}}));
    site.back_up_and_restore();
    assert_eq!(site.proxy.take_requests(), [""; 0]);
}
