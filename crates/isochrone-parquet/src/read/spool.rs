//! Keeps a file as it arrives, because it can only be read from its end.

use std::sync::Arc;

use isochrone_base::memory::Account;
use isochrone_kv::{Extent, TempFile, TempSpace};
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use super::damaged;

const BLOCK_BYTES: usize = 64 << 10;

/// The bytes of a file: whole blocks in a temporary file, and the rest in memory.
pub struct Spool {
    space: Option<Arc<TempSpace>>,
    file: Option<Arc<TempFile>>,
    blocks: Vec<Extent>,
    tail: Vec<u8>,
    memory: Account,
}

impl Spool {
    /// Without a space for temporary files, all bytes stay in memory.
    pub fn new(space: Option<Arc<TempSpace>>, memory: Account) -> Spool {
        Spool { space, file: None, blocks: Vec::new(), tail: Vec::new(), memory }
    }

    /// Takes the next bytes.
    pub fn append(&mut self, mut data: &[u8]) -> Result<(), Error> {
        while !data.is_empty() {
            let room = if self.space.is_some() { BLOCK_BYTES - self.tail.len() } else { data.len() };
            let (piece, rest) = data.split_at(room.min(data.len()));
            self.memory.set(2 * (self.tail.len() + piece.len() + size_of_val(&self.blocks[..])))?;
            self.tail.extend_from_slice(piece);
            data = rest;
            if let Some(space) = self.space.as_ref().filter(|_| self.tail.len() == BLOCK_BYTES) {
                let file = match &self.file {
                    Some(file) => file,
                    None => &*self.file.insert(space.create().map_err(kv_error)?),
                };
                self.blocks.push(file.append(&self.tail).map_err(kv_error)?);
                self.tail.clear();
            }
        }
        Ok(())
    }

    pub(super) fn len(&self) -> usize {
        self.blocks.len() * BLOCK_BYTES + self.tail.len()
    }

    /// The caller has charged the result.
    pub(super) fn read(&self, start: usize, length: usize) -> Result<Vec<u8>, Error> {
        if start.checked_add(length).is_none_or(|end| end > self.len()) {
            return Err(damaged("it ends too early"));
        }
        let mut out = Vec::with_capacity(length);
        while out.len() < length {
            let (at, missing) = (start + out.len(), length - out.len());
            match self.file.as_ref().zip(self.blocks.get(at / BLOCK_BYTES)) {
                Some((file, extent)) => {
                    let block = file.read(*extent).map_err(kv_error)?.slice(at % BLOCK_BYTES..);
                    out.extend_from_slice(&block[..missing.min(block.len())]);
                }
                None => out.extend_from_slice(&self.tail[at - self.blocks.len() * BLOCK_BYTES..][..missing]),
            }
        }
        Ok(out)
    }
}
