//! Reading and parsing of the kernel's text files.

use std::fs::File;
use std::io::Read;
use std::path::Path;

/// The most bytes read of a file: `mountinfo` and `cgroup.procs` have no limit of their own.
const FILE_BYTES_MAX: usize = 4 << 20;

/// The content of a file; `None` if it is missing, as when its process or cgroup has ended.
///
/// `fs::read_to_string` takes twice as many system calls, because these files report no size.
pub(crate) fn read(path: impl AsRef<Path>) -> Option<String> {
    let (mut file, mut buffer, mut bytes) = (File::open(path).ok()?, [0; 4096], Vec::new());
    while bytes.len() < FILE_BYTES_MAX {
        match file.read(&mut buffer).ok()? {
            0 => break,
            count => bytes.extend_from_slice(&buffer[..count]),
        }
    }
    Some(String::from_utf8(bytes).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned()))
}

/// The number that is a file's whole content; `None` also for `max` and `-1`.
pub(crate) fn read_number(path: impl AsRef<Path>) -> Option<u64> {
    read(path)?.trim().parse().ok()
}

/// The number after `key` in lines such as `anon 4096` or `MemTotal: 16 kB`.
pub(crate) fn field(text: &str, key: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix([' ', ':']))?;
    rest.split_ascii_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_matched_by_its_whole_key() {
        let text = "file_mapped 1\nfile 2\nMemTotal:    3 kB\nVmRSS:\t4 kB\nbroken x\n";
        let found = ["file", "MemTotal", "VmRSS", "broken", "fil"].map(|key| field(text, key));
        assert_eq!(found, [Some(2), Some(3), Some(4), None, None]);
    }
}
