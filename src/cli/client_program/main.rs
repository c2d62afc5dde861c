//! The client for workstations. Only this file knows the commit, so that a new commit recompiles nothing else.

use std::process::ExitCode;

fn main() -> ExitCode {
    commands::workstation::main(option_env!("BARQUE_COMMIT"))
}
