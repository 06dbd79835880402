//! The stored records of an export and of its parts. Their layout: `docs/formats/log.md`.

use isochrone_base::codec::{Reader, put_bytes, put_u64};
use isochrone_base::{Bytes, Key, KeyRange, Timestamp};
use isochrone_jobs::JobStatus;
use isochrone_jobs::state::{self, Space};
use isochrone_kv::KvStore;
use isochrone_types::{Error, SqlState};

use crate::job::SUCCEEDED;

/// What an export has written.
#[derive(Clone, Copy, Default, PartialEq)]
pub struct Exported {
    /// The number of Parquet files.
    pub files: u64,
    /// Their rows.
    pub rows: u64,
    /// Their size.
    pub bytes: u64,
}

impl Exported {
    pub(super) fn of<'a>(parts: impl IntoIterator<Item = &'a Part>) -> Exported {
        parts.into_iter().fold(Exported::default(), |sum, part| sum.plus(part.written))
    }

    pub(super) fn plus(self, more: Exported) -> Exported {
        Exported {
            files: self.files + more.files,
            rows: self.rows + more.rows,
            bytes: self.bytes + more.bytes,
        }
    }

    fn encode(self, out: &mut Vec<u8>) {
        [self.files, self.rows, self.bytes].into_iter().for_each(|n| put_u64(out, n));
    }

    fn decode(r: &mut Reader) -> Result<Exported, Error> {
        Ok(Exported { files: r.u64()?, rows: r.u64()?, bytes: r.u64()? })
    }
}

/// A table that the statement names.
#[derive(Clone)]
pub(super) struct Table {
    pub oid: u32,
    pub schema: String,
    pub name: String,
}

#[derive(Clone, Default)]
pub(super) struct Export {
    pub id: u64,
    /// A path, or a URL without its query.
    pub location: String,
    /// That query, which has the credentials. It leaves the row when the job ends.
    pub query: String,
    /// Empty while it runs; then 00000 or the error.
    pub sqlstate: String,
    pub error: String,
    pub database: u32,
    pub started: Timestamp,
    pub as_of: Timestamp,
    /// MiB of rows a second.
    pub rate: u64,
    /// A file ends with the row at which the keys and values of its rows reach this size (XP1).
    pub file_bytes: u64,
    /// Of a job that has succeeded.
    pub written: Exported,
    /// It has ended, and its parts and its hold on history are gone.
    pub is_cleared: bool,
    /// The statement has said `unencrypted`, so nodes that encrypt their data write its files too.
    pub is_unencrypted: bool,
    pub tables: Vec<Table>,
}

pub(super) fn key(id: u64) -> Key {
    Space::Export.key(id.to_be_bytes())
}

impl Export {
    pub fn encode(&self) -> Bytes {
        let (mut out, query) = (Vec::new(), if self.runs() { self.query.as_str() } else { "" });
        put_u64(&mut out, self.id);
        for text in [self.location.as_str(), query, self.sqlstate.as_str(), self.error.as_str()] {
            put_bytes(&mut out, text.as_bytes());
        }
        for number in [self.database.into(), self.started.0, self.as_of.0, self.rate, self.file_bytes] {
            put_u64(&mut out, number);
        }
        self.written.encode(&mut out);
        out.extend([self.is_cleared, self.is_unencrypted].map(u8::from));
        put_u64(&mut out, self.tables.len() as u64);
        for Table { oid, schema, name } in &self.tables {
            put_u64(&mut out, (*oid).into());
            [schema, name].into_iter().for_each(|text| put_bytes(&mut out, text.as_bytes()));
        }
        out.into()
    }

    fn decode(row: Bytes) -> Result<Export, Error> {
        let r = &mut Reader::new(row);
        Ok(Export {
            id: r.u64()?,
            location: state::text(r)?,
            query: state::text(r)?,
            sqlstate: state::text(r)?,
            error: state::text(r)?,
            database: r.u32()?,
            started: Timestamp(r.u64()?),
            as_of: Timestamp(r.u64()?),
            rate: r.u64()?,
            file_bytes: r.u64()?,
            written: Exported::decode(r)?,
            is_cleared: r.u8()? == 1,
            is_unencrypted: r.u8()? == 1,
            tables: (0..r.count(3)?)
                .map(|_| Ok(Table { oid: r.u32()?, schema: state::text(r)?, name: state::text(r)? }))
                .collect::<Result<_, Error>>()?,
        })
    }

    pub async fn all(store: &dyn KvStore) -> Result<Vec<Export>, Error> {
        Space::Export.rows(store, &[]).await?.into_iter().map(|(_, row)| Export::decode(row)).collect()
    }

    pub async fn find(store: &dyn KvStore, id: u64) -> Result<Option<Export>, Error> {
        state::get(store, &key(id)).await?.map(Export::decode).transpose()
    }

