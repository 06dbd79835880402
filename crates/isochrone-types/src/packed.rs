//! The smaller types, whose values are kept in their binary form. So sending, storing, hashing and ordering are the same for
//! all, and each only reads and writes its text form.
//!
//! Failure: 22P02 and 22P03 for malformed input. Bytes that are no value of their type never make anything panic.

use std::borrow::Cow;
use std::sync::Arc;

use crate::binary::bad;
use crate::text::is_space;
use crate::{CastContext, CastKind, Datum, Error, Numeric, Result, Settings, Type};

pub(crate) mod geometry;
pub(crate) mod hstore;
pub(crate) mod money;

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
    /// hstore
    Hstore,
    /// xid
    Xid,
    /// cid
    Cid,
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

const JSONPATH_VERSION: u8 = 1;

pub(crate) fn bytes(d: &Datum) -> &[u8] {
    if let Datum::Packed(_, bytes) = d { bytes } else { &[] }
}

/// Of a type of at most 8 bytes: those as a number.
pub(crate) fn number(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |n, byte| n << 8 | u64::from(*byte))
}

impl Packed {
    pub(crate) fn value(self, bytes: impl Into<Arc<[u8]>>) -> Datum {
        Datum::Packed(self, bytes.into())
    }

    /// Of a type of at most 8 bytes: the value that has the low bytes of this number.
    pub fn numbered(self, n: u64) -> Datum {
        self.value(&n.to_be_bytes()[8usize.saturating_sub(Type::Packed(self).typlen() as usize)..])
    }

    /// Bytes that compare as the values do; of those, the value's again.
    pub(crate) fn sortable(self, bytes: &[u8]) -> Cow<'_, [u8]> {
        if self == Packed::Money {
            (number(bytes) ^ 1 << 63).to_be_bytes().to_vec().into()
        } else {
            bytes.into()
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
            Packed::Tid => trimmed.strip_prefix('(').and_then(|t| {
                let (block, item) = t.strip_suffix(')')?.split_once(',')?;
                let block = block.trim().parse::<i64>().ok().filter(|n| (-1 << 31..1 << 32).contains(n))?;
                Some((block as u64) << 16 | u64::from(item.trim().parse::<u16>().ok()?))
            }),
            Packed::Xid | Packed::Xid8 | Packed::Cid => match trimmed.strip_prefix("0x") {
                Some(digits) => hex(digits, 16),
                None => i128::from_str_radix(trimmed, if trimmed.starts_with('0') { 8 } else { 10 })
                    .ok()
                    .map(|n| n as u64),
            },
            Packed::Money => return money::parse(text),
            Packed::Hstore => return hstore::parse(text, settings),
            Packed::Jsonpath => {
                let canonical = crate::json::path::Path::parse(text, settings)?.text(settings)?;
                return Ok(self.value([&[JSONPATH_VERSION], canonical.as_str().as_bytes()].concat()));
            }
            _ => return geometry::parse(self, text, settings),
        };
        n.map(|n| self.numbered(n)).ok_or_else(|| Error::invalid_input(Type::Packed(self).name(), text))
    }

    pub(crate) fn receive(self, bytes: &[u8], settings: &Settings) -> Result<Datum> {
        let ty = Type::Packed(self);
        crate::text::check_input_length(&ty, bytes.len())?;
        match (self, bytes) {
            (Packed::Hstore, _) => hstore::receive(bytes, settings),
            (Packed::Jsonpath, [JSONPATH_VERSION, text @ ..]) => {
                self.parse(&settings.client_encoding.decode(text)?, settings)
            }
            (Packed::Macaddr8, _) if bytes.len() == 6 => Ok(self.numbered(widened(number(bytes)))),
            _ if self >= Packed::Point => geometry::receive(self, bytes).ok_or_else(|| bad(&ty)),
            _ if bytes.len() == ty.typlen() as usize => Ok(self.value(bytes)),
            _ => Err(bad(&ty)),
        }
    }

    /// Texts inside a value go in the client's encoding.
    pub(crate) fn send(self, bytes: &Arc<[u8]>, settings: &Settings, out: &mut Vec<u8>) -> Result<()> {
        if self == Packed::Hstore {
            return hstore::send(&self.value(bytes.clone()), settings, out);
        }
        let from = out.len();
        out.extend_from_slice(bytes);
        if self == Packed::Jsonpath {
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
            Packed::Tid => format!("({},{})", n() >> 16, n() as u16),
            Packed::Xid | Packed::Xid8 | Packed::Cid => n().to_string(),
            Packed::Money => money::text(n() as i64),
            Packed::Jsonpath => String::from_utf8_lossy(bytes.get(1..).unwrap_or_default()).into_owned(),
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
        _ => return None,
    })
}
