//! Names: answers of a node's name server to a pod, over UDP.

use std::net::{SocketAddr, SocketAddrV4, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use base::Stopping;
use harness::Error;
use harness::figures::{Samples, table};
use harness::network::question;
use router::dns::Resolver;
use router::kernel::Router;
use tokio::sync::watch;

use super::place::{self, enter, run, runtime};
use super::{Places, cell};

/// Names that are asked for, of the cluster and others.
const INSIDE: u32 = 10_000;
const OUTSIDE: u32 = 100;
/// Clients, each of which waits for its answer before it asks again.
const CLIENTS: usize = 4;
const DURATION: Duration = Duration::from_secs(2);
const PATIENCE: Duration = Duration::from_secs(5);
/// The length of a message's header.
const HEADER: usize = 12;

/// Readings of rounds.
#[derive(Default)]
struct Rounds {
    /// The time between two answers.
    pace: Samples,
    /// Processor time of an answer, the kernel's part included.
    work: Samples,
    /// The time that 99 of 100 answers stay below.
    p99: Samples,
}

/// Measures names of Services, and others that are cached.
pub fn measure(places: &Places, rounds: u16) -> Result<String, Error> {
    let folder = tempfile::tempdir().map_err(Error::system("make a folder"))?;
    let file = folder.path().join("resolv.conf");
    let text = format!("nameserver {}\n", name_server()?);
    std::fs::write(&file, text).map_err(Error::system("write a resolv.conf"))?;
    let router = run(&places.hosts[0], async { Ok::<_, Error>(Router::open(place::setup(0)?).await?) })?;
    let address = SocketAddrV4::new(place::setup(0)?.own.dns, 53);
    let clock = serve(router, address, file)?;

    let inside: Vec<_> = (0..INSIDE)
        .map(|number| question(&format!("{}.default.svc.cluster.local", place::service_name(number))))
        .collect();
    let outside: Vec<_> = (0..OUTSIDE).map(|number| question(&format!("name-{number}.example"))).collect();
    let kinds = [("inside", inside, 60.0, "40"), ("outside, cached", outside, 300.0, "66")];
    let mut rows = Vec::new();
    for (what, questions, coredns, allowed) in kinds {
        let mut all = Rounds::default();
        // The first answers fill the cache.
        enter(&places.client, || ask(address, &questions, 0, Duration::from_millis(200)))?;
        for _ in 0..rounds {
            enter(&places.client, || round(address, &questions, &clock, &mut all))?;
        }
        let rate = |part| 1_000.0 / all.pace.quantile(part);
        rows.push(vec![
            what.to_owned(),
            format!("{:.0} / {:.0}", rate(0.5), rate(1.0)),
            cell(&all.work, 1_000.0),
            allowed.to_owned(),
            format!("{coredns:.0}"),
            format!("{:.2}", all.work.quantile(0.5) * 1_000.0 / coredns),
            format!("{:.2} / {:.2}", all.p99.quantile(0.5), all.p99.worst()),
            "1".to_owned(),
        ]);
    }
    let header = [
        "names",
        "answers/s (median / worst)",
        "CPU µs an answer (median / worst)",
        "allowed, µs",
        "CoreDNS' own figure, µs",
        "ratio",
        "p99, ms (median / worst)",
        "allowed, ms",
    ];
    Ok(table(&header, &rows))
}

/// Starts the name server on a thread of its own; returns the file that has the thread's processor time.
fn serve(router: Router, address: SocketAddrV4, upstream: PathBuf) -> Result<PathBuf, Error> {
    let (sender, started) = mpsc::channel();
    // Runs until the program exits.
    std::thread::spawn(move || {
        let serving = async {
            let (_views, receiver) = watch::channel(Some(place::view(INSIDE)));
            let resolver = Resolver::new(receiver, "cluster.local", upstream);
            let resolver = resolver.map_err(|error| Error::Answer(error.to_string()))?;
            let (udp, tcp) = (router.bind(address).await?, router.listen(address).await?);
            let thread = std::fs::read_link("/proc/thread-self").map_err(Error::system("read /proc/thread-self"))?;
            // Who started it waits for this.
            let _ = sender.send(Ok(Path::new("/proc").join(thread).join("schedstat")));
            Arc::new(resolver).serve(udp, tcp, Stopping::never()).await;
            Ok::<(), Error>(())
        };
        if let Err(error) = runtime().and_then(|runtime| runtime.block_on(serving)) {
            let _ = sender.send(Err(error));
        }
    });
    started.recv().unwrap_or_else(|_| Err(Error::Answer("the name server ended early".to_owned())))
}

/// The processor time that a thread has had.
fn processor_time(clock: &Path) -> Result<Duration, Error> {
    let text = std::fs::read_to_string(clock).map_err(Error::system(format!("read {}", clock.display())))?;
    let nanoseconds = text.split_whitespace().next().and_then(|number| number.parse().ok());
    nanoseconds.map(Duration::from_nanos).ok_or_else(|| Error::Answer(format!("{}: {text}", clock.display())))
}

/// All clients ask for a while.
fn round(server: SocketAddrV4, questions: &[Vec<u8>], clock: &Path, all: &mut Rounds) -> Result<(), Error> {
    let (began, worked) = (Instant::now(), processor_time(clock)?);
    let mut answers = Samples::default();
    std::thread::scope(|scope| {
        let start =
            |client: usize| scope.spawn(move || ask(server, questions, client * questions.len() / CLIENTS, DURATION));
        let clients: Vec<_> = (0..CLIENTS).map(start).collect();
        for client in clients {
            let asked = client.join().unwrap_or_else(|_| Err(Error::Answer("a client ended early".to_owned())));
            answers.append(&asked?);
        }
        Ok::<(), Error>(())
    })?;
    let count = u32::try_from(answers.len()).unwrap_or(u32::MAX).max(1);
    all.pace.add(began.elapsed() / count);
    all.work.add(processor_time(clock)?.saturating_sub(worked) / count);
    all.p99.add(Duration::from_secs_f64(answers.quantile(0.99) / 1_000.0));
    Ok(())
}

/// Asks one question after the other, and returns how long each answer took.
fn ask(server: SocketAddrV4, questions: &[Vec<u8>], first: usize, duration: Duration) -> Result<Samples, Error> {
    let failed = || Error::system(format!("ask the name server at {server}"));
    let socket = UdpSocket::bind("0.0.0.0:0").map_err(failed())?;
    socket.connect(server).map_err(failed())?;
    socket.set_read_timeout(Some(PATIENCE)).map_err(failed())?;
    let (began, mut answers, mut buffer) = (Instant::now(), Samples::default(), [0; 2_000]);
    for question in questions.iter().cycle().skip(first) {
        let asked = Instant::now();
        socket.send(question).map_err(failed())?;
        let length = socket.recv(&mut buffer).map_err(failed())?;
        answers.add(asked.elapsed());
        // The same question comes back, without an error and with an answer.
        let same = buffer[..length].get(HEADER..question.len()) == question.get(HEADER..);
        if !same || buffer[3] & 0x0f != 0 || buffer[7] == 0 {
            return Err(Error::Answer(format!("{:?} to a DNS question", &buffer[..length])));
        }
        if began.elapsed() >= duration {
            break;
        }
    }
    Ok(answers)
}

/// Starts a name server outside the cluster, which knows all names.
fn name_server() -> Result<SocketAddr, Error> {
    let socket = UdpSocket::bind("127.0.0.1:0").map_err(Error::system("open a socket"))?;
    let address = socket.local_addr().map_err(Error::system("open a socket"))?;
    // Runs until the program exits.
    std::thread::spawn(move || {
        let mut buffer = [0; 2_000];
        while let Ok((length, from)) = socket.recv_from(&mut buffer) {
            let asked = &buffer[..length];
            let Some(end) = asked.iter().skip(HEADER).position(|byte| *byte == 0) else { continue };
            let Some(question) = asked.get(HEADER..HEADER + end + 5) else { continue };
            let header = [asked[0], asked[1], 0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0];
            // The name of the question, type A, class IN, an hour, four bytes.
            let record = [0xc0, 0x0c, 0, 1, 0, 1, 0, 0, 0x0e, 0x10, 0, 4, 192, 0, 2, 1];
            // A client whose answer is lost asks again.
            let _ = socket.send_to(&[header.as_slice(), question, record.as_slice()].concat(), from);
        }
    });
    Ok(address)
}