    pub async fn get(store: &dyn KvStore, id: u64) -> Result<Export, Error> {
        let missing = || Error::new(SqlState::UNDEFINED_OBJECT, "the job does not exist");
        Export::find(store, id).await?.ok_or_else(missing)
    }

    pub async fn change(
        store: &dyn KvStore,
        id: u64,
        change: impl Fn(Export) -> Export + Sync,
    ) -> Result<(), Error> {
        state::update(store, &key(id), |row| {
            row.map(|row| Ok(change(Export::decode(row)?).encode())).transpose()
        })
        .await
    }

    /// Ends a job, unless it has ended.
    pub async fn fail(store: &dyn KvStore, id: u64, error: &Error) -> Result<(), Error> {
        Export::change(store, id, |job| match job.runs() {
            true => Export { sqlstate: error.sqlstate.code().into(), error: error.message.clone(), ..job },
            false => job,
        })
        .await
    }

    pub fn runs(&self) -> bool {
        self.sqlstate.is_empty()
    }

    pub fn status(self, parts: &[Part]) -> JobStatus {
        let done = parts.iter().map(Part::fraction).sum::<f64>() / parts.len().max(1) as f64;
        let (state, fraction) = match self.sqlstate.as_str() {
            "" => ("running", done.min(0.99)),
            SUCCEEDED => ("succeeded", 1.0),
            code if code == SqlState::QUERY_CANCELED.code() => ("canceled", 0.0),
            _ => ("failed", 0.0),
        };
        let tables =
            Vec::from_iter(self.tables.iter().map(|table| format!("{}.{}", table.schema, table.name)));
        let description = format!("{} into {}", tables.join(", "), self.location);
        let Export { id, database, started, error, .. } = self;
        JobStatus {
            id,
            kind: "export",
            description,
            database: Some(database),
            is_private: true,
            role: None,
            state,
            fraction,
            started,
            error,
        }
    }
}

/// A range of one table's keys, and how far it has been written.
#[derive(Clone, PartialEq)]
pub(super) struct Part {
    pub number: u32,
    /// The position in [`Export::tables`].
    pub table: u32,
    /// The oid of the table or the partition that has the rows.
    pub source: u32,
    /// It writes a file even without rows, so that the table's folder has its columns.
    pub is_first: bool,
    pub is_done: bool,
    /// The keys that are left.
    pub rest: KeyRange,
    pub written: Exported,
    /// The bytes of the keys and values that have been read, and an estimate of all.
    pub read: u64,
    pub expected: u64,
    /// The node that has written its last file; 0 before the first.
    pub node: u32,
}

impl Part {
    /// Among the checkpoints of backups, which begin with the job's id too.
    pub fn key(job: u64, number: u32) -> Key {
        Space::Checkpoint.key([&job.to_be_bytes()[..], &number.to_be_bytes()].concat())
    }

    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        [self.number, self.table, self.source].into_iter().for_each(|n| put_u64(&mut out, n.into()));
        out.extend([self.is_first, self.is_done].map(u8::from));
        [&self.rest.start, &self.rest.end].into_iter().for_each(|key| put_bytes(&mut out, key));
        self.written.encode(&mut out);
        [self.read, self.expected, self.node.into()].into_iter().for_each(|n| put_u64(&mut out, n));
        out.into()
    }

    fn decode(row: Bytes) -> Result<Part, Error> {
        let r = &mut Reader::new(row);
        Ok(Part {
            number: r.u32()?,
            table: r.u32()?,
            source: r.u32()?,
            is_first: r.u8()? == 1,
            is_done: r.u8()? == 1,
            rest: KeyRange { start: r.key()?, end: r.key()? },
            written: Exported::decode(r)?,
            read: r.u64()?,
            expected: r.u64()?,
            node: r.u32()?,
        })
    }

    /// In the order of their numbers.
    pub async fn all(store: &dyn KvStore, job: u64) -> Result<Vec<Part>, Error> {
        let rows = Space::Checkpoint.rows_under(store, &job.to_be_bytes()).await?;
        rows.into_iter().map(|(_, row)| Part::decode(row)).collect()
    }

    /// `None` once the job is cleared.
    pub async fn find(store: &dyn KvStore, job: u64, number: u32) -> Result<Option<Part>, Error> {
        state::get(store, &Part::key(job, number)).await?.map(Part::decode).transpose()
    }

    /// Stores its next state, unless another node has done so.
    pub async fn advance(&self, store: &dyn KvStore, job: u64, next: &Part) -> Result<(), Error> {
        let (old, new) = (self.encode(), next.encode());
        let advance = |row: Option<Bytes>| Ok(row.map(|row| if row == old { new.clone() } else { row }));
        state::update(store, &Part::key(job, self.number), advance).await
    }

    pub fn file_name(&self, file: u64) -> String {
        format!("part-{:05}-{file:05}.parquet", self.number)
    }

    fn fraction(&self) -> f64 {
        if self.is_done { 1.0 } else { (self.read as f64 / self.expected.max(1) as f64).min(0.9) }
    }
}
