//! The type `cube`: a box of up to 100 dimensions, given by two opposite corners.
//!
//!     value = dimensions (32 bits, the highest set for a point), first corner, second corner unless a point
//!
//! Corners stay as they were given. Two cubes are equal if they cover the same space.

use isochrone_base::ordered;

use super::Packed;
use super::geometry::coordinates;
use crate::text::{is_space, parse_text, write_f64};
use crate::{Datum, Error, Result, Settings, SqlState, Type};

/// More are 54000, or 22P02 in text.
pub(crate) const DIMENSIONS_MAX: usize = 100;
const POINT: u32 = 1 << 31;

/// The coordinates of both corners in one dimension.
pub(crate) type Side = [f64; 2];

pub(crate) fn sides(bytes: &[u8]) -> Vec<Side> {
    let all = coordinates(bytes);
    let second = if is_point(bytes) { 0 } else { all.len() / 2 };
    all.iter().zip(&all[second..]).map(|(x, y)| [*x, *y]).collect()
}

/// The sides, each with its lower end first.
pub(crate) fn extents(bytes: &[u8]) -> Vec<Side> {
    sides(bytes).into_iter().map(|[x, y]| if x < y { [x, y] } else { [y, x] }).collect()
}

pub(crate) fn is_point(bytes: &[u8]) -> bool {
    bytes.first_chunk().is_some_and(|head| u32::from_be_bytes(*head) >= POINT)
}

pub(crate) fn of(sides: impl IntoIterator<Item = Side>) -> Result<Datum> {
    let sides = Vec::from_iter(sides.into_iter().take(DIMENSIONS_MAX + 1));
    if sides.len() > DIMENSIONS_MAX {
        let message = format!("a cube has at most {DIMENSIONS_MAX} dimensions");
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    let is_point = sides.iter().all(|[x, y]| x == y || x.is_nan() && y.is_nan());
    let (flag, corners) = if is_point { (POINT, 1) } else { (0, 2) };
    let mut out = (flag | sides.len() as u32).to_be_bytes().to_vec();
    for corner in 0..corners {
        out.extend(sides.iter().flat_map(|side| side[corner].to_be_bytes()));
    }
    Ok(Packed::Cube.value(out))
}

/// Bytes that are the same for equal cubes.
pub(super) fn canonical(bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    extents(bytes).into_iter().flatten().for_each(|x| ordered::put_f64(&mut out, x + 0.0));
    out
}

pub(super) fn receive(bytes: &[u8]) -> Option<Datum> {
    let (head, rest) = bytes.split_first_chunk()?;
    let length = u64::from(u32::from_be_bytes(*head) & !POINT) * if is_point(bytes) { 8 } else { 16 };
    (rest.len() as u64 == length).then(|| of(sides(bytes)).ok())?
}

fn inside(text: &str, open: char, close: char) -> Option<&str> {
    text.trim_matches(is_space).strip_prefix(open)?.strip_suffix(close)
}

/// The lists of numbers of both corners.
fn corners(text: &str) -> Option<[&str; 2]> {
    let bracketed = inside(text, '[', ']');
    let lists = inside(bracketed.unwrap_or(text), '(', ')');
    match lists.and_then(|lists| lists.split_once(')')) {
        Some((first, rest)) => {
            let (between, second) = rest.split_once('(')?;
            (between.trim_matches(is_space) == ",").then_some([first, second])
        }
        None if bracketed.is_some() || text.chars().all(is_space) => None,
        None => Some([lists.unwrap_or(text); 2]),
    }
}

pub(super) fn parse(text: &str, settings: &Settings) -> Result<Datum> {
    let invalid = || Error::invalid_input("cube", text);
    let numbers = |list: &str| -> Result<Vec<f64>> {
        let count_max = if list.chars().all(is_space) { 0 } else { DIMENSIONS_MAX + 1 };
        let number = |text| parse_text(&Type::Float8, text, settings)?.as_f64().ok_or_else(invalid);
        list.split(',').take(count_max).map(number).collect()
    };
    let [first, second] = corners(text).ok_or_else(invalid)?;
    let (first, second) = (numbers(first)?, numbers(second)?);
    if first.len() != second.len() || first.len() > DIMENSIONS_MAX {
        return Err(invalid());
    }
    of(first.into_iter().zip(second).map(Side::from))
}

pub(super) fn write(bytes: &[u8], settings: &Settings, out: &mut Vec<u8>) {
    let openings: &[&str] = if is_point(bytes) { &["("] } else { &["(", ",("] };
    for (corner, opening) in openings.iter().enumerate() {
        out.extend(opening.bytes());
        for (n, side) in sides(bytes).iter().enumerate() {
            if n > 0 {
                out.extend(b", ");
            }
            write_f64(side[corner], settings.extra_float_digits, out);
        }
        out.push(b')');
    }
}
