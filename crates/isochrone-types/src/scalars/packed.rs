//! The smaller types, whose values are kept in their binary form. So sending, storing, hashing and ordering are the same for
//! all, and each only reads and writes its text form.
//!
//! Failure: 22P02 and 22P03 for malformed input. Bytes that are no value of their type never make anything panic.

use std::borrow::Cow;
use std::sync::Arc;

use crate::binary::bad;
use crate::search::text_search::{query, query_forms, query_parser, vector_forms};
use crate::search::vector::{self, Vector};
use crate::text::is_space;
use crate::{CastContext, CastKind, Datum, Error, Numeric, Result, Settings, Type};

pub(crate) mod cube;
pub(crate) mod figures;
pub(crate) mod geometry;
pub(crate) mod hstore;
pub(crate) mod ltree;
pub(crate) mod money;
pub(crate) mod plane;
pub mod tid;

/// Which of them. Those before `Xid` have an order; those from `Point` on are geometric.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Packed {
    /// macaddr
    Macaddr,
    /// macaddr8
    Macaddr8,
    /// money
    Money,
    /// pg_lsn
    PgLsn,
    /// tid
    Tid,
    /// xid8
    Xid8,
    /// ltree
    Ltree,
    /// vector. It casts implicitly to the next two, and so does the first of them.
    Vector,
    /// halfvec
    Halfvec,
    /// sparsevec
    Sparsevec,
    /// hstore
    Hstore,
    /// tsvector
    Tsvector,
    /// tsquery
    Tsquery,
    /// xid
    Xid,
    /// cid
    Cid,
    /// lquery
    Lquery,
    /// ltxtquery
    Ltxtquery,
    /// cube
    Cube,
    /// jsonpath
    Jsonpath,
    /// point
    Point,
    /// line
    Line,
    /// lseg
    Lseg,
    /// box
    Box,
    /// path
    Path,
    /// polygon
    Polygon,
    /// circle
    Circle,
}

const TEXT_VERSION: u8 = 1;

pub(crate) fn bytes(d: &Datum) -> &[u8] {
    if let Datum::Packed(_, bytes) = d { bytes } else { &[] }
}

/// Of a type of at most 8 bytes: those as a number.
pub(crate) fn number(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |n, byte| n << 8 | u64::from(*byte))
}

impl Packed {
    /// The cluster version from which its values may be stored or sent to other nodes.
    pub(crate) fn since(self) -> u32 {
        use Packed::*;
        match self {
            Macaddr | Macaddr8 | Money | PgLsn | Tid | Xid8 | Hstore | Xid | Cid | Jsonpath | Point
            | Line | Lseg | Box | Path | Polygon | Circle => isochrone_base::version::CATALOG,
            _ => isochrone_base::version::SCHEMA_FEATURES,
        }
    }

    pub(crate) fn value(self, bytes: impl Into<Arc<[u8]>>) -> Datum {
        Datum::Packed(self, bytes.into())
    }

    /// Is its binary form a version byte and its canonical text?
    fn is_text(self) -> bool {
        matches!(self, Packed::Jsonpath | Packed::Ltree | Packed::Lquery | Packed::Ltxtquery)
    }

    /// The value of such a type with this canonical text.
    pub(crate) fn text_value(self, text: &str) -> Datum {
        self.value([&[TEXT_VERSION], text.as_bytes()].concat())
    }

    /// Of a type of at most 8 bytes: the value that has the low bytes of this number.
    pub fn numbered(self, n: u64) -> Datum {
        self.value(&n.to_be_bytes()[8usize.saturating_sub(Type::Packed(self).typlen() as usize)..])
    }

