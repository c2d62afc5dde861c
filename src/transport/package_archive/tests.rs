//! Whole files of every format: valid, foreign, truncated, damaged and oversized.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use maintenance_model::package::Format;
use testkit::precondition::program;
use testkit::require;

use super::*;
use crate::testing::{Sample, compress, sha256, tarball_of};

const FORMATS: [Format; 3] = [Format::Deb, Format::Rpm, Format::Tarball];

fn sample() -> Sample {
    Sample::new("0.6.0", "amd64")
}

fn build(sample: &Sample, format: Format) -> Vec<u8> {
    match format {
        Format::Deb => sample.deb(),
        Format::Rpm => sample.rpm(),
        Format::Tarball => sample.tarball(),
    }
}

fn check(file: &[u8]) -> Result<Inspected, Error> {
    inspect_stream(file, Limits::default())
}

fn refusal(file: &[u8]) -> String {
    check(file).expect_err("a refusal").to_string()
}

fn dependencies(inspected: &Inspected) -> Vec<String> {
    inspected.dependencies.iter().map(Dependency::to_string).collect()
}

fn names_in(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap();
    let mut names: Vec<String> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// Extracts a file whose name says nothing about its format.
fn extract_bytes(file: &[u8], directory: &Path) -> Result<Inspected, Error> {
    let stored = tempfile::NamedTempFile::new().unwrap();
    fs::write(&stored, file).unwrap();
    extract(stored.path(), directory)
}

#[test]
fn every_format_compression_and_architecture_is_described() {
    for format in FORMATS {
        for compression in [None, Some(Compression::Gzip), Some(Compression::Zstd)] {
            for architecture in ["amd64", "arm64"] {
                let file = build(&Sample { compression, ..Sample::new("1.0.0-rc.1", architecture) }, format);
                let expected = Package {
                    version: "1.0.0-rc.1".to_owned(),
                    architecture: architecture.to_owned(),
                    format,
                    sha256: sha256(&file),
                    bytes: file.len() as u64,
                };
                assert_eq!(check(&file).unwrap().package, expected, "{compression:?}");
            }
        }
    }
}

#[test]
fn declared_dependencies_are_returned() {
    assert_eq!(dependencies(&check(&sample().deb()).unwrap()), ["libc6 (>= 2.28)", "nftables"]);
    assert_eq!(dependencies(&check(&sample().rpm()).unwrap()), ["iproute", "nftables (>= 1.0)"]);
    assert!(check(&sample().tarball()).unwrap().dependencies.is_empty());
}

#[test]
fn packages_of_dpkg_deb_are_read_and_their_truncation_is_found() {
    require!(let Some(dpkg_deb) = program("dpkg-deb"), "dpkg-deb");
    let folder = tempfile::tempdir().unwrap();
    let mut sample = sample();
    sample.other_files.push((format!("share/doc/{}", "long".repeat(50)), b"text".to_vec()));
    let mut files = sample.files("root/usr");
    files.push(("root/DEBIAN/control".to_owned(), sample.control().into_bytes()));
    for (path, content) in files {
        let path = folder.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    for compression in ["-Zxz", "-Zgzip", "-Zzstd", "-Znone"] {
        let mut command = Command::new(&dpkg_deb);
        command.current_dir(&folder).args(["--nocheck", compression, "--build", "root", "built"]);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let file = fs::read(folder.path().join("built")).unwrap();
        let inspected = check(&file).unwrap();
        assert_eq!(inspected.package.version, "0.6.0");
        assert_eq!(inspected.package.sha256, sha256(&file));
        for length in (8..file.len()).step_by(29) {
            assert!(matches!(check(&file[..length]), Err(Error::Truncated)), "{compression} at {length}");
        }
    }
}

#[test]
fn files_that_are_no_packages_are_refused() {
    let files = [
        Vec::new(),
        b"<html>404 Not Found</html>".to_vec(),
        sample().program,
        compress(Some(Compression::Gzip), b"text"),
        compress(Some(Compression::Gzip), &[b'x'; 2000]),
        format!("!<arch>\n{:<48}{:<10}`\n", "library.o/", 0).into_bytes(),
        tarball_of(&[("barque-0.6.0/Cargo.toml".to_owned(), Vec::new())]),
    ];
    for file in files {
        assert!(matches!(check(&file), Err(Error::NotPackage)), "{}", file.escape_ascii());
    }
}

#[test]
fn archives_of_the_client_are_named_as_such() {
    let tarball = tarball_of(&[("barque-client-0.6.0-linux-amd64/barque".to_owned(), sample().program)]);
    let zip = [&b"PK\x03\x04"[..], &[0; 26], b"barque-client-0.6.0-windows-amd64/barque.exe"].concat();
    for file in [tarball, zip] {
        assert!(matches!(check(&file), Err(Error::ClientArchive)));
    }
}

#[test]
fn wrong_names_versions_programs_and_paths_are_refused_in_every_format() {
    let with_file = |path: &str| Sample { other_files: vec![(path.to_owned(), b"x".to_vec())], ..sample() };
    let rows = [
        (Sample { name: "nginx".to_owned(), ..sample() }, "is a package of \"nginx"),
        (Sample { name: "a\u{1b}[2J".to_owned(), ..sample() }, "is a package of \"a\\u{1b}[2J"),
        (Sample::new("0.6.0%n", "amd64"), "has the version \"0.6.0%n\""),
        (Sample::new("0.6.0", "riscv64"), "for the architecture \"riscv64\""),
        (Sample { architecture: "arm64".to_owned(), ..sample() }, "is for arm64, but its program is for amd64"),
        (Sample { program: b"#!/bin/sh\n".to_vec(), ..sample() }, "its program is for another system"),
        (Sample { program: Vec::new(), ..sample() }, "its program is for another system"),
        (Sample { node_unit: "#".repeat(70_000), ..sample() }, "a unit is too large"),
        (with_file("bin//./barque"), "has the file bin/barque twice"),
        (with_file("../../etc/passwd"), "is outside its directory"),
    ];
    for (sample, words) in rows {
        for format in FORMATS {
            let message = refusal(&build(&sample, format));
            assert!(message.contains(words), "{format}: {message}");
        }
    }
}

#[test]
fn a_tarball_needs_all_three_files_in_one_top_directory() {
    let files = sample().files("barque-0.6.0-linux-amd64-glibc2.28");
    assert!(refusal(&tarball_of(&files[..2])).contains("no regular file lib/systemd/system/barque-node.service"));
    for path in ["other/bin/barque", "/usr/bin/barque"] {
        let mut files = files.clone();
        files.push((path.to_owned(), Vec::new()));
        assert!(matches!(check(&tarball_of(&files)), Err(Error::ForeignPath(_))), "{path}");
    }
}

#[test]
fn a_link_does_not_count_as_the_program() {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Symlink);
    header.set_size(0);
    let mut builder = tar::Builder::new(Vec::new());
    builder.append_link(&mut header, "barque-0.6.0-linux-amd64-glibc2.28/bin/barque", "other").unwrap();
    let file = compress(Some(Compression::Gzip), &builder.into_inner().unwrap());
    assert!(matches!(check(&file), Err(Error::MissingFile("bin/barque"))));
}

#[test]
fn truncation_is_found_at_every_length() {
    for format in FORMATS {
        for compression in [Some(Compression::Gzip), Some(Compression::Zstd)] {
            let file = build(&Sample { compression, ..sample() }, format);
            for length in 8..file.len() {
                let result = check(&file[..length]);
                assert!(matches!(result, Err(Error::Truncated)), "{format} at {length}: {result:?}");
            }
        }
    }
}

#[test]
fn a_wrong_checksum_after_the_last_file_is_found() {
    for format in FORMATS {
        let mut file = build(&Sample { has_digests: false, ..sample() }, format);
        // The CRC of gzip is in the last eight bytes, or nine with the padding of a Debian package.
        let position = file.len() - 7;
        file[position] ^= 1;
        assert!(matches!(check(&file), Err(Error::Damaged(_))), "{format}");
    }
}

#[test]
fn the_digests_of_an_rpm_are_verified() {
    let file = Sample { compression: None, ..sample() }.rpm();
    for (text, words) in [("iproute", "its header has a wrong digest"), ("ExecStart", "its files have a wrong digest")]
    {
        let mut changed = file.clone();
        let position = file.windows(text.len()).position(|window| window == text.as_bytes()).unwrap();
        changed[position] ^= 1;
        assert!(refusal(&changed).contains(words), "{text}");
    }
}

#[test]
fn limits_hold_for_the_file_and_for_what_it_unpacks_to() {
    let sample = Sample { other_files: vec![("zeros".to_owned(), vec![0; 1 << 20])], ..sample() };
    for format in FORMATS {
        let file = build(&sample, format);
        let exact = Limits { file_bytes: file.len() as u64, unpacked_bytes: check(&file).unwrap().unpacked_bytes };
        assert!(exact.unpacked_bytes > 1 << 20);
        inspect_stream(&file[..], exact).unwrap();
        let result = inspect_stream(&file[..], Limits { file_bytes: exact.file_bytes - 1, ..exact });
        assert!(matches!(result, Err(Error::TooLarge { .. })), "{format}: {result:?}");
        let result = inspect_stream(&file[..], Limits { unpacked_bytes: exact.unpacked_bytes - 1, ..exact });
        assert!(matches!(result, Err(Error::TooLargeUnpacked { .. })), "{format}: {result:?}");
    }

    let sparse = tempfile::NamedTempFile::new().unwrap();
    sparse.as_file().set_len(package::BYTES_MAX + 1).unwrap();
    assert!(matches!(inspect(sparse.path()), Err(Error::TooLarge { .. })));
}

#[test]
fn a_failing_input_is_not_blamed_on_the_package() {
    struct Failing;
    impl Read for Failing {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::Error::other("bad sector"))
        }
    }
    for format in FORMATS {
        let file = build(&sample(), format);
        let error = inspect_stream(file[..file.len() - 20].chain(Failing), Limits::default()).unwrap_err();
        assert_eq!(error.to_string(), "failed to read the package: bad sector");
    }
}

