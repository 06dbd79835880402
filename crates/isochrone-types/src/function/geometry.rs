//! Operators, functions and subscripts of the geometric types. Nodes of cluster version 3 lack the tables here.
//!
//! Failure: 22003 when finite figures give an infinite result or a product underflows, 22012 for a division by the origin.

use super::args::{check_room, int4};
use super::packed::{BOX, CIRCLE, LSEG, POINT};
use super::registry::*;
use super::{ResolvedFunction, numbers, resolve_function};
use crate::scalars::packed::bytes;
use crate::scalars::packed::figures::{self, Figure, of_points, point, rectangle};
use crate::scalars::packed::geometry::{coordinates, near};
use crate::scalars::packed::plane::{Chain, Circle, Line, Point, Rectangle, Segment, at_most, below};
use crate::{Datum, Error, EvalContext, Interrupt, Packed, Result, Type};

const LINE: P = P::T(Type::Packed(Packed::Line));
const PATH: P = P::T(Type::Packed(Packed::Path));
const POLYGON: P = P::T(Type::Packed(Packed::Polygon));

/// The figure that an argument is read as.
#[rustfmt::skip]
macro_rules! figure {
    (POINT) => { Point };
    (LINE) => { Line };
    (LSEG) => { Segment };
    (BOX) => { Rectangle };
    (CIRCLE) => { Circle };
    (PATH) => { Chain };
    (POLYGON) => { Chain };
}

/// A row of a table, from an expression over figures. After a semicolon it may name the interrupt.
macro_rules! row {
    ($name:literal, $result:ident, |$($arg:ident: $ty:ident),+ $(; $interrupt:ident)?| $value:expr) => {
        sig($name, &[$($ty),+], $result, |a, _c| {
            let [$($arg),+] = a else { return Err(Error::internal("a figure was expected")) };
            $(let $arg = <figure!($ty)>::of($arg);)+
            $(let $interrupt = &_c.settings.interrupt;)?
            checked(Datum::from($value), a)
        })
    };
}

fn checked(result: Datum, args: &[Datum]) -> Result<Datum> {
    let numbers = |d: &Datum| coordinates(bytes(d)).into_iter().chain(d.as_f64());
    if numbers(&result).any(f64::is_infinite) {
        numbers::checked(f64::INFINITY, args.iter().flat_map(numbers).all(f64::is_finite), true)?;
    }
    Ok(result)
}

/// 22003 if it underflows.
fn product(a: f64, b: f64) -> Result<f64> {
    numbers::checked(a * b, false, a == 0.0 || b == 0.0)
}

/// The point; NULL if it is not the only one, or has an undefined coordinate.
fn defined_if(is_unique: bool, p: Point) -> Result<Datum> {
    if is_unique && !p.x.is_nan() && !p.y.is_nan() { point(p) } else { Ok(Datum::Null) }
}

/// `+`, `-`, `*` or `/` of a figure and a point, which counts as a complex number.
fn transform<const OP: char>(a: &[Datum], _: &EvalContext<'_>) -> Result<Datum> {
    let by = Point::of(&a[1]);
    let (norm, scale) = (by.x * by.x + by.y * by.y, by.x.hypot(by.y));
    if matches!(OP, '*' | '/') {
        let divisor = [by.x, by.y].map(|factor| (factor, factor)).into_iter().filter(|_| OP == '/');
        let factors = coordinates(bytes(&a[0])).into_iter().flat_map(|n| [(n, by.x), (n, by.y)]);
        divisor.chain(factors).try_for_each(|(a, b)| product(a, b).map(drop))?;
    }
    if OP == '/' && norm == 0.0 {
        return Err(Error::division_by_zero());
    }
    let moved = |Point { x, y }| match OP {
        '+' => Point { x: x + by.x, y: y + by.y },
        '-' => Point { x: x - by.x, y: y - by.y },
        '*' => Point { x: x * by.x - y * by.y, y: x * by.y + y * by.x },
        _ => Point { x: (x * by.x + y * by.y) / norm, y: (y * by.x - x * by.y) / norm },
    };
    let result = match &a[0] {
        Datum::Packed(Packed::Circle, _) => {
            let Circle { center, radius } = Circle::of(&a[0]);
            let radius = match OP {
                '*' => radius * scale,
                '/' => radius / scale,
                _ => radius,
            };
            figures::circle(Circle { center: moved(center), radius })
        }
        Datum::Packed(kind, _) => {
            let Chain { mut points, is_closed } = Chain::of(&a[0]);
            // Of corners that become equal, the lower one gives the upper its signs of zero, as in PostgreSQL.
            if *kind == Packed::Box {
                points.reverse();
            }
            of_points(*kind, is_closed, &Vec::from_iter(points.into_iter().map(moved)))
        }
        _ => Ok(Datum::Null),
    };
    checked(result?, a)
}

