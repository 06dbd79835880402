//! The types of the extension `vector`, which are pgvector's. Their values are [`Datum::Packed`], with
//! little-endian numbers, so that distances are computed on the stored bytes.
//!
//!     vector     f32..
//!     halfvec    f16..
//!     sparsevec  dimensions u32 | (position u32, f32)..      positions ascend from 0, and no element is zero
//!
//! Every element is finite. Failure: 22000 and 54000 for what is no vector; other bytes never cause a panic.

pub mod centroids;
pub(crate) mod distance;
pub(crate) mod forms;
mod half;
pub mod list;
pub(crate) mod order;
pub mod space;
#[cfg(test)]
mod tests;

use self::distance::Element;
pub use self::distance::Metric;
use crate::{Array, CastKind, Datum, Error, Packed, Result, Settings, SqlState, Type};

/// The elements of a dense vector, and those of a sparse one that are not zero.
pub const ELEMENTS_MAX: usize = 16_000;
const SPARSE_DIMENSIONS_MAX: usize = 1_000_000_000;

/// How much of a vector index a search reads before it gives its first row.
#[derive(Clone, Copy, Debug)]
pub struct SearchSettings {
    /// `hnsw.ef_search`
    pub ef_search: u32,
    /// `ivfflat.probes`
    pub probes: u32,
}

impl Default for SearchSettings {
    fn default() -> SearchSettings {
        SearchSettings { ef_search: 40, probes: 1 }
    }
}

impl Packed {
    /// Is it `vector`, `halfvec` or `sparsevec`?
    pub fn has_dimensions(self) -> bool {
        matches!(self, Packed::Vector | Packed::Halfvec | Packed::Sparsevec)
    }
}

/// Which of the three types it is, with or without dimensions.
pub fn kind_of(ty: Type) -> Option<Packed> {
    match ty {
        Type::Packed(kind) | Type::Dimensioned(kind, _) if kind.has_dimensions() => Some(kind),
        _ => None,
    }
}

/// The type with these modifiers; 22023 unless they are a number of dimensions.
pub fn with_modifiers(kind: Packed, modifiers: &[i64]) -> Result<Type> {
    let (name, max) = (name(kind), dimensions_max(kind));
    Err(Error::invalid_parameter(match *modifiers {
        [..=0] => format!("dimensions for type {name} must be at least 1"),
        [n] if n > max as i64 => format!("dimensions for type {name} cannot exceed {max}"),
        [n] => return Ok(Type::Dimensioned(kind, n as u32)),
        _ => "invalid type modifier".to_owned(),
    }))
}

fn name(kind: Packed) -> &'static str {
    Type::Packed(kind).name()
}

fn dimensions_max(kind: Packed) -> usize {
    if kind == Packed::Sparsevec { SPARSE_DIMENSIONS_MAX } else { ELEMENTS_MAX }
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(SqlState::DATA_EXCEPTION, message)
}

fn too_many(kind: Packed, max: usize, what: &str) -> Error {
    Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, format!("{} cannot have more than {max} {what}", name(kind)))
}

fn check_dimensions(kind: Packed, count: i64) -> Result<()> {
    match dimensions_max(kind) {
        _ if count < 1 => Err(invalid(format!("{} must have at least 1 dimension", name(kind)))),
        max if count > max as i64 => Err(too_many(kind, max, "dimensions")),
        _ => Ok(()),
    }
}

fn check_element(kind: Packed, element: f32) -> Result<()> {
    if !element.is_finite() {
        let what = if element.is_nan() { "NaN" } else { "infinite value" };
        return Err(invalid(format!("{what} not allowed in {}", name(kind))));
    }
    if rounded(kind, element).is_infinite() {
        let mut text = Vec::new();
        crate::text::write_f32(element, 1, &mut text);
        return Err(out_of_range(kind, &String::from_utf8_lossy(&text)));
    }
    Ok(())
}

fn out_of_range(kind: Packed, number: &str) -> Error {
    let message = format!("\"{number}\" is out of range for type {}", name(kind));
    Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message)
}

/// The nearest number that the type can hold, or an infinity.
fn rounded(kind: Packed, element: f32) -> f32 {
    if kind == Packed::Halfvec { half::widen_any(half::narrow(element)) } else { element }
}

