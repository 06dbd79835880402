//! Large objects: their rows, and how bytes are read from and written to them.
//!
//! Those of a database lie under a table id of their own, outside the catalog, so they are split into shards
//! and belong to transactions as the rows of a table do.
//!
//!     'c' oid          its comment
//!     'h' oid          its header: size, owner and privileges
//!     'p' oid page     at most 2,048 bytes; what is missing reads as zeros
//!
//! Invariant
//!   LOB1  A transaction that changes an object first locks its header, and writes the header too. So writers
//!         of one object take turns, and no page has a byte at or past the header's size.

pub mod descriptors;
pub mod functions;

use std::collections::BTreeMap;
use std::ops::Range;

use isochrone_base::keyspace::{COUNTER, LARGE_OBJECTS, index_prefix};
use isochrone_base::{Bytes, Key, KeyRange};
use isochrone_kv::{Claim, KvStore, KvTxn, Lock, ScanOptions};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use crate::Names;
use crate::codec::{self, Descriptor};
use crate::grants::{Grants, Kind, bits};
use crate::oids::FIRST_USER_OID;
use crate::permissions::denied;

/// As in PostgreSQL, whose `pg_largeobject` shows the pages.
const PAGE_BYTES: u64 = 2048;
/// The largest object, as in PostgreSQL. A position or a size beyond it is 22023.
pub const SIZE_MAX: u64 = i32::MAX as u64 * PAGE_BYTES;
/// How rows are read.
pub const SCAN: ScanOptions = ScanOptions { reverse: false, rows_max: 256 };

/// The kinds of row. The numbers are bytes of their keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Part {
    /// COMMENT ON LARGE OBJECT.
    Comment = b'c',
    /// A [`Header`].
    Header = b'h',
    /// Bytes of the object.
    Page = b'p',
}

/// All that is known of an object but its bytes.
#[derive(Clone, PartialEq, Debug)]
pub struct Header {
    /// In bytes.
    pub size: u64,
    /// Its oid, owner and privileges.
    pub grants: Grants,
}

impl Header {
    /// Reads its row.
    pub fn decode(row: Bytes) -> Result<Header, Error> {
        if let Some(size) = row.first_chunk()
            && let Descriptor::Grants(grants) = codec::decode(row.slice(size.len()..))?
        {
            return Ok(Header { size: u64::from_be_bytes(*size), grants });
        }
        Err(Error::corrupted("the header of a large object"))
    }

    /// The current role has all the privileges with these letters.
    pub fn require(&self, names: &Names, letters: &str) -> Result<(), Error> {
        let held = names.snapshot.privileges(names.role, &self.grants, |_| false).0;
        if bits(letters) & !held == 0 {
            Ok(())
        } else {
            Err(names.no_privilege(self.grants.oid, Kind::LargeObject))
        }
    }

    /// The current role may act as its owner.
    pub fn require_owner(&self, names: &Names) -> Result<(), Error> {
        match names.owns_grants(&self.grants) {
            true => Ok(()),
            false => Err(denied(format!("must be owner of large object {}", self.grants.oid))),
        }
    }
}

/// The oid and the page number in a key. A key without a page gives 0.
pub fn place_of(key: &[u8]) -> [u32; 2] {
    let numbers = key.get(isochrone_base::limits::INDEX_PREFIX_BYTES + 1..).unwrap_or_default().as_chunks().0;
    [0, 1].map(|at| numbers.get(at).map_or(0, |bytes| u32::from_be_bytes(*bytes)))
}

/// The large objects of the database with this oid.
#[derive(Clone, Copy)]
pub struct LargeObjects(pub u32);

impl LargeObjects {
    /// The table id in their keys.
    pub fn table_id(self) -> u32 {
        LARGE_OBJECTS + self.0
    }

    /// The key that has these numbers, or the start of all that begin with them.
    pub fn key(self, part: Part, numbers: &[u32]) -> Key {
        let mut key = index_prefix(self.table_id(), 0);
        key.push(part as u8);
        key.extend(numbers.iter().flat_map(|number| number.to_be_bytes()));
        key
    }

