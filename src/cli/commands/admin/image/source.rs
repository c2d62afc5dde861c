//! Turns an argument of `barque image import` into a seekable archive, and the list of its images.
//!
//! All of this blocks. The command has nothing else to do meanwhile.

use std::fs::{self, File};
use std::io::{self, IsTerminal, Read, Seek};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::platform::{self, Platform};
use explain::text::{printable, shortened};
use image_archive::{ArchivedImage, Compression, read_images};
use image_model::Reference;

use super::{docker, spool};
use crate::Error;
use crate::progress::Progress;

/// An argument with one of these endings is meant as a file, although it is also a valid name of an image.
const FILE_EXTENSIONS: [&str; 8] = ["tar", "gz", "tgz", "zst", "tzst", "xz", "txz", "bz2"];
/// The length of a source or an image's name in a line of progress.
pub const SHOWN_CHARS_MAX: usize = 22;

#[derive(Debug, PartialEq, Eq)]
pub enum Source {
    StandardInput,
    File(PathBuf),
    /// A name or an ID of an image.
    Docker(String),
}

/// What is at the path that an argument names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Found {
    Nothing,
    Directory,
    File,
}

/// A source that has been opened.
#[derive(Debug)]
pub struct Archive {
    /// The source as messages name it.
    pub label: String,
    /// The uncompressed archive. Its readers share one offset, so there must be only one at a time.
    pub file: Arc<File>,
    pub images: Vec<ArchivedImage>,
}

/// Decides what each argument means, without reading any of them.
pub fn identify(arguments: &[PathBuf]) -> Result<Vec<Source>, Error> {
    let mut sources = Vec::new();
    for argument in arguments {
        let found = match fs::metadata(argument) {
            Ok(metadata) if metadata.is_dir() => Found::Directory,
            Ok(_) => Found::File,
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied && image_name(argument).is_none() => {
                return Err(Error::file("read", argument)(error));
            }
            Err(_) => Found::Nothing,
        };
        let source = classify(argument, found).map_err(Error::Image)?;
        if source == Source::StandardInput && io::stdin().is_terminal() {
            let remedy = "pipe an archive into the command, as in `docker save app:1 | barque image import -`";
            return Err(Error::Usage(format!("standard input is a terminal: {remedy}")));
        }
        if !sources.contains(&source) {
            sources.push(source);
        }
    }
    Ok(sources)
}

fn classify(argument: &Path, found: Found) -> Result<Source, String> {
    let shown = argument.display();
    match (found, image_name(argument)) {
        _ if argument.as_os_str() == "-" => Ok(Source::StandardInput),
        (Found::File, _) => Ok(Source::File(argument.to_owned())),
        // An image is often named as the directory that it is built from.
        (Found::Nothing | Found::Directory, Some(name)) => Ok(Source::Docker(name.to_owned())),
        (Found::Directory, None) => Err(format!("{shown} is a directory. {}", directory_remedy(argument))),
        (Found::Nothing, None) => Err(format!(
            "there is no file {shown}, and it is not an image's name either: check the path, or use [REGISTRY/]NAME[:TAG] \
             with a NAME in lowercase"
        )),
    }
}

/// The argument, if it may be meant as an image.
fn image_name(argument: &Path) -> Option<&str> {
    let text = argument.to_str()?;
    let is_file_name = argument.extension().is_some_and(|found| FILE_EXTENSIONS.iter().any(|known| found == *known));
    (!is_file_name && text.parse::<Reference>().is_ok()).then_some(text)
}

pub fn directory_remedy(directory: &Path) -> String {
    let directory = directory.display();
    format!(
        "Build an image first, with `docker build -t NAME {directory}`; or, for an OCI layout, run `tar -cC {directory} . | \
         barque image import -`"
    )
}

impl Source {
    fn label(&self) -> String {
        match self {
            Self::StandardInput => "standard input".to_owned(),
            Self::File(path) => printable(&path.to_string_lossy()),
            Self::Docker(name) => name.clone(),
        }
    }

    /// Reads the source, and checks all but the content of the layers.
    pub fn open(&self, progress: &mut Progress) -> Result<Archive, Error> {
        let label = self.label();
        let shown = match self {
            Self::File(path) => printable(&path.file_name().unwrap_or_default().to_string_lossy()),
            _ => label.clone(),
        };
        progress.begin(&format!("Reading {}", shortened(&shown, SHOWN_CHARS_MAX)));
        let opened = match self {
            Self::StandardInput => platform::stdin_file(),
            Self::File(path) => File::open(path),
            Self::Docker(name) => {
                let saved = docker::save(name, progress)?;
                let mut archive = self.index(saved.file)?;
                // The user's spelling counts. Podman's `docker` would add `localhost/`, and an ID has no name.
                for image in &mut archive.images {
                    image.names = Vec::from_iter(saved.name.clone());
                }
                return Ok(archive);
            }
        };
        let file = opened.map_err(Error::file("read", Path::new(&label)))?;
        // On Windows, a pipe can pass for a file, and then ignores seeks.
        let may_seek = *self != Self::StandardInput || Platform::CURRENT != Platform::Windows;
        self.index(make_seekable(file, may_seek, &label, progress)?)
    }

