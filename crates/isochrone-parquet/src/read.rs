//! Reads the rows of a file that nobody vouches for.
//!
//!     "PAR1"  row groups: a chunk of pages for each column  footer  length of the footer  "PAR1"
//!
//! Each wanted column holds its dictionary and its present page in memory.

mod column;
mod encodings;
mod pages;
mod schema;
mod spool;
mod thrift;
mod values;

use std::fmt::Display;
use std::sync::{Arc, Mutex};

use isochrone_base::memory::Account;
use isochrone_base::sync::lock;
use isochrone_types::{Datum, Error, Settings, SqlState, Type};

use self::column::Column;
use self::pages::{Ledger, Pages};
use self::schema::{Field, Leaf};
use self::thrift::Struct;

pub use self::spool::Spool;

const MAGIC: &[u8] = b"PAR1";
const MAGIC_ENCRYPTED: &[u8] = b"PARE";
/// The length of the footer, and the magic.
const TRAILER_BYTES: usize = 8;
/// Batches double up to so many rows, and begin again at one when they have passed pages of so many bytes.
const BATCH_ROWS_MAX: usize = 256;
const BATCH_BYTES_MAX: usize = 4 << 20;
/// What a wanted column takes beside its pages: the decoder's buffers, and a batch of values.
const COLUMN_BYTES: usize = 16 << 10;

fn damaged(why: impl Display) -> Error {
    Error::new(SqlState::BAD_COPY_FILE_FORMAT, format!("invalid Parquet file: {why}"))
}

/// Gives the rows of a file, one at a time.
pub struct Reader {
    spool: Arc<Spool>,
    footer: Vec<u8>,
    fields: Vec<Field>,
    /// The position in `fields` of each wanted column, and the type that it is to have.
    wanted: Vec<(usize, Leaf, Type)>,
    ledger: Arc<Mutex<Ledger>>,
    /// Where the next row group begins in the footer, and how many are left.
    next_group: usize,
    groups_left: u64,
    /// The rows that the footer claims for those row groups.
    rows_left: u64,
    columns: Vec<Column>,
    /// Of the present row group, the rows that are not decoded yet.
    group_rows: u64,
    /// The rows of the present batch that are left, and the size of the next batch.
    batch_rows: usize,
    batch_rows_max: usize,
}

impl Reader {
    /// Reads the footer.
    pub fn open(spool: Spool, mut memory: Account) -> Result<Reader, Error> {
        let Some(end) = spool.len().checked_sub(TRAILER_BYTES).filter(|end| *end >= MAGIC.len()) else {
            return Err(damaged("it is too short"));
        };
        let trailer = spool.read(end, TRAILER_BYTES)?;
        if trailer.ends_with(MAGIC_ENCRYPTED) {
            return Err(Error::unsupported("encrypted Parquet"));
        } else if !trailer.ends_with(MAGIC) || spool.read(0, MAGIC.len())? != MAGIC {
            return Err(damaged("it does not begin and end with \"PAR1\""));
        }
        let length = u32::from_le_bytes([trailer[0], trailer[1], trailer[2], trailer[3]]) as usize;
        let start = end.checked_sub(length).ok_or_else(|| damaged("its footer is longer than it"))?;
        // The names of the columns are copied.
        memory.set(2 * length)?;
        let footer = spool.read(start, length)?;
        let root = Struct::take(&mut &footer[..])?;
        let (fields, (groups_left, groups)) = (schema::fields(root)?, root.list(4)?);
        Ok(Reader {
            spool: Arc::new(spool),
            fields,
            wanted: Vec::new(),
            ledger: Arc::new(Mutex::new(Ledger { account: memory, passed: 0 })),
            next_group: root.len() - groups.len(),
            groups_left,
            rows_left: root.size(3)?,
            footer,
            columns: Vec::new(),
            group_rows: 0,
            batch_rows: 0,
            batch_rows_max: 1,
        })
    }