#[test]
fn only_the_program_and_the_units_are_extracted() {
    let mut sample = Sample { other_files: vec![("share/doc/barque".to_owned(), b"text".to_vec())], ..sample() };
    sample.program.extend((0..600_001u32).map(|number| (number % 251) as u8));
    for format in FORMATS {
        let directory = tempfile::tempdir().unwrap();
        let file = build(&sample, format);
        assert_eq!(extract_bytes(&file, directory.path()).unwrap(), check(&file).unwrap());
        assert_eq!(names_in(directory.path()), [PROGRAM, MASTER_UNIT, NODE_UNIT]);
        for (name, content, mode) in [
            (PROGRAM, &sample.program[..], 0o755),
            (MASTER_UNIT, sample.master_unit.as_bytes(), 0o644),
            (NODE_UNIT, sample.node_unit.as_bytes(), 0o644),
        ] {
            let path = directory.path().join(name);
            assert!(fs::read(&path).unwrap() == content, "{format}: {name}");
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o7777, mode);
        }
    }
}

#[test]
fn a_failed_extraction_leaves_the_directory_as_it_was() {
    let directory = tempfile::tempdir().unwrap();
    let wrong_program = Sample { architecture: "arm64".to_owned(), ..sample() };
    assert!(matches!(extract_bytes(&wrong_program.deb(), directory.path()), Err(Error::WrongProgram { .. })));
    assert!(names_in(directory.path()).is_empty());

    let present = directory.path().join(NODE_UNIT);
    fs::write(&present, "present").unwrap();
    assert!(matches!(extract_bytes(&sample().deb(), directory.path()), Err(Error::Write(_))));
    assert_eq!(names_in(directory.path()), [NODE_UNIT]);
    assert_eq!(fs::read_to_string(present).unwrap(), "present");
}