    fn index(&self, file: File) -> Result<Archive, Error> {
        let label = self.label();
        match read_images(&file) {
            Ok(images) => Ok(Archive { label, file: Arc::new(file), images }),
            Err(error) => {
                let mut message = describe_damage(&label, &error);
                if let Self::File(path) = self
                    && image_name(path).is_some_and(|name| !name.contains(':'))
                {
                    message += &format!(". If you mean Docker's image and not this file, write {label}:latest");
                }
                Err(Error::Image(message))
            }
        }
    }
}

/// Returns `file` itself if it is a plain archive on a disk, and otherwise a spool with its uncompressed content.
fn make_seekable(mut file: File, may_seek: bool, label: &str, progress: &mut Progress) -> Result<File, Error> {
    let unreadable = || Error::file("read", Path::new(label));
    let is_whole_file =
        may_seek && file.metadata().map_err(unreadable())?.is_file() && file.stream_position().ok() == Some(0);
    let mut start = Vec::new();
    (&file).take(Compression::MAGIC_BYTES as u64).read_to_end(&mut start).map_err(unreadable())?;
    let Some(compression) = Compression::detect(&start) else {
        if is_whole_file {
            return Ok(file);
        }
        return spool::fill(&mut start.as_slice().chain(file), None, progress)?.map_err(unreadable());
    };
    let mut content = compression.decompress(Box::new(start.as_slice().chain(file))).map_err(unreadable())?;
    spool::fill(&mut content, None, progress)?.map_err(|error| {
        Error::Image(format!(
            "failed to import {label}: its {compression} data are truncated or corrupt ({error}). Copy or save the archive \
             again"
        ))
    })
}

/// The message for a fault of an archive, with the remedy.
pub fn describe_damage(label: &str, error: &image_archive::Error) -> String {
    use image_archive::Error::*;
    let remedy = match error {
        Read(_) | Write(_) => "Check the disk, and run the command again",
        Empty => "Check that the command that wrote it has succeeded",
        Truncated => "Copy or save it again, and check that the disk has room for it",
        NotTar(_) | NoImage | NotOneImage => {
            "Write an archive with `docker save NAME`, or give the image's name itself"
        }
        FileSystem => {
            "Use `docker save IMAGE` in place of `docker export`, or make an image of it with `docker import`"
        }
        TooManyMembers(_) | TooLarge { .. } => "Save fewer images in one archive",
        LeavesArchive(_) => "No container tool writes such an archive, so do not trust it: save the image again",
        UnsupportedLayer(_) => "Run `docker load` on it, and import the image from Docker",
        InvalidDocument { .. } | MissingConfiguration(_) => "Save the image again",
        // Docker's containerd store saves an image without the layers that it has not downloaded.
        MissingFile(_) | MissingLayer { .. } => {
            "Before Docker 29.9, the containerd store cannot save a pulled image that shares a layer with a loaded \
             one. Pull or build the image on another computer, and save it again there"
        }
    };
    format!("failed to import {label}: {error}. {remedy}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_file_wins_over_an_image_and_an_image_over_a_directory() {
        let docker = |name: &str| Ok(Source::Docker(name.into()));
        for (argument, found, expected) in [
            ("-", Found::File, Ok(Source::StandardInput)),
            ("app", Found::File, Ok(Source::File("app".into()))),
            ("app", Found::Directory, docker("app")),
            ("example.com/team/app:1.2", Found::Nothing, docker("example.com/team/app:1.2")),
            ("./app", Found::Directory, Err("is a directory")),
            ("app/", Found::Directory, Err("is a directory")),
            ("app.tar.gz", Found::Nothing, Err("there is no file")),
            ("App:1", Found::Nothing, Err("in lowercase")),
            ("--help", Found::Nothing, Err("there is no file")),
        ] {
            match (classify(Path::new(argument), found), expected) {
                (Err(message), Err(words)) => assert!(message.contains(words), "{argument}: {message}"),
                (outcome, expected) => assert_eq!(outcome, expected.map_err(str::to_owned), "{argument}"),
            }
        }
    }
}