    /// The keys of the pages that have these bytes.
    fn pages(self, oid: u32, bytes: Range<u64>) -> Option<KeyRange> {
        let key = |page: u64| self.key(Part::Page, &[oid, page as u32]);
        (!bytes.is_empty())
            .then(|| KeyRange::new(key(bytes.start / PAGE_BYTES), key(bytes.end.div_ceil(PAGE_BYTES))))
    }

    /// Whether the database has one now.
    pub async fn exist(self, txn: &mut dyn KvTxn) -> Result<bool, Error> {
        self.find(txn, 1, |_| true).await.map(|found| !found.is_empty())
    }

    /// The oids of the first objects whose present grants are wanted. It reads all headers up to those.
    pub async fn find(
        self,
        txn: &mut dyn KvTxn,
        count_max: usize,
        is_wanted: impl Fn(&Grants) -> bool,
    ) -> Result<Vec<u32>, Error> {
        let may_exist = txn.has_version(isochrone_base::version::SCHEMA_FEATURES);
        let (mut found, mut rest) =
            (Vec::new(), may_exist.then(|| KeyRange::prefix(&self.key(Part::Header, &[]))));
        while let Some(range) = rest.filter(|_| found.len() < count_max) {
            let (page, _) = txn.peek_scan_newest(&range, SCAN).await.map_err(kv_error)?;
            for (_, row) in page.rows {
                found.extend(Some(Header::decode(row)?.grants).filter(&is_wanted).map(|grants| grants.oid));
            }
            rest = page.rest;
        }
        Ok(found)
    }

    /// The header of an object; 42704 if there is none.
    pub async fn header(self, txn: &mut dyn KvTxn, oid: u32, lock: Lock) -> Result<Header, Error> {
        let missing = || Error::new(SqlState::UNDEFINED_OBJECT, format!("large object {oid} does not exist"));
        Header::decode(
            txn.get(&self.key(Part::Header, &[oid]), lock).await.map_err(kv_error)?.ok_or_else(missing)?,
        )
    }

    /// Writes a header that is locked.
    pub fn put_header(self, txn: &mut dyn KvTxn, header: &Header) -> Result<(), Error> {
        let row = [&header.size.to_be_bytes()[..], &codec::encode_grants(&header.grants)].concat();
        txn.put(self.key(Part::Header, &[header.grants.oid]), Some(row.into())).map_err(kv_error)
    }

    /// Creates an empty object under the oid that is wanted, or for 0 under a free one.
    pub async fn create(
        self,
        store: &dyn KvStore,
        txn: &mut dyn KvTxn,
        wanted: u32,
        names: &Names,
    ) -> Result<Header, Error> {
        let owner = names.role;
        let is_default = |g: &Grants| (g.kind, g.owner, g.defaults_in) == (Kind::LargeObject, owner, Some(0));
        let defaults = names.snapshot.grants.values().find(|grants| is_default(grants));
        let acls = defaults.map_or_else(BTreeMap::new, |grants| grants.acls.clone());
        // A restore brings long runs of oids that the counter has not given out, so the steps grow.
        for step in (0..if wanted == 0 { u32::BITS } else { 1 }).map(|n| 1_u64 << n) {
            let mut oid = wanted;
            if wanted == 0 {
                let count =
                    store.add_counter([&COUNTER[..], b"lo"].concat(), step).await.map_err(kv_error)? + step;
                oid = FIRST_USER_OID + (count % u64::from(u32::MAX - FIRST_USER_OID)) as u32;
            }
            if txn.claim(&self.key(Part::Header, &[oid])).await.map_err(kv_error)? == Claim::Free {
                let grants = Grants { oid, kind: Kind::LargeObject, owner, defaults_in: None, acls };
                let header = Header { size: 0, grants };
                return self.put_header(txn, &header).map(|()| header);
            }
        }
        Err(Error::new(SqlState::UNIQUE_VIOLATION, "the oid of the new large object is taken"))
    }

