//! The transfer of a volume's file to another node, in rounds: first all data, then what has changed since.
//!
//! A round is a stream of frames: the offset in the file (8 bytes), the length (4 bytes), and the data. The node that receives it
//! writes them into a file in the folder `incoming`. With the last round that file gets the volume's name.

use super::changes::{changed, extents};
use super::copies::share;
use super::image::{self, make_room, set_size};
use super::{LocalVolume, LocalVolumes, deleted};
use base::{blocking, within};
use bytes::{Buf, Bytes, BytesMut};
use futures::{Stream, StreamExt};
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// The folder of files that other nodes send.
pub(super) const INCOMING: &str = "incoming";
/// The folder of the states that were sent.
pub(super) const SENT: &str = "sent";

/// The most data in a frame.
const FRAME_BYTES: u64 = 1 << 20;
/// How long a sender may be silent.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The bytes before the data of a frame.
const HEAD: usize = 12;

/// A round to be sent.
#[derive(Debug)]
pub(crate) struct Round {
    file: Arc<fs::File>,
    ranges: Vec<Range<u64>>,
    /// The size of the whole file.
    pub size: u64,
}

impl Round {
    /// The data that it has.
    pub fn bytes(&self) -> u64 {
        self.ranges.iter().map(|range| range.end - range.start).sum()
    }

    /// The frames.
    pub fn frames(self) -> impl Stream<Item = io::Result<Bytes>> + Send + 'static {
        let starts = |range: Range<u64>| (range.start..range.end).step_by(1 << 20).map(move |start| (start, range.end));
        let chunks: Vec<(u64, u64)> = self.ranges.into_iter().flat_map(starts).collect();
        let file = self.file;
        futures::stream::iter(chunks).then(move |(start, end)| {
            let file = Arc::clone(&file);
            async move {
                let length = FRAME_BYTES.min(end - start);
                base::spawn_blocking(move || frame(&file, start, length)).await.map_err(io::Error::other)?
            }
        })
    }
}

fn frame(file: &fs::File, start: u64, length: u64) -> io::Result<Bytes> {
    let size = usize::try_from(length).map_err(io::Error::other)?;
    let mut bytes = vec![0; HEAD + size];
    bytes[..8].copy_from_slice(&start.to_be_bytes());
    bytes[8..HEAD].copy_from_slice(&u32::try_from(length).map_err(io::Error::other)?.to_be_bytes());
    file.read_exact_at(&mut bytes[HEAD..], start)?;
    Ok(bytes.into())
}

impl LocalVolumes {
    /// The next round of a volume that pods may use: what has changed since the last one, or all data. `None` where the file
    /// system cannot keep the state of a moment: then there is only the last round.
    ///
    /// # Errors
    /// With a message.
    pub async fn next_round(&self, name: &str, is_first: bool) -> Result<Option<Round>, String> {
        self.place.check()?;
        let lock = self.lock(name);
        let _guard = lock.lock().await;
        let (source, sent, next) = (self.image(name), self.sent(name), self.sent(&format!("{name}.next")));
        self.flush(name).await?;
        let folder = self.place.path().to_owned();
        blocking(move || {
            let failed = |error: io::Error| format!("{}: {error}", source.display());
            fs::create_dir_all(folder.join(SENT)).map_err(failed)?;
            // What pods write meanwhile needs new blocks, at worst for all of the volume.
            let size = fs::metadata(&source).map_err(failed)?.len();
            if image::free_bytes(&folder)? <= size || !share(&source, &next).map_err(failed)? {
                // The other node drops what it has got, so the next round is a first one.
                if sent.exists() {
                    fs::remove_file(&sent).map_err(failed)?;
                }
                return Ok(None);
            }
            let round = round(&next, (!is_first).then_some(&sent)).map_err(failed)?;
            fs::rename(&next, &sent).map_err(failed)?;
            Ok::<_, String>(Some(round))
        })
        .await
    }

