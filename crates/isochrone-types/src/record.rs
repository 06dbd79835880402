//! Row values (`record`): what `ROW(..)` and a reference to a whole row give. They are computed and sent, never stored.
//!
//! Failure: 54001 past [`DEPTH_MAX`], so that whatever walks over a value may recurse. Missing: named composite types.

use std::sync::Arc;

use crate::text::{write_quoted, write_text};
use crate::{Datum, Error, Result, Settings, SqlState, Type};

/// Most rows inside each other.
pub const DEPTH_MAX: usize = 32;

/// The names and types of a row's fields.
pub type Fields = Arc<[(Arc<str>, Type)]>;

/// A row value.
#[derive(Debug)]
pub struct Record {
    fields: Fields,
    values: Vec<Datum>,
    depth: usize,
    /// Memory of the values; one that is shared counts each time.
    pub(crate) bytes: usize,
}

fn depth(values: &[Datum]) -> usize {
    let of = |d: &Datum| match d {
        Datum::Record(r) => r.depth,
        Datum::Array(a) if a.element == Type::Record => depth(&a.items),
        _ => 0,
    };
    values.iter().map(of).max().unwrap_or(0)
}

/// A row of these values, one for each field. 54001 when it is too deep, 53200 when it is too large.
pub fn construct(fields: Fields, values: Vec<Datum>, settings: &Settings) -> Result<Datum> {
    let (depth, bytes) = (depth(&values) + 1, values.iter().map(Datum::memory_bytes).sum());
    if depth > DEPTH_MAX {
        return Err(Error::new(
            SqlState::STATEMENT_TOO_COMPLEX,
            format!("rows are nested more than {DEPTH_MAX} deep"),
        ));
    }
    crate::work::admit(bytes, settings)?;
    Ok(Datum::Record(Arc::new(Record { fields, values, depth, bytes })))
}

impl Record {
    /// Names and types.
    pub fn fields(&self) -> &Fields {
        &self.fields
    }

    /// One for each field.
    pub fn values(&self) -> &[Datum] {
        &self.values
    }

    pub(crate) fn write(&self, settings: &Settings, out: &mut Vec<u8>) -> Result<()> {
        out.push(b'(');
        let mut text = Vec::new();
        for (i, (value, (_, ty))) in self.values.iter().zip(&*self.fields).enumerate() {
            out.extend((i > 0).then_some(b','));
            if !value.is_null() {
                text.clear();
                write_text(value, ty, settings, &mut text)?;
                write_quoted(&text, *b"()", settings, out)?;
            }
        }
        out.push(b')');
        Ok(())
    }
}
