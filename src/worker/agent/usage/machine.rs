//! The usage of the whole machine, from `/proc`.

use crate::usage::cgroup::Memory;
use crate::usage::text::{self, field};

/// The length of a clock tick in `/proc`: `USER_HZ` is 100 on all supported architectures.
pub(crate) const TICK_NANOS: u64 = 10_000_000;

/// The machine's memory, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MachineMemory {
    /// `MemTotal`.
    pub total: u64,
    /// `MemAvailable`: what programs can get without swapping.
    pub available: u64,
    /// What is in use. The working set is `total` minus `available`; page faults are not counted.
    pub used: Memory,
    /// The swap space in use.
    pub swap: u64,
}

/// The machine's process ids. Each thread takes one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ProcessIds {
    /// The lower of `kernel.pid_max` and `kernel.threads-max`.
    pub max: u64,
    /// How many are in use.
    pub used: u64,
}

/// The machine's memory.
pub fn memory() -> Option<MachineMemory> {
    parse_memory(&text::read("/proc/meminfo")?)
}

/// The CPU time used since the boot, without idle, I/O wait and stolen time.
pub fn cpu_nanos() -> Option<u64> {
    parse_cpu(&text::read("/proc/stat")?)
}

/// The number of CPUs that are online.
pub fn cores() -> Option<u64> {
    let stat = text::read("/proc/stat")?;
    u64::try_from(stat.lines().skip(1).take_while(|line| line.starts_with("cpu")).count()).ok()
}

/// The time of the boot, in seconds since 1970.
pub fn boot_time() -> Option<u64> {
    field(&text::read("/proc/stat")?, "btime")
}

/// The machine's process ids.
pub fn process_ids() -> Option<ProcessIds> {
    let limits = ["/proc/sys/kernel/pid_max", "/proc/sys/kernel/threads-max"];
    let max = limits.into_iter().filter_map(text::read_number).min()?;
    Some(ProcessIds { max, used: parse_threads(&text::read("/proc/loadavg")?)? })
}

/// The path of the block device with a number such as `8:0`.
pub fn block_device(number: &str) -> Option<String> {
    let target = std::fs::read_link(format!("/sys/dev/block/{number}")).ok()?;
    Some(format!("/dev/{}", target.file_name()?.to_str()?))
}

fn parse_memory(meminfo: &str) -> Option<MachineMemory> {
    let bytes = |key| field(meminfo, key).map(|kibibytes| kibibytes.saturating_mul(1024));
    let (total, available) = (bytes("MemTotal")?, bytes("MemAvailable")?);
    let [free, rss, cache, swap_total, swap_free] =
        ["MemFree", "AnonPages", "Cached", "SwapTotal", "SwapFree"].map(|key| bytes(key).unwrap_or(0));
    let working_set = total.saturating_sub(available);
    let used =
        Memory { usage: total.saturating_sub(free).max(working_set), working_set, rss, cache, ..Memory::default() };
    Some(MachineMemory { total, available, used, swap: swap_total.saturating_sub(swap_free) })
}

fn parse_cpu(stat: &str) -> Option<u64> {
    let line = stat.lines().next()?.strip_prefix("cpu ")?;
    let ticks: Vec<u64> = line.split_ascii_whitespace().map_while(|word| word.parse().ok()).collect();
    let [user, nice, system, _idle, _io_wait, interrupts, soft_interrupts, ..] = ticks[..] else { return None };
    Some((user + nice + system + interrupts + soft_interrupts).saturating_mul(TICK_NANOS))
}

/// The number after the slash in `0.1 0.2 0.3 1/250 4711`.
fn parse_threads(loadavg: &str) -> Option<u64> {
    loadavg.split_once('/')?.1.split(' ').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_working_set_is_total_minus_available_memory() {
        let text = "MemTotal: 100 kB\nMemFree: 10 kB\nMemAvailable: 60 kB\nSwapCached: 1 kB\nCached: 55 kB\n\
                    SwapTotal: 8 kB\nSwapFree: 5 kB\nAnonPages: 30 kB\n";
        let used =
            Memory { usage: 90 << 10, working_set: 40 << 10, rss: 30 << 10, cache: 55 << 10, ..Memory::default() };
        assert_eq!(
            parse_memory(text),
            Some(MachineMemory { total: 100 << 10, available: 60 << 10, used, swap: 3 << 10 })
        );
        assert_eq!(parse_memory("MemTotal: 100 kB\n"), None);
    }

    #[test]
    fn cpu_usage_excludes_idle_iowait_and_steal_time() {
        assert_eq!(parse_cpu("cpu  1 2 4 1000 2000 8 16 4000 0 0\ncpu0 1 1 1 1 1 1 1\n"), Some(31 * TICK_NANOS));
        assert_eq!(parse_cpu("cpu  1 2\n"), None);
    }

    #[test]
    fn memory_pids_and_cpu_of_the_host_are_read_from_proc() {
        assert_eq!(parse_threads("0.10 0.20 0.30 1/250 4711\n"), Some(250));
        let (memory, ids) = (memory().unwrap(), process_ids().unwrap());
        assert!(memory.available < memory.total && 0 < ids.used && ids.used < ids.max, "{memory:?} {ids:?}");
        assert!(cpu_nanos().unwrap() > 0 && cores().unwrap() > 0 && boot_time().unwrap() > 0);
    }
}
