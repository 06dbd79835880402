//! The oids of types that users define. An oid tells its kind without a catalog, and that of a range its subtype too.
//!
//!     0001 n.. a            enum                  a: 1 for the type's array
//!     0010 n.. a            composite             n: a serial number; of a composite, the oid of its relation
//!     00110 n.. a           domain                m: 1 for the multirange
//!     00111 n.. ssssss m a  range                 s: the position in [`SUBTYPES`]

use std::ops::Range;

use super::{ENUM_OIDS, Type};

const COMPOSITE_OIDS: Range<u32> = 2 << 28..3 << 28;
const DOMAIN_OIDS: Range<u32> = 6 << 27..7 << 27;
const RANGE_OIDS: Range<u32> = 7 << 27..8 << 27;

/// Oids of what a range may be over. Positions are stored: only append.
const SUBTYPES: &[u32] = &[
    16, 17, 19, 20, 21, 23, 25, 26, 650, 700, 701, 869, 1042, 1043, 1082, 1083, 1114, 1184, 1186, 1266, 1700,
    2950, 13_600, 774, 790, 829, 1562, 3220,
];

/// Oids of the built-in ranges, of their multiranges and of their subtypes.
const BUILT_IN: [(u32, u32, u32); 6] = [
    (3904, 4451, 23),
    (3906, 4532, 1700),
    (3908, 4533, 1114),
    (3910, 4534, 1184),
    (3912, 4535, 1082),
    (3926, 4536, 20),
];

pub(super) fn from_oid(oid: u32) -> Option<Type> {
    let element = oid & !1;
    let ty = match oid {
        _ if ENUM_OIDS.contains(&oid) => Type::Enum(element),
        _ if COMPOSITE_OIDS.contains(&oid) => Type::Composite(element),
        _ if DOMAIN_OIDS.contains(&oid) => Type::Domain(element),
        _ if !RANGE_OIDS.contains(&oid) || Type::Range(oid).subtype().is_none() => return None,
        _ if oid & 2 == 0 => Type::Range(element),
        _ => Type::Multirange(element),
    };
    Some(if oid == element { ty } else { Type::UserArray(element) })
}

/// Serial numbers wrap around.
fn nth(oids: Range<u32>, step: u32, n: u32) -> u32 {
    oids.start + n % ((oids.end - oids.start) / step) * step
}

impl Type {
    /// `refcursor`. It works like a domain over `text` that has no constraints. No column is stored with it.
    pub const REFCURSOR: Type = Type::Domain(1790);

    /// Do clients get this declared type rather than its base? PostgreSQL hides only a domain itself.
    pub fn is_described_apart(self) -> bool {
        self == Type::REFCURSOR || matches!(self, Type::UserArray(_)) && self.has_domain()
    }

    /// The type of the rows of the relation with this oid.
    pub fn row_of(relation: u32) -> Type {
        Type::Composite(nth(COMPOSITE_OIDS, 2, relation))
    }

    /// The inverse of [`Type::row_of`].
    pub fn relation(self) -> Option<u32> {
        let Type::Composite(oid) = self else { return None };
        Some(oid.checked_sub(COMPOSITE_OIDS.start)? / 2)
    }

    /// The domain with this serial number.
    pub fn nth_domain(n: u32) -> Type {
        Type::Domain(nth(DOMAIN_OIDS, 2, n))
    }

    /// The range with this serial number; `None` for a subtype that ranges cannot have.
    pub fn nth_range(n: u32, subtype: Type) -> Option<Type> {
        let position = SUBTYPES.iter().position(|oid| *oid == subtype.oid())?;
        Some(Type::Range(nth(RANGE_OIDS, 256, n) + 4 * position as u32))
    }

    /// Of a range or multirange: the range, the multirange, and the type of the bounds.
    pub fn range_family(self) -> Option<(Type, Type, Type)> {
        let (Type::Range(oid) | Type::Multirange(oid)) = self else { return None };
        let (range, multirange, subtype) = match BUILT_IN.iter().find(|r| r.0 == oid || r.1 == oid) {
            Some(family) => *family,
            None => (oid & !3, oid & !3 | 2, *SUBTYPES.get(oid as usize % 256 / 4)?),
        };
        Some((Type::Range(range), Type::Multirange(multirange), Type::from_oid(subtype)?))
    }

    /// The type of the bounds of a range or multirange.
    pub fn subtype(self) -> Option<Type> {
        self.range_family().map(|family| family.2)
    }

    /// Is it a domain or an array of one?
    pub fn has_domain(self) -> bool {
        matches!(self, Type::REFCURSOR)
            || matches!(self, Type::Domain(oid) | Type::UserArray(oid) if DOMAIN_OIDS.contains(&oid))
    }

    /// Is it `record` or a composite type?
    pub fn is_row(self) -> bool {
        matches!(self, Type::Record | Type::Composite(_))
    }

    /// The oid of a type that a user has defined, and that is no array.
    pub(super) fn defined_oid(self) -> Option<u32> {
        match self {
            Type::REFCURSOR => None,
            Type::Enum(oid) | Type::Composite(oid) | Type::Domain(oid) => Some(oid),
            Type::Range(oid) | Type::Multirange(oid) if RANGE_OIDS.contains(&oid) => Some(oid),
            _ => None,
        }
    }
}
