//! One simulated TCP connection: two pipes that neither reorder nor drop bytes, and what each end knows of it.

use std::collections::VecDeque;
use std::io;
use std::task::{Context, Poll, Waker};

use bytes::{Buf, Bytes};
use tokio::io::ReadBuf;

use super::Link;
use crate::shared::now;
use crate::trace;

/// The end that opened a connection.
pub const DIALER: usize = 0;
/// The end that accepted it.
pub const ACCEPTOR: usize = 1;

enum Segment {
    Data(Bytes),
    Fin,
    Reset,
}

/// One end, with the pipe of what it sends.
#[derive(Default)]
pub struct End {
    pub machine: usize,
    /// A process has it open.
    pub is_open: bool,
    /// What its process is told at the next call.
    pub error: Option<io::ErrorKind>,
    /// It sends nothing any more, not even a reset.
    pub is_silent: bool,
    unsent: VecDeque<Segment>,
    /// Segments on the link, with their times of arrival.
    travelling: VecDeque<(u64, Segment)>,
    /// Bytes that it has written and the other process has not read.
    unread: usize,
    received: VecDeque<Bytes>,
    has_received_fin: bool,
    /// When something last arrived, or the other end was last open.
    pub last_contact: u64,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl End {
    pub fn new(machine: usize, is_open: bool) -> Self {
        Self { machine, is_open, last_contact: now(), ..Self::default() }
    }

    /// Fails the calls of its process, and drops what it has not sent.
    pub fn fail(&mut self, error: io::ErrorKind) {
        self.error = Some(error);
        self.unsent.clear();
        self.wake();
    }

    /// Stops sending, as a machine without power does.
    pub fn vanish(&mut self) {
        self.is_silent = true;
        self.unsent.clear();
    }

    /// Sends what is left, and then the end of the stream.
    pub fn finish(&mut self) {
        if !self.is_silent && self.error.is_none() {
            self.unsent.push_back(Segment::Fin);
        }
    }

    pub fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    pub fn is_idle(&self) -> bool {
        self.unsent.is_empty() && self.travelling.is_empty()
    }

    fn wake(&mut self) {
        self.reader.take().into_iter().chain(self.writer.take()).for_each(Waker::wake);
    }
}

pub struct Connection {
    pub address: String,
    /// It has reached a listener.
    pub is_established: bool,
    pub ends: [End; 2],
}

impl Connection {
    fn sides(&mut self, side: usize) -> (&mut End, &mut End) {
        let [dialer, acceptor] = &mut self.ends;
        if side == DIALER { (dialer, acceptor) } else { (acceptor, dialer) }
    }

    /// Puts at most `budget` bytes of one end on its link, and delivers what has arrived.
    pub fn transmit(&mut self, side: usize, link: &mut Link, mut budget: usize) {
        let (from, to) = self.sides(side);
        while budget > 0
            && let Some(mut segment) = from.unsent.pop_front()
        {
            if let Segment::Data(bytes) = &mut segment {
                if bytes.len() > budget {
                    from.unsent.push_front(Segment::Data(bytes.split_off(budget)));
                }
                budget -= bytes.len();
            }
            from.travelling.push_back((link.arrival(), segment));
        }
        while let Some((_, segment)) = from.travelling.pop_front_if(|(arrival, _)| *arrival <= now()) {
            to.last_contact = now();
            match segment {
                _ if to.is_silent => {}
                Segment::Data(_) if !to.is_open || to.error.is_some() => {
                    to.unsent = VecDeque::from([Segment::Reset]);
                }
                Segment::Data(bytes) => {
                    trace::hash((from.machine, to.machine, bytes.len()));
                    to.received.push_back(bytes);
                }
                Segment::Fin => to.has_received_fin = true,
                Segment::Reset => to.fail(io::ErrorKind::ConnectionReset),
            }
            to.reader.take().into_iter().for_each(Waker::wake);
        }
    }

    pub fn read(&mut self, side: usize, context: &Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (own, other) = self.sides(side);
        if own.received.is_empty() && !own.has_received_fin {
            own.reader = Some(context.waker().clone());
            return own.error.map_or(Poll::Pending, |error| Poll::Ready(Err(error.into())));
        }
        while buffer.remaining() > 0
            && let Some(bytes) = own.received.front_mut()
        {
            let length = bytes.len().min(buffer.remaining());
            buffer.put_slice(&bytes[..length]);
            bytes.advance(length);
            other.unread -= length;
            own.received.pop_front_if(|bytes| bytes.is_empty());
        }
        other.writer.take().into_iter().for_each(Waker::wake);
        Poll::Ready(Ok(()))
    }

    /// Takes bytes, while fewer than `capacity` are unread.
    pub fn write(
        &mut self,
        side: usize,
        context: &Context<'_>,
        bytes: &[u8],
        capacity: usize,
    ) -> Poll<io::Result<usize>> {
        let own = &mut self.ends[side];
        if let Some(error) = own.error {
            return Poll::Ready(Err(error.into()));
        }
        let length = bytes.len().min(capacity.saturating_sub(own.unread));
        if length == 0 && !bytes.is_empty() {
            own.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        if length > 0 && !own.is_silent {
            own.unread += length;
            own.unsent.push_back(Segment::Data(Bytes::copy_from_slice(&bytes[..length])));
        }
        Poll::Ready(Ok(length))
    }
}
