//! The functions of `earthdistance`, which take the earth for a sphere.
//!
//! A place is a `cube` that is a point, in metres from the centre, or a `point` of longitude and latitude.

use std::f64::consts::{PI, TAU};

use super::args::float8;
use super::cube::{CUBE, enlarge, euclidean, extent};
use super::packed::{POINT, flat};
use super::registry::*;
use crate::scalars::packed::{bytes, cube};
use crate::{Datum, Error, EvalContext, Result, SqlState};

const RADIUS_METRES: f64 = 6_378_168.0;
const RADIUS_MILES: f64 = 3_958.747_716;
const DEGREE: f64 = PI / 180.0;
/// How far a place may be from the surface, in radii.
const HEIGHT_MAX: f64 = 1e-6;

/// 23514 unless the cube is a value of the domain `earth`.
fn place(d: &Datum) -> Result<&Datum> {
    let sides = cube::sides(bytes(d));
    let height = sides.iter().map(|side| side[0] * side[0]).sum::<f64>().sqrt() / RADIUS_METRES - 1.0;
    if cube::is_point(bytes(d)) && sides.len() <= 3 && height.abs() < HEIGHT_MAX {
        return Ok(d);
    }
    Err(Error::new(SqlState::CHECK_VIOLATION, "the cube is not a point on the surface of the earth"))
}

fn from_degrees(a: &[Datum], _: &EvalContext<'_>) -> Result<Datum> {
    let (latitude, longitude) = (float8(&a[0])? * DEGREE, float8(&a[1])? * DEGREE);
    if latitude.is_infinite() || longitude.is_infinite() {
        return Err(Error::out_of_range("input"));
    }
    let from_axis = RADIUS_METRES * latitude.cos();
    let position = [from_axis * longitude.cos(), from_axis * longitude.sin(), RADIUS_METRES * latitude.sin()];
    place(&cube::of(position.map(|x| [x; 2]))?).cloned()
}

fn arc_of(chord: f64) -> f64 {
    2.0 * RADIUS_METRES * (chord / (2.0 * RADIUS_METRES)).clamp(0.0, 1.0).asin()
}

fn chord_of(arc: f64) -> f64 {
    2.0 * RADIUS_METRES * (arc / (2.0 * RADIUS_METRES)).clamp(0.0, PI / 2.0).sin()
}

/// The haversine formula.
fn miles(a: &[Datum], _: &EvalContext<'_>) -> Result<Datum> {
    let [x, y, x2, y2] = flat(a).map(|degrees| degrees / 360.0 * TAU);
    let apart = (x - x2).abs();
    let [east, north] = [apart.min(TAU - apart), y - y2].map(|angle| (angle / 2.0).sin());
    let half_chord = (north * north + y.cos() * y2.cos() * east * east).sqrt();
    Ok((2.0 * RADIUS_MILES * half_chord.clamp(0.0, 1.0).asin()).into())
}

pub(super) const OPERATORS: &[Sig] = &[sig("<@>", &[POINT, POINT], F8, miles)];

pub(super) const FUNCTIONS: &[Sig] = &[
    sig("earth", &[], F8, |_, _| Ok(RADIUS_METRES.into())),
    sig("sec_to_gc", &[F8], F8, |a, _| Ok(arc_of(float8(&a[0])?).into())),
    sig("gc_to_sec", &[F8], F8, |a, _| Ok(chord_of(float8(&a[0])?).into())),
    sig("ll_to_earth", &[F8, F8], CUBE, from_degrees),
    sig("latitude", &[CUBE], F8, |a, _| {
        Ok(((extent(place(&a[0])?, 3)[0] / RADIUS_METRES).clamp(-1.0, 1.0).asin() / DEGREE).into())
    }),
    sig("longitude", &[CUBE], F8, |a, _| {
        Ok((extent(place(&a[0])?, 2)[0].atan2(extent(&a[0], 1)[0]) / DEGREE).into())
    }),
    sig("earth_distance", &[CUBE, CUBE], F8, |a, _| {
        place(&a[0]).and(place(&a[1])).map(|_| arc_of(euclidean(a)).into())
    }),
    sig("earth_box", &[CUBE, F8], CUBE, |a, _| enlarge(place(&a[0])?, chord_of(float8(&a[1])?), 3)),
    sig("geo_distance", &[POINT, POINT], F8, miles),
];
