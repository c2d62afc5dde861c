//! A TCP relay on loopback that delays all bytes, which simulates distance between servers without root or netem.
//!
//! It uses threads because tokio's timers round up to whole milliseconds.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use crate::Error;

/// Size of one read.
const CHUNK_BYTES: usize = 64 * 1024;
/// Reads in flight per direction; beyond that the sender is blocked.
const CHUNKS_MAX: usize = 1_024;

/// Accepts connections until it is dropped. Open connections last until either side closes them.
#[derive(Debug)]
pub struct Relay {
    port: u16,
    stopped: Arc<AtomicBool>,
}

impl Relay {
    /// Puts a relay that adds `round_trip` in front of each port, and returns the ports to connect to. For a zero
    /// `round_trip` these are the given ports, without relays.
    ///
    /// # Errors
    /// [`Error::System`] when a relay cannot listen.
    pub fn in_front_of(ports: &[u16], round_trip: Duration) -> Result<(Vec<u16>, Vec<Self>), Error> {
        if round_trip.is_zero() {
            return Ok((ports.to_vec(), Vec::new()));
        }
        let relays = ports.iter().map(|port| Self::start(*port, round_trip / 2)).collect::<Result<Vec<_>, _>>();
        let relays = relays.map_err(Error::system("start a relay"))?;
        Ok((relays.iter().map(|relay| relay.port).collect(), relays))
    }

    fn start(target: u16, delay: Duration) -> std::io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let relay = Self { port: listener.local_addr()?.port(), stopped: Arc::default() };
        let stopped = Arc::clone(&relay.stopped);
        thread::spawn(move || {
            for client in listener.incoming().take_while(|_| !stopped.load(Ordering::SeqCst)).flatten() {
                // If the target is down, the client sees its connection closed.
                let _ = connect(client, target, delay);
            }
        });
        Ok(relay)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::SeqCst);
        // Wakes the thread that accepts.
        let _ = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port));
    }
}

fn connect(client: TcpStream, target: u16, delay: Duration) -> std::io::Result<()> {
    let server = TcpStream::connect((Ipv4Addr::LOCALHOST, target))?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    forward(client.try_clone()?, server.try_clone()?, delay);
    forward(server, client, delay);
    Ok(())
}

/// Copies one direction. Reading continues while earlier bytes wait, so the delay does not limit throughput.
fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    let (queue, queued) = mpsc::sync_channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
    thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            if queue.send((Instant::now() + delay, buffer[..length].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (due, bytes) in queued {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        // Fails only if the connection is already closed.
        let _ = to.shutdown(Shutdown::Write);
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relay_delivers_bytes_and_eof_in_order_after_the_configured_delay() {
        let echo = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let round_trip = Duration::from_millis(40);
        let (ports, _relays) = Relay::in_front_of(&[echo.local_addr().unwrap().port()], round_trip).unwrap();
        thread::spawn(move || {
            let (stream, _) = echo.accept().unwrap();
            std::io::copy(&mut &stream, &mut &stream).unwrap();
        });
        let sent: Vec<u8> = (0..3 * CHUNK_BYTES).map(|at| (at % 251) as u8).collect();
        let mut client = TcpStream::connect((Ipv4Addr::LOCALHOST, ports[0])).unwrap();
        client.set_read_timeout(Some(testkit::PATIENCE)).unwrap();
        let began = Instant::now();
        client.write_all(&sent).unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        let mut received = Vec::new();
        client.read_to_end(&mut received).unwrap();
        assert!(received == sent);
        assert!(began.elapsed() >= round_trip);
    }
}