/// The box around a point, box, circle or polygon.
fn bounds(figure: &Datum) -> Rectangle {
    match figure {
        Datum::Packed(Packed::Circle, _) => {
            let circle = Circle::of(figure);
            circle.square(circle.radius)
        }
        _ => Chain::of(figure).bounds(),
    }
}

/// Compares the extents of two figures along an axis: is one wholly before (`<`) or after (`>`) the other, or does
/// it reach no further up (`]`) or down (`[`)? Polygons are compared without tolerance.
fn position<const VERTICAL: bool, const TEST: char>(a: &[Datum], _: &EvalContext<'_>) -> Result<Datum> {
    let extent = |figure| {
        let Rectangle { high, low } = bounds(figure);
        if VERTICAL { (low.y, high.y) } else { (low.x, high.x) }
    };
    let ((low, high), (other_low, other_high)) = (extent(&a[0]), extent(&a[1]));
    let is_exact = matches!(a[0], Datum::Packed(Packed::Polygon, _));
    let less = |x, y| if is_exact { x < y } else { below(x, y) };
    let no_more = |x, y| if is_exact { x <= y } else { at_most(x, y) };
    Ok(Datum::Bool(match TEST {
        '<' => less(high, other_low),
        '>' => less(other_high, low),
        ']' => no_more(high, other_high),
        _ => no_more(other_low, low),
    }))
}

fn common_box(a: Rectangle, b: Rectangle) -> Result<Datum> {
    let (high, low) = (Rectangle::around(&[a.high, b.high]).low, Rectangle::around(&[a.low, b.low]).high);
    if a.overlaps(b) { rectangle(Rectangle { high, low }) } else { Ok(Datum::Null) }
}

/// NULL unless both are open.
fn joined(a: Chain, b: Chain) -> Result<Datum> {
    if a.is_closed || b.is_closed {
        return Ok(Datum::Null);
    }
    crate::work::check_length((a.points.len() + b.points.len()) * size_of::<Point>())?;
    of_points(Packed::Path, false, &[a.points, b.points].concat())
}

fn path_length(path: &Chain) -> f64 {
    path.segments().fold(0.0, |sum, s| sum + s.length())
}

fn polygons_distance(a: &Chain, b: &Chain, interrupt: &Interrupt) -> Result<Option<f64>> {
    if a.overlaps(b, interrupt)? { Ok(Some(0.0)) } else { a.outlines_distance(b, interrupt) }
}

fn regular_polygon(a: &[Datum], c: &EvalContext<'_>) -> Result<Datum> {
    let corners = int4(&a[0])?;
    check_room(corners.max(0) as usize * size_of::<Point>(), c)?;
    figures::regular_polygon(Circle::of(&a[1]), corners)
}

/// `=`, `<>`, `<`, `<=`, `>` or `>=` between figures, of which one may be a literal.
///
/// These compare areas, lengths or counts within a tolerance, so they can neither sort nor group.
/// [`super::resolve_operator`] lacks them, because its callers take such symbols for the order of values.
pub fn figure_comparison(op: &str, left: Type, right: Type) -> Option<ResolvedFunction> {
    let suffix = match op {
        "=" => "eq",
        "<>" | "!=" => "ne",
        "<" => "lt",
        "<=" => "le",
        ">" => "gt",
        ">=" => "ge",
        _ => return None,
    };
    let prefix = match if left == Type::Unknown { right } else { left } {
        Type::Packed(Packed::Path) => "path_n",
        ty @ Type::Packed(kind) if kind >= Packed::Point => ty.name(),
        _ => return None,
    };
    resolve_function(&format!("{prefix}_{suffix}"), &[left, right]).ok()
}

