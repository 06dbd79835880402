//! Taking arguments apart. Resolution guarantees the types, so a mismatch is a fault of ours (XX000).

pub(super) use crate::containers::array::Items;
pub(super) use crate::work::{Text, check_length};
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
getter!(inet, Inet, crate::scalars::inet::Inet);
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

/// Refuses a result that is made at once: 54000 when it is too long, 53200 when the node has no room for it and its copy.
pub(super) fn check_room(bytes: usize, c: &EvalContext<'_>) -> Result<usize> {
    crate::work::admit(2 * check_length(bytes)?, c.settings)?;
    Ok(bytes)
}

/// A template, or the name of a unit, a zone or an encoding: read in one go, so 54000 when it is long.
pub(super) fn short_text(d: &Datum) -> Result<&str> {
    const BYTES_MAX: usize = 16 << 10;
    Some(text(d)?).filter(|s| s.len() <= BYTES_MAX).ok_or_else(|| {
        Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            format!("a template or name has at most {BYTES_MAX} bytes"),
        )
    })
}
