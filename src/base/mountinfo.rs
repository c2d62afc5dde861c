//! The kernel's list of mounts, `/proc/PID/mountinfo`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

/// One line of the list.
#[derive(Debug, Clone, Copy)]
pub struct Mount<'a> {
    root: &'a [u8],
    point: &'a [u8],
    kind: &'a [u8],
    options: &'a [u8],
}

impl Mount<'_> {
    /// The directory of the file system that is mounted.
    pub fn root(&self) -> PathBuf {
        unescape(self.root)
    }

    /// Where it is mounted.
    pub fn point(&self) -> PathBuf {
        unescape(self.point)
    }

    /// Whether the file system is of this type, such as `cgroup2`.
    pub fn is_kind(&self, kind: &str) -> bool {
        self.kind == kind.as_bytes()
    }

    /// Whether the file system has this option, without a value.
    pub fn has_option(&self, name: &str) -> bool {
        self.options.split(|byte| *byte == b',').any(|option| option == name.as_bytes())
    }

    /// The path in the file system's option `name=PATH`.
    pub fn path_option(&self, name: &str) -> Option<PathBuf> {
        let mut options = self.options.split(|byte| *byte == b',');
        options.find_map(|option| option.strip_prefix(name.as_bytes())?.strip_prefix(b"=")).map(unescape)
    }
}

/// The mounts in the content of the file, which need not be UTF-8.
pub fn parse(content: &[u8]) -> impl Iterator<Item = Mount<'_>> {
    content.split(|byte| *byte == b'\n').filter_map(parse_line)
}

fn parse_line(line: &[u8]) -> Option<Mount<'_>> {
    let mut fields = line.split(|byte| *byte == b' ');
    let (root, point) = (fields.nth(3)?, fields.next()?);
    // A dash ends the optional fields. The type, the source and the options follow.
    let mut file_system = fields.skip_while(|field| !matches!(field, [b'-']));
    let (kind, options) = (file_system.nth(1).unwrap_or_default(), file_system.nth(1).unwrap_or_default());
    Some(Mount { root, point, kind, options })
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
    use std::path::Path;

    use super::*;

    #[test]
    fn octal_escapes_in_mount_points_are_decoded() {
        for (text, path) in [("/a/b", "/a/b"), (r"/a\040b\134c", r"/a b\c"), (r"/a\04", r"/a\04"), (r"/\777", r"/\777")]
        {
            assert_eq!(unescape(text.as_bytes()), Path::new(path));
        }
    }

    #[test]
    fn file_system_type_and_options_are_parsed_after_optional_fields() {
        let mounts: Vec<_> = parse(b"1 0 0:1 /r /p rw shared:1 master:2 - cgroup none rw,cpu,dir=/d\n").collect();
        assert_eq!(mounts.len(), 1);
        let mount = mounts[0];
        assert_eq!((mount.root(), mount.point()), (PathBuf::from("/r"), PathBuf::from("/p")));
        assert!(mount.is_kind("cgroup") && mount.has_option("cpu") && !mount.has_option("dir"));
        assert_eq!((mount.path_option("dir"), mount.path_option("di")), (Some(PathBuf::from("/d")), None));
    }
}
