//! Collects rows by column, and encodes them a row group at a time.

mod column;

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_base::memory::Account;
use isochrone_types::{Datum, Error, Settings, SqlState, Type};
use parquet::basic::Compression;
use parquet::errors::ParquetError;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::Type as Schema;

use self::column::Column;

/// A row group ends with the row that passes this, or the part of a statement's memory that follows.
const GROUP_BYTES_MAX: usize = 16 << 20;
const GROUP_PART: usize = 16;
/// What is charged for each collected byte: the room of its vector, the encoder's copy, and the output.
const COPIES: usize = 4;
/// What is kept for the footer, for each column of each row group.
const CHUNK_BYTES: usize = 1 << 10;

/// Which of Parquet's logical types a file uses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Profile {
    /// All that fit.
    Full,
    /// `uuid` and `time` are written as text, because Spark refuses a file with their logical types.
    Portable,
}

/// Writes one file. Its bytes are given out as they become ready.
pub struct Writer {
    file: SerializedFileWriter<Vec<u8>>,
    columns: Vec<Column>,
    settings: Settings,
    memory: Account,
    group_bytes_max: usize,
    /// Of the rows that wait.
    group_bytes: usize,
    footer_bytes: usize,
}

fn failed(error: impl Into<ParquetError>) -> Error {
    Error::internal(format!("could not write Parquet: {}", error.into()))
}

impl Writer {
    /// For columns of these names and types. No setting changes the text form of a value (PRQ1).
    pub fn new(
        columns: &[(String, Type)],
        profile: Profile,
        settings: &Settings,
        memory: Account,
    ) -> Result<Writer, Error> {
        if columns.is_empty() {
            return Err(Error::unsupported("a Parquet file without columns"));
        }
        let mut names = BTreeSet::new();
        if let Some((name, _)) = columns.iter().find(|(name, _)| !names.insert(name)) {
            let message = format!("column \"{name}\" would be in the Parquet file more than once");
            return Err(Error::new(SqlState::DUPLICATE_COLUMN, message));
        }
        let settings = Settings {
            interrupt: settings.interrupt.clone(),
            memory: settings.memory.clone(),
            catalog: settings.catalog.clone(),
            tids: settings.tids.clone(),
            ..Settings::default()
        };
        let columns = columns.iter().map(|(name, ty)| Column::new(name, *ty, profile, &settings));
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        let fields = columns.iter().map(|column| column.schema().map(Arc::new));
        let fields = fields.collect::<Result<_, _>>().map_err(failed)?;
        let schema = Schema::group_type_builder("schema").with_fields(fields).build().map_err(failed)?;
        let properties = WriterProperties::builder()
            .set_compression(Compression::SNAPPY)
            .set_statistics_enabled(EnabledStatistics::Chunk)
            .set_offset_index_disabled(true)
            .build();
        Ok(Writer {
            file: SerializedFileWriter::new(Vec::new(), schema.into(), properties.into()).map_err(failed)?,
            columns,
            settings,
            group_bytes_max: GROUP_BYTES_MAX.min(memory.budget().share() / GROUP_PART),
            memory,
            group_bytes: 0,
            footer_bytes: 0,
        })
    }

    /// Takes a row, and gives the next bytes of the file, mostly none. After an error the file is lost.
    pub fn push(&mut self, row: &[Datum]) -> Result<Vec<u8>, Error> {
        for (column, value) in self.columns.iter_mut().zip(row) {
            let mut charge = |bytes: usize| {
                self.group_bytes += bytes;
                self.memory.grow(bytes * COPIES).map_err(Error::from)
            };
            column.push(value, &self.settings, &mut charge)?;
        }
        if self.group_bytes < self.group_bytes_max {
            return Ok(Vec::new());
        }
        self.end_group()?;
        self.file.flush().map_err(failed)?;
        Ok(std::mem::take(self.file.inner_mut()))
    }

    /// The rest of the file.
    pub fn finish(mut self) -> Result<Vec<u8>, Error> {
        if self.group_bytes > 0 {
            self.end_group()?;
        }
        self.file.into_inner().map_err(failed)
    }

    fn end_group(&mut self) -> Result<(), Error> {
        let mut group = self.file.next_row_group().map_err(failed)?;
        for column in &mut self.columns {
            self.settings.interrupt.check()?;
            let mut chunk = group.next_column().map_err(failed)?.expect("the schema has each column");
            column.drain_into(&mut chunk).and_then(|()| chunk.close()).map_err(failed)?;
        }
        group.close().map_err(failed)?;
        self.group_bytes = 0;
        self.footer_bytes += self.columns.len() * CHUNK_BYTES;
        Ok(self.memory.set(self.footer_bytes)?)
    }
}
