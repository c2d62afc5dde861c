//! Pods as clients and servers, reached through the engine and their network namespaces: also while no master answers.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use harness::Error;
use nix::sched::{CloneFlags, setns};
use serde_json::Value;

/// How long a connection or an answer may take.
pub const DEADLINE: Duration = Duration::from_secs(10);
/// After this time a datagram counts as lost.
pub const LOST: Duration = Duration::from_millis(500);
/// Where a pod finds its token and the certificates of the authority.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// A running pod.
#[derive(Debug)]
pub struct Pod {
    pub name: String,
    pub node: String,
    pub address: IpAddr,
    /// Its IPv6 address, in a cluster with IPv6.
    pub ipv6: Option<IpAddr>,
    container: String,
    process: String,
}

/// Who served a connection, and whom it saw as its client.
#[derive(Debug)]
pub struct Seen {
    pub server: String,
    pub client: IpAddr,
}

impl Pod {
    /// From what the API says of it.
    pub fn read(object: &Value) -> Result<Self, Error> {
        let text = |value: &Value| {
            value.as_str().map(str::to_owned).ok_or_else(|| Error::Answer(format!("not a running pod: {object}")))
        };
        let id = text(&object["status"]["containerStatuses"][0]["containerID"])?;
        let container = id.trim_start_matches("docker://").to_owned();
        let inspected = docker(&["inspect", "--format", "{{.State.Pid}}", &container]);
        let address = text(&object["status"]["podIP"])?;
        Ok(Self {
            name: text(&object["metadata"]["name"])?,
            node: text(&object["spec"]["nodeName"])?,
            address: address.parse::<IpAddr>().map_err(|error| Error::Answer(format!("{address}: {error}")))?,
            ipv6: object["status"]["podIPs"][1]["ip"].as_str().and_then(|address| address.parse().ok()),
            container,
            process: said(inspected)?.trim().to_owned(),
        })
    }

    /// Runs a script in the pod; gives its exit code and what it printed.
    pub fn run(&self, script: &str) -> (i32, String) {
        docker(&["exec", &self.container, "sh", "-c", script])
    }

    /// What a script prints that ends well.
    pub fn says(&self, script: &str) -> Result<String, Error> {
        said(self.run(script))
    }

    /// Does something on a thread in the pod's network. Sockets that it returns stay there.
    pub fn within<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        inside(Path::new(&format!("/proc/{}/ns/net", self.process)), work)
    }

    /// Asks a web server by name, as a program in the pod does.
    pub fn asks(&self, host: &str) -> Result<Option<Seen>, Error> {
        Seen::read(&self.says(&format!("timeout 10 wget -qO- http://{host}/cgi-bin/who"))?).map(Some)
    }

    /// Asks a web server at an address.
    pub fn visits(&self, address: SocketAddr) -> Result<Option<Seen>, Error> {
        self.within(|| visit(address)).map(Some)
    }

    /// The addresses of a name.
    pub fn finds(&self, name: &str) -> Result<BTreeSet<IpAddr>, Error> {
        let text = self.says(&format!("busybox nslookup -type=a {name}"))?;
        // With a tab instead of the space it is the name server's.
        Ok(text.lines().filter_map(|line| line.strip_prefix("Address: ")?.trim().parse().ok()).collect())
    }

    /// The pod's name server.
    pub fn name_server(&self) -> IpAddr {
        let text = self.says("cat /etc/resolv.conf").expect("a file");
        let server = text.lines().find_map(|line| line.strip_prefix("nameserver ")?.trim().parse().ok());
        server.unwrap_or_else(|| panic!("no name server: {text}"))
    }

    /// Whether a name server answers one datagram with an address of this name.
    pub fn resolves(&self, server: IpAddr, name: &str) -> Result<Option<()>, Error> {
        // An id, one question, recursion desired.
        let mut question = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        for label in name.split('.') {
            question.push(u8::try_from(label.len()).expect("a label"));
            question.extend(label.as_bytes());
        }
        // The root, type A, class IN.
        question.extend([0, 0, 1, 0, 1]);
        let mut answer = [0; 512];
        let asked = self.within(|| {
            let socket = UdpSocket::bind("0.0.0.0:0")?;
            socket.set_read_timeout(Some(LOST))?;
            socket.connect((server, 53))?;
            socket.send(&question)?;
            socket.recv(&mut answer)
        });
        asked.map_err(Error::system("ask the name server"))?;
        let (code, answers) = (answer[3] & 0x0f, answer[7]);
        Ok((code == 0 && answers > 0).then_some(()))
    }

    /// Asks the API who this pod is, the way client libraries do it: address from the environment, token and authority from
    /// files. `host` replaces the address by a name.
    pub fn asks_api(&self, host: Option<&str>) -> Result<Option<()>, Error> {
        let environment = self.says("echo $KUBERNETES_SERVICE_HOST $KUBERNETES_SERVICE_PORT")?;
        let (address, port) = environment.trim().split_once(' ').ok_or_else(|| Error::Answer(environment.clone()))?;
        let token = self.says(&format!("cat {ACCOUNT}/token"))?;
        let header = format!("Authorization: Bearer {}", token.trim());
        let host = host.unwrap_or(address);
        let (resolve, url) =
            (format!("{host}:{port}:{address}"), format!("https://{host}:{port}/api/v1/namespaces/net/pods"));
        // It may not list pods, and is told so under its own name.
        let answer = self.curl(&["--header", &header, "--resolve", &resolve, &url])?;
        let known = answer.contains("system:serviceaccount:net:default");
        if known { Ok(Some(())) } else { Err(Error::Answer(answer)) }
    }

    /// Runs curl in the pod's network, trusting the CA in the pod's files; returns what it printed.
    pub fn curl(&self, arguments: &[&str]) -> Result<String, Error> {
        let certificates = self.says(&format!("cat {ACCOUNT}/ca.crt"))?;
        let authority = tempfile::NamedTempFile::new().map_err(Error::system("make a file"))?;
        std::fs::write(authority.path(), certificates).map_err(Error::system("write the certificates"))?;
        let mut curl = Command::new("nsenter");
        curl.arg(format!("--net=/proc/{}/ns/net", self.process));
        curl.args(["--", "curl", "--silent", "--show-error", "--noproxy", "*", "--max-time", "10", "--cacert"]);
        said(ended(curl.arg(authority.path()).args(arguments)))
    }
}

