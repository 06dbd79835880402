//! A batch of decoded values of one column, and the SQL value of each of its rows.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use isochrone_types::containers::array::ITEMS_MAX;
use isochrone_types::{Array, CastContext, Datum, Error, Settings, SqlState, Type, can_cast, fit};
use parquet::basic::Type as Physical;
use parquet::column::reader::ColumnReaderImpl;
use parquet::data_type::{
    BoolType, ByteArrayType, DataType, DoubleType, FixedLenByteArrayType, FloatType, Int32Type, Int64Type,
    Int96Type,
};
use parquet::errors::ParquetError;
use parquet::schema::types::{ColumnDescPtr, ColumnDescriptor, Type as Schema};

use super::damaged;
use super::pages::Pages;
use super::schema::Leaf;
use super::values::Stored;

const FLOATS: Type = Type::Array(&Type::Float4);

/// The decoder of one physical type, with the values that it has read last.
trait Batch: Send {
    /// Gives the number of rows.
    fn read(&mut self, rows: usize, levels: &mut Levels) -> Result<usize, ParquetError>;
    fn get(&self, at: usize) -> Option<Stored<'_>>;
}

#[derive(Default)]
struct Levels {
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
}

struct Typed<T: DataType> {
    decoder: ColumnReaderImpl<T>,
    values: Vec<T::T>,
    stored: fn(&T::T) -> Stored<'_>,
}

impl<T: DataType> Batch for Typed<T> {
    fn read(&mut self, rows: usize, levels: &mut Levels) -> Result<usize, ParquetError> {
        (self.values, *levels) = Default::default();
        let Levels { definitions, repetitions } = levels;
        Ok(self.decoder.read_records(rows, Some(definitions), Some(repetitions), &mut self.values)?.0)
    }

    fn get(&self, at: usize) -> Option<Stored<'_>> {
        self.values.get(at).map(self.stored)
    }
}

fn typed<T: DataType>(
    column: ColumnDescPtr,
    pages: Pages,
    stored: fn(&T::T) -> Stored<'_>,
) -> Box<dyn Batch> {
    let decoder = ColumnReaderImpl::<T>::new(column, Box::new(pages));
    Box::new(Typed::<T> { decoder, values: Vec::new(), stored })
}

fn explain(error: ParquetError) -> Error {
    match error {
        ParquetError::External(error) => error.downcast::<Error>().map_or_else(damaged, |ours| *ours),
        other => damaged(other),
    }
}

/// One column of a row group.
pub(super) struct Column {
    leaf: Leaf,
    batch: Box<dyn Batch>,
    levels: Levels,
    next_level: usize,
    next_value: usize,
}

impl Column {
    pub fn new(leaf: Leaf, pages: Pages) -> Result<Column, Error> {
        let schema = Schema::primitive_type_builder("value", leaf.physical).with_length(leaf.length).build();
        let (schema, repeated) = (Arc::new(schema.map_err(explain)?), leaf.empty.is_some().into());
        let column = Arc::new(ColumnDescriptor::new(schema, leaf.defined, repeated, "value".into()));
        let batch = match leaf.physical {
            Physical::BOOLEAN => typed::<BoolType>(column, pages, |value| Stored::Bool(*value)),
            Physical::INT32 => typed::<Int32Type>(column, pages, |value| Stored::Int32(*value)),
            Physical::INT64 => typed::<Int64Type>(column, pages, |value| Stored::Int64(*value)),
            Physical::INT96 => typed::<Int96Type>(column, pages, |value| Stored::Int96(value.data())),
            Physical::FLOAT => typed::<FloatType>(column, pages, |value| Stored::Float(*value)),
            Physical::DOUBLE => typed::<DoubleType>(column, pages, |value| Stored::Double(*value)),
            Physical::BYTE_ARRAY => {
                typed::<ByteArrayType>(column, pages, |value| Stored::Bytes(value.data()))
            }
            Physical::FIXED_LEN_BYTE_ARRAY => {
                typed::<FixedLenByteArrayType>(column, pages, |value| Stored::Bytes(value.data()))
            }
        };
        Ok(Column { leaf, batch, levels: Levels::default(), next_level: 0, next_value: 0 })
    }

    /// Decodes up to so many rows, and gives their number.
    pub fn read(&mut self, rows: usize) -> Result<usize, Error> {
        (self.next_level, self.next_value) = (0, 0);
        // Pages are checked for all that is known to make the decoder panic. It is not used after an error.
        catch_unwind(AssertUnwindSafe(|| self.batch.read(rows, &mut self.levels)))
            .map_err(|_| Error::internal("the decoder of a Parquet page has failed"))?
            .map_err(explain)
    }

    fn take_level(&mut self) -> i16 {
        self.next_level += 1;
        // A required column has none.
        self.levels.definitions.get(self.next_level - 1).copied().unwrap_or(0)
    }

    fn take_value(&mut self, level: i16, ty: &Type, settings: &Settings) -> Result<Datum, Error> {
        if level < self.leaf.defined {
            return Ok(Datum::Null);
        }
        let stored = self.batch.get(self.next_value).ok_or_else(|| damaged("a value is missing"))?;
        self.next_value += 1;
        self.leaf.meaning.value(stored, ty, settings)
    }

    fn continues_list(&self) -> bool {
        self.levels.repetitions.get(self.next_level) == Some(&1)
    }

    /// The value of the batch's next row.
    pub fn take(&mut self, ty: &Type, settings: &Settings) -> Result<Datum, Error> {
        let misplaced = || damaged("an element belongs to no list");
        if self.continues_list() {
            return Err(misplaced());
        }
        let mut level = self.take_level();
        let Some(empty) = self.leaf.empty else { return self.take_value(level, ty, settings) };
        // A list of numbers can be cast to a vector.
        let element = match ty.element() {
            Some(element) => settings.catalog.plain(element)?,
            None if can_cast(&FLOATS, ty, CastContext::Assignment) && !ty.is_string() => Type::Float4,
            None => return Err(not_an_array(ty)),
        };
        let (mut items, mut memory) = (Vec::new(), settings.memory.account());
        let mut push = |item: Datum| {
            if items.len() == ITEMS_MAX {
                let message = format!("array size exceeds the maximum allowed ({ITEMS_MAX})");
                return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
            }
            memory.grow(2 * item.memory_bytes())?;
            items.push(item);
            Ok(())
        };
        if level > empty {
            push(self.take_value(level, &element, settings)?)?;
        }
        while self.continues_list() {
            if level <= empty {
                return Err(misplaced());
            }
            level = Some(self.take_level()).filter(|level| *level > empty).ok_or_else(misplaced)?;
            push(self.take_value(level, &element, settings)?)?;
        }
        if level < empty {
            return Ok(Datum::Null);
        }
        fit::to_type(Datum::Array(Arc::new(Array::new(element.base(), items))), ty, settings)
    }
}

fn not_an_array(ty: &Type) -> Error {
    let message = format!("a Parquet list is no {}", ty.base_sql_name());
    Error::new(SqlState::DATATYPE_MISMATCH, message)
}
