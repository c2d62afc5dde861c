//! The state of a process, from `/proc/PID/stat`.

/// The state of a process that has not ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stat {
    /// The kernel's short name for it.
    pub name: String,
    /// Its start, in the kernel's ticks since boot.
    pub started: u64,
    /// Its first thread has ended, others have not: its files and ports are still held.
    pub dying: bool,
}

/// What the kernel says of a process; `None` when there is none, or only a zombie without threads.
pub fn stat(pid: i32) -> Option<Stat> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The name may hold anything, also spaces and brackets; the fields follow the last bracket.
    let (head, fields) = text.rsplit_once(')')?;
    let fields: Vec<&str> = fields.split_whitespace().collect();
    let dead = matches!(fields.first(), Some(&"Z" | &"X"));
    let threads: u32 = fields.get(17)?.parse().ok()?;
    if dead && threads <= 1 {
        return None;
    }
    Some(Stat { name: head.split_once('(')?.1.to_owned(), started: fields.get(19)?.parse().ok()?, dying: dead })
}