    /// Copies the bytes from `offset` on into a buffer of zeros.
    pub async fn read(
        self,
        txn: &mut dyn KvTxn,
        oid: u32,
        offset: u64,
        buffer: &mut [u8],
    ) -> Result<(), Error> {
        let mut rest = self.pages(oid, offset..offset + buffer.len() as u64);
        while let Some(range) = rest {
            let page = txn.scan(&range, SCAN).await.map_err(kv_error)?;
            for (key, bytes) in &page.rows {
                let start = u64::from(place_of(key)[1]) * PAGE_BYTES;
                let from = bytes.get(offset.saturating_sub(start) as usize..).unwrap_or_default();
                let into = &mut buffer[start.saturating_sub(offset) as usize..];
                let length = from.len().min(into.len());
                into[..length].copy_from_slice(&from[..length]);
            }
            rest = page.rest;
        }
        Ok(())
    }

    /// The page that begins at `start`, as the last holder of the header's lock left it.
    async fn newest_page(self, txn: &mut dyn KvTxn, header: &Header, start: u64) -> Result<Vec<u8>, Error> {
        let mut rest = self.pages(header.grants.oid, start..header.size.min(start + 1));
        while let Some(range) = rest {
            let (page, _) = txn.peek_scan_newest(&range, SCAN).await.map_err(kv_error)?;
            if let Some((_, bytes)) = page.rows.first() {
                return Ok(bytes.to_vec());
            }
            rest = page.rest;
        }
        Ok(Vec::new())
    }

    fn put_page(self, txn: &mut dyn KvTxn, oid: u32, start: u64, bytes: Vec<u8>) -> Result<(), Error> {
        txn.put_entry(self.key(Part::Page, &[oid, (start / PAGE_BYTES) as u32]), Some(bytes.into()))
            .map_err(kv_error)
    }

    /// Writes bytes into an object whose header is locked.
    pub async fn write(
        self,
        txn: &mut dyn KvTxn,
        mut header: Header,
        mut offset: u64,
        mut bytes: &[u8],
    ) -> Result<(), Error> {
        if offset + bytes.len() as u64 > SIZE_MAX {
            return Err(Error::invalid_parameter(format!(
                "a large object can have at most {SIZE_MAX} bytes"
            )));
        }
        while !bytes.is_empty() {
            let (start, at) = (offset - offset % PAGE_BYTES, (offset % PAGE_BYTES) as usize);
            let (piece, rest) = bytes.split_at(bytes.len().min(PAGE_BYTES as usize - at));
            let is_whole = piece.len() as u64 == PAGE_BYTES;
            let mut page = if is_whole { Vec::new() } else { self.newest_page(txn, &header, start).await? };
            page.resize(page.len().max(at + piece.len()), 0);
            page[at..at + piece.len()].copy_from_slice(piece);
            self.put_page(txn, header.grants.oid, start, page)?;
            (offset, bytes) = (offset + piece.len() as u64, rest);
            header.size = header.size.max(offset);
        }
        self.put_header(txn, &header)
    }

    /// Cuts or extends an object whose header is locked.
    pub async fn truncate(self, txn: &mut dyn KvTxn, header: Header, size: u64) -> Result<(), Error> {
        let mut rest = self.pages(header.grants.oid, size.next_multiple_of(PAGE_BYTES)..header.size);
        while let Some(range) = rest {
            let (page, _) = txn.peek_scan_newest(&range, SCAN).await.map_err(kv_error)?;
            page.rows.iter().try_for_each(|(key, _)| txn.put_entry(key.to_vec(), None)).map_err(kv_error)?;
            rest = page.rest;
            tokio::task::yield_now().await;
        }
        if let length @ 1.. = size % PAGE_BYTES {
            let mut last = self.newest_page(txn, &header, size - length).await?;
            last.resize(length as usize, 0);
            self.put_page(txn, header.grants.oid, size - length, last)?;
        }
        self.put_header(txn, &Header { size, ..header })
    }

    /// Removes an object whose header is locked.
    pub async fn unlink(self, txn: &mut dyn KvTxn, header: Header) -> Result<(), Error> {
        let oid = header.grants.oid;
        self.truncate(txn, header, 0).await?;
        txn.put_entry(self.key(Part::Comment, &[oid]), None).map_err(kv_error)?;
        txn.put(self.key(Part::Header, &[oid]), None).map_err(kv_error)
    }
}