    /// A round without data. It shows whether the other node takes the volume, before any pod stops for that.
    ///
    /// # Errors
    /// With a message.
    pub fn empty_round(&self, name: &str) -> Result<Round, String> {
        let image = self.image(name);
        let opened = fs::File::open(&image).and_then(|file| Ok((file.metadata()?.len(), file)));
        let (size, file) = opened.map_err(|error| format!("{}: {error}", image.display()))?;
        Ok(Round { file: Arc::new(file), ranges: Vec::new(), size })
    }

    /// The last round of a volume that no pod uses any longer: what has changed since the last one, or all data.
    ///
    /// # Errors
    /// With a message.
    pub async fn last_round(&self, name: &str, is_first: bool) -> Result<Round, String> {
        self.place.check()?;
        let lock = self.lock(name);
        let _guard = lock.lock().await;
        let (source, sent) = (self.image(name), self.sent(name));
        if !source.is_file() {
            return Err(match self.unlimited_because() {
                Some(reason) => format!("directory-backed volumes cannot be moved: {reason}"),
                None => format!("its data is missing from {}", self.place.path().display()),
            });
        }
        self.release(name).await?;
        image::wait_until_free(&source, name).await;
        if image::attached(self.place.path()).iter().any(|(_, known)| known == name) {
            return Err("the container engine still has it mounted".to_owned());
        }
        blocking(move || round(&source, (!is_first).then_some(&sent))).await
    }

    /// Forgets the states that were sent of all volumes but these: their moves have ended.
    pub fn keep_sent(&self, moving: &BTreeSet<String>) {
        let entries = fs::read_dir(self.place.path().join(SENT)).into_iter().flatten().flatten();
        for entry in entries {
            let file = entry.file_name();
            let name = file.to_str().and_then(|name| name.strip_suffix(".img")).unwrap_or_default();
            if !moving.contains(name.strip_suffix(".next").unwrap_or(name)) {
                let _ = fs::remove_file(entry.path());
            }
        }
    }

    /// Whether the state of the last round is still here: without it the next round is a first one.
    pub fn has_sent(&self, name: &str) -> bool {
        self.sent(name).is_file()
    }

    /// Forgets which state was sent.
    pub fn forget_sent(&self, name: &str) {
        let _ = fs::remove_file(self.sent(name));
    }

    /// Receives a round of a volume that is to belong to this node. The data are on the disk when this returns.
    ///
    /// # Errors
    /// With a message for the node that sends them.
    pub async fn receive(
        &self,
        volume: &LocalVolume,
        size: u64,
        (is_first, is_last): (bool, bool),
        data: impl Stream<Item = Result<Bytes, String>> + Send,
    ) -> Result<(), String> {
        self.place.check()?;
        if let Some(reason) = self.unlimited_because() {
            return Err(format!("this node only has directory-backed volumes: {reason}"));
        }
        if size > super::file_system::image_bytes(volume) {
            return Err(format!("{size} bytes exceed the size of the volume"));
        }
        let lock = self.lock(&volume.name);
        let _guard = lock.lock().await;
        if self.is_replica(&volume.name) {
            return Err("the target node has not removed its former replica yet".to_owned());
        }
        if image::attached(self.place.path()).iter().any(|(_, name)| *name == volume.name) {
            return Err("the volume is in use by a pod on the target node".to_owned());
        }
        let folder = self.place.path().join(INCOMING);
        let (draft, target) = (image::path(&folder, &volume.name), self.image(&volume.name));
        let (path, root, reserved) = (draft.clone(), self.place.path().to_owned(), volume.reserved);
        let file = blocking(move || {
            fs::create_dir_all(&folder).map_err(|error| error.to_string())?;
            let mut options = fs::OpenOptions::new();
            options.write(true).mode(0o600);
            if is_first {
                options.create(true).truncate(true);
            }
            let file = options.open(&path).map_err(|error| format!("{}: {error}", path.display()))?;
            let has = file.metadata().map_err(|error| error.to_string())?.len();
            if is_first {
                // An earlier draft has given its room back by now.
                make_room(&root, if reserved { size } else { 0 })?;
                set_size(&file, size, reserved).map_err(|error| error.to_string())?;
            } else if has != size {
                return Err(format!("the received data has {has} bytes, expected {size}"));
            }
            Ok(Arc::new(file))
        })
        .await?;
        let mut data = pin!(data);
        let mut buffer = BytesMut::new();
        // The volume is locked meanwhile.
        while let Some(part) = within(SILENCE_MAX, "more data", data.next()).await.map_err(|late| late.to_string())? {
            buffer.extend_from_slice(&part?);
            while let Some((offset, bytes)) = take_frame(&mut buffer, size)? {
                let file = Arc::clone(&file);
                blocking(move || file.write_all_at(&bytes, offset)).await?;
            }
        }
        if !buffer.is_empty() {
            return Err("the data ended in the middle of a frame".to_owned());
        }
        let (parent, moved, volume) = (self.place.path().to_owned(), self.moved(&volume.name), volume.clone());
        blocking(move || -> io::Result<()> {
            file.sync_all()?;
            if is_last {
                if target.exists() {
                    // After a restore of the cluster they may be newer than what comes.
                    deleted::soft_delete(&parent, &volume)?;
                }
                fs::rename(&draft, &target)?;
                // They belong here again.
                let _ = fs::remove_file(moved);
                fs::File::open(parent)?.sync_all()?;
            }
            Ok(())
        })
        .await
    }

