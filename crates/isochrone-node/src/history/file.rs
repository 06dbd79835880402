//! The history in the data directory: a header, and then frames that each add to the records of one node.
//! `docs/formats/history.md` has the bytes.
//!
//! Frames are appended without a sync, and reading ends at the first that is damaged. The file is written anew
//! when it has doubled, which drops what has been merged or has expired.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use isochrone_base::NodeId;
use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_u64};
use isochrone_base::hash::fnv64;
use isochrone_base::sync::lock;
use isochrone_env::{Disk, OpenMode, read_file, replace_file};

use super::{History, Records};

const NAME: &str = "isochrone.history";
const HEADER: &[u8] = b"isochrone history 1\n";
/// A smaller file is not worth writing anew.
const REWRITE_BYTES_MIN: u64 = 256 << 10;

/// The writer of the file. Its calls wait for the disk.
pub struct HistoryFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// The last serial number that the file has of each node.
    saved: BTreeMap<NodeId, u64>,
    /// Its length. `None`: it is missing or damaged, and has to be written anew.
    bytes: Option<u64>,
    /// Its length when it was last written whole.
    whole_bytes: u64,
}

impl HistoryFile {
    /// Reads as much of the file as is sound.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path) -> (HistoryFile, History) {
        let (path, mut history) = (dir.join(NAME), History::default());
        let bytes = read_file(&*disk, &path).and_then(|bytes| {
            let length = bytes.len() as u64;
            replay(bytes, &mut history).map(|()| length).map_err(io::Error::other)
        });
        if let Some(error) = bytes.as_ref().err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
            tracing::warn!(path = %path.display(), %error, "the console's history was read only in part");
        }
        let whole_bytes = frames(&history, &BTreeMap::new()).len() as u64;
        (HistoryFile { disk, path, saved: serials(&history), bytes: bytes.ok(), whole_bytes }, history)
    }

    /// Writes what the file lacks. The history is not locked while the disk is waited for.
    pub fn save(&mut self, history: &Mutex<History>) -> io::Result<()> {
        let history = lock(history);
        let newest = serials(&history);
        if newest == self.saved {
            return Ok(());
        }
        let bytes_max = (2 * self.whole_bytes).max(REWRITE_BYTES_MIN);
        // After a failed write, the end of the file is not known.
        if let Some(end) = self.bytes.take().filter(|end| *end < bytes_max) {
            let more = frames(&history, &self.saved);
            drop(history);
            self.disk.open(&self.path, OpenMode::ReadWrite)?.write_all_at(&more, end)?;
            self.bytes = Some(end + more.len() as u64);
        } else {
            let whole = [HEADER, &frames(&history, &BTreeMap::new())].concat();
            drop(history);
            replace_file(&*self.disk, &self.path, &whole)?;
            self.whole_bytes = whole.len() as u64;
            self.bytes = Some(self.whole_bytes);
        }
        self.saved = newest;
        Ok(())
    }
}

fn serials(history: &History) -> BTreeMap<NodeId, u64> {
    history.nodes.iter().map(|(node, records)| (*node, records.last)).collect()
}

/// A frame for each node that has records after the saved ones.
fn frames(history: &History, saved: &BTreeMap<NodeId, u64>) -> Vec<u8> {
    let mut out = Vec::new();
    for (node, records) in &history.nodes {
        let saved = saved.get(node).copied().unwrap_or_default();
        if records.last > saved {
            let mut body = Vec::new();
            put_u64(&mut body, node.0.into());
            records.after(saved).write(&mut body);
            put_bytes(&mut out, &body);
            out.extend(fnv64(&body).to_be_bytes());
        }
    }
    out
}

fn replay(bytes: Vec<u8>, history: &mut History) -> Result<(), DecodeError> {
    let mut file = Reader::new(bytes.into());
    if file.take(HEADER.len())? != HEADER {
        return Err(DecodeError::Invalid("header"));
    }
    while file.remaining() > 0 {
        let body = file.bytes()?;
        if file.take(8)?[..] != fnv64(&body).to_be_bytes() {
            return Err(DecodeError::Invalid("checksum"));
        }
        let mut frame = Reader::new(body);
        history.add(NodeId(frame.u32()?), &Records::read(&mut frame)?);
    }
    Ok(())
}
