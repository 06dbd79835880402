//! Input and output of the geometric types. A value is its coordinates as doubles; a polygon has the number of points in
//! front, and a path also whether it is closed.

use super::Packed;
use crate::text::{is_space, parse_text, write_f64};
use crate::{Datum, Error, Result, Settings, Type};

pub(crate) fn coordinates(bytes: &[u8]) -> Vec<f64> {
    bytes.as_rchunks().1.iter().map(|b| f64::from_be_bytes(*b)).collect()
}

/// Are two coordinates the same, within PostgreSQL's tolerance?
pub(crate) fn near(a: f64, b: f64) -> bool {
    a == b || (a - b).abs() <= 1e-6
}

/// `None` for coordinates that make no such figure.
pub(crate) fn figure(kind: Packed, closed: bool, mut c: Vec<f64>) -> Option<Datum> {
    let mut out = Vec::new();
    match (kind, &c[..]) {
        (Packed::Point, [_, _]) | (Packed::Lseg, [_, _, _, _]) => {}
        (Packed::Circle, [_, _, radius]) if *radius >= 0.0 || radius.is_nan() => {}
        (Packed::Line, &[a, b, _]) if !(near(a, 0.0) && near(b, 0.0)) => {}
        (Packed::Line, &[x, y, x2, y2]) => {
            let slope = (y - y2) / (x - x2);
            c = match (near(x, x2), near(y, y2)) {
                (true, true) => return None,
                (true, false) => vec![-1.0, 0.0, x],
                (false, true) => vec![0.0, -1.0, y],
                (false, false) => vec![slope, -1.0, y - slope * x + 0.0],
            };
        }
        // The upper right corner comes first.
        (Packed::Box, [_, _, _, _]) => {
            for at in 0..2 {
                if c[at] < c[at + 2] || c[at + 2].is_nan() {
                    c.swap(at, at + 2);
                }
            }
        }
        (Packed::Path | Packed::Polygon, [_, ..]) if c.len().is_multiple_of(2) => {
            out.extend((kind == Packed::Path).then_some(u8::from(closed)));
            out.extend((c.len() as u32 / 2).to_be_bytes());
        }
        _ => return None,
    }
    out.extend(c.into_iter().flat_map(f64::to_be_bytes));
    Some(kind.value(out))
}

pub(super) fn receive(kind: Packed, bytes: &[u8]) -> Option<Datum> {
    let (value, head) = (figure(kind, bytes.first() == Some(&1), coordinates(bytes))?, bytes.len() % 8);
    (super::bytes(&value).len() == bytes.len() && super::bytes(&value)[..head] == bytes[..head])
        .then_some(value)
}

pub(super) fn parse(kind: Packed, text: &str, settings: &Settings) -> Result<Datum> {
    const MARKS: &str = "()[]{}<>,";
    let invalid = || Error::invalid_input(Type::Packed(kind).name(), text);
    // The text with `n` for each number, then with `p` for each point.
    let (mut shape, mut numbers) = (String::new(), Vec::new());
    for piece in text.split_inclusive(|c| MARKS.contains(c)) {
        settings.interrupt.check()?;
        let number = piece.trim_end_matches(|c| MARKS.contains(c));
        if !number.chars().all(is_space) {
            numbers.extend(parse_text(&Type::Float8, number, settings)?.as_f64());
            shape.push('n');
        }
        shape.push_str(&piece[number.len()..]);
    }
    let shape = shape.replace("(n,n)", "p").replace("n,n", "p");
    let inside = |open, close| shape.strip_prefix(open)?.strip_suffix(close);
    let fits = match kind {
        Packed::Point => shape == "p",
        Packed::Circle => matches!(inside('<', '>').or(inside('(', ')')).unwrap_or(&shape), "p,n" | "pn"),
        Packed::Line if shape == "{p,n}" => true,
        _ => {
            let open = inside('[', ']').filter(|_| !matches!(kind, Packed::Box | Packed::Polygon));
            open.or(inside('(', ')')).unwrap_or(&shape).replace("p,", "p").chars().all(|c| c == 'p')
        }
    };
    figure(kind, !shape.starts_with('['), numbers).filter(|_| fits).ok_or_else(invalid)
}

pub(super) fn write(kind: Packed, bytes: &[u8], settings: &Settings, out: &mut Vec<u8>) -> Result<()> {
    let brackets: &[u8] = match (kind, bytes) {
        (Packed::Lseg, _) | (Packed::Path, [0, ..]) => b"[]",
        (Packed::Path | Packed::Polygon, _) => b"()",
        (Packed::Line, _) => b"{}",
        (Packed::Circle, _) => b"<>",
        _ => b"",
    };
    out.extend(brackets.first());
    for (n, part) in coordinates(bytes).chunks(if kind == Packed::Line { 1 } else { 2 }).enumerate() {
        crate::work::reserve(out, 64, settings)?;
        out.extend((n > 0).then_some(b','));
        for (before, number) in b"(,".iter().zip(part) {
            out.extend((part.len() == 2).then_some(before));
            write_f64(*number, settings.extra_float_digits, out);
        }
        out.extend((part.len() == 2).then_some(b')'));
    }
    out.extend(brackets.last());
    Ok(())
}
