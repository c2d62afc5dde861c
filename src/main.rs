//! The `barque` program. Only this file knows the commit, so that a new commit recompiles nothing else.

use std::process::ExitCode;

/// Requests allocate many small JSON values on one thread and free them on another, which glibc's allocator does slowly.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    barque::main(option_env!("BARQUE_COMMIT"))
}
