//! A store behind TLS, with a private CA.

use std::process::Command;
use std::sync::Arc;

use harness::fixture::run;
use harness::s3;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use testkit::require;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::{CLAIM, NEEDS, Shop};

#[test]
fn server_is_verified_with_the_given_ca() {
    require!(s3::is_installed(), "{NEEDS}");
    let (shop, runtime) = (Shop::start(1, 1), tokio::runtime::Runtime::new().unwrap());
    let request = "req -x509 -newkey ed25519 -nodes -keyout key.pem -out ca.pem -subj /CN=store \
        -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE";
    run(Command::new("openssl").args(request.split(' ')).current_dir(shop.server.file(""))).unwrap();
    let (ca, key) = (shop.server.file("ca.pem"), PrivateKeyDer::from_pem_file(shop.server.file("key.pem")).unwrap());
    let config = rustls::ServerConfig::builder_with_provider(identity::tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let config = config.with_single_cert(vec![CertificateDer::from_pem_file(&ca).unwrap()], key).unwrap();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    runtime.spawn(terminate_tls(listener, Arc::new(config).into(), shop.server.url().replace("http://", "")));

    let enable = shop.server.enable().replace(&shop.server.proxy.url(), &url);
    shop.refused(&enable, "--ca-file");
    shop.ok(&format!("{enable} --ca-file {}", ca.display()));
    shop.back_up();
    shop.write("unsaved");
    shop.ok("restore pvc/data-db-0 -n shop");
    assert_eq!(shop.read("shop", CLAIM), "first");
}

pub(super) async fn terminate_tls(listener: TcpListener, acceptor: TlsAcceptor, server: String) {
    while let Ok((client, _)) = listener.accept().await {
        let (client, server) = (acceptor.accept(client), TcpStream::connect(server.clone()));
        tokio::spawn(async { tokio::io::copy_bidirectional(&mut client.await?, &mut server.await?).await });
    }
}
