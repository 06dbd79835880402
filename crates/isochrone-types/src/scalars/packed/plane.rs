//! Points, lines, segments, boxes and chains of segments in the plane.
//!
//! As in PostgreSQL, most tests allow for an error of 10^-6, and a line that is so close to an axis counts as
//! parallel to it. Work on two chains grows with the product of their lengths, and can be interrupted.

use super::geometry::near;
use crate::{Interrupt, Result};

/// Is `a` less than `b` by more than the tolerance?
pub(crate) fn below(a: f64, b: f64) -> bool {
    a < b && !near(a, b)
}

/// Is `a` less than `b`, or equal within the tolerance?
pub(crate) fn at_most(a: f64, b: f64) -> bool {
    a < b || near(a, b)
}

/// The first of the points with the least distance.
fn nearest(all: impl IntoIterator<Item = (Point, f64)>) -> (Point, f64) {
    let nearer = |best: (Point, f64), next: (Point, f64)| if next.1 < best.1 { next } else { best };
    all.into_iter().reduce(nearer).unwrap_or((Point::UNDEFINED, f64::NAN))
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Point {
    pub x: f64,
    pub y: f64,
}

impl Point {
    pub const UNDEFINED: Point = Point { x: f64::NAN, y: f64::NAN };

    pub fn distance(self, to: Point) -> f64 {
        (self.x - to.x).hypot(self.y - to.y)
    }

    /// An undefined coordinate equals another.
    pub fn is_near(self, other: Point) -> bool {
        let same = |a: f64, b: f64| near(a, b) || a.is_nan() && b.is_nan();
        same(self.x, other.x) && same(self.y, other.y)
    }
}

/// The points with `a x + b y + c = 0`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Line {
    pub a: f64,
    pub b: f64,
    pub c: f64,
}

impl Line {
    fn through(p: Point, slope: f64) -> Line {
        match slope {
            _ if slope.is_infinite() => Line { a: -1.0, b: 0.0, c: p.x },
            0.0 => Line { a: 0.0, b: -1.0, c: p.y },
            _ => Line { a: slope, b: -1.0, c: p.y - slope * p.x },
        }
    }

    pub fn is_horizontal(self) -> bool {
        near(self.a, 0.0)
    }

    pub fn is_vertical(self) -> bool {
        near(self.b, 0.0)
    }

    pub fn slope(self) -> f64 {
        match (self.is_horizontal(), self.is_vertical()) {
            (true, _) => 0.0,
            (_, true) => f64::INFINITY,
            _ => self.a / -self.b,
        }
    }

    pub fn is_perpendicular(self, to: Line) -> bool {
        match [self, to].map(|line| (line.is_horizontal(), line.is_vertical())) {
            [(false, false), (false, false)] => near(self.a * to.a / (self.b * to.b), -1.0),
            [(true, _), (_, is_vertical)] | [(_, is_vertical), (true, _)] => is_vertical,
            _ => false,
        }
    }

    pub fn is_same(self, other: Line) -> bool {
        let pairs = [(self.a, other.a), (self.b, other.b), (self.c, other.c)];
        if pairs.iter().any(|(own, other)| own.is_nan() || other.is_nan()) {
            return pairs.iter().all(|(own, other)| own == other || own.is_nan() && other.is_nan());
        }
        let ratio = pairs.iter().find(|pair| !near(pair.1, 0.0)).map_or(1.0, |pair| pair.0 / pair.1);
        pairs.iter().all(|(own, other)| near(*own, ratio * other))
    }

    pub fn contains(self, p: Point) -> bool {
        near(self.a * p.x + self.b * p.y + self.c, 0.0)
    }

    /// `None` for parallel lines, and for one line.
    pub fn crossing(self, other: Line) -> Option<Point> {
        let (l, m) = if self.is_vertical() { (other, self) } else { (self, other) };
        if l.is_vertical() || near(m.a, l.a * (m.b / l.b)) {
            return None;
        }
        let x = (l.b * m.c - m.b * l.c) / (l.a * m.b - m.a * l.b);
        // Adding zero takes the sign off a zero.
        Some(Point { x: x + 0.0, y: -(l.a * x + l.c) / l.b + 0.0 })
    }

