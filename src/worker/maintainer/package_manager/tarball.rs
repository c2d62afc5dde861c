//! Installs a tarball into `/usr/local`. Each file is replaced atomically and the program last, so either release boots after
//! a power cut.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use crate::files::{self, PARTIAL, STAGED, failed};
use crate::system::System;

const PREFIX: &str = "/usr/local";
const PROGRAM: &str = "bin/barque";

pub(super) async fn install(system: &dyn System, file: &str) -> Result<(), String> {
    let directory = format!("{STAGED}/{PARTIAL}");
    let unpacked = system.path(&directory);
    files::remove(&unpacked)?;
    fs::create_dir_all(&unpacked).map_err(failed("create", &unpacked))?;
    let command = [
        "tar",
        "--extract",
        "--gzip",
        "--no-same-owner",
        "--strip-components=1",
        "--file",
        file,
        "--directory",
        &directory,
    ];
    system.run(&command, super::DEADLINE).await?;
    let prefix = system.path(PREFIX);
    base::blocking(move || {
        let program = unpacked.join(PROGRAM);
        copy_tree(&unpacked, &prefix, &program)?;
        let target = prefix.join(PROGRAM);
        replace(&program, &target).map_err(failed("write", &target))?;
        files::remove(&unpacked)
    })
    .await
}

/// Copies the regular files of a tree other than `except`. Directories that exist keep their modes.
fn copy_tree(source: &Path, target: &Path, except: &Path) -> Result<(), String> {
    fs::create_dir_all(target).map_err(failed("create", target))?;
    for entry in fs::read_dir(source).map_err(failed("list", source))? {
        let entry = entry.map_err(failed("list", source))?;
        let path = entry.path();
        let kind = entry.file_type().map_err(failed("examine", &path))?;
        let copy = target.join(entry.file_name());
        if kind.is_dir() {
            copy_tree(&path, &copy, except)?;
        } else if kind.is_file() && path != except {
            replace(&path, &copy).map_err(failed("write", &copy))?;
        }
    }
    Ok(())
}

/// A copy gets the SELinux label of its new directory, which a moved file would not.
fn replace(source: &Path, target: &Path) -> io::Result<()> {
    let temporary = target.with_file_name(".barque-new");
    let write = || {
        fs::copy(source, &temporary)?;
        File::open(&temporary)?.sync_all()?;
        base::platform::rename_durably(&temporary, target)
    };
    write().inspect_err(|_| {
        let _ = fs::remove_file(&temporary);
    })
}
