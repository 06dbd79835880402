//! Ranges and multiranges. Both are a sorted list of spans that neither overlap nor touch; a range has at most one.
//!
//! A bound is a cut of the subtype's values, just below or just above one of them. So `[1` and `1)` are the same cut, and
//! every operator is a comparison of cuts. Ranges of integers and dates have their cuts below values only: `[1,3)`.
//!
//! Failure: 22000 for a lower bound above the upper one, 22P02 and 22P03 for malformed input.

use std::sync::Arc;

use crate::binary::{bad, parse_binary, take, take_i32, take_part, write_part};
use crate::scalars::datetime::{DATE_MAX, DATE_MIN, date_out_of_range};
use crate::text::{is_space, parse_text, read_quoted, write_quoted, write_text};
use crate::work::{Room, reserve};
use crate::{Datum, Error, Result, Settings, SqlState, Type};

/// A place between values.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Cut {
    Bottom,
    /// Next to a value; true: above it.
    At(Datum, bool),
    Top,
}

impl Cut {
    /// NULL is no bound.
    pub fn lower(value: Datum, inclusive: bool) -> Cut {
        if value.is_null() { Cut::Bottom } else { Cut::At(value, !inclusive) }
    }

    pub fn upper(value: Datum, inclusive: bool) -> Cut {
        if value.is_null() { Cut::Top } else { Cut::At(value, inclusive) }
    }

    pub fn value(&self) -> &Datum {
        if let Cut::At(value, _) = self { value } else { &Datum::Null }
    }

    fn canonical(self) -> Result<Cut> {
        let next = match self {
            Cut::At(Datum::Int4(v), true) => {
                Datum::Int4(v.checked_add(1).ok_or_else(|| Error::out_of_range("integer"))?)
            }
            Cut::At(Datum::Int8(v), true) => {
                Datum::Int8(v.checked_add(1).ok_or_else(|| Error::out_of_range("bigint"))?)
            }
            Cut::At(Datum::Date(DATE_MAX), true) => return Err(date_out_of_range()),
            Cut::At(Datum::Date(v @ DATE_MIN..DATE_MAX), true) => Datum::Date(v + 1),
            cut => return Ok(cut),
        };
        Ok(Cut::At(next, false))
    }
}

/// The values between two cuts, of which the first is lower.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Span {
    pub lower: Cut,
    pub upper: Cut,
}

impl Span {
    pub fn between(lower: &Cut, upper: &Cut) -> Option<Span> {
        (lower < upper).then(|| Span { lower: lower.clone(), upper: upper.clone() })
    }

    /// From bounds that a user gave; `None` when it is empty.
    fn checked(ty: Type, lower: Cut, upper: Cut) -> Result<Option<Span>> {
        if lower != Cut::Bottom && lower.value() > upper.value() {
            return Err(Error::new(
                SqlState::DATA_EXCEPTION,
                "range lower bound must be less than or equal to range upper bound",
            ));
        }
        if ty.is_user_defined() || lower >= upper {
            return Ok(Span::between(&lower, &upper));
        }
        Ok(Span::between(&lower.canonical()?, &upper.canonical()?))
    }

    pub fn includes_lower(&self) -> bool {
        matches!(self.lower, Cut::At(_, false))
    }

    pub fn includes_upper(&self) -> bool {
        matches!(self.upper, Cut::At(_, true))
    }

    fn bytes(&self) -> usize {
        16 + self.lower.value().memory_bytes() + self.upper.value().memory_bytes()
    }
}

/// A value of a range or multirange type.
#[derive(Debug)]
pub struct Ranges {
    pub(crate) ty: Type,
    pub(crate) spans: Vec<Span>,
    /// Memory of the spans.
    pub(crate) bytes: usize,
}