    /// Its point that is closest to `p`, and their distance.
    pub fn closest(self, p: Point) -> (Point, f64) {
        let slope = match (self.is_horizontal(), self.is_vertical()) {
            (true, _) => f64::INFINITY,
            (_, true) => 0.0,
            _ => self.b / self.a,
        };
        let foot = Line::through(p, slope).crossing(self).unwrap_or(Point::UNDEFINED);
        (foot, foot.distance(p))
    }

    pub fn distance(self, to: Line) -> f64 {
        if self.crossing(to).is_some() {
            return 0.0;
        }
        let ratio = if self.is_horizontal() || to.is_horizontal() { self.b / to.b } else { self.a / to.a };
        (self.c - ratio * to.c).abs() / self.a.hypot(self.b)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Segment(pub Point, pub Point);

impl Segment {
    pub fn length(self) -> f64 {
        self.0.distance(self.1)
    }

    pub fn center(self) -> Point {
        Point { x: (self.0.x + self.1.x) / 2.0, y: (self.0.y + self.1.y) / 2.0 }
    }

    pub fn is_horizontal(self) -> bool {
        near(self.0.y, self.1.y)
    }

    pub fn is_vertical(self) -> bool {
        near(self.0.x, self.1.x)
    }

    pub fn slope(self) -> f64 {
        match (self.is_vertical(), self.is_horizontal()) {
            (true, _) => f64::INFINITY,
            (_, true) => 0.0,
            _ => (self.0.y - self.1.y) / (self.0.x - self.1.x),
        }
    }

    /// The slope of what is perpendicular to it.
    pub fn normal_slope(self) -> f64 {
        match (self.is_vertical(), self.is_horizontal()) {
            (true, _) => 0.0,
            (_, true) => f64::INFINITY,
            _ => (self.0.x - self.1.x) / (self.1.y - self.0.y),
        }
    }

    fn line(self) -> Line {
        Line::through(self.0, self.slope())
    }

    pub fn contains(self, p: Point) -> bool {
        near(p.distance(self.0) + p.distance(self.1), self.length())
    }

    /// A crossing at one of its ends is exactly that end.
    pub fn line_crossing(self, line: Line) -> Option<Point> {
        let p = self.line().crossing(line).filter(|p| self.contains(*p))?;
        Some([self.0, self.1].into_iter().find(|end| end.is_near(p)).unwrap_or(p))
    }

    /// Segments on one line do not cross.
    pub fn crossing(self, other: Segment) -> Option<Point> {
        self.line_crossing(other.line()).filter(|p| other.contains(*p))
    }

    /// Its point that is closest to a line, and their distance.
    pub fn closest_to_line(self, line: Line) -> (Point, f64) {
        let ends = || nearest([self.1, self.0].map(|end| (end, line.closest(end).1)));
        self.line_crossing(line).map_or_else(ends, |p| (p, 0.0))
    }

    /// The same for a point.
    pub fn closest(self, p: Point) -> (Point, f64) {
        let own = self.closest_to_line(Line::through(p, self.normal_slope())).0;
        (own, own.distance(p))
    }

    /// The same for a segment.
    pub fn closest_to_segment(self, to: Segment) -> (Point, f64) {
        let own_end = |end| (end, to.closest(end).1);
        let ends = || nearest([self.closest(to.0), self.closest(to.1), own_end(self.0), own_end(self.1)]);
        self.crossing(to).map_or_else(ends, |p| (p, 0.0))
    }
}

/// A box with its sides along the axes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rectangle {
    pub high: Point,
    pub low: Point,
}

impl Rectangle {
    /// The smallest that has all these points.
    pub fn around(points: &[Point]) -> Rectangle {
        let corner = |pick: fn(f64, f64) -> f64| {
            points.iter().fold(Point::UNDEFINED, |c, p| Point { x: pick(c.x, p.x), y: pick(c.y, p.y) })
        };
        Rectangle { high: corner(f64::max), low: corner(f64::min) }
    }

