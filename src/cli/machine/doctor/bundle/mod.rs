//! `barque doctor --bundle`: logs and state in a tar.gz file, for a bug report.
//!
//! No file is copied as it is, and Secrets and ConfigMaps are never requested. Every entry passes through `redact`.

mod redact;

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use client::{Call, Client};
use commands::args::Role;
use commands::version;
use futures::future::join_all;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::check::Report;
use super::engine;
use super::members::Cluster;
use super::probe::{self, DEADLINE};
use super::target::Target;
use crate::{Error, program};

/// Largest entry, in bytes; of a larger one the end is kept.
const ENTRY_MAX: usize = 8 << 20;
/// Most objects of a kind.
const OBJECTS_MAX: usize = 2_000;
/// Most lines of a unit's journal.
const JOURNAL_LINES: &str = "--lines=10000";

/// Reduces an object to the fields that may be in a bundle.
type Summarize = fn(&Value) -> Value;

/// Entries that are the output of a program. None of these prints command lines or environments.
const COMMANDS: [(&str, &str, &[&str]); 9] = [
    ("system/uname.txt", "uname", &["-a"]),
    ("system/disks.txt", "df", &["-l", "-h", "-T", "-x", "tmpfs", "-x", "overlay"]),
    (
        "system/units.txt",
        "systemctl",
        &[
            "show",
            "--property=Id,LoadState,UnitFileState,ActiveState,Result,NRestarts,ExecMainStatus,ActiveEnterTimestamp",
            "barque-master.service",
            "barque-node.service",
            "docker.service",
        ],
    ),
    ("network/addresses.txt", "ip", &["address"]),
    ("network/routes.txt", "ip", &["route", "show", "table", "all"]),
    ("network/namespaces.txt", "ip", &["netns", "list"]),
    ("network/sockets.txt", "ss", &["-lntu"]),
    ("network/nftables.txt", "nft", &["list", "ruleset"]),
    ("network/iptables.txt", "iptables", &["-w", "2", "-S"]),
];

enum Content {
    Text(String),
    Json(Value),
}

/// The name of an entry, and its content or why there is none.
type Entry = (String, Result<Content, String>);

/// A bundle that is not written yet.
pub struct Bundle {
    path: PathBuf,
    draft: NamedTempFile,
}

impl Bundle {
    /// Fails at once if the file exists or cannot be created.
    pub fn begin(path: Option<PathBuf>) -> Result<Self, Error> {
        let default = || format!("barque-bundle-{}.tar.gz", base::clock::now().strftime("%Y%m%d-%H%M%S")).into();
        let path: PathBuf = path.unwrap_or_else(default);
        if path.symlink_metadata().is_ok() {
            let path = path.display();
            return Err(Error::Machine(format!("failed to create the bundle: {path} exists; name a new file")));
        }
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
        // Its mode is 0600.
        let draft = NamedTempFile::new_in(dir).map_err(Error::file("create", &path))?;
        Ok(Self { path, draft })
    }

    /// Collects the entries and writes the file.
    pub async fn finish(self, target: &Target, report: &Report, cluster: &Cluster) -> Result<PathBuf, Error> {
        let Self { path, mut draft } = self;
        let entries = collect(target, report, cluster).await;
        write(&mut draft, entries)
            .and_then(|()| Ok(draft.persist_noclobber(&path)?))
            .map_err(Error::file("write", &path))?;
        Ok(path)
    }
}

