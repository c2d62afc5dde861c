//! The measurements of the program `chaos`, one file each, and what they share.

pub mod absence;
pub mod api;
pub mod api_address;
pub mod backup;
pub mod busy;
pub mod database;
pub mod followers;
pub mod growth;
pub mod idle;
pub mod leader;
pub mod lease;
pub mod network;
pub mod node;
pub mod overload;
pub mod recovery;
pub mod removal;
pub mod repair;
pub mod upgrade;
pub mod workload;
pub mod year;

/// Prints an invariant that does not hold, and returns whether it does.
pub fn check(held: bool, what: &str) -> bool {
    if !held {
        println!("BROKEN: {what}");
    }
    held
}

/// What all cores of this machine have done since its start, in ticks.
#[derive(Debug, Clone, Copy)]
pub struct Cores {
    all: f64,
    /// The part that other machines on the same hardware took while a process here was ready to run.
    taken: f64,
}

impl Cores {
    /// Looks at them now; the columns are those of proc(5).
    pub fn now() -> Self {
        let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
        let line = stat.lines().next().unwrap_or_default();
        let ticks: Vec<f64> = line.split_whitespace().skip(1).take(8).filter_map(|ticks| ticks.parse().ok()).collect();
        Self { all: ticks.iter().sum(), taken: ticks.get(7).copied().unwrap_or(f64::NAN) }
    }

    /// The part that others have had since, in percent.
    pub fn taken(self) -> f64 {
        let now = Self::now();
        100.0 * (now.taken - self.taken) / (now.all - self.all)
    }
}

/// Resident memory of a process, in MiB.
pub fn resident(pid: i32) -> f64 {
    memory_mib(pid, "VmRSS:")
}

/// The highest resident memory that a process has had, in MiB.
pub fn peak_resident(pid: i32) -> f64 {
    memory_mib(pid, "VmHWM:")
}

fn memory_mib(pid: i32, field: &str) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    line.and_then(|line| line.trim().trim_end_matches(" kB").parse::<f64>().ok()).map_or(f64::NAN, |kib| kib / 1_024.0)
}