    /// Bytes that compare as the values do.
    pub(crate) fn sortable(self, bytes: &[u8]) -> Cow<'_, [u8]> {
        if self.has_dimensions() {
            return vector::order::sortable(Vector { kind: self, bytes }).into();
        }
        match self {
            Packed::Money => (number(bytes) ^ 1 << 63).to_be_bytes().to_vec().into(),
            Packed::Cube => cube::canonical(bytes).into(),
            Packed::Tsquery => query::sort_key(bytes).into(),
            _ => bytes.into(),
        }
    }

    pub(crate) fn parse(self, text: &str, settings: &Settings) -> Result<Datum> {
        let trimmed = text.trim_matches(is_space);
        let n = match self {
            Packed::Macaddr => mac_address(trimmed),
            Packed::Macaddr8 => long_mac_address(trimmed),
            Packed::PgLsn => {
                text.split_once('/').and_then(|(high, low)| Some(hex(high, 8)? << 32 | hex(low, 8)?))
            }
            // PostgreSQL passes over what stands around the parentheses, and DuckDB puts quotes there.
            Packed::Tid => trimmed.split_once('(').and_then(|(before, t)| {
                let (block, item) =
                    t.split_once(')').filter(|_| !before.contains([',', ')']))?.0.split_once(',')?;
                let block = block.trim().parse::<i64>().ok().filter(|n| (-1 << 31..1 << 32).contains(n))?;
                Some(u64::from(block as u32) << 16 | u64::from(item.trim().parse::<u16>().ok()?))
            }),
            Packed::Xid | Packed::Xid8 | Packed::Cid => match trimmed.strip_prefix("0x") {
                Some(digits) => hex(digits, 16),
                None => i128::from_str_radix(trimmed, if trimmed.starts_with('0') { 8 } else { 10 })
                    .ok()
                    .map(|n| n as u64),
            },
            Packed::Money => return money::check_locale(settings).and_then(|()| money::parse(text)),
            Packed::Cube => return cube::parse(text, settings),
            _ if self.has_dimensions() => return vector::forms::parse(self, text),
            Packed::Ltree | Packed::Lquery | Packed::Ltxtquery => return ltree::parse(self, text, settings),
            Packed::Hstore => return hstore::parse(text, settings),
            Packed::Tsvector => return vector_forms::parse(text, settings),
            Packed::Tsquery => return query_parser::parse(text, None, settings),
            Packed::Jsonpath => {
                let canonical = crate::containers::json::path::Path::parse(text, settings)?.text(settings)?;
                return Ok(self.text_value(canonical.as_str()));
            }
            _ => return geometry::parse(self, text, settings),
        };
        n.map(|n| if self == Packed::Tid { tid::import(n, settings) } else { self.numbered(n) })
            .ok_or_else(|| Error::invalid_input(Type::Packed(self).name(), text))
    }

    pub(crate) fn receive(self, bytes: &[u8], settings: &Settings) -> Result<Datum> {
        let ty = Type::Packed(self);
        crate::text::check_input_length(&ty, bytes.len())?;
        match (self, bytes) {
            (Packed::Cube, _) => cube::receive(bytes).ok_or_else(|| bad(&ty)),
            (Packed::Hstore, _) => hstore::receive(bytes, settings),
            (Packed::Tsvector, _) => vector_forms::receive(bytes, settings),
            (Packed::Tsquery, _) => query_forms::receive(bytes, settings),
            _ if self.has_dimensions() => vector::forms::receive(self, bytes),
            (_, [TEXT_VERSION, text @ ..]) if self.is_text() => {
                self.parse(&settings.client_encoding.decode(text)?, settings)
            }
            (Packed::Tid, _) if bytes.len() == 6 => Ok(tid::import(number(bytes), settings)),
            (Packed::Macaddr8, _) if bytes.len() == 6 => Ok(self.numbered(widened(number(bytes)))),
            _ if self >= Packed::Point => geometry::receive(self, bytes).ok_or_else(|| bad(&ty)),
            _ if bytes.len() == ty.typlen() as usize => Ok(self.value(bytes)),
            _ => Err(bad(&ty)),
        }
    }

    /// Texts inside a value go in the client's encoding.
    pub(crate) fn send(self, bytes: &Arc<[u8]>, settings: &Settings, out: &mut Vec<u8>) -> Result<()> {
        match self {
            Packed::Hstore => return hstore::send(&self.value(bytes.clone()), settings, out),
            Packed::Tsvector => return vector_forms::send(bytes, settings, out),
            Packed::Tsquery => return query_forms::send(bytes, settings, out),
            _ => {}
        }
        if self.has_dimensions() {
            vector::forms::send(Vector { kind: self, bytes }, out);
            return Ok(());
        }
        if self == Packed::Tid {
            return tid::export(bytes, settings).map(|n| out.extend_from_slice(&n.to_be_bytes()[2..]));
        }
        let from = out.len();
        out.extend_from_slice(bytes);
        if self.is_text() {
            settings.client_encoding.encode_tail(out, from)?;
        }
        Ok(())
    }

    pub(crate) fn write(self, bytes: &Arc<[u8]>, settings: &Settings, out: &mut Vec<u8>) -> Result<()> {
        let n = || number(bytes);
        let text = match self {
            Packed::Macaddr | Packed::Macaddr8 => {
                bytes.iter().map(|b| format!("{b:02x}")).collect::<Vec<_>>().join(":")
            }
            Packed::PgLsn => format!("{:X}/{:X}", n() >> 32, n() as u32),
            Packed::Tid => tid::export(bytes, settings).map(|n| format!("({},{})", n >> 16, n as u16))?,
            Packed::Xid | Packed::Xid8 | Packed::Cid => n().to_string(),
            Packed::Money => money::check_locale(settings).map(|()| money::text(n() as i64))?,
            Packed::Cube => {
                cube::write(bytes, settings, out);
                return Ok(());
            }
            _ if self.has_dimensions() => {
                vector::forms::write(Vector { kind: self, bytes }, out);
                return Ok(());
            }
            _ if self.is_text() => String::from_utf8_lossy(bytes.get(1..).unwrap_or_default()).into_owned(),
            Packed::Tsvector => return vector_forms::write(bytes, settings, out),
            Packed::Tsquery => return query_forms::write(bytes, settings, out),
            Packed::Hstore => return hstore::write(&self.value(bytes.clone()), settings, out),
            _ => return geometry::write(self, bytes, settings, out),
        };
        out.extend(text.bytes());
        Ok(())
    }
}

