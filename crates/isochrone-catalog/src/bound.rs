//! Bound definitions: SQL in which each name has its id, and each literal that could be misread its value.
//!
//!     {bound 0=c0.2 9=v2147516420.1f.. 22=o16391} level <> 'closed' AND allowed()
//!
//! A binding is keyed by the byte of the SQL at which its name or literal begins. The SQL gives the shape of
//! the tree. Its names are those of the definition's first day, and are not looked up again.
//! `docs/formats/catalog.md` describes the stored form.
//!
//! Invariant
//!   BT1  A bound definition means the same in every session, and after any rename. A type or a function that
//!        has no binding in it is built in.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use isochrone_syntax::Span;
use isochrone_types::row::{decode_value, encode_value};
use isochrone_types::{Datum, Error, Type};

use crate::descriptor::ViewSource;

/// No SQL begins like this, so no text of an earlier release is taken for a bound one.
const OPENING: &str = "{bound";
const CLOSING: &str = "} ";

/// In place of an oid: the table that the definition is a part of.
pub const OWN_TABLE: u32 = 0;

/// An object, or a column of one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Address {
    /// A relation, a type, a routine or a schema. A composite type has its columns as a relation.
    pub oid: u32,
    /// The id of the column, or 0 for the whole object.
    pub column: u32,
}

impl Address {
    /// A whole object.
    pub fn of(oid: u32) -> Address {
        Address { oid, column: 0 }
    }
}

/// What a name or a literal stands for.
#[derive(Clone, PartialEq, Debug)]
pub enum Binding {
    /// A relation, a type or a routine.
    Object(u32),
    /// A column or a field.
    Column(Address),
    /// A column of one of the [`BoundText::sources`], which knows it by its first name.
    Input(Address),
    /// A field that has an alias and no use. It may be dropped.
    Unused(Address),
    /// A row constructor: the relation that has the fields of its type, and the id of each item's field.
    Row(u32, Vec<u32>),
    /// A value.
    Constant(Type, Datum),
    /// An operator or an aggregate of this extension. That of LIKE, BETWEEN or IN is keyed by the end of the
    /// left operand.
    Extension(String),
}

/// See the module.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct BoundText {
    /// An expression, or statements with semicolons between them.
    pub sql: String,
    /// By the first byte of the name or the literal.
    pub bindings: BTreeMap<u32, Binding>,
    /// The relations of its queries, with the columns that they had. They are stored beside the text.
    pub sources: Vec<ViewSource>,
}

/// Whether a stored text is bound. Cluster version 2 has none that are ([`crate::stored`]).
pub fn is_bound(stored: &str) -> bool {
    stored.starts_with(OPENING)
}

/// The SQL of any stored text, with the names that it was written with.
pub fn sql_of(stored: &str) -> &str {
    split(stored).map_or_else(|| crate::stored::split(stored).1, |(_, sql)| sql)
}

/// The oids that a stored expression holds. One of cluster version 2 holds at least those of its routines.
pub fn objects_in(stored: &str) -> BTreeSet<u32> {
    match BoundText::decode(stored) {
        Ok(Some(text)) => {
            text.uses(OWN_TABLE).iter().map(|used| used.oid).filter(|oid| *oid != OWN_TABLE).collect()
        }
        _ => crate::stored::split(stored).0,
    }
}

/// A cast may be implied, and so have no byte in the SQL. Its binding has this key, which is past any text.
pub fn cast_place(oid: u32) -> u32 {
    oid | 1 << 31
}

/// The oids of the users' casts that a stored text uses.
pub fn casts_in(stored: &str) -> Vec<u32> {
    let is_cast = |place: &str| place.parse().is_ok_and(|place: u32| place >= cast_place(0));
    let cast = |item: &str| item.split_once("=o").filter(|(place, _)| is_cast(place))?.1.parse::<u32>().ok();
    split(stored).into_iter().flat_map(|(head, _)| head.rsplit(' ')).map_while(cast).collect()
}

fn split(stored: &str) -> Option<(&str, &str)> {
    stored.strip_prefix(OPENING)?.split_once(CLOSING)
}

impl BoundText {
    /// Reads a stored text, without its sources. Gives `None` for one that is not bound.
    pub fn decode(stored: &str) -> Result<Option<BoundText>, Error> {
        let read = || {
            let (head, sql) = split(stored)?;
            let bindings = head.split_whitespace().map(decode_binding).collect::<Option<_>>()?;
            Some(BoundText { sql: sql.to_owned(), bindings, sources: Vec::new() })
        };
        is_bound(stored)
            .then(|| read().ok_or_else(|| Error::corrupted("a definition cannot be read")))
            .transpose()
    }