    fn sent(&self, name: &str) -> PathBuf {
        image::path(&self.place.path().join(SENT), name)
    }
}

fn round(file: &PathBuf, before: Option<&PathBuf>) -> io::Result<Round> {
    let file = fs::File::open(file)?;
    let before = before.map(|path| extents(&fs::File::open(path)?)).transpose()?.unwrap_or_default();
    let size = file.metadata()?.len();
    // The last extent may reach beyond the end of the file.
    let ranges = changed(&before, &extents(&file)?).into_iter().map(|range| range.start..range.end.min(size));
    Ok(Round { ranges: ranges.filter(|range| !range.is_empty()).collect(), file: Arc::new(file), size })
}

/// Takes a complete frame off what was received.
fn take_frame(buffer: &mut BytesMut, size: u64) -> Result<Option<(u64, Bytes)>, String> {
    let Some(head) = buffer.first_chunk::<HEAD>() else { return Ok(None) };
    let (mut head, length) = (&head[..], usize::try_from(FRAME_BYTES).unwrap_or(usize::MAX));
    let (offset, wanted) = (head.get_u64(), usize::try_from(head.get_u32()).unwrap_or(usize::MAX));
    if wanted == 0 || wanted > length || offset.checked_add(wanted as u64).is_none_or(|end| end > size) {
        return Err(format!("a frame of {wanted} bytes at offset {offset} is invalid for a file of {size} bytes"));
    }
    if buffer.len() < HEAD + wanted {
        return Ok(None);
    }
    buffer.advance(HEAD);
    Ok(Some((offset, buffer.split_to(wanted).freeze())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_parse_from_any_chunking_and_are_rejected_past_the_end_of_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        fs::write(&path, b"0123456789").unwrap();
        let whole = frame(&fs::File::open(&path).unwrap(), 2, 5).unwrap();
        for cut in 0..whole.len() {
            let mut buffer = BytesMut::from(&whole[..cut]);
            assert_eq!(take_frame(&mut buffer, 10), Ok(None));
            buffer.extend_from_slice(&whole[cut..]);
            assert_eq!(take_frame(&mut buffer, 10), Ok(Some((2, Bytes::from_static(b"23456")))));
            assert!(buffer.is_empty());
        }
        for size in [0, 6] {
            assert!(take_frame(&mut BytesMut::from(&whole[..]), size).is_err());
        }
        let endless = [[0xff; 8].as_slice(), &[0, 0, 0, 1, 0]].concat();
        assert!(take_frame(&mut BytesMut::from(&endless[..]), u64::MAX).is_err());
    }
}