fn hex(digits: &str, length_max: usize) -> Option<u64> {
    u64::from_str_radix(digits, 16).ok().filter(|_| digits.len() <= length_max && !digits.starts_with('+'))
}

/// The groups of digits between separators of one kind.
fn groups(text: &str) -> (char, Vec<&str>) {
    let separator = text.chars().find(|c| ":-.".contains(*c)).unwrap_or(':');
    (separator, text.splitn(9, separator).collect())
}

fn mac_address(text: &str) -> Option<u64> {
    let (separator, groups) = groups(text);
    let width = 12 / groups.len();
    let fits = matches!((separator, width), (':' | '-', 6 | 12) | ('.' | '-', 4))
        && groups.iter().all(|g| g.len() == width);
    groups
        .iter()
        .try_fold(0, |n, g| Some(n << (4 * width) | hex(g, width)?))
        .filter(|_| fits || groups.len() == 6 && separator != '.')
}

fn long_mac_address(text: &str) -> Option<u64> {
    let digits =
        Some(groups(text).1).filter(|all| all.iter().all(|g| !g.is_empty() && g.len() % 2 == 0))?.concat();
    if digits.len() == 12 {
        hex(&digits, 12).map(widened)
    } else {
        hex(&digits, 16).filter(|_| digits.len() == 16)
    }
}

/// An address of 6 bytes as one of 8.
fn widened(mac: u64) -> u64 {
    mac >> 24 << 40 | 0xfffe << 24 | mac & 0xff_ffff
}

type Convert = fn(&Datum, Type, &Settings) -> Result<Datum>;

/// The casts from and to these types, beside those through text.
pub(crate) fn conversion(from: Type, to: Type) -> Option<(CastKind, Convert)> {
    use {CastKind::*, Packed::*, Type::Packed as P};
    Some(match (from, to) {
        (P(Macaddr), P(Macaddr8)) => (Implicit, |d, _, s| Macaddr8.receive(bytes(d), s)),
        (P(Macaddr8), P(Macaddr)) => (Implicit, |d, _, _| match *bytes(d) {
            [a, b, c, 0xff, 0xfe, d, e, f] => Ok(Macaddr.value([a, b, c, d, e, f])),
            _ => Err(Error::out_of_range("macaddr8 data")),
        }),
        // For programs that count on `pg_current_xact_id()` being a bigint, as it was in cluster version 2.
        (P(Xid8), Type::Int8) => (Implicit, |d, _, _| {
            i64::try_from(number(bytes(d))).map(Datum::Int8).map_err(|_| Error::out_of_range("bigint"))
        }),
        (P(Xid8), P(Xid)) => (Explicit, |d, _, _| Ok(Xid.numbered(number(bytes(d))))),
        (Type::Int4 | Type::Int8 | Type::Numeric(_), P(Money)) => {
            (Assignment, |d, _, _| money::from_number(d))
        }
        (P(Money), Type::Numeric(_)) => (Assignment, |d, to, s| {
            crate::cast(
                Numeric::from_parts(money::cents(d), 2).into(),
                &to.base(),
                &to,
                CastContext::Assignment,
                s,
            )
        }),
        (Type::Array(Type::Text), P(Hstore)) => (Explicit, |d, _, s| hstore::from_array(d, s)),
        (P(Hstore), Type::Json | Type::Jsonb) => (Explicit, hstore::to_json),
        (P(from), P(to)) if from >= Point => return figures::conversion(from, to),
        _ if let Some(kind) = vector::cast_kind(from, to) => (kind, vector::convert),
        _ => return None,
    })
}
