//! Values of the geometric types as the figures of [`super::plane`], and the casts between those types.

use super::geometry::{coordinates, figure, near};
use super::plane::{Chain, Circle, Line, Point, Rectangle, Segment};
use super::{Convert, Packed, bytes};
use crate::{CastKind, Datum, Error, Result, SqlState};

/// What a value of a geometric type can be read as.
pub(crate) trait Figure {
    fn of(value: &Datum) -> Self;
}

fn numbers<const N: usize>(value: &Datum) -> [f64; N] {
    coordinates(bytes(value)).try_into().unwrap_or([f64::NAN; N])
}

impl Figure for Point {
    fn of(value: &Datum) -> Point {
        let [x, y] = numbers(value);
        Point { x, y }
    }
}

impl Figure for Line {
    fn of(value: &Datum) -> Line {
        let [a, b, c] = numbers(value);
        Line { a, b, c }
    }
}

impl Figure for Segment {
    fn of(value: &Datum) -> Segment {
        let [x, y, x2, y2] = numbers(value);
        Segment(Point { x, y }, Point { x: x2, y: y2 })
    }
}

impl Figure for Rectangle {
    fn of(value: &Datum) -> Rectangle {
        let Segment(high, low) = Segment::of(value);
        Rectangle { high, low }
    }
}

impl Figure for Circle {
    fn of(value: &Datum) -> Circle {
        let [x, y, radius] = numbers(value);
        Circle { center: Point { x, y }, radius }
    }
}

impl Figure for Chain {
    fn of(value: &Datum) -> Chain {
        let points = coordinates(bytes(value)).as_chunks().0.iter().map(|&[x, y]| Point { x, y }).collect();
        let is_open = matches!(value, Datum::Packed(Packed::Path, path) if path.first() == Some(&0));
        Chain { points, is_closed: !is_open }
    }
}

fn make(kind: Packed, is_closed: bool, coordinates: Vec<f64>) -> Result<Datum> {
    figure(kind, is_closed, coordinates)
        .ok_or_else(|| Error::invalid_parameter("invalid line specification: must be two distinct points"))
}

/// The value that these points make. Only a path can be open.
pub(crate) fn of_points(kind: Packed, is_closed: bool, points: &[Point]) -> Result<Datum> {
    make(kind, is_closed, points.iter().flat_map(|p| [p.x, p.y]).collect())
}

pub(crate) fn point(p: Point) -> Result<Datum> {
    of_points(Packed::Point, true, &[p])
}

pub(crate) fn rectangle(r: Rectangle) -> Result<Datum> {
    of_points(Packed::Box, true, &[r.high, r.low])
}

pub(crate) fn diagonal(r: Rectangle) -> Result<Datum> {
    of_points(Packed::Lseg, true, &[r.high, r.low])
}

pub(crate) fn circle(c: Circle) -> Result<Datum> {
    make(Packed::Circle, true, vec![c.center.x, c.center.y, c.radius])
}

/// So many points of a circle, clockwise from its leftmost one.
pub(crate) fn regular_polygon(c: Circle, corners: i32) -> Result<Datum> {
    if near(c.radius, 0.0) {
        let message = "cannot convert circle with radius zero to polygon";
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    if corners < 2 {
        return Err(Error::invalid_parameter("must request at least 2 points"));
    }
    let angles = (0..corners).map(|n| std::f64::consts::TAU / f64::from(corners) * f64::from(n));
    let corner = |angle: f64| [c.center.x - c.radius * angle.cos(), c.center.y + c.radius * angle.sin()];
    make(Packed::Polygon, true, angles.flat_map(corner).collect())
}

pub(super) fn conversion(from: Packed, to: Packed) -> Option<(CastKind, Convert)> {
    use CastKind::{Assignment, Explicit};
    use Packed as P;
    Some(match (from, to) {
        (P::Point, P::Box) => (Assignment, |d, _, _| of_points(P::Box, true, &[Point::of(d); 2])),
        (P::Lseg | P::Box, P::Point) => (Explicit, |d, _, _| point(Segment::of(d).center())),
        (P::Path, P::Polygon) => (Assignment, |d, _, _| match Chain::of(d) {
            Chain { points, is_closed: true } => of_points(P::Polygon, true, &points),
            _ => Err(Error::invalid_parameter("open path cannot be converted to polygon")),
        }),
        (P::Box, P::Lseg) => (Explicit, |d, _, _| diagonal(Rectangle::of(d))),
        (P::Box, P::Polygon) => {
            (Assignment, |d, _, _| of_points(P::Polygon, true, &Rectangle::of(d).corners()))
        }
        (P::Box, P::Circle) => (Explicit, |d, _, _| {
            let (center, corner) = (Rectangle::of(d).center(), Rectangle::of(d).high);
            circle(Circle { center, radius: center.distance(corner) })
        }),
        (P::Polygon, P::Point) => (Explicit, |d, _, _| point(Chain::of(d).circle().center)),
        (P::Polygon, P::Path) => (Assignment, |d, _, _| of_points(P::Path, true, &Chain::of(d).points)),
        (P::Polygon, P::Box) => (Explicit, |d, _, _| rectangle(Chain::of(d).bounds())),
        (P::Polygon, P::Circle) => (Explicit, |d, _, _| circle(Chain::of(d).circle())),
        (P::Circle, P::Point) => (Explicit, |d, _, _| point(Circle::of(d).center)),
        (P::Circle, P::Box) => (Explicit, |d, _, _| {
            let outer = Circle::of(d);
            rectangle(outer.square(outer.radius / std::f64::consts::SQRT_2))
        }),
        (P::Circle, P::Polygon) => (Explicit, |d, _, _| regular_polygon(Circle::of(d), 12)),
        _ => return None,
    })
}
