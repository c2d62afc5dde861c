//! Tarballs for `/usr/local`. Their one top directory names the release: `barque-VERSION-linux-ARCH-glibcX.Y`.

use std::io::Read;

use maintenance_model::package::Format;

use crate::contents::{Contents, next_tar_member, relative_path};
use crate::declared::{Declared, architecture};
use crate::error::{Error, excerpt};
use crate::input::{Limits, unpack};

/// The beginning of the top directory in the archives of the client.
pub(crate) const CLIENT_PREFIX: &str = "barque-client-";

/// Reads a whole tarball.
pub(crate) fn read(input: &mut dyn Read, limits: Limits, contents: &mut Contents<'_>) -> Result<Declared, Error> {
    let ((version, architecture), unpacked_bytes) = unpack(input, limits, |tar| read_files(tar, contents))?;
    Ok(Declared { format: Format::Tarball, version, architecture, dependencies: Vec::new(), unpacked_bytes })
}

/// Returns the version and the architecture.
fn read_files(tar: &mut dyn Read, contents: &mut Contents<'_>) -> Result<(String, &'static str), Error> {
    let first = match next_tar_member(tar) {
        Ok(Some(member)) => member,
        // The decompression has failed.
        Err(Error::Read(source)) => return Err(Error::Read(source)),
        // Something other than a tar file was compressed.
        Ok(None) | Err(_) => return Err(Error::NotPackage),
    };
    let top = top_directory(&first.path)?;
    let release = parse_top_directory(&top)?;

    contents.read_tar_member(tar, &top, &first)?;
    while let Some(member) = next_tar_member(tar)? {
        // An installation strips the top directory, so another one could bring a second program.
        if top_directory(&member.path)? != top {
            return Err(Error::ForeignPath(excerpt(&member.path)));
        }
        contents.read_tar_member(tar, &top, &member)?;
    }
    Ok(release)
}

fn top_directory(path: &str) -> Result<String, Error> {
    Ok(relative_path(path)?.split('/').next().unwrap_or_default().to_owned())
}

fn parse_top_directory(name: &str) -> Result<(String, &'static str), Error> {
    if name.starts_with(CLIENT_PREFIX) {
        return Err(Error::ClientArchive);
    }
    let Some(release) = name.strip_prefix("barque-") else {
        return Err(if name.is_empty() { Error::NotPackage } else { Error::OtherProgram(excerpt(name)) });
    };
    // The sources have no platform in their name.
    let (version, platform) = release.rsplit_once("-linux-").ok_or(Error::NotPackage)?;
    Ok((version.to_owned(), architecture(platform.split('-').next().unwrap_or_default())?))
}
