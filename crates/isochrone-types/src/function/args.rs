//! Taking arguments apart. Resolution guarantees the types, so a mismatch is a fault of ours (XX000).

use super::{LARGE_BYTES, RESULT_BYTES_MAX};
use crate::{Array, Datum, Error, EvalContext, Interval, Numeric, Result, SqlState};

#[cold]
fn mismatch(d: &Datum, want: &str) -> Error {
    Error::internal(format!("function got a value of type {} for {want}", d.natural_type().sql_name()))
}

macro_rules! getter {
    ($name:ident, $variant:ident, $t:ty) => {
        #[inline]
        pub(super) fn $name(d: &Datum) -> Result<$t> {
            match d {
                Datum::$variant(v) => Ok(*v),
                other => Err(mismatch(other, stringify!($name))),
            }
        }
    };
}
getter!(int2, Int2, i16);
getter!(int4, Int4, i32);
getter!(int8, Int8, i64);
getter!(float4, Float4, f32);
getter!(float8, Float8, f64);
getter!(date, Date, i32);
getter!(time, Time, i64);
getter!(timestamp, Timestamp, i64);
getter!(timestamptz, Timestamptz, i64);
getter!(interval, Interval, Interval);

#[inline]
pub(super) fn numeric(d: &Datum) -> Result<&Numeric> {
    match d {
        Datum::Numeric(v) => Ok(v),
        other => Err(mismatch(other, "numeric")),
    }
}

#[inline]
pub(super) fn text(d: &Datum) -> Result<&str> {
    d.as_str().ok_or_else(|| mismatch(d, "text"))
}

pub(super) fn bytes(d: &Datum) -> Result<&[u8]> {
    d.as_bytes().ok_or_else(|| mismatch(d, "bytea"))
}

pub(super) fn array(d: &Datum) -> Result<&Array> {
    match d {
        Datum::Array(a) => Ok(a),
        other => Err(mismatch(other, "an array")),
    }
}

/// As [`check_length`], for a result that may be much longer than the arguments: 53200 when the node has no room for it.
pub(super) fn check_room(bytes: usize, c: &EvalContext<'_>) -> Result<usize> {
    check_length(bytes)?;
    if bytes >= LARGE_BYTES {
        // Once as it grows, once as it stays.
        c.settings.memory.admit(2 * bytes)?;
    }
    Ok(bytes)
}

/// What a short text takes in an array, in bytes: its place, its length and counts, what the allocator adds.
const ITEM_BYTES: usize = 64;

/// Refuses an array of so many short texts that the node has no room for, before it is made. 53200.
pub(super) fn check_items(items: usize, c: &EvalContext<'_>) -> Result<()> {
    let bytes = items.saturating_mul(ITEM_BYTES);
    if bytes >= LARGE_BYTES {
        c.settings.memory.admit(bytes)?;
    }
    Ok(())
}

/// Refuses a result that would be too long, before it is made. 54000.
pub(super) fn check_length(bytes: usize) -> Result<usize> {
    if bytes > RESULT_BYTES_MAX {
        return Err(Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            format!("requested length too large: a string has at most {RESULT_BYTES_MAX} bytes"),
        ));
    }
    Ok(bytes)
}
