//! Good and bad packages, on their way to a master's disk and back.

use std::path::Path;

use client::Call;
use http::Method;
use maintenance_model::api::PACKAGES;
use maintenance_model::package::{Format, Package};
use package_archive::testing::{Sample, sha256, tarball_of};
use testkit::PATIENCE;

use super::{RELEASE, package_path, sample, upload};
use crate::team::person::{cluster, send};

/// The names of the files in a master's directory of packages.
fn stored(master: &Path) -> Vec<String> {
    let entries = master.join("packages").read_dir().into_iter().flatten();
    entries.map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned()).collect()
}

#[test]
fn packages_of_every_format_are_stored_and_come_back_unchanged() {
    let cluster = cluster(1, 0);
    let client = cluster.master_client("master-1").unwrap();
    // Without compression, this is larger than any other request may be.
    let mut large = Sample { compression: None, ..sample() };
    large.program.extend((0..5_000_000u32).map(|number| (number % 251) as u8));

    for (format, file) in [(Format::Deb, large.deb()), (Format::Rpm, large.rpm()), (Format::Tarball, large.tarball())] {
        let path = package_path(&file);
        assert_eq!(send(&client, Call::get(&path)).0, 404);
        let (code, body) = send(&client, upload(&path, &file));
        assert_eq!(code, 200, "{body}");
        let expected = Package {
            version: RELEASE.to_owned(),
            architecture: large.architecture.clone(),
            format,
            sha256: sha256(&file),
            bytes: file.len() as u64,
        };
        assert_eq!(serde_json::from_str::<Package>(&body).unwrap(), expected);
        assert!(stored(&cluster.dir().join("master-1")).contains(&expected.sha256));

        assert_eq!(send(&client, Call::new(Method::HEAD, &path)), (200, String::new()));
        client.reconnect();
        let download = harness::block_on(async || Ok(client.request(Call::get(&path).deadline(PATIENCE)).await?));
        assert_eq!(sha256(&download.unwrap().body), expected.sha256);
    }
}

#[test]
fn bad_uploads_are_refused_with_their_cause_and_leave_no_file() {
    let cluster = cluster(1, 0);
    let client = cluster.master_client("master-1").unwrap();
    let good = sample().deb();
    let of_client = tarball_of(&[("barque-client-99.0.0-linux-amd64/barque".to_owned(), sample().program)]);
    let files = [
        (Vec::new(), "not a package"),
        (b"<html>Not Found</html>".to_vec(), "not a package"),
        (Sample { name: "nginx".to_owned(), ..sample() }.rpm(), "nginx"),
        (of_client, "the client for workstations"),
        (good[..good.len() - 30].to_vec(), "truncated"),
        (
            Sample { architecture: "arm64".to_owned(), ..Sample::new(RELEASE, "amd64") }.deb(),
            "its program is for amd64",
        ),
    ];
    let mut rows: Vec<_> = files.iter().map(|(file, words)| (upload(&package_path(file), file), *words)).collect();
    rows.push((upload(&package_path(b"another file"), &good), "has the SHA-256"));
    rows.push((upload(&format!("{PACKAGES}barque.deb"), &good), "64 lowercase hexadecimal digits"));
    rows.push((Call::get(format!("{PACKAGES}..%2Fmaster.json")), "64 lowercase hexadecimal digits"));

    for (call, words) in rows {
        let (code, body) = send(&client, call);
        assert!(code == 400 && body.contains(words), "{words}: {code} {body}");
        assert_eq!(stored(&cluster.dir().join("master-1")), Vec::<String>::new());
    }
}
