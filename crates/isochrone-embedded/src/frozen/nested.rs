//! The frozen copies of the values that hold other values: arrays and rows.

use std::sync::Arc;

use isochrone_types::containers::array::Dimension;
use isochrone_types::{self as engine, Error, Settings};

use super::{Datum, Type};

fn convert_all(values: &[engine::Datum], settings: &Settings) -> Result<Vec<Datum>, Error> {
    values.iter().map(|value| Datum::from_engine(value.clone(), settings)).collect()
}

/// An array value.
#[derive(Clone, Debug)]
pub struct Array {
    /// The type of the elements.
    pub element: Type,
    /// The elements, row by row; NULLs allowed.
    pub items: Vec<Datum>,
    dimensions: Vec<Dimension>,
}

impl Array {
    pub(super) fn new(element: Type, items: Vec<Datum>) -> Array {
        let dimension = (!items.is_empty()).then_some(Dimension { lower: 1, length: items.len() as i32 });
        Array { element: element.base(), items, dimensions: Vec::from_iter(dimension) }
    }

    pub(super) fn from_engine(array: &engine::Array, settings: &Settings) -> Result<Array, Error> {
        let (element, dimensions) = (Type::from_engine(array.element), array.dimensions().to_vec());
        Ok(Array { element, items: convert_all(&array.items, settings)?, dimensions })
    }

    fn flat(&self) -> engine::Array {
        engine::Array::new(self.element.to_engine(), self.items.iter().map(Datum::to_engine).collect())
    }

    /// If the program has changed the number of items, the result has one dimension.
    pub(super) fn to_engine(&self) -> engine::Datum {
        self.flat()
            .shaped(self.dimensions.clone())
            .unwrap_or_else(|_| engine::Datum::Array(self.flat().into()))
    }

    /// The same elements from subscript 0 on, as `int2vector` and `oidvector` have them.
    pub fn to_vector(&self) -> Result<Datum, Error> {
        Datum::from_engine(self.flat().to_vector()?, &Settings::default())
    }

    /// Outermost first; an empty array has none.
    pub fn dimensions(&self) -> &[Dimension] {
        &self.dimensions
    }

    /// The n-th subarray with that many dimensions; `None` after the last.
    pub fn part(&self, dimensions: usize, n: usize, _settings: &Settings) -> Result<Option<Datum>, Error> {
        let inner = &self.dimensions[self.dimensions.len().saturating_sub(dimensions)..];
        let length: usize = inner.iter().map(|dimension| dimension.length as usize).product();
        let Some(items) = self.items.chunks(length.max(1)).nth(n) else { return Ok(None) };
        let part = Array { element: self.element, items: items.to_vec(), dimensions: inner.to_vec() };
        part.flat().shaped(inner.to_vec()).map(|_valid| Some(Datum::Array(part.into())))
    }

    /// Is it empty, or of one dimension from 1?
    pub fn is_plain(&self) -> bool {
        matches!(self.dimensions[..], [] | [Dimension { lower: 1, .. }])
    }

    /// The element with these subscripts; `None` outside the array, and for a NULL among them.
    pub fn get(&self, subscripts: &[Datum]) -> Option<&Datum> {
        if subscripts.len() != self.dimensions.len() {
            return None;
        }
        let at = self.dimensions.iter().zip(subscripts).try_fold(0, |at, (d, i)| {
            let (i, length) = (i.as_i64()?.checked_sub(d.lower.into())?, i64::from(d.length));
            (0..length).contains(&i).then(|| at * length + i)
        })?;
        self.items.get(at as usize)
    }
}

/// The names and types of a row's fields.
type Fields = Arc<[(Arc<str>, Type)]>;

/// A row value.
#[derive(Debug)]
pub struct Record {
    original: Arc<engine::containers::record::Record>,
    values: Vec<Datum>,
}

impl Record {
    pub(super) fn from_engine(
        original: Arc<engine::containers::record::Record>,
        settings: &Settings,
    ) -> Result<Record, Error> {
        Ok(Record { values: convert_all(original.values(), settings)?, original })
    }

    pub(super) fn to_engine(&self) -> engine::Datum {
        engine::Datum::Record(self.original.clone())
    }

    /// `record`, or its composite type.
    pub fn ty(&self) -> Type {
        Type::from_engine(self.original.ty())
    }

    /// Names and declared types. 42704 for a composite type that the settings do not know.
    pub fn fields(&self, settings: &Settings) -> Result<Fields, Error> {
        let fields = self.original.fields(settings)?;
        Ok(fields.iter().map(|(name, ty)| (name.clone(), Type::from_engine(*ty))).collect())
    }

    /// One for each field, except those that were added since it was stored.
    pub fn values(&self) -> &[Datum] {
        &self.values
    }

    /// The value of a field, counted from 0.
    pub fn get(&self, at: usize) -> &Datum {
        self.values.get(at).unwrap_or(&Datum::Null)
    }
}
