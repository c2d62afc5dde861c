//! Edits a person's own kubeconfig, which may have other clusters too, for `barque login`.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use crate::Error;
use crate::kubeconfig::merge::Document;

/// The largest kubeconfig that is edited.
const BYTES_MAX: u64 = 16 << 20;
/// The extension of the copy that is made before the first edit, because an edit loses the file's comments.
pub const BACKUP_EXTENSION: &str = "before-barque";

/// Applies `change` to a kubeconfig of the user who runs the command, and returns its result. The file is written only if
/// it changes. The first time, its text is saved as `NAME.before-barque`.
pub fn edit_own<T>(path: &Path, change: impl FnOnce(&mut Document) -> T) -> Result<T, Error> {
    // A symbolic link is resolved, so that it stays a link. A file that does not exist yet cannot be resolved.
    let path = &dunce::canonicalize(path).or_else(|_| std::path::absolute(path)).map_err(Error::file("read", path))?;
    let invalid = |reason| Error::Parse { path: path.clone(), reason };
    let bytes = match fs::metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        Ok(metadata) if !may_be_kubeconfig(&metadata) => return Err(invalid("it is not a kubeconfig".into())),
        _ => fs::read(path).map_err(Error::file("read", path))?,
    };
    let text = crate::text_file::decode(&bytes).map_err(invalid)?;
    let before = Document::parse(&text).map_err(invalid)?;

    let mut after = before.clone();
    let outcome = change(&mut after);
    if after == before {
        return Ok(outcome);
    }

    let backup = path.with_added_extension(BACKUP_EXTENSION);
    if !before.is_empty() && !backup.exists() {
        identity::files::write_private(&backup, &bytes)?;
    }
    identity::files::write_private(path, after.to_yaml().as_bytes())?;
    crate::files::warn_if_exposed(path);
    Ok(outcome)
}

/// Whether a file is regular, and small enough to be edited.
pub fn may_be_kubeconfig(metadata: &fs::Metadata) -> bool {
    metadata.is_file() && metadata.len() <= BYTES_MAX
}