/// Of spans that are in order and apart.
pub(crate) fn of(ty: Type, spans: impl IntoIterator<Item = Span>) -> Datum {
    let spans: Vec<Span> = spans.into_iter().collect();
    Datum::Ranges(Arc::new(Ranges { ty, bytes: spans.iter().map(Span::bytes).sum(), spans }))
}

/// The spans of a value; NULL has none.
pub(crate) fn spans(value: &Datum) -> &[Span] {
    if let Datum::Ranges(r) = value { &r.spans } else { &[] }
}

/// Whether two ranges or multiranges have a value in common.
pub fn overlap(a: &Datum, b: &Datum) -> bool {
    let others = spans(b);
    spans(a).iter().any(|span| {
        let next = others.partition_point(|other| other.upper <= span.lower);
        others.get(next).is_some_and(|other| other.lower < span.upper)
    })
}

/// Whether these ranges or multiranges together contain another.
pub fn covers<'a>(parts: impl Iterator<Item = &'a Datum>, whole: &Datum) -> bool {
    let mut parts = Vec::from_iter(parts.flat_map(spans));
    parts.sort_unstable();
    let (mut parts, mut reached) = (parts.into_iter().peekable(), &Cut::Bottom);
    for span in spans(whole) {
        reached = reached.max(&span.lower);
        while let Some(part) = parts.next_if(|part| part.lower <= *reached) {
            reached = reached.max(&part.upper);
        }
        if *reached < span.upper {
            return false;
        }
    }
    true
}

/// Sorts spans, and joins those that overlap or touch.
pub(crate) fn union(all: impl IntoIterator<Item = Result<Span>>, settings: &Settings) -> Result<Vec<Span>> {
    // A heap, unlike a sort, can be interrupted.
    let (mut heap, mut room, mut out) =
        (std::collections::BinaryHeap::new(), Room::new(settings), Vec::<Span>::new());
    for span in all {
        let span = span?;
        room.grow(2 * span.bytes())?;
        heap.push(std::cmp::Reverse(span));
    }
    while let Some(std::cmp::Reverse(span)) = heap.pop() {
        settings.interrupt.check()?;
        match out.last_mut() {
            Some(last) if span.upper < last.upper => {}
            Some(last) if span.lower <= last.upper => last.upper = span.upper,
            _ => out.push(span),
        }
    }
    Ok(out)
}

pub(crate) fn intersection(mut x: &[Span], mut y: &[Span]) -> Vec<Span> {
    let mut out = Vec::new();
    while let ([a, more_x @ ..], [b, more_y @ ..]) = (x, y) {
        out.extend(Span::between((&b.lower).max(&a.lower), (&a.upper).min(&b.upper)));
        if a.upper < b.upper { x = more_x } else { y = more_y }
    }
    out
}

pub(crate) fn difference(x: &[Span], y: &[Span]) -> Vec<Span> {
    let from = [&Cut::Bottom].into_iter().chain(y.iter().map(|s| &s.upper));
    let to = y.iter().map(|s| &s.lower).chain([&Cut::Top]);
    intersection(x, &from.zip(to).filter_map(|(from, to)| Span::between(from, to)).collect::<Vec<_>>())
}

/// The constructor that is named after a type. A range takes two bounds and perhaps a text such as `[)`; a multirange takes
/// ranges.
pub fn construct(ty: Type, args: &[Datum], settings: &Settings) -> Result<Datum> {
    match (ty, args) {
        (Type::Range(_), [lower, upper, flags @ ..]) => {
            let flags = flags.first().map_or(Some("[)"), Datum::as_str).ok_or_else(|| {
                Error::new(SqlState::DATA_EXCEPTION, "range constructor flags argument must not be null")
            })?;
            let [open @ (b'[' | b'('), close @ (b']' | b')')] = *flags.as_bytes() else {
                return Err(Error::syntax("invalid range bound flags")
                    .with_hint("Valid values are \"[]\", \"[)\", \"(]\", and \"()\"."));
            };
            Ok(of(
                ty,
                Span::checked(
                    ty,
                    Cut::lower(lower.clone(), open == b'['),
                    Cut::upper(upper.clone(), close == b']'),
                )?,
            ))
        }
        (_, [Datum::Null]) => Ok(Datum::Null),
        _ if args.contains(&Datum::Null) => {
            Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "multirange values cannot contain null members"))
        }
        _ => Ok(of(ty, union(args.iter().flat_map(spans).cloned().map(Ok), settings)?)),
    }
}