async fn collect(target: &Target, report: &Report, cluster: &Cluster) -> Vec<Entry> {
    let json = |name: &str, value: Option<Value>, reason: &str| -> Entry {
        (name.to_owned(), value.map(Content::Json).ok_or_else(|| reason.to_owned()))
    };
    let command = async |(name, command, args): (&str, &str, &[&str])| -> Entry {
        let output = program::run(command, args, DEADLINE).await;
        (name.to_owned(), output.map(Content::Text).map_err(|error| error.to_string()))
    };
    let (client, host) = (cluster.client.as_ref(), engine::host());
    let kinds: [(&str, Summarize); 3] = [("nodes", redact::node), ("pods", redact::pod), ("events", redact::event)];
    let (commands, journals, lists, engine) = tokio::join!(
        join_all(COMMANDS.map(command)),
        join_all([Role::Master, Role::Node].map(journal)),
        join_all(kinds.map(|(kind, reduce)| list(client, kind, reduce))),
        engine::probe(&host),
    );
    let mut entries = vec![
        ("version.txt".to_owned(), Ok(Content::Text(format!("barque {}\n", version::line())))),
        ("system/os-release.txt".to_owned(), Ok(Content::Text(probe::read("/etc/os-release")))),
        ("system/memory.txt".to_owned(), Ok(Content::Text(probe::read("/proc/meminfo")))),
        (
            "engine.json".to_owned(),
            engine.map(|engine| Content::Json(json!(engine))).map_err(|error| error.to_string()),
        ),
        ("checks.json".to_owned(), Ok(Content::Json(json!(report)))),
        // As parsed, and so without comments.
        json("config/master.json", target.master.as_ref().map(|file| json!(file)), "no valid master.yaml"),
        json("config/node.json", target.node.as_ref().map(|file| json!(file)), "no valid node.yaml"),
        json("cluster/status.json", cluster.status.clone(), "see checks.json"),
        json("cluster/network.json", cluster.network.clone(), "see checks.json"),
    ];
    entries.extend(commands.into_iter().chain(journals).chain(lists));
    entries
}

async fn journal(role: Role) -> Entry {
    let args = ["--no-pager", "--output=short-iso-precise", "--priority=info", JOURNAL_LINES, "--unit", role.unit()];
    let log = program::run("journalctl", &args, DEADLINE).await.map_err(|error| error.to_string());
    (format!("journal/{}.log", role.name()), log.map(|log| Content::Text(redact::log(&log))))
}

async fn list(client: Option<&Client>, kind: &str, reduce: fn(&Value) -> Value) -> Entry {
    let name = format!("cluster/{kind}.json");
    let Some(client) = client else { return (name, Err("the API is not available; see checks.json".to_owned())) };
    let call = Call::get(format!("/api/v1/{kind}?limit={OBJECTS_MAX}")).deadline(DEADLINE);
    let reduced = |page: Value| {
        let items: Vec<Value> = page["items"].as_array().into_iter().flatten().map(reduce).collect();
        let is_truncated = page["metadata"]["continue"].as_str().is_some_and(|token| !token.is_empty());
        Content::Json(json!({"items": items, "truncated": is_truncated}))
    };
    (name, probe::within(DEADLINE, client.json(call)).await.map(reduced))
}

/// Writes the archive; `missing.txt` lists the entries that could not be collected.
fn write(file: &mut impl Write, entries: Vec<Entry>) -> io::Result<()> {
    let mut archive = tar::Builder::new(flate2::write::GzEncoder::new(file, flate2::Compression::default()));
    let mut append = |name: &str, content: Content| {
        let text = render(content);
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(base::clock::now().as_second().unsigned_abs());
        archive.append_data(&mut header, format!("barque-bundle/{name}"), text.as_bytes())
    };
    let mut missing = String::new();
    for (name, content) in entries {
        match content {
            Ok(content) => append(&name, content)?,
            Err(reason) => missing += &format!("{name}: {reason}\n"),
        }
    }
    append("missing.txt", Content::Text(missing))?;
    archive.into_inner()?.finish().map(drop)
}

/// The redacted text of an entry, within the size limit.
fn render(content: Content) -> String {
    let text = match content {
        Content::Text(text) => redact::text(&text),
        Content::Json(mut value) => {
            redact::strings(&mut value);
            format!("{value:#}\n")
        }
    };
    match text.len().saturating_sub(ENTRY_MAX) {
        0 => text,
        excess => format!("[{excess} bytes omitted]\n{}", &text[text.ceil_char_boundary(excess)..]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_entry_is_truncated_to_its_tail() {
        let text = render(Content::Text("é".repeat(ENTRY_MAX / 2) + "end"));
        assert!(text.starts_with("[3 bytes omitted]\né") && text.ends_with("end") && text.len() < ENTRY_MAX + 30);
    }
}