/// `figure[n]`, from 0 on: a number of a point or line, or a point of a segment or box.
pub(super) fn subscript(ty: Type) -> Option<Sig> {
    match ty {
        Type::Packed(Packed::Point | Packed::Line) => {
            Some(sig("coordinate of", &[P::Any, I4], F8, |a, _| {
                Ok(coordinates(bytes(&a[0])).get(int4(&a[1])? as usize).copied().into())
            }))
        }
        Type::Packed(Packed::Lseg | Packed::Box) => Some(sig("point of", &[P::Any, I4], POINT, |a, _| {
            Chain::of(&a[0]).points.get(int4(&a[1])? as usize).map_or(Ok(Datum::Null), |p| point(*p))
        })),
        _ => None,
    }
}

pub(super) const OPERATORS: &[Sig] = &[
    sig("+", &[POINT, POINT], POINT, transform::<'+'>),
    sig("-", &[POINT, POINT], POINT, transform::<'-'>),
    sig("*", &[POINT, POINT], POINT, transform::<'*'>),
    sig("/", &[POINT, POINT], POINT, transform::<'/'>),
    sig("+", &[BOX, POINT], BOX, transform::<'+'>),
    sig("-", &[BOX, POINT], BOX, transform::<'-'>),
    sig("*", &[BOX, POINT], BOX, transform::<'*'>),
    sig("/", &[BOX, POINT], BOX, transform::<'/'>),
    sig("+", &[PATH, POINT], PATH, transform::<'+'>),
    sig("-", &[PATH, POINT], PATH, transform::<'-'>),
    sig("*", &[PATH, POINT], PATH, transform::<'*'>),
    sig("/", &[PATH, POINT], PATH, transform::<'/'>),
    sig("+", &[CIRCLE, POINT], CIRCLE, transform::<'+'>),
    sig("-", &[CIRCLE, POINT], CIRCLE, transform::<'-'>),
    sig("*", &[CIRCLE, POINT], CIRCLE, transform::<'*'>),
    sig("/", &[CIRCLE, POINT], CIRCLE, transform::<'/'>),
    sig("<<", &[BOX, BOX], BOOL, position::<false, '<'>),
    sig(">>", &[BOX, BOX], BOOL, position::<false, '>'>),
    sig("&<", &[BOX, BOX], BOOL, position::<false, ']'>),
    sig("&>", &[BOX, BOX], BOOL, position::<false, '['>),
    sig("<<|", &[BOX, BOX], BOOL, position::<true, '<'>),
    sig("|>>", &[BOX, BOX], BOOL, position::<true, '>'>),
    sig("&<|", &[BOX, BOX], BOOL, position::<true, ']'>),
    sig("|&>", &[BOX, BOX], BOOL, position::<true, '['>),
    sig("<<", &[POLYGON, POLYGON], BOOL, position::<false, '<'>),
    sig(">>", &[POLYGON, POLYGON], BOOL, position::<false, '>'>),
    sig("&<", &[POLYGON, POLYGON], BOOL, position::<false, ']'>),
    sig("&>", &[POLYGON, POLYGON], BOOL, position::<false, '['>),
    sig("<<|", &[POLYGON, POLYGON], BOOL, position::<true, '<'>),
    sig("|>>", &[POLYGON, POLYGON], BOOL, position::<true, '>'>),
    sig("&<|", &[POLYGON, POLYGON], BOOL, position::<true, ']'>),
    sig("|&>", &[POLYGON, POLYGON], BOOL, position::<true, '['>),
    sig("<<", &[CIRCLE, CIRCLE], BOOL, position::<false, '<'>),
    sig(">>", &[CIRCLE, CIRCLE], BOOL, position::<false, '>'>),
    sig("&<", &[CIRCLE, CIRCLE], BOOL, position::<false, ']'>),
    sig("&>", &[CIRCLE, CIRCLE], BOOL, position::<false, '['>),
    sig("<<|", &[CIRCLE, CIRCLE], BOOL, position::<true, '<'>),
    sig("|>>", &[CIRCLE, CIRCLE], BOOL, position::<true, '>'>),
    sig("&<|", &[CIRCLE, CIRCLE], BOOL, position::<true, ']'>),
    sig("|&>", &[CIRCLE, CIRCLE], BOOL, position::<true, '['>),
    sig("<<", &[POINT, POINT], BOOL, position::<false, '<'>),
    sig(">>", &[POINT, POINT], BOOL, position::<false, '>'>),
    sig("<<|", &[POINT, POINT], BOOL, position::<true, '<'>),
    sig("|>>", &[POINT, POINT], BOOL, position::<true, '>'>),
    sig("<^", &[POINT, POINT], BOOL, position::<true, '<'>),
    sig(">^", &[POINT, POINT], BOOL, position::<true, '>'>),
    row!("<^", BOOL, |r: BOX, q: BOX| at_most(r.high.y, q.low.y)),
    row!(">^", BOOL, |r: BOX, q: BOX| at_most(q.high.y, r.low.y)),
    row!("+", PATH, |g: PATH, h: PATH| joined(g, h)?),
    row!("@-@", F8, |s: LSEG| s.length()),
    row!("@-@", F8, |g: PATH| path_length(&g)),
    row!("@@", POINT, |r: BOX| point(r.center())?),
    row!("@@", POINT, |s: LSEG| point(s.center())?),
    row!("@@", POINT, |g: POLYGON| point(g.circle().center)?),
    row!("@@", POINT, |o: CIRCLE| point(o.center)?),
    row!("#", I4, |g: PATH| g.points.len() as i32),
    row!("#", I4, |g: POLYGON| g.points.len() as i32),
    row!("#", POINT, |s: LSEG, t: LSEG| s.crossing(t).map(point).transpose()?),
    row!("#", POINT, |l: LINE, m: LINE| l.crossing(m).map(point).transpose()?),
    row!("#", BOX, |r: BOX, q: BOX| common_box(r, q)?),
    row!("##", POINT, |p: POINT, r: BOX| defined_if(true, r.closest(p).0)?),
    row!("##", POINT, |p: POINT, s: LSEG| defined_if(true, s.closest(p).0)?),
    row!("##", POINT, |p: POINT, l: LINE| defined_if(true, l.closest(p).0)?),
    row!("##", POINT, |s: LSEG, r: BOX| defined_if(true, r.closest_to_segment(s).0)?),
    row!("##", POINT, |s: LSEG, t: LSEG| defined_if(s.slope() != t.slope(), t.closest_to_segment(s).0)?),
    row!("##", POINT, |l: LINE, s: LSEG| defined_if(l.slope() != s.slope(), s.closest_to_line(l).0)?),
    row!("<->", F8, |p: POINT, l: LINE| l.closest(p).1),
    row!("<->", F8, |l: LINE, p: POINT| l.closest(p).1),
    row!("<->", F8, |p: POINT, s: LSEG| s.closest(p).1),
    row!("<->", F8, |s: LSEG, p: POINT| s.closest(p).1),
    row!("<->", F8, |p: POINT, r: BOX| r.closest(p).1),
    row!("<->", F8, |r: BOX, p: POINT| r.closest(p).1),
    row!("<->", F8, |p: POINT, g: PATH| g.outline_distance(p).unwrap_or(0.0)),
    row!("<->", F8, |g: PATH, p: POINT| g.outline_distance(p).unwrap_or(0.0)),
    row!("<->", F8, |p: POINT, g: POLYGON| g.distance(p)),
    row!("<->", F8, |g: POLYGON, p: POINT| g.distance(p)),
    row!("<->", F8, |p: POINT, o: CIRCLE| o.gap(o.center.distance(p))),
    row!("<->", F8, |o: CIRCLE, p: POINT| o.gap(o.center.distance(p))),
    row!("<->", F8, |s: LSEG, l: LINE| s.closest_to_line(l).1),
    row!("<->", F8, |l: LINE, s: LSEG| s.closest_to_line(l).1),
    row!("<->", F8, |s: LSEG, r: BOX| r.closest_to_segment(s).1),
    row!("<->", F8, |r: BOX, s: LSEG| r.closest_to_segment(s).1),
    row!("<->", F8, |o: CIRCLE, g: POLYGON| o.gap(g.distance(o.center))),
    row!("<->", F8, |g: POLYGON, o: CIRCLE| o.gap(g.distance(o.center))),
    row!("<->", F8, |l: LINE, m: LINE| l.distance(m)),
    row!("<->", F8, |s: LSEG, t: LSEG| s.closest_to_segment(t).1),
    row!("<->", F8, |r: BOX, q: BOX| r.center().distance(q.center())),
    row!("<->", F8, |o: CIRCLE, u: CIRCLE| o.gap(u.gap(o.center.distance(u.center)))),
    row!("<->", F8, |g: PATH, h: PATH; interrupt| g.outlines_distance(&h, interrupt)?),
    row!("<->", F8, |g: POLYGON, h: POLYGON; interrupt| polygons_distance(&g, &h, interrupt)?),
    row!("@>", BOOL, |r: BOX, q: BOX| r.encloses(q)),
    row!("<@", BOOL, |q: BOX, r: BOX| r.encloses(q)),
    row!("@>", BOOL, |o: CIRCLE, u: CIRCLE| at_most(o.center.distance(u.center), o.radius - u.radius)),
    row!("<@", BOOL, |u: CIRCLE, o: CIRCLE| at_most(o.center.distance(u.center), o.radius - u.radius)),
    row!("@>", BOOL, |g: POLYGON, h: POLYGON; interrupt| g.encloses(&h, interrupt)?),
    row!("<@", BOOL, |h: POLYGON, g: POLYGON; interrupt| g.encloses(&h, interrupt)?),
    row!("@>", BOOL, |g: POLYGON, p: POINT| g.contains(p)),
    row!("<@", BOOL, |p: POINT, g: POLYGON| g.contains(p)),
    row!("@>", BOOL, |g: PATH, p: POINT| g.contains(p)),
    row!("<@", BOOL, |p: POINT, g: PATH| g.contains(p)),
    row!("<@", BOOL, |p: POINT, l: LINE| l.contains(p)),
    row!("<@", BOOL, |p: POINT, s: LSEG| s.contains(p)),
    row!("<@", BOOL, |s: LSEG, l: LINE| l.contains(s.0) && l.contains(s.1)),
    row!("<@", BOOL, |s: LSEG, r: BOX| r.contains(s.0) && r.contains(s.1)),
    row!("&&", BOOL, |g: POLYGON, h: POLYGON; interrupt| g.overlaps(&h, interrupt)?),
    row!("~=", BOOL, |g: POLYGON, h: POLYGON; interrupt| g.is_same(&h, interrupt)?),
    row!("?#", BOOL, |r: BOX, q: BOX| r.overlaps(q)),
    row!("?#", BOOL, |l: LINE, m: LINE| l.crossing(m).is_some()),
    row!("?#", BOOL, |l: LINE, r: BOX| r.sides().iter().any(|side| side.line_crossing(l).is_some())),
    row!("?#", BOOL, |s: LSEG, t: LSEG| s.crossing(t).is_some()),
    row!("?#", BOOL, |s: LSEG, l: LINE| s.line_crossing(l).is_some()),
    row!("?#", BOOL, |s: LSEG, r: BOX| r.meets(s)),
    row!("?#", BOOL, |g: PATH, h: PATH; interrupt| g.crosses(&h, interrupt)?),
    row!("?-", BOOL, |l: LINE| l.is_horizontal()),
    row!("?-", BOOL, |s: LSEG| s.is_horizontal()),
    row!("?-", BOOL, |p: POINT, q: POINT| near(p.y, q.y)),
    row!("?|", BOOL, |l: LINE| l.is_vertical()),
    row!("?|", BOOL, |s: LSEG| s.is_vertical()),
    row!("?|", BOOL, |p: POINT, q: POINT| near(p.x, q.x)),
    row!("?-|", BOOL, |l: LINE, m: LINE| l.is_perpendicular(m)),
    row!("?-|", BOOL, |s: LSEG, t: LSEG| near(s.slope(), t.normal_slope())),
    row!("?||", BOOL, |l: LINE, m: LINE| l.crossing(m).is_none()),
    row!("?||", BOOL, |s: LSEG, t: LSEG| near(s.slope(), t.slope())),
];

