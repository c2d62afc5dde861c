//! A proxy that refuses, holds or delays chosen requests. It relies on one request for each connection, as Barque sends them.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::{Error, wait_blocking};

/// What happens to the requests whose head contains all of some words, in lower case.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Behavior {
    /// All requests pass.
    #[default]
    Pass,
    /// They get this status.
    Refuse(&'static [&'static str], u16),
    /// They wait until the behavior changes, and then their connection is closed.
    Hold(&'static [&'static str]),
    /// They pass after this time.
    Delay(&'static [&'static str], Duration),
    /// A conditional write replaces an object, as on a server that ignores `If-None-Match`.
    IgnoreConditions,
    /// An upload without a signed checksum is refused, as by AWS in a bucket with Object Lock.
    RequireChecksums,
    /// These listings are empty, although their files can be read.
    EmptyListings(&'static [&'static str]),
}

#[derive(Default)]
struct Shared {
    /// The behavior, and whether it has applied to a request.
    state: Mutex<(Behavior, bool)>,
    changed: Condvar,
    writes: AtomicU64,
    uploaded_bytes: AtomicU64,
}

/// The proxy. It runs until the process ends.
pub struct Proxy {
    port: u16,
    shared: Arc<Shared>,
}

impl Proxy {
    /// `filer` is the server's internal port for its files.
    pub(super) fn start(server: u16, filer: u16) -> Result<Self, Error> {
        let listener = TcpListener::bind("127.0.0.1:0").map_err(Error::system("listen"))?;
        let proxy =
            Self { port: listener.local_addr().map_err(Error::system("listen"))?.port(), shared: Arc::default() };
        let shared = Arc::clone(&proxy.shared);
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let shared = Arc::clone(&shared);
                std::thread::spawn(move || shared.serve(&client, server, filer));
            }
        });
        Ok(proxy)
    }

    /// Its URL.
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Changes its behavior.
    pub fn set(&self, behavior: Behavior) {
        *self.shared.lock() = (behavior, false);
        self.shared.changed.notify_all();
    }

    /// The number of requests so far that were not reads, refused ones included.
    pub fn writes(&self) -> u64 {
        self.shared.writes.load(Ordering::Relaxed)
    }

    /// The bytes in the bodies of those requests.
    pub fn uploaded_bytes(&self) -> u64 {
        self.shared.uploaded_bytes.load(Ordering::Relaxed)
    }

    /// Waits until the behavior has applied to a request.
    ///
    /// # Errors
    /// When no such request comes.
    pub fn await_request(&self) -> Result<(), Error> {
        let what = format!("a request for {:?}", self.shared.lock().0);
        wait_blocking(&what, Duration::from_secs(120), || Ok(self.shared.lock().1.then_some(())))
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, (Behavior, bool)> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn serve(&self, mut client: &TcpStream, server: u16, filer: u16) -> io::Result<()> {
        let (mut request, mut head) = (BufReader::new(client), String::new());
        while request.read_line(&mut head)? > 2 {}
        let (lower, mut state) = (head.to_lowercase(), self.lock());
        let length = lower.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).unwrap_or(0);
        if !lower.is_empty() && !lower.starts_with("get ") {
            self.writes.fetch_add(1, Ordering::Relaxed);
            self.uploaded_bytes.fetch_add(length, Ordering::Relaxed);
        }
        let has_checksum = lower.contains("signedheaders=content-md5") && lower.contains("\ncontent-md5:");
        match state.0 {
            Behavior::RequireChecksums if lower.starts_with("put ") && !has_checksum => {
                drop(state);
                io::copy(&mut request.take(length), &mut io::sink())?;
                write!(client, "HTTP/1.1 400 Injected\r\ncontent-length: 0\r\n\r\n")
            }
            Behavior::EmptyListings(words)
                if lower.contains("list-type=2") && words.iter().all(|word| lower.contains(word)) =>
            {
                state.1 = true;
                drop(state);
                let listing = "<ListBucketResult></ListBucketResult>";
                write!(client, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{listing}", listing.len())
            }
            Behavior::Refuse(words, status) if words.iter().all(|word| lower.contains(word)) => {
                state.1 = true;
                drop(state);
                io::copy(&mut request.take(length), &mut io::sink())?;
                write!(client, "HTTP/1.1 {status} Injected\r\ncontent-length: 0\r\n\r\n")
            }
            held @ Behavior::Hold(words) if words.iter().all(|word| lower.contains(word)) => {
                state.1 = true;
                drop(self.changed.wait_while(state, |state| state.0 == held));
                Ok(())
            }
            other => {
                drop(state);
                if let Behavior::Delay(words, delay) = other
                    && words.iter().all(|word| lower.contains(word))
                {
                    self.lock().1 = true;
                    drop(self.changed.wait_timeout_while(self.lock(), delay, |state| state.0 == other));
                }
                // The header is signed, so the object is removed instead.
                if other == Behavior::IgnoreConditions && lower.contains("\nif-none-match:") {
                    let mut filer = TcpStream::connect(("127.0.0.1", filer))?;
                    let path = head.split([' ', '?']).nth(1).unwrap_or_default();
                    write!(filer, "DELETE /buckets{path} HTTP/1.0\r\n\r\n")?;
                    io::copy(&mut filer, &mut io::sink())?;
                }
                let server = TcpStream::connect(("127.0.0.1", server))?;
                server.set_nodelay(true).and(client.set_nodelay(true))?;
                std::thread::scope(|scope| {
                    scope.spawn(|| {
                        (io::copy(&mut head.as_bytes().chain(request), &mut &server), server.shutdown(Shutdown::Both))
                    });
                    io::copy(&mut &server, &mut client).and(client.shutdown(Shutdown::Both))
                })
            }
        }
    }
}
