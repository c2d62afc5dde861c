//! The kernel's list of mounts. Reading it touches no file system, whose server may be dead.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

/// The mount points below a folder, by the kernel's list: nothing there is touched.
pub(crate) fn mounts_below(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let list = fs::read("/proc/self/mountinfo")?;
    let points = list.split(|byte| *byte == b'\n').filter_map(|line| line.split(|byte| *byte == b' ').nth(4));
    Ok(points.map(unescape).filter(|point| point.starts_with(folder)).collect())
}

/// Whether something is mounted at this path, by the same list.
pub fn is_listed(point: &Path) -> io::Result<bool> {
    // The kernel lists paths without links. Only the folder around it may be touched.
    let real = point.parent().and_then(|folder| Some(folder.canonicalize().ok()?.join(point.file_name()?)));
    let point = real.as_deref().unwrap_or(point);
    Ok(mounts_below(point)?.iter().any(|known| known == point))
}

/// A path in the kernel's list, which has octal digits for spaces and the like.
fn unescape(text: &[u8]) -> PathBuf {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text;
    while let [first, after @ ..] = rest {
        let digits = (*first == b'\\').then(|| after.get(..3)).flatten();
        let code = digits.and_then(|digits| u8::from_str_radix(std::str::from_utf8(digits).ok()?, 8).ok());
        bytes.push(code.unwrap_or(*first));
        rest = if code.is_some() { &after[3..] } else { after };
    }
    OsString::from_vec(bytes).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_points_are_read_as_the_kernel_writes_them() {
        for (text, path) in [("/a/b", "/a/b"), (r"/a\040b\134c", r"/a b\c"), (r"/a\04", r"/a\04"), (r"/\777", r"/\777")]
        {
            assert_eq!(unescape(text.as_bytes()), Path::new(path));
        }
        assert!(is_listed(Path::new("/")).unwrap() && !is_listed(Path::new("/nowhere")).unwrap());
    }
}