/// A value with these elements.
pub(crate) fn from_elements(kind: Packed, elements: &[f32]) -> Result<Datum> {
    check_dimensions(kind, elements.len() as i64)?;
    elements.iter().try_for_each(|element| check_element(kind, *element))?;
    match kind {
        Packed::Sparsevec => {
            let pairs = (0..).zip(elements.iter().copied()).filter(|pair| pair.1 != 0.0);
            from_pairs(elements.len() as i64, &Vec::from_iter(pairs.take(ELEMENTS_MAX + 1)))
        }
        Packed::Halfvec => {
            Ok(kind.value(Vec::from_iter(elements.iter().flat_map(|x| half::narrow(*x).to_le_bytes()))))
        }
        _ => Ok(kind.value(Vec::from_iter(elements.iter().flat_map(|x| x.to_le_bytes())))),
    }
}

/// A `sparsevec` with these positions and elements. Zeros are left out.
fn from_pairs(dimensions: i64, pairs: &[(i64, f32)]) -> Result<Datum> {
    let kind = Packed::Sparsevec;
    check_dimensions(kind, dimensions)?;
    if pairs.len() > ELEMENTS_MAX {
        return Err(too_many(kind, ELEMENTS_MAX, "non-zero elements"));
    }
    let (mut bytes, mut last) = ((dimensions as u32).to_le_bytes().to_vec(), -1);
    for &(at, element) in pairs.iter().filter(|pair| pair.1 != 0.0) {
        if !(0..dimensions).contains(&at) {
            return Err(invalid("sparsevec index out of bounds"));
        }
        if at <= last {
            let rule = if at == last { "not contain duplicates" } else { "be in ascending order" };
            return Err(invalid(format!("sparsevec indices must {rule}")));
        }
        check_element(kind, element)?;
        bytes.extend([at as u32, element.to_bits()].map(u32::to_le_bytes).as_flattened());
        last = at;
    }
    Ok(kind.value(bytes))
}

/// A view of a value of one of the three types.
#[derive(Clone, Copy)]
pub(crate) struct Vector<'a> {
    pub kind: Packed,
    pub bytes: &'a [u8],
}

impl<'a> Vector<'a> {
    pub fn of(value: &'a Datum) -> Vector<'a> {
        match value {
            Datum::Packed(kind, bytes) => Vector { kind: *kind, bytes },
            _ => Vector { kind: Packed::Vector, bytes: &[] },
        }
    }

    pub fn dimensions(self) -> usize {
        match self.kind {
            Packed::Sparsevec => self.bytes.first_chunk().map_or(0, |n| u32::from_le_bytes(*n) as usize),
            Packed::Halfvec => self.bytes.len() / 2,
            _ => self.bytes.len() / 4,
        }
    }

    /// The stored elements: of a sparse vector, those that are not zero.
    pub fn elements(self) -> Vec<f32> {
        match self.kind {
            Packed::Sparsevec => self.pairs().map(|pair| pair.1).collect(),
            Packed::Halfvec => self.bytes.as_chunks::<2>().0.iter().map(|x| x.value()).collect(),
            _ => self.bytes.as_chunks::<4>().0.iter().map(|x| x.value()).collect(),
        }
    }

    /// The positions and elements of a sparse vector.
    fn pairs(self) -> impl ExactSizeIterator<Item = (u32, f32)> + use<'a> {
        let words = self.bytes.get(4..).unwrap_or_default().as_chunks::<4>().0;
        words.as_chunks().0.iter().map(|[at, element]| (u32::from_le_bytes(*at), element.value()))
    }

    pub fn norm(self) -> f64 {
        self.elements().iter().fold(0.0, |sum, x| sum + f64::from(*x) * f64::from(*x)).sqrt()
    }

    /// The vector of length 1 in its direction. Zero stays zero.
    pub fn normalized(self) -> Result<Datum> {
        let norm = self.norm();
        let scaled = |x: f32| if norm > 0.0 { (f64::from(x) / norm) as f32 } else { 0.0 };
        if self.kind == Packed::Sparsevec {
            let pairs = Vec::from_iter(self.pairs().map(|(at, x)| (at.into(), scaled(x))));
            return from_pairs(self.dimensions() as i64, &pairs);
        }
        from_elements(self.kind, &Vec::from_iter(self.elements().into_iter().map(scaled)))
    }

    fn require_alike(self, other: Vector<'_>) -> Result<()> {
        match (self.dimensions(), other.dimensions()) {
            (a, b) if a == b => Ok(()),
            (a, b) => Err(invalid(format!("different {} dimensions {a} and {b}", name(self.kind)))),
        }
    }