pub(super) const FUNCTIONS: &[Sig] = &[
    row!("area", F8, |r: BOX| product(r.width(), r.height())?),
    row!("area", F8, |o: CIRCLE| product(o.radius, o.radius).map(|_| o.area())?),
    row!("area", F8, |g: PATH| g.is_closed.then(|| g.area())),
    row!("bound_box", BOX, |r: BOX, q: BOX| rectangle(Rectangle::around(&[r.high, r.low, q.high, q.low]))?),
    row!("center", POINT, |r: BOX| point(r.center())?),
    row!("center", POINT, |o: CIRCLE| point(o.center)?),
    row!("diagonal", LSEG, |r: BOX| figures::diagonal(r)?),
    row!("diameter", F8, |o: CIRCLE| 2.0 * o.radius),
    row!("radius", F8, |o: CIRCLE| o.radius),
    row!("height", F8, |r: BOX| r.height()),
    row!("width", F8, |r: BOX| r.width()),
    row!("isclosed", BOOL, |g: PATH| g.is_closed),
    row!("isopen", BOOL, |g: PATH| !g.is_closed),
    row!("pclose", PATH, |g: PATH| of_points(Packed::Path, true, &g.points)?),
    row!("popen", PATH, |g: PATH| of_points(Packed::Path, false, &g.points)?),
    row!("length", F8, |s: LSEG| s.length()),
    row!("length", F8, |g: PATH| path_length(&g)),
    row!("npoints", I4, |g: PATH| g.points.len() as i32),
    row!("npoints", I4, |g: POLYGON| g.points.len() as i32),
    row!("line", LINE, |p: POINT, q: POINT| of_points(Packed::Line, true, &[p, q])?),
    sig("polygon", &[I4, CIRCLE], POLYGON, regular_polygon),
    sig("slope", &[POINT, POINT], F8, |a, _| Ok(Segment(Point::of(&a[0]), Point::of(&a[1])).slope().into())),
    row!("ishorizontal", BOOL, |l: LINE| l.is_horizontal()),
    row!("ishorizontal", BOOL, |s: LSEG| s.is_horizontal()),
    row!("ishorizontal", BOOL, |p: POINT, q: POINT| near(p.y, q.y)),
    row!("isvertical", BOOL, |l: LINE| l.is_vertical()),
    row!("isvertical", BOOL, |s: LSEG| s.is_vertical()),
    row!("isvertical", BOOL, |p: POINT, q: POINT| near(p.x, q.x)),
    row!("isperp", BOOL, |l: LINE, m: LINE| l.is_perpendicular(m)),
    row!("isperp", BOOL, |s: LSEG, t: LSEG| near(s.slope(), t.normal_slope())),
    row!("isparallel", BOOL, |l: LINE, m: LINE| l.crossing(m).is_none()),
    row!("isparallel", BOOL, |s: LSEG, t: LSEG| near(s.slope(), t.slope())),
    row!("point_ne", BOOL, |p: POINT, q: POINT| !p.is_near(q)),
    row!("line_eq", BOOL, |l: LINE, m: LINE| l.is_same(m)),
    row!("lseg_eq", BOOL, |s: LSEG, t: LSEG| s.0.is_near(t.0) && s.1.is_near(t.1)),
    row!("lseg_ne", BOOL, |s: LSEG, t: LSEG| !s.0.is_near(t.0) || !s.1.is_near(t.1)),
    row!("lseg_lt", BOOL, |s: LSEG, t: LSEG| below(s.length(), t.length())),
    row!("lseg_le", BOOL, |s: LSEG, t: LSEG| at_most(s.length(), t.length())),
    row!("lseg_gt", BOOL, |s: LSEG, t: LSEG| below(t.length(), s.length())),
    row!("lseg_ge", BOOL, |s: LSEG, t: LSEG| at_most(t.length(), s.length())),
    row!("box_eq", BOOL, |r: BOX, q: BOX| near(r.area(), q.area())),
    row!("box_lt", BOOL, |r: BOX, q: BOX| below(r.area(), q.area())),
    row!("box_le", BOOL, |r: BOX, q: BOX| at_most(r.area(), q.area())),
    row!("box_gt", BOOL, |r: BOX, q: BOX| below(q.area(), r.area())),
    row!("box_ge", BOOL, |r: BOX, q: BOX| at_most(q.area(), r.area())),
    row!("circle_eq", BOOL, |o: CIRCLE, u: CIRCLE| near(o.area(), u.area())),
    row!("circle_ne", BOOL, |o: CIRCLE, u: CIRCLE| !near(o.area(), u.area())),
    row!("circle_lt", BOOL, |o: CIRCLE, u: CIRCLE| below(o.area(), u.area())),
    row!("circle_le", BOOL, |o: CIRCLE, u: CIRCLE| at_most(o.area(), u.area())),
    row!("circle_gt", BOOL, |o: CIRCLE, u: CIRCLE| below(u.area(), o.area())),
    row!("circle_ge", BOOL, |o: CIRCLE, u: CIRCLE| at_most(u.area(), o.area())),
    row!("path_n_eq", BOOL, |g: PATH, h: PATH| g.points.len() == h.points.len()),
    row!("path_n_lt", BOOL, |g: PATH, h: PATH| g.points.len() < h.points.len()),
    row!("path_n_le", BOOL, |g: PATH, h: PATH| g.points.len() <= h.points.len()),
    row!("path_n_gt", BOOL, |g: PATH, h: PATH| g.points.len() > h.points.len()),
    row!("path_n_ge", BOOL, |g: PATH, h: PATH| g.points.len() >= h.points.len()),
];