    /// The text to store.
    pub fn encode(&self) -> String {
        let mut out = OPENING.to_owned();
        for (at, binding) in &self.bindings {
            let written = match binding {
                Binding::Object(oid) => write!(out, " {at}=o{oid}"),
                Binding::Extension(name) => write!(out, " {at}=e{name}"),
                Binding::Column(Address { oid, column }) => write!(out, " {at}=c{oid}.{column}"),
                Binding::Input(Address { oid, column }) => write!(out, " {at}=i{oid}.{column}"),
                Binding::Unused(Address { oid, column }) => write!(out, " {at}=u{oid}.{column}"),
                Binding::Row(oid, fields) => write!(out, " {at}=r{oid}")
                    .and_then(|()| fields.iter().try_for_each(|id| write!(out, ".{id}"))),
                Binding::Constant(ty, value) => {
                    let mut bytes = Vec::new();
                    encode_value(value, &mut bytes);
                    write!(out, " {at}=v{}.", ty.oid())
                        .and_then(|()| bytes.iter().try_for_each(|byte| write!(out, "{byte:02x}")))
                }
            };
            written.expect("a string takes any text");
        }
        out + CLOSING + &self.sql
    }

    /// The binding of a node of the tree that [`BoundText::sql`] parses to.
    pub fn at(&self, span: Span) -> Option<&Binding> {
        self.bindings.get(&span.start).filter(|_| span.is_known())
    }

    /// All that it depends on, given the oid of its own table. What is built in may be among it.
    pub fn uses(&self, own_table: u32) -> BTreeSet<Address> {
        let mut all = BTreeSet::new();
        for binding in self.bindings.values() {
            match binding {
                Binding::Object(oid) => _ = all.insert(Address::of(*oid)),
                Binding::Unused(_) | Binding::Row(..) | Binding::Extension(_) => {}
                Binding::Column(address) | Binding::Input(address) => {
                    let oid = if address.oid == OWN_TABLE { own_table } else { address.oid };
                    all.insert(Address { oid, ..*address });
                }
                Binding::Constant(ty, value) => {
                    let element = ty.element().unwrap_or(*ty);
                    let items = if let Datum::Array(array) = value {
                        &array.items
                    } else {
                        std::slice::from_ref(value)
                    };
                    let named = items.iter().filter(|_| element.is_reg()).filter_map(Datum::as_i64);
                    all.extend(named.map(|oid| oid as u32).chain([element.oid()]).map(Address::of));
                }
            }
        }
        for source in &self.sources {
            let columns = source.columns.iter().filter(|c| c.used).map(|c| c.id);
            all.extend(columns.chain([0]).map(|column| Address { oid: source.oid, column }));
        }
        all
    }
}

fn decode_binding(item: &str) -> Option<(u32, Binding)> {
    let (at, rest) = item.split_once('=')?;
    let (kind, rest) = rest.split_at_checked(1)?;
    if kind == "e" {
        return Some((at.parse().ok()?, Binding::Extension(rest.to_owned())));
    }
    let (oid, rest) = rest.split_once('.').unwrap_or((rest, ""));
    let oid = oid.parse().ok()?;
    let binding = match kind {
        "o" if rest.is_empty() => Binding::Object(oid),
        "c" => Binding::Column(Address { oid, column: rest.parse().ok()? }),
        "i" => Binding::Input(Address { oid, column: rest.parse().ok()? }),
        "u" => Binding::Unused(Address { oid, column: rest.parse().ok()? }),
        "r" => {
            Binding::Row(oid, rest.split_terminator('.').map(|id| id.parse().ok()).collect::<Option<_>>()?)
        }
        "v" => {
            let byte = |at| u8::from_str_radix(rest.get(at..at + 2)?, 16).ok();
            let bytes: Vec<u8> = (0..rest.len()).step_by(2).map(byte).collect::<Option<_>>()?;
            Binding::Constant(Type::from_oid(oid)?, decode_value(&mut &bytes[..]).ok()?)
        }
        _ => return None,
    };
    Some((at.parse().ok()?, binding))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_read_as_it_was_written() {
        let bindings = [
            (0, Binding::Object(16_391)),
            (2, Binding::Column(Address { oid: OWN_TABLE, column: 2 })),
            (5, Binding::Input(Address { oid: 16_390, column: 1 })),
            (8, Binding::Constant(Type::Date, Datum::Date(-3))),
            (9, Binding::Unused(Address { oid: 16_390, column: 3 })),
            (10, Binding::Row(16_390, vec![1, 3])),
            (11, Binding::Row(16_392, Vec::new())),
            (12, Binding::Extension("pg_trgm".to_owned())),
        ];
        let text = BoundText { sql: "f(a, b, '} ')".into(), bindings: bindings.into(), sources: Vec::new() };
        assert!(text.encode().starts_with("{bound 0=o16391 2=c0.2 5=i16390.1 8=v1082."));
        assert_eq!(sql_of(&text.encode()), text.sql);
        assert_eq!(BoundText::decode(&text.encode()).unwrap(), Some(text));
        assert_eq!(BoundText::decode("a + 1").unwrap(), None);
    }

    #[test]
    fn damage_is_an_error() {
        for text in ["{bound", "{bound 0=x1} a", "{bound 0=c1} a", "{bound 0=é} a", "{bound 0=v1082.f} a"] {
            assert!(BoundText::decode(text).is_err(), "{text}");
        }
    }
}
