//! The file of a backup: what [`Remains`] has, compressed, with a checksum for each part and a head that says what it is.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::path::Path;
use std::sync::Arc;

use database::snapshot::{Reader, Writer};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use objects::Sealer;
use serde::{Deserialize, Serialize};
use state::State;

use crate::raft_storage::state_machine::load_rows;
use crate::recovery::Remains;
use crate::{Error, Member, codec};

/// Format of the file. Raised when an older release could not read the new one.
pub const FORMAT: u32 = 1;

/// What a backup is of. The first record of its file, as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Head {
    /// [`FORMAT`].
    pub format: u32,
    /// The release that made it.
    pub release: String,
    /// The level of the cluster, which the restoring release must know.
    pub level: u32,
    /// The id that the masters of the cluster share.
    pub cluster: String,
    /// Fingerprint of the keys that open its Secrets.
    pub keys: String,
    /// Name of the master that made it.
    pub master: String,
    /// When, as RFC 3339 has it.
    pub made: String,
    /// Revision of the state.
    pub revision: u64,
    /// Number of its objects.
    pub objects: usize,
    /// Term and index of the last entry of the log in it.
    pub last: (u64, u64),
    /// The masters, by Raft id.
    pub members: BTreeMap<u64, Member>,
    /// Those of them that had a vote.
    pub voters: BTreeSet<u64>,
}

/// Writes a backup to `out`, which errors call `path`.
///
/// # Errors
/// [`Error::Storage`] when it cannot be written.
pub fn write<W: Write>(out: W, path: &Path, head: &Head, state: &State) -> Result<W, Error> {
    let mut writer = Writer::begin(GzEncoder::new(out, Compression::fast()), path)?;
    writer.write(&serde_json::to_vec(head).map_err(|error| record("the backup header", &error))?)?;
    for row in state.rows() {
        writer.write(&codec::encode("a backup row", &row?)?)?;
    }
    writer.end()?.finish().map_err(|error| failed(path, &error))
}

/// Reads the head of a backup.
///
/// # Errors
/// [`Error::Storage`] and [`Error::Record`] when it is damaged; [`Error::Refused`] when it is of a newer release.
pub fn read_head(input: impl Read, path: &Path) -> Result<Head, Error> {
    head_of(&mut Reader::begin(GzDecoder::new(input), path)?, path)
}

/// Reads a whole backup and checks it; `sealer` opens the Secrets in it.
///
/// # Errors
/// As [`read_head`].
pub fn read(input: impl Read, path: &Path, sealer: Option<Arc<dyn Sealer>>) -> Result<(Head, Remains), Error> {
    let mut reader = Reader::begin(GzDecoder::new(input), path)?;
    let head = head_of(&mut reader, path)?;
    let state = load_rows(reader.by_ref().map(|record| codec::decode("a backup row", &record?)), sealer)?;
    // The decoder checks its own sum at the very end.
    let rest = std::io::copy(&mut reader.into_rest(), &mut std::io::sink());
    if !matches!(rest, Ok(0)) {
        let reason = "its end is missing or changed".into();
        return Err(database::Error::Damaged { place: path.to_owned(), reason }.into());
    }
    if (state.len(), state.revision().0) != (head.objects, head.revision) {
        let reason = format!("it contains {} objects, but its header says {}", state.len(), head.objects);
        return Err(database::Error::Damaged { place: path.to_owned(), reason }.into());
    }
    let (members, voters) = (head.members.clone(), head.voters.clone());
    let last = head.last;
    Ok((head, Remains { state, members, voters, unapplied: 0, last, voted: 0 }))
}

fn head_of<R: Read>(reader: &mut Reader<R>, path: &Path) -> Result<Head, Error> {
    /// What every format has.
    #[derive(Deserialize)]
    struct Any {
        format: u32,
        release: String,
    }
    let empty = || Err(database::Error::Damaged { place: path.to_owned(), reason: "it is empty".into() });
    let bytes = reader.next().unwrap_or_else(empty)?;
    let any: Any = serde_json::from_slice(&bytes).map_err(|error| record("the backup header", &error))?;
    if any.format > FORMAT {
        return Err(Error::Refused(format!(
            "it was created by release {} in an unsupported format: use that release",
            any.release
        )));
    }
    serde_json::from_slice(&bytes).map_err(|error| record("the backup header", &error))
}

fn record(what: &'static str, error: &serde_json::Error) -> Error {
    Error::Record { what, reason: error.to_string() }
}

fn failed(path: &Path, error: &std::io::Error) -> Error {
    database::Error::Disk { place: path.to_owned(), reason: format!("write failed: {error}") }.into()
}

#[cfg(test)]
mod tests {
    use objects::{Key, Object, kind};
    use serde_json::json;
    use state::{Change, Command, Origin, RequestId, Transaction};

    use super::*;

    fn lived() -> (Head, State) {
        let mut state = State::default();
        for number in 0..50_u128 {
            let name = format!("c{number}");
            let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "d", "uid": name}});
            let object = Arc::new(Object::new(kind::by_kind("v1", "ConfigMap").unwrap(), &object).unwrap());
            let changes = vec![Change::Put { key: Key::new("configmaps", "d", &name), object }];
            let origin = Origin::Client("t".into());
            let transaction =
                Transaction { id: RequestId(number), origin, at_ms: 1, preconditions: Vec::new(), changes };
            state.apply(number as u64 + 1, &Command::Transact(vec![transaction])).unwrap();
        }
        let head = Head {
            format: FORMAT,
            release: "1".into(),
            level: 1,
            cluster: "c".into(),
            keys: "k".into(),
            master: "m".into(),
            made: "2026-01-01T00:00:00Z".into(),
            revision: state.revision().0,
            objects: state.len(),
            last: (3, 50),
            members: BTreeMap::from([(1, Member::default())]),
            voters: BTreeSet::from([1]),
        };
        (head, state)
    }

    #[test]
    fn truncated_corrupted_or_newer_format_backup_is_rejected() {
        let (head, state) = lived();
        let path = Path::new("b");
        let bytes = write(Vec::new(), path, &head, &state).unwrap();
        let (found, remains) = read(&*bytes, path, None).unwrap();
        assert_eq!((found, remains.state.chain(), remains.last), (head.clone(), state.chain(), (3, 50)));
        assert_eq!(read_head(&*bytes, path).unwrap(), head);
        // Steps that are no divisor of anything in the file, so that every part is met.
        for cut in (0..bytes.len()).step_by(7) {
            assert!(read(&bytes[..cut], path, None).is_err(), "cut to {cut}");
            let mut changed = bytes.clone();
            changed[cut] ^= 0x10;
            // A few bits mean nothing, such as the time in the head of gzip: then nothing else may differ.
            if let Ok((other, remains)) = read(&*changed, path, None) {
                assert!(other == head && remains.state.chain() == state.chain(), "byte {cut}");
            }
        }
        let newer = Head { format: FORMAT + 1, release: "9.0".into(), ..head };
        let bytes = write(Vec::new(), path, &newer, &state).unwrap();
        assert!(read(&*bytes, path, None).err().unwrap().to_string().contains("release 9.0"));
    }
}