    pub fn width(self) -> f64 {
        self.high.x - self.low.x
    }

    pub fn height(self) -> f64 {
        self.high.y - self.low.y
    }

    pub fn area(self) -> f64 {
        self.width() * self.height()
    }

    pub fn center(self) -> Point {
        Segment(self.high, self.low).center()
    }

    /// Clockwise from the lower left one.
    pub fn corners(self) -> [Point; 4] {
        let (high, low) = (self.high, self.low);
        [low, Point { x: low.x, y: high.y }, high, Point { x: high.x, y: low.y }]
    }

    /// Left, top, bottom and right.
    pub fn sides(self) -> [Segment; 4] {
        let [low, upper_left, high, lower_right] = self.corners();
        [(low, upper_left), (high, upper_left), (low, lower_right), (high, lower_right)]
            .map(|(p, q)| Segment(p, q))
    }

    /// Without tolerance.
    pub fn contains(self, p: Point) -> bool {
        (self.low.x..=self.high.x).contains(&p.x) && (self.low.y..=self.high.y).contains(&p.y)
    }

    pub fn encloses(self, inner: Rectangle) -> bool {
        is_lower_left(self.low, inner.low) && is_lower_left(inner.high, self.high)
    }

    pub fn overlaps(self, other: Rectangle) -> bool {
        is_lower_left(self.low, other.high) && is_lower_left(other.low, self.high)
    }

    pub fn meets(self, s: Segment) -> bool {
        self.overlaps(Rectangle::around(&[s.0, s.1]))
            && (self.contains(s.0)
                || self.contains(s.1)
                || self.sides().iter().any(|side| side.crossing(s).is_some()))
    }

    /// Its point that is closest to `p`, and their distance.
    pub fn closest(self, p: Point) -> (Point, f64) {
        if self.contains(p) { (p, 0.0) } else { nearest(self.sides().map(|side| side.closest(p))) }
    }

