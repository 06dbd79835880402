//! A large file that reaches its disk little by little.
//!
//! A sync of the log waits for whatever the disk has been given before. Behind a whole table that takes seconds on a
//! slow disk, in which commits stall and leases end.

use std::io;
use std::sync::Arc;

use crate::DiskFile;

/// What a writer in the background leaves unsynced at most. A disk of 10 MB/s writes it in a tenth of a second.
pub const UNSYNCED_BYTES_MAX: u64 = 1 << 20;

/// Appends to an empty file, and syncs it at each multiple of [`UNSYNCED_BYTES_MAX`]. After an error nobody knows what
/// the file holds, so all further calls fail.
pub struct Trickle {
    file: Option<Arc<dyn DiskFile>>,
    length: u64,
}

impl Trickle {
    /// See the type.
    pub fn new(file: Arc<dyn DiskFile>) -> Trickle {
        Trickle { file: Some(file), length: 0 }
    }

    fn try_to(&mut self, call: impl FnOnce(&dyn DiskFile) -> io::Result<()>) -> io::Result<()> {
        let file =
            self.file.take().ok_or_else(|| io::Error::other("an earlier write of the file has failed"))?;
        call(&*file).map(|()| self.file = Some(file))
    }

    /// See the type.
    pub fn append(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let (at, room) = (self.length, UNSYNCED_BYTES_MAX - self.length % UNSYNCED_BYTES_MAX);
            let (some, rest) = bytes.split_at(bytes.len().min(room as usize));
            self.try_to(|file| file.write_all_at(some, at))?;
            (self.length, bytes) = (at + some.len() as u64, rest);
            self.length.is_multiple_of(UNSYNCED_BYTES_MAX).then(|| self.sync()).transpose()?;
        }
        Ok(())
    }

    /// Makes all of it durable.
    pub fn sync(&mut self) -> io::Result<()> {
        self.try_to(|file| file.sync_data())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::fake::MemDisk;
    use crate::{Disk, OpenMode, SplitMix64};

    #[test]
    fn a_power_cut_loses_only_the_last_part() {
        let bytes = Vec::from_iter((0..5 * UNSYNCED_BYTES_MAX / 2).map(|n| (n % 251) as u8));
        for (seed, length) in (0..).zip([1_000, UNSYNCED_BYTES_MAX as usize, bytes.len()]) {
            let (disk, path) = (MemDisk::new(), Path::new("/file"));
            let mut file = Trickle::new(disk.open(path, OpenMode::CreateNew).unwrap());
            disk.sync_dir(Path::new("/")).unwrap();
            bytes.chunks(length).for_each(|some| file.append(some).unwrap());
            disk.crash(&SplitMix64::new(seed));
            let mut kept = vec![0; 2 * UNSYNCED_BYTES_MAX as usize];
            disk.open(path, OpenMode::Read).unwrap().read_exact_at(&mut kept, 0).unwrap();
            assert!(bytes.starts_with(&kept));
        }
    }
}