pub(crate) fn family(ty: Type) -> Result<(Type, Type, Type)> {
    ty.range_family().ok_or_else(|| Error::internal(format!("type {ty} is no range")))
}

pub(crate) fn parse(ty: Type, text: &str, settings: &Settings) -> Result<Datum> {
    let ((range, _, subtype), mut rest) = (family(ty)?, text);
    let malformed = |detail: &str| {
        let message =
            format!("malformed {} literal: \"{text}\"", if ty == range { "range" } else { "multirange" });
        Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message).with_detail(detail)
    };
    let eat = |rest: &mut &str, word: &str| {
        let split = rest.trim_start_matches(is_space).split_at_checked(word.len());
        split.filter(|(head, _)| head.eq_ignore_ascii_case(word)).map(|(_, tail)| *rest = tail).is_some()
    };
    let one = |rest: &mut &str| {
        settings.interrupt.check()?;
        if eat(rest, "empty") {
            return Ok(None);
        }
        let includes_lower = eat(rest, "[");
        if !includes_lower && !eat(rest, "(") {
            return Err(malformed("Missing left parenthesis or bracket."));
        }
        let lower = read_quoted(rest, &[',', ')', ']'], settings)?;
        if !eat(rest, ",") {
            return Err(malformed("Missing comma after lower bound."));
        }
        let (upper, includes_upper) = (read_quoted(rest, &[',', ')', ']'], settings)?, eat(rest, "]"));
        if !includes_upper && !eat(rest, ")") {
            return Err(malformed(if rest.is_empty() {
                "Unexpected end of input."
            } else {
                "Too many commas."
            }));
        }
        let [lower, upper] =
            [lower, upper].map(|b| b.map_or(Ok(Datum::Null), |b| parse_text(&subtype, b.as_str(), settings)));
        Span::checked(ty, Cut::lower(lower?, includes_lower), Cut::upper(upper?, includes_upper))
    };
    let value = if ty == range {
        of(ty, one(&mut rest)?)
    } else if eat(&mut rest, "{") {
        let all = (0..).map_while(|n: usize| match eat(&mut rest, "}") {
            true => None,
            false if n == 0 || eat(&mut rest, ",") => Some(one(&mut rest)),
            false => Some(Err(malformed("Expected comma or end of multirange."))),
        });
        of(ty, union(all.filter_map(Result::transpose), settings)?)
    } else {
        return Err(malformed("Missing left brace."));
    };
    if rest.chars().all(is_space) {
        Ok(value)
    } else {
        Err(malformed("Junk after right parenthesis or bracket."))
    }
}

/// Flags of the binary form.
const EMPTY: u8 = 1;
const LOWER_INCLUSIVE: u8 = 2;
const UPPER_INCLUSIVE: u8 = 4;
const NO_LOWER: u8 = 8;
const NO_UPPER: u8 = 16;

