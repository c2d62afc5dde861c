//! The bytes that processes have sent over TCP, from the kernel's counters as `ss` shows them.

use std::collections::HashMap;
use std::process::Command;

use harness::Error;
use harness::fixture::run;

/// The acknowledged bytes of each open connection, by its local and remote address.
pub struct Traffic(HashMap<(String, String), u64>);

impl Traffic {
    /// Reads the connections of these processes.
    pub fn read(pids: &[i32]) -> Result<Self, Error> {
        let flags = ["--tcp", "--info", "--numeric", "--processes", "--no-header", "--oneline"];
        let traffic = Self::parse(&run(Command::new("ss").args(flags))?, pids);
        if traffic.0.is_empty() {
            return Err(Error::Answer(format!("ss shows no bytes_acked for any connection of the processes {pids:?}")));
        }
        Ok(traffic)
    }

    /// The bytes sent since an earlier reading. Connections that have closed meanwhile are missing.
    pub fn bytes_since(&self, earlier: &Self) -> u64 {
        let sent_before = |connection| earlier.0.get(connection).copied().unwrap_or(0);
        self.0.iter().map(|(connection, bytes)| bytes.saturating_sub(sent_before(connection))).sum()
    }

    fn parse(output: &str, pids: &[i32]) -> Self {
        let owners: Vec<String> = pids.iter().map(|pid| format!(",pid={pid},")).collect();
        let own = output.lines().filter(|line| owners.iter().any(|owner| line.contains(owner)));
        let connections = own.filter_map(|line| {
            let mut words = line.split_whitespace().skip(3);
            let addresses = (words.next()?.to_owned(), words.next()?.to_owned());
            Some((addresses, words.find_map(|word| word.strip_prefix("bytes_acked:"))?.parse().ok()?))
        });
        Self(connections.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(port: u16, pid: i32, bytes: u64) -> String {
        format!(
            "ESTAB 0 0 127.0.0.1:6443 127.0.0.1:{port} users:((\"barque\",pid={pid},fd=9)) cubic bytes_acked:{bytes} segs_out:4\n"
        )
    }

    #[test]
    fn only_new_bytes_of_the_given_processes_count() {
        let earlier = Traffic::parse(&[line(1, 7, 100), line(2, 7, 900), line(3, 70, 5)].concat(), &[7]);
        let later = Traffic::parse(&[line(1, 7, 130), line(3, 70, 500), line(4, 7, 8)].concat(), &[7]);
        assert_eq!(later.bytes_since(&earlier), 38);
    }
}
