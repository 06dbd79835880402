//! Distances from stored vectors and bit strings to a constant, computed on their bytes (VX1).

use super::cell::Cell;
use crate::Datum;
use crate::row::{self, tag};
use crate::search::vector::space::BITS_HEAD;
use crate::search::vector::{Metric, Vector};

/// The function that gives the distance of a value that is not NULL. `None` is as in PD1.
pub(super) fn to<'a>(metric: Metric, constant: &'a Datum) -> impl Fn(Cell<'a>) -> Option<Cell<'a>> {
    let (oid, mut bits) = (u64::from(constant.natural_type().oid()), Vec::new());
    if let Datum::Bits(digits) = constant {
        crate::scalars::bits::send(digits, &mut bits);
    }
    move |cell| {
        let mut bytes = match cell {
            Cell::Stored([tag::BINARY, rest @ ..]) => row::take_bytes(&mut { rest }).ok()?,
            Cell::Datum(value) => return metric.between(value, constant).ok().map(Cell::Float),
            _ => return None,
        };
        row::take_varint(&mut bytes).ok().filter(|stored| *stored == oid)?;
        if let Some((length, bits)) = bits.split_at_checked(BITS_HEAD) {
            return Some(Cell::Float(metric.of_bits::<0xff>(bytes.strip_prefix(length)?, bits)));
        }
        let constant = Vector::of(constant);
        let stored = Vector { bytes, ..constant };
        (stored.dimensions() == constant.dimensions())
            .then(|| Cell::Float(metric.of_vectors(stored, constant)))
    }
}