impl Seen {
    fn read(page: &str) -> Result<Self, Error> {
        let read = || {
            let (server, client) = page.trim().split_once(' ')?;
            // A server for both families sees IPv4 addresses as parts of IPv6 ones.
            let client = client.trim_matches(['[', ']']).trim_start_matches("::ffff:").parse().ok()?;
            Some(Self { server: server.to_owned(), client })
        };
        read().ok_or_else(|| Error::Answer(page.to_owned()))
    }
}

/// Does something on a thread in a network namespace.
pub fn inside<T: Send>(namespace: &Path, work: impl FnOnce() -> T + Send) -> T {
    let network = File::open(namespace).unwrap_or_else(|error| panic!("{}: {error}", namespace.display()));
    let thread = || {
        setns(&network, CloneFlags::CLONE_NEWNET).expect("root may enter it");
        work()
    };
    let done = std::thread::scope(|scope| scope.spawn(thread).join());
    done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Asks a web server who it is, on a new connection from this thread's network.
pub fn visit(address: SocketAddr) -> Result<Seen, Error> {
    Seen::read(&page(address, "/cgi-bin/who").map_err(Error::system(format!("visit {address}")))?)
}

/// Reads a page on a new connection from this thread's network.
pub fn page(address: SocketAddr, path: &str) -> io::Result<String> {
    page_on(TcpStream::connect_timeout(&address, DEADLINE)?, path)
}

/// Reads a page on an open connection.
pub fn page_on(mut stream: TcpStream, path: &str) -> io::Result<String> {
    stream.set_read_timeout(Some(DEADLINE))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    match answer.split_once("\r\n\r\n") {
        Some((_, page)) if !page.is_empty() => Ok(page.to_owned()),
        _ => Err(io::Error::other(format!("an incomplete answer: {answer:?}"))),
    }
}

fn docker(arguments: &[&str]) -> (i32, String) {
    ended(Command::new("docker").args(arguments))
}

/// The exit code of a command and what it printed.
fn ended(command: &mut Command) -> (i32, String) {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let text = [output.stdout, output.stderr].concat();
    (output.status.code().unwrap_or(-1), String::from_utf8_lossy(&text).into_owned())
}

fn said((code, text): (i32, String)) -> Result<String, Error> {
    if code == 0 { Ok(text) } else { Err(Error::Answer(format!("exit code {code}: {text}"))) }
}
