//! Lets a development build play another release, for tests of upgrades.
//!
//! A test appends a line to a copy of the program, such as `barque-test-release 0.6.0` or `barque-test-release 0.6.0 hang`.
//! Unlike an environment variable, that line stays with the program when it is packaged and installed.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::sync::LazyLock;

use crate::Fault;

const PREFIX: &str = "barque-test-release ";
const LINE_BYTES_MAX: i64 = 128;

/// The words after [`PREFIX`].
static WORDS: LazyLock<Vec<String>> = LazyLock::new(|| appended_words().unwrap_or_default());

pub(crate) fn release() -> Option<&'static str> {
    WORDS.first().map(String::as_str)
}

pub(crate) fn fault() -> Option<Fault> {
    match WORDS.get(1)?.as_str() {
        "exit" => Some(Fault::Exit),
        "hang" => Some(Fault::Hang),
        "exit-as-leader" => Some(Fault::ExitAsLeader),
        "exit-as-node" => Some(Fault::ExitAsNode),
        "diverge" => Some(Fault::Diverge),
        _ => None,
    }
}

fn appended_words() -> Option<Vec<String>> {
    let mut program = File::open("/proc/self/exe").ok()?;
    program.seek(SeekFrom::End(-LINE_BYTES_MAX)).ok()?;
    let mut end = Vec::new();
    program.read_to_end(&mut end).ok()?;
    let end = String::from_utf8_lossy(&end);
    let (_, line) = end.rsplit_once(PREFIX)?;
    Some(line.split_whitespace().map(str::to_owned).collect())
}
