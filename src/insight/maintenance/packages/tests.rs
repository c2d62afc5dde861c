//! The store of packages on a real directory.

use std::fs;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::channel::oneshot;
use futures::stream;
use package_archive::testing::{Sample, sha256};
use tempfile::TempDir;

use super::*;

const PLENTY_BYTES: u64 = 1 << 40;

fn store_in(folder: &TempDir) -> Arc<Packages> {
    Packages::new(folder.path().join("packages"), Vec::new, || PLENTY_BYTES)
}

fn package(version: &str) -> Vec<u8> {
    Sample::new(version, "amd64").deb()
}

fn upload_of(file: &[u8]) -> PackageUpload {
    let chunks: Vec<io::Result<Bytes>> = file.chunks(100).map(|chunk| Ok(Bytes::copy_from_slice(chunk))).collect();
    PackageUpload {
        sha256: sha256(file),
        declared_bytes: Some(file.len() as u64),
        content: stream::iter(chunks).boxed(),
    }
}

/// An upload that sends nothing, and a receiver that gets a value when the store begins to read it.
fn stalled_upload() -> (PackageUpload, oneshot::Receiver<()>) {
    let (sender, reading) = oneshot::channel();
    let content = stream::once(async move {
        sender.send(()).unwrap();
        std::future::pending().await
    });
    (PackageUpload { content: content.boxed(), ..upload_of(b"") }, reading)
}

fn names_in(packages: &Packages) -> Vec<String> {
    let entries = packages.directory.read_dir().into_iter().flatten();
    let mut names: Vec<String> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

#[tokio::test]
async fn a_package_is_stored_under_its_digest_and_a_second_upload_repairs_it() {
    let folder = tempfile::tempdir().unwrap();
    let packages = store_in(&folder);
    let file = package("0.6.0");
    assert_eq!(packages.file(&sha256(&file)), None);

    let stored = packages.store(upload_of(&file)).await.unwrap();
    assert_eq!(stored.version, "0.6.0");
    let path = packages.file(&stored.sha256).unwrap();
    assert_eq!(fs::read(&path).unwrap(), file);
    assert_eq!(packages.file(&format!("../packages/{}", stored.sha256)), None);

    fs::write(&path, "damaged").unwrap();
    packages.store(upload_of(&file)).await.unwrap();
    assert_eq!(fs::read(&path).unwrap(), file);
    assert_eq!(names_in(&packages), [stored.sha256]);
}

#[tokio::test]
async fn a_bad_upload_is_refused_and_changes_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let packages = store_in(&folder);
    let file = package("0.6.0");
    packages.store(upload_of(&file)).await.unwrap();

    let ending_with = |kind: io::ErrorKind| PackageUpload {
        content: upload_of(&file[..200]).content.chain(stream::iter([Err(kind.into())])).boxed(),
        ..upload_of(&file)
    };
    // The allocator maps zeros lazily, and the store refuses them without reading them.
    let oversized = stream::iter([Ok(Bytes::from(vec![0; BYTES_MAX as usize + 1]))]).boxed();
    let rows = [
        (upload_of(b"text"), 400, "not a package"),
        (upload_of(&file[..200]), 400, "truncated"),
        (PackageUpload { sha256: sha256(&file), ..upload_of(&package("0.7.0")) }, 400, "has the SHA-256"),
        (ending_with(io::ErrorKind::ConnectionReset), 400, "ended early"),
        (ending_with(io::ErrorKind::TimedOut), 408, "ended early"),
        (PackageUpload { declared_bytes: Some(BYTES_MAX + 1), ..upload_of(&file) }, 413, "larger than 512 MiB"),
        (PackageUpload { declared_bytes: None, content: oversized, ..upload_of(&file) }, 413, "larger than 512 MiB"),
    ];
    for (upload, code, words) in rows {
        let status = packages.store(upload).await.unwrap_err();
        assert!(status.code == code && status.message.contains(words), "{status:?}");
        assert_eq!(names_in(&packages), [sha256(&file)]);
        assert_eq!(fs::read(packages.file(&sha256(&file)).unwrap()).unwrap(), file);
    }
}

#[tokio::test]
async fn an_upload_stops_before_it_takes_the_reserve_of_the_disk() {
    let folder = tempfile::tempdir().unwrap();
    let spare = Arc::new(AtomicU64::new(2 * SPACE_CHECK_BYTES));
    let measured = Arc::clone(&spare);
    let packages = Packages::new(folder.path().join("packages"), Vec::new, move || measured.load(Ordering::SeqCst));

    let declared = PackageUpload { declared_bytes: Some(3 * SPACE_CHECK_BYTES), ..upload_of(&package("0.6.0")) };
    assert_eq!(packages.store(declared).await.unwrap_err().code, 507);

    // Each chunk takes its space as it arrives.
    let chunk_bytes = SPACE_CHECK_BYTES / 4;
    let content = stream::repeat_with(move || {
        spare.store(spare.load(Ordering::SeqCst).saturating_sub(chunk_bytes), Ordering::SeqCst);
        Ok(Bytes::from(vec![0; chunk_bytes as usize]))
    });
    let undeclared = PackageUpload { declared_bytes: None, content: content.take(20).boxed(), ..upload_of(b"") };
    assert_eq!(packages.store(undeclared).await.unwrap_err().code, 507);
    assert!(names_in(&packages).is_empty());
}

#[tokio::test]
async fn concurrent_uploads_are_limited_and_a_dropped_one_leaves_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let packages = store_in(&folder);
    let mut tasks = Vec::new();
    for _ in 0..UPLOADS_MAX {
        let (upload, reading) = stalled_upload();
        let packages = Arc::clone(&packages);
        tasks.push(tokio::spawn(async move { packages.store(upload).await }));
        reading.await.unwrap();
    }
    let file = package("0.6.0");
    assert_eq!(packages.store(upload_of(&file)).await.unwrap_err().code, 429);
    assert_eq!(names_in(&packages).len(), UPLOADS_MAX);

    for task in tasks {
        task.abort();
        assert!(task.await.unwrap_err().is_cancelled());
    }
    packages.store(upload_of(&file)).await.unwrap();
    assert_eq!(names_in(&packages), [sha256(&file)]);
}

#[tokio::test]
async fn old_files_are_removed_unless_an_operation_uses_them() {
    let folder = tempfile::tempdir().unwrap();
    let used = "a".repeat(64);
    let in_use = vec![used.clone()];
    let packages = Packages::new(folder.path().to_owned(), move || in_use.clone(), || PLENTY_BYTES);
    let long_ago = SystemTime::from(base::clock::now()) - UNUSED_LIFETIME;
    for name in [used.as_str(), &"b".repeat(64), "upload-crashed", "notes"] {
        fs::File::create(folder.path().join(name)).unwrap().set_modified(long_ago).unwrap();
    }
    fs::write(folder.path().join("upload-running"), "").unwrap();

    packages.prune().await;
    assert_eq!(names_in(&packages), [used.as_str(), "notes", "upload-running"]);
}

#[test]
fn beyond_the_limit_the_oldest_unused_packages_go() {
    let name = |number: usize| format!("{number:064x}");
    let count = PACKAGES_MAX + 2;
    let entries = (0..count).map(|number| Entry { name: name(number), age: Duration::from_secs(number as u64) });
    assert_eq!(surplus(entries.rev().collect(), &[name(count - 1)]), [name(count - 3), name(count - 2)]);
}