    /// The names of the file's columns.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.fields.iter().map(|field| field.name.as_str())
    }

    /// Adds the column at this position of [`Reader::names`] to the rows, converted to a type. Call it before the
    /// first row is read.
    pub fn select(&mut self, at: usize, ty: Type) -> Result<(), Error> {
        let Field { name, leaf } = &self.fields[at];
        let leaf =
            leaf.map_err(|what| Error::unsupported(format!("{what} in the Parquet column \"{name}\"")))?;
        self.wanted.push((at, leaf, ty));
        Ok(())
    }

    /// The next row; `None` after the last. `locate` adds the name of a column to an error in it. The reader must
    /// not be used after an error.
    pub fn next_row(
        &mut self,
        settings: &Settings,
        locate: &dyn Fn(Error, &str) -> Error,
    ) -> Result<Option<Vec<Datum>>, Error> {
        while self.batch_rows == 0 {
            settings.interrupt.check()?;
            self.read_batch(locate)?;
            if self.batch_rows == 0 && !self.open_group()? {
                return Ok(None);
            }
        }
        self.batch_rows -= 1;
        let values = self.columns.iter_mut().zip(&self.wanted).map(|(column, (at, _, ty))| {
            column.take(ty, settings).map_err(|error| locate(error, &self.fields[*at].name))
        });
        values.collect::<Result<_, _>>().map(Some)
    }

    /// At the end of a row group, this checks that its columns end there too.
    fn read_batch(&mut self, locate: &dyn Fn(Error, &str) -> Error) -> Result<(), Error> {
        let passed = std::mem::take(&mut lock(&self.ledger).passed);
        lock(&self.ledger).account.shrink(passed);
        self.batch_rows_max =
            if passed > BATCH_BYTES_MAX { 1 } else { BATCH_ROWS_MAX.min(2 * self.batch_rows_max) };
        let rows = self.group_rows.min(self.batch_rows_max as u64) as usize;
        for (column, (at, ..)) in self.columns.iter_mut().zip(&self.wanted) {
            let at_column = |error| locate(error, &self.fields[*at].name);
            if column.read(rows.max(1)).map_err(at_column)? != rows {
                return Err(at_column(damaged("a column does not have the rows of its row group")));
            }
        }
        self.group_rows -= rows as u64;
        self.batch_rows = rows;
        Ok(())
    }

    /// False if there is none.
    fn open_group(&mut self) -> Result<bool, Error> {
        let miscounted = || damaged("its row groups do not have the rows that it claims");
        self.columns.clear();
        if self.wanted.is_empty() {
            return Err(Error::unsupported("reading a Parquet file without columns"));
        } else if self.groups_left == 0 {
            return if self.rows_left == 0 { Ok(false) } else { Err(miscounted()) };
        }
        lock(&self.ledger).passed = 0;
        lock(&self.ledger).account.set(2 * self.footer.len() + self.wanted.len() * COLUMN_BYTES)?;
        let group = Struct::take(&mut &self.footer[self.next_group..])?;
        self.next_group += group.len();
        self.groups_left -= 1;
        self.group_rows = group.size(3)?;
        self.rows_left = self.rows_left.checked_sub(self.group_rows).ok_or_else(miscounted)?;
        if self.group_rows == 0 {
            return Ok(true);
        }
        let mut order = Vec::from_iter(self.wanted.iter().map(|(_, leaf, _)| *leaf).enumerate());
        order.sort_unstable_by_key(|(_, leaf)| leaf.chunk);
        let ((count, mut input), mut position, mut columns) = (group.list(1)?, 0, Vec::new());
        for (place, leaf) in order {
            if leaf.chunk >= count {
                return Err(damaged("a row group lacks a column"));
            }
            (position..leaf.chunk).try_for_each(|_| Struct::take(&mut input).map(drop))?;
            position = leaf.chunk;
            let pages =
                Pages::new(Struct::take(&mut { input })?, leaf, self.spool.clone(), self.ledger.clone())?;
            columns.push((place, Column::new(leaf, pages)?));
        }
        columns.sort_unstable_by_key(|(place, _)| *place);
        self.columns.extend(columns.into_iter().map(|(_, column)| column));
        Ok(true)
    }
}