    /// The same for a segment. Of one that meets it, that is the point closest to its center.
    pub fn closest_to_segment(self, s: Segment) -> (Point, f64) {
        match self.meets(s) {
            true => (s.closest(self.center()).0, 0.0),
            false => nearest(self.sides().map(|side| side.closest_to_segment(s))),
        }
    }
}

fn is_lower_left(p: Point, of: Point) -> bool {
    at_most(p.x, of.x) && at_most(p.y, of.y)
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Circle {
    pub center: Point,
    pub radius: f64,
}

impl Circle {
    pub fn area(self) -> f64 {
        self.radius * self.radius * std::f64::consts::PI
    }

    /// The square about its center that reaches so far in each direction.
    pub fn square(self, reach: f64) -> Rectangle {
        let corner = |by: f64| Point { x: self.center.x + by, y: self.center.y + by };
        Rectangle { high: corner(reach), low: corner(-reach) }
    }

    /// Its distance from what is so far from its center.
    pub fn gap(self, from_center: f64) -> f64 {
        if from_center < self.radius { 0.0 } else { from_center - self.radius }
    }
}

/// A path or a polygon. It has at least one point.
#[derive(Clone, Debug)]
pub(crate) struct Chain {
    pub points: Vec<Point>,
    pub is_closed: bool,
}

impl Chain {
    /// The one that closes it comes first.
    pub fn segments(&self) -> impl Iterator<Item = Segment> + '_ {
        let before = self.points.last().into_iter().chain(&self.points);
        before.zip(&self.points).map(|(p, q)| Segment(*p, *q)).skip(usize::from(!self.is_closed))
    }

    pub fn bounds(&self) -> Rectangle {
        Rectangle::around(&self.points)
    }

    /// The mean of its points, and their mean distance from that.
    pub fn circle(&self) -> Circle {
        let mean = |of: &dyn Fn(&Point) -> f64| {
            self.points.iter().fold(0.0, |sum, p| sum + of(p)) / self.points.len() as f64
        };
        let center = Point { x: mean(&|p| p.x), y: mean(&|p| p.y) };
        Circle { center, radius: mean(&|p| p.distance(center)) }
    }

    pub fn area(&self) -> f64 {
        self.segments().map(|Segment(p, q)| p.x * q.y - p.y * q.x).sum::<f64>().abs() / 2.0
    }

    /// Is the point on it, or if it is closed, does it wind around the point?
    pub fn contains(&self, p: Point) -> bool {
        if !self.is_closed {
            return self.segments().any(|s| s.contains(p));
        }
        let mut windings = 0i64;
        for Segment(from, to) in self.segments() {
            let side = (from.x - p.x) * (to.y - p.y) - (from.y - p.y) * (to.x - p.x);
            if near(side, 0.0) && Rectangle::around(&[from, to]).overlaps(Rectangle { high: p, low: p }) {
                return true;
            }
            windings += i64::from(from.y <= p.y && p.y < to.y && side > 0.0);
            windings -= i64::from(to.y <= p.y && p.y < from.y && side < 0.0);
        }
        windings != 0
    }

    /// The distance of its segments from a point; `None` if it has none.
    pub fn outline_distance(&self, p: Point) -> Option<f64> {
        self.segments().map(|s| s.closest(p).1).reduce(f64::min)
    }

    /// The distance of a polygon, with its inside, from a point.
    pub fn distance(&self, p: Point) -> f64 {
        if self.contains(p) { 0.0 } else { self.outline_distance(p).unwrap_or(f64::NAN) }
    }

    /// The least distance between its segments and those of another; `None` if one has none.
    pub fn outlines_distance(&self, other: &Chain, interrupt: &Interrupt) -> Result<Option<f64>> {
        self.segments().try_fold(None, |least, own| {
            interrupt.check()?;
            Ok(other.segments().map(|s| own.closest_to_segment(s).1).chain(least).reduce(f64::min))
        })
    }

    pub fn crosses(&self, other: &Chain, interrupt: &Interrupt) -> Result<bool> {
        let crosses = |own: Segment| Ok(other.segments().any(|s| own.crossing(s).is_some()));
        Ok(self.bounds().overlaps(other.bounds()) && any(self.segments(), crosses, interrupt)?)
    }

    /// Have two polygons a point in common?
    pub fn overlaps(&self, other: &Chain, interrupt: &Interrupt) -> Result<bool> {
        let has_start =
            |outer: &Chain, inner: &Chain| inner.points.first().is_some_and(|p| outer.contains(*p));
        Ok(self.crosses(other, interrupt)? || has_start(self, other) || has_start(other, self))
    }

    /// Is all of another polygon's outline inside this polygon?
    pub fn encloses(&self, inner: &Chain, interrupt: &Interrupt) -> Result<bool> {
        // Between two crossings with the outline, a segment is wholly inside or wholly outside.
        let leaves = |s: Segment| {
            let mut cuts =
                Vec::from_iter(self.segments().filter_map(|own| s.crossing(own)).chain([s.0, s.1]));
            cuts.sort_by(|p, q| s.0.distance(*p).total_cmp(&s.0.distance(*q)));
            let middles = cuts.windows(2).map(|two| Segment(two[0], two[1]).center());
            any(middles.chain([s.0]), |p| Ok(!self.contains(p)), interrupt)
        };
        Ok(self.bounds().encloses(inner.bounds()) && !any(inner.segments(), leaves, interrupt)?)
    }

    /// Have two polygons the same points in the same order, from any start and in either direction?
    pub fn is_same(&self, other: &Chain, interrupt: &Interrupt) -> Result<bool> {
        let n = self.points.len();
        let matches =
            |at: &dyn Fn(usize) -> usize| (0..n).all(|i| self.points[i].is_near(other.points[at(i) % n]));
        let from = |start| Ok(matches(&|i| start + i) || matches(&|i| start + n - i));
        Ok(n == other.points.len() && any(0..n, from, interrupt)?)
    }
}

fn any<T>(
    all: impl Iterator<Item = T>,
    holds: impl Fn(T) -> Result<bool>,
    interrupt: &Interrupt,
) -> Result<bool> {
    for item in all {
        interrupt.check()?;
        if holds(item)? {
            return Ok(true);
        }
    }
    Ok(false)
}
