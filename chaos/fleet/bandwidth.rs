//! Limits on the bandwidth between masters, with the kernel's HTB queueing discipline. Clients are not limited.

use harness::fixture::run;
use harness::{Error, World};

use super::Fleet;

impl Fleet {
    /// Limits each link between a master and the others to so many bytes per second in each direction.
    ///
    /// # Errors
    /// [`Error::Aborted`] when the kernel cannot do that.
    pub fn throttle(&self, host: usize, rate: u64) -> Result<(), Error> {
        let limit = |from: usize, receivers: &[usize]| {
            // Without a default class, all other packets pass unlimited.
            self.tc(from, "qdisc add dev eth0 root handle 1: htb")?;
            for to in receivers {
                let (class, address) = (format!("1:{}", to + 1), World::address(*to));
                self.tc(
                    from,
                    &format!("class add dev eth0 parent 1: classid {class} htb rate {rate}bps quantum 1514"),
                )?;
                self.tc(
                    from,
                    &format!("filter add dev eth0 parent 1: protocol ip u32 match ip dst {address} flowid {class}"),
                )?;
            }
            Ok::<_, Error>(())
        };
        let others = self.others(host);
        limit(host, &others).and_then(|()| others.iter().try_for_each(|other| limit(*other, &[host]))).map_err(
            |error| {
                Error::Aborted(format!(
                    "failed to limit the bandwidth, which needs sch_htb and cls_u32 in the kernel: {error}"
                ))
            },
        )
    }

    /// Removes the limits of [`Fleet::throttle`], and returns how many bytes have passed the limited links.
    ///
    /// # Errors
    /// [`Error::Command`] when there are none.
    pub fn unthrottle(&self) -> Result<u64, Error> {
        let mut carried = 0;
        for host in 0..self.len() {
            let classes = self.tc(host, "-statistics class show dev eth0")?;
            let sent = |line: &str| line.trim().strip_prefix("Sent ")?.split(' ').next()?.parse::<u64>().ok();
            carried += classes.lines().filter_map(sent).sum::<u64>();
            self.tc(host, "qdisc del dev eth0 root")?;
        }
        Ok(carried)
    }

    fn tc(&self, host: usize, arguments: &str) -> Result<String, Error> {
        run(self.world.command(host, "tc").args(arguments.split(' ')))
    }
}