    fn converted(self, to: Packed) -> Result<Datum> {
        if self.kind != Packed::Sparsevec {
            return from_elements(to, &self.elements());
        }
        check_dimensions(to, self.dimensions() as i64)?;
        let mut pairs = self.pairs().peekable();
        let element = |at| pairs.next_if(|pair| pair.0 == at).map_or(0.0, |pair| pair.1);
        from_elements(to, &Vec::from_iter((0..self.dimensions() as u32).map(element)))
    }
}

/// The sum, difference or product of two dense vectors, by element. `OP` is the operator's symbol.
pub(crate) fn combine<const OP: char>(a: &Datum, b: &Datum) -> Result<Datum> {
    let (a, b) = (Vector::of(a), Vector::of(b));
    a.require_alike(b)?;
    let element = |(x, y): (f32, f32)| {
        let exact = match OP {
            '+' => x + y,
            '-' => x - y,
            _ => x * y,
        };
        let fault = match rounded(a.kind, exact) {
            result if result.is_infinite() => "overflow",
            0.0 if OP == '*' && x != 0.0 && y != 0.0 => "underflow",
            result => return Ok(result),
        };
        Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, format!("value out of range: {fault}")))
    };
    let elements: Vec<f32> =
        a.elements().into_iter().zip(b.elements()).map(element).collect::<Result<_>>()?;
    from_elements(a.kind, &elements)
}

fn require_dimensions(expected: usize, found: usize) -> Result<()> {
    match expected == found {
        true => Ok(()),
        false => Err(invalid(format!("expected {expected} dimensions, not {found}"))),
    }
}

/// The value, if it has the dimensions that the type asks for.
pub(crate) fn fit(value: Datum, ty: Type) -> Result<Datum> {
    if let Type::Dimensioned(_, expected) = ty {
        require_dimensions(expected as usize, Vector::of(&value).dimensions())?;
    }
    Ok(value)
}

/// Adds to the sums that `avg` keeps.
pub(crate) fn accumulate(sums: &mut [f64], more: &[f64]) -> Result<()> {
    require_dimensions(sums.len(), more.len())?;
    sums.iter_mut().zip(more).for_each(|(sum, x)| *sum += x);
    Ok(())
}

/// Where a cast from or to one of the three types may happen, if it does not go through text.
pub(crate) fn cast_kind(from: Type, to: Type) -> Option<CastKind> {
    let is_implicit = match (kind_of(from), kind_of(to)) {
        (Some(from), Some(to)) => from <= to,
        (Some(from @ (Packed::Vector | Packed::Halfvec)), _) if to.element() == Some(Type::Float4) => {
            from == Packed::Vector
        }
        (None, Some(_))
            if matches!(from.element()?, Type::Int4 | Type::Float4 | Type::Float8 | Type::Numeric(_)) =>
        {
            false
        }
        _ => return None,
    };
    Some(if is_implicit { CastKind::Implicit } else { CastKind::Assignment })
}

/// The casts of [`cast_kind`].
pub(crate) fn convert(value: &Datum, to: Type, settings: &Settings) -> Result<Datum> {
    let vector = Vector::of(value);
    let converted = match (value, kind_of(to)) {
        (Datum::Array(array), Some(kind)) => from_array(kind, array, settings)?,
        (_, Some(kind)) if kind == vector.kind => value.clone(),
        (_, Some(kind)) => vector.converted(kind)?,
        (_, None) => {
            let items = vector.elements().into_iter().map(Datum::Float4).collect();
            Datum::Array(Array::new(Type::Float4, items).into())
        }
    };
    fit(converted, to)
}

fn from_array(kind: Packed, array: &Array, settings: &Settings) -> Result<Datum> {
    if array.dimensions().len() > 1 {
        return Err(invalid("array must be 1-D"));
    }
    let element = |item: &Datum| {
        settings.interrupt.check()?;
        let number = match item {
            Datum::Numeric(_) => {
                let context = crate::CastContext::Explicit;
                crate::cast(item.clone(), &Type::Numeric(None), &Type::Float4, context, settings)?.as_f64()
            }
            Datum::Int4(n) => Some(f64::from(*n)),
            _ => item.as_f64(),
        };
        let null = || Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "array must not contain nulls");
        number.map(|x| x as f32).ok_or_else(null)
    };
    from_elements(kind, &array.items.iter().map(element).collect::<Result<Vec<_>>>()?)
}
