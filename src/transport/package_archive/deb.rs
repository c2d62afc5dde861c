//! Debian packages, as in `deb(5)`: an `ar` archive of `debian-binary`, `control.tar` and `data.tar`, in this order.

use std::io::Read;

use image_archive::members;
use maintenance_model::package::Format;

use crate::contents::{Contents, next_tar_member, relative_path};
use crate::declared::{Declared, architecture, check_name};
use crate::dependency::{DEPENDENCIES_MAX, Dependency, Requirement};
use crate::error::Error;
use crate::input::{Limits, read_array, read_bytes, skip, unpack};

pub(crate) const MAGIC: &[u8] = b"!<arch>\n";
const HEADER_BYTES: usize = 60;
const CONTROL_BYTES_MAX: u64 = 256 << 10;

/// Reads a package up to the end of its files. Later members, such as signatures, are left to the caller.
pub(crate) fn read(input: &mut dyn Read, limits: Limits, contents: &mut Contents<'_>) -> Result<Declared, Error> {
    skip(input, MAGIC.len() as u64)?;
    let first = Header::read(input)?;
    if first.name != "debian-binary" {
        // A static library is an `ar` archive too.
        return Err(Error::NotPackage);
    }
    if first.read_content(input, read_array::<2>)? != *b"2." {
        return Err(Error::damaged("its format is not version 2"));
    }

    let header = Header::find(input, "control.tar")?;
    let (control, _) = header.read_content(input, |member| unpack(member, limits, read_control))?;
    check_name(&field(&control, "Package"))?;
    let architecture = architecture(&field(&control, "Architecture"))?;
    let mut dependencies = parse_dependencies(&field(&control, "Pre-Depends"))?;
    dependencies.extend(parse_dependencies(&field(&control, "Depends"))?);

    let header = Header::find(input, "data.tar")?;
    let read_files = |tar: &mut dyn Read| {
        while let Some(member) = next_tar_member(tar)? {
            contents.read_tar_member(tar, "usr", &member)?;
        }
        Ok(())
    };
    let ((), unpacked_bytes) = header.read_content(input, |member| unpack(member, limits, read_files))?;
    Ok(Declared {
        format: Format::Deb,
        version: field(&control, "Version"),
        architecture,
        dependencies,
        unpacked_bytes,
    })
}

/// The header of a member of the `ar` archive.
struct Header {
    name: String,
    size: u64,
}

impl Header {
    fn read(input: &mut dyn Read) -> Result<Self, Error> {
        let bytes = read_array::<HEADER_BYTES>(input)?;
        let name = String::from_utf8_lossy(&bytes[..16]).trim_end_matches([' ', '/']).to_owned();
        match String::from_utf8_lossy(&bytes[48..58]).trim_end().parse() {
            Ok(size) if bytes.ends_with(b"`\n") => Ok(Self { name, size }),
            _ => Err(Error::damaged("the header of a member is invalid")),
        }
    }

    /// The next member, whose name must begin with `prefix`. As dpkg does, it skips those that begin with an underscore.
    fn find(input: &mut dyn Read, prefix: &str) -> Result<Self, Error> {
        loop {
            let header = Self::read(input)?;
            if header.name.starts_with(prefix) {
                return Ok(header);
            }
            if !header.name.starts_with('_') {
                return Err(Error::Damaged(format!("it has no {prefix}")));
            }
            header.read_content(input, |_| Ok(()))?;
        }
    }

    /// Gives the content to `read`, and skips what is left of it, and the padding.
    fn read_content<T>(
        &self,
        input: &mut dyn Read,
        read: impl FnOnce(&mut dyn Read) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut content = Read::take(&mut *input, self.size);
        let value = read(&mut content)?;
        let unread = content.limit();
        skip(input, unread + self.size % 2)?;
        Ok(value)
    }
}

/// Finds the file `control` in `control.tar`.
fn read_control(tar: &mut dyn Read) -> Result<String, Error> {
    let mut control = None;
    while let Some(member) = next_tar_member(tar)? {
        if relative_path(&member.path)? != "control" {
            skip(tar, member.size)?;
        } else if control.is_some() {
            return Err(Error::RepeatedFile("control"));
        } else if member.size > CONTROL_BYTES_MAX {
            return Err(Error::damaged("its control file is too large"));
        } else {
            control = Some(String::from_utf8_lossy(&read_bytes(tar, member.size)?).into_owned());
        }
        skip(tar, members::padding(member.size))?;
    }
    control.ok_or(Error::MissingFile("control"))
}

/// The value of a field, with its continuation lines; empty if there is none.
fn field(control: &str, name: &str) -> String {
    let mut lines = control.lines();
    while let Some(line) = lines.next() {
        if let Some((key, value)) = line.split_once(':')
            && key.eq_ignore_ascii_case(name)
        {
            let continued = lines.take_while(|line| line.starts_with([' ', '\t']));
            let parts: Vec<&str> = std::iter::once(value).chain(continued).map(str::trim).collect();
            return parts.join(" ").trim().to_owned();
        }
    }
    String::new()
}

/// Parses a list such as `libc6 (>= 2.28), iptables | nftables`.
fn parse_dependencies(list: &str) -> Result<Vec<Dependency>, Error> {
    if list.split([',', '|']).count() > DEPENDENCIES_MAX {
        return Err(Error::damaged("it has too many dependencies"));
    }
    let mut dependencies = Vec::new();
    for text in list.split(',').filter(|text| !text.trim().is_empty()) {
        let alternatives = text.split('|').map(parse_requirement).collect::<Result<_, _>>()?;
        dependencies.push(Dependency { alternatives });
    }
    Ok(dependencies)
}

fn parse_requirement(text: &str) -> Result<Requirement, Error> {
    let Some((name, relation)) = text.split_once('(') else { return Requirement::new(text.trim(), None) };
    let relation = relation.trim().strip_suffix(')').ok_or_else(|| Error::damaged("a dependency is invalid"))?;
    let version = relation.trim_start_matches(['<', '=', '>']);
    let operator = &relation[..relation.len() - version.len()];
    Requirement::new(name.trim(), Some((operator, version.trim())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_has_its_continuation_lines_and_is_not_found_in_those_of_another() {
        let control = "Description: text\n Version: 9\nDEPENDS: a,\n b\nVersion: 1.0\n";
        assert_eq!(field(control, "Depends"), "a, b");
        assert_eq!(field(control, "Version"), "1.0");
        assert_eq!(field(control, "Package"), "");
    }

    #[test]
    fn dependencies_keep_versions_and_alternatives() {
        let parsed = parse_dependencies("libc6 (>=2.28), a|b ( << 1:2 ) ,").unwrap();
        let shown: Vec<String> = parsed.iter().map(Dependency::to_string).collect();
        assert_eq!(shown, ["libc6 (>= 2.28)", "a | b (<< 1:2)"]);
        for list in ["--force", "a (>= 1", "a (1)", "a (>= -1)", "a |", "a\u{1b}[2J", &"a,".repeat(600)] {
            assert!(parse_dependencies(list).is_err(), "{list}");
        }
    }
}