pub(crate) fn receive(ty: Type, mut bytes: &[u8], settings: &Settings) -> Result<Datum> {
    let (range, _, subtype) = family(ty)?;
    let one = |mut bytes: &[u8]| {
        let flags = take(&ty, &mut bytes, 1)?[0];
        let mut bound = |absent: u8| match flags & (absent | EMPTY) {
            0 => parse_binary(&subtype, take_part(&ty, &mut bytes)?.ok_or_else(|| bad(&ty))?, settings),
            _ => Ok(Datum::Null),
        };
        let lower = Cut::lower(bound(NO_LOWER)?, flags & LOWER_INCLUSIVE != 0);
        let upper = Cut::upper(bound(NO_UPPER)?, flags & UPPER_INCLUSIVE != 0);
        if bytes.is_empty() {
            Ok(Span::checked(ty, lower, upper)?.filter(|_| flags & EMPTY == 0))
        } else {
            Err(bad(&ty))
        }
    };
    if ty == range {
        return Ok(of(ty, one(bytes)?));
    }
    let all =
        (0..take_i32(&ty, &mut bytes)? as u32).map(|_| one(take_part(&ty, &mut bytes)?.unwrap_or_default()));
    let spans = union(all.filter_map(Result::transpose), settings)?;
    if bytes.is_empty() { Ok(of(ty, spans)) } else { Err(bad(&ty)) }
}

impl Ranges {
    pub(crate) fn write(&self, settings: &Settings, out: &mut Vec<u8>) -> Result<()> {
        let ((range, _, subtype), mut text) = (family(self.ty)?, Vec::new());
        out.extend((self.ty != range).then_some(b'{'));
        for (n, span) in self.spans.iter().enumerate() {
            out.extend((n > 0).then_some(b','));
            for (before, cut) in
                [(if span.includes_lower() { b'[' } else { b'(' }, &span.lower), (b',', &span.upper)]
            {
                out.push(before);
                if let Cut::At(value, _) = cut {
                    text.clear();
                    write_text(value, &subtype, settings, &mut text)?;
                    write_quoted(&text, b"()[],", settings, out)?;
                }
            }
            out.push(if span.includes_upper() { b']' } else { b')' });
        }
        if self.ty != range {
            out.push(b'}');
        } else if self.spans.is_empty() {
            out.extend(b"empty");
        }
        Ok(())
    }

    pub(crate) fn send(&self, settings: &Settings, out: &mut Vec<u8>) -> Result<()> {
        let (range, _, subtype) = family(self.ty)?;
        reserve(out, self.bytes, settings)?;
        if self.ty != range {
            out.extend((self.spans.len() as i32).to_be_bytes());
            return self
                .spans
                .iter()
                .try_for_each(|s| write_part(&of(range, [s.clone()]), &range, settings, out));
        }
        out.push(self.spans.first().map_or(EMPTY, |s| {
            let flags = [
                (s.includes_lower(), LOWER_INCLUSIVE),
                (s.includes_upper(), UPPER_INCLUSIVE),
                (s.lower == Cut::Bottom, NO_LOWER),
                (s.upper == Cut::Top, NO_UPPER),
            ];
            flags.iter().filter(|f| f.0).map(|f| f.1).sum()
        }));
        let bounds = self.spans.iter().flat_map(|s| [s.lower.value(), s.upper.value()]);
        bounds.filter(|b| !b.is_null()).try_for_each(|b| write_part(b, &subtype, settings, out))
    }

    /// For rows and keys: values that, NULL last and a prefix first, sort as the ranges do. Each span gives five: whether it
    /// has a lower bound, that bound, whether it is excluded, the upper bound, whether it is included.
    pub(crate) fn parts(&self) -> impl Iterator<Item = Datum> {
        self.spans.iter().flat_map(|s| {
            [
                (s.lower != Cut::Bottom).into(),
                s.lower.value().clone(),
                (!s.includes_lower()).into(),
                s.upper.value().clone(),
                s.includes_upper().into(),
            ]
        })
    }
}

/// The inverse of [`Ranges::parts`].
pub(crate) fn from_parts(ty: Type, parts: &[Datum]) -> Datum {
    of(
        ty,
        parts.as_chunks().0.iter().map(|[_, lower, excluded, upper, included]| Span {
            lower: Cut::lower(lower.clone(), !excluded.is_true()),
            upper: Cut::upper(upper.clone(), included.is_true()),
        }),
    )
}
