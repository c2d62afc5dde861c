//! Work in network namespaces: threads, commands and rules of nftables.

use std::fs::File;
use std::path::Path;
use std::process::Command;

use nix::sched::{CloneFlags, setns, unshare};

use crate::Error;
use crate::fixture::run;
use crate::hosts::command;

/// Does something on a thread in a network namespace. Sockets that it returns stay there.
///
/// # Errors
/// [`Error::System`] when the namespace is gone or may not be entered, and what `work` returns.
pub fn inside<T: Send>(namespace: &Path, work: impl FnOnce() -> Result<T, Error> + Send) -> Result<T, Error> {
    let thread = || enter(namespace).and_then(|()| work());
    let done = std::thread::scope(|scope| scope.spawn(thread).join());
    done.unwrap_or_else(|_| Err(Error::Answer("a thread in a network namespace ended early".to_owned())))
}

/// Moves this thread into a network namespace, for the rest of its life.
pub fn enter(namespace: &Path) -> Result<(), Error> {
    let entered = File::open(namespace).and_then(|file| Ok(setns(file, CloneFlags::CLONE_NEWNET)?));
    entered.map_err(Error::system(format!("enter {}", namespace.display())))
}

/// Moves this thread and what it starts into a new network namespace that has only loopback. Needs root.
pub fn enter_new() -> Result<(), Error> {
    unshare(CloneFlags::CLONE_NEWNET).map_err(|errno| Error::system("create a network namespace")(errno.into()))?;
    run(Command::new("ip").args(["link", "set", "lo", "up"])).map(drop)
}

/// Carries out a text of nftables in a network namespace, as one transaction.
///
/// # Errors
/// When `nft` refuses them.
pub fn nft(namespace: &Path, text: &str) -> Result<(), Error> {
    run(command(namespace, "nft").arg(text)).map(drop)
}
