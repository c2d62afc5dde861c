//! A slow upload through a real Traefik on loopback, with the options of the DaemonSet. It takes more than a minute, so only
//! `make test-full` runs it.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::json;
use testkit::precondition::fetched_client;
use testkit::{require, until};

use super::manifests::{READ_TIMEOUTS, possible};

/// At one byte a second, it outlasts Traefik's default limit of 60 s.
const BODY: [u8; 65] = [b'x'; 65];

struct Traefik {
    process: Child,
    urls: [String; 2],
}

impl Traefik {
    /// Starts it without the `omitted` options. Its routes come from a file instead of a cluster.
    fn start(program: &Path, routes: &Path, omitted: &[&str]) -> Self {
        let set = possible().into_iter().find(|manifest| manifest.object["kind"] == "DaemonSet").unwrap().object;
        let mut command = Command::new(program);
        command.env_clear();
        for option in set["spec"]["template"]["spec"]["containers"][0]["env"].as_array().unwrap() {
            let name = option["name"].as_str().unwrap();
            if !name.starts_with("TRAEFIK_PROVIDERS_KUBERNETES") && !omitted.contains(&name) {
                command.env(name, option["value"].as_str().unwrap());
            }
        }
        let [web, secure, admin] = base::ports::for_process().unwrap();
        for (name, port) in [("WEB", web), ("WEBSECURE", secure), ("TRAEFIK", admin)] {
            command.env(format!("TRAEFIK_ENTRYPOINTS_{name}_ADDRESS"), format!("127.0.0.1:{port}"));
        }
        command.env("TRAEFIK_PROVIDERS_FILE_FILENAME", routes);
        let urls = [format!("http://127.0.0.1:{web}/upload"), format!("https://127.0.0.1:{secure}/upload")];
        Self { process: command.spawn().unwrap(), urls }
    }
}

impl Drop for Traefik {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn echo(mut stream: &TcpStream) -> io::Result<()> {
    let (mut reader, mut head, mut body) = (BufReader::new(stream), String::new(), [0_u8; BODY.len()]);
    while !head.ends_with("\r\n\r\n") && reader.read_line(&mut head)? > 0 {}
    reader.read_exact(&mut body)?;
    stream.write_all(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n")?;
    stream.write_all(&body)
}

/// Starts a server that returns each request's body. It ends with the test's process.
fn start_backend() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || echo(&stream));
        }
    });
    address
}

/// Uploads with a pause before each byte; returns whether the whole body came back.
fn upload(url: &str, pause: Duration) -> bool {
    let flags = "-q -fsSk --noproxy * --max-time 300 -T - -H Expect: -H Transfer-Encoding: -H";
    let mut command = Command::new("curl");
    command.args(flags.split(' ')).arg(format!("Content-Length:{}", BODY.len())).arg(url);
    let mut curl = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    for byte in BODY {
        std::thread::sleep(pause);
        // curl exits when the upload is cut.
        let _ = curl.stdin.as_mut().unwrap().write_all(&[byte]);
    }
    curl.wait_with_output().unwrap().stdout == BODY
}

#[test]
fn steady_upload_outlasts_the_default_read_timeout() {
    require!(let Some(program) = fetched_client("traefik-3.7.1/bin/traefik"), "Traefik");
    let folder = tempfile::tempdir().unwrap();
    let (routes, backend) = (folder.path().join("routes.yaml"), format!("http://{}", start_backend()));
    let content = json!({"http": {"routers": {"upload": {"rule": "Path(`/upload`)", "service": "echo"}},
        "services": {"echo": {"loadBalancer": {"servers": [{"url": backend}]}}}}});
    std::fs::write(&routes, content.to_string()).unwrap();
    let configured = Traefik::start(&program, &routes, &[]);
    let control = Traefik::start(&program, &routes, &READ_TIMEOUTS);
    let urls = [&configured.urls[0], &configured.urls[1], &control.urls[0], &control.urls[1]];
    for url in urls {
        until(&format!("a fast upload to {url}"), || upload(url, Duration::ZERO));
    }
    let arrived = std::thread::scope(|scope| {
        let uploads = urls.map(|url| scope.spawn(move || upload(url, Duration::from_secs(1))));
        uploads.map(|thread| thread.join().unwrap())
    });
    assert_eq!(arrived, [true, true, false, false], "{urls:?}");
}
