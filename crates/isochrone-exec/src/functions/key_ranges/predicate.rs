//! The SQL condition for the keys between two cuts. A cut is the values of some leading columns of the key.
//!
//! The condition is an OR of disjoint branches. Each has equalities and then bounds on one column, and so is
//! one span of the primary key. A comparison of rows could not express columns of both directions.

use isochrone_catalog::CatalogSnapshot;
use isochrone_catalog::descriptor::ColumnDescriptor;
use isochrone_syntax::{quote_ident, quote_literal};
use isochrone_types::key::encode_key;
use isochrone_types::strings::collation::key_type;
use isochrone_types::text::to_text;
use isochrone_types::{Datum, Error, Settings, Type};

/// One column of a cut. Values of one column compare as in SQL, in the direction of the key.
pub(super) struct Value {
    order: Vec<u8>,
    column: String,
    descending: bool,
    literal: String,
}

impl PartialEq for Value {
    fn eq(&self, other: &Value) -> bool {
        self.order == other.order
    }
}

impl PartialOrd for Value {
    fn partial_cmp(&self, other: &Value) -> Option<std::cmp::Ordering> {
        self.order.partial_cmp(&other.order)
    }
}

impl Value {
    /// `settings` are the defaults, whose forms of values mean the same in every session.
    pub fn new(
        catalog: &CatalogSnapshot,
        column: &ColumnDescriptor,
        descending: bool,
        datum: &Datum,
        settings: &Settings,
    ) -> Result<Value, Error> {
        // An index of an earlier release may not follow the column's collation.
        let (ty, mut order) = (column.ty, Vec::new());
        match catalog.collator(column.collation.as_ref(), ty) {
            Some(collator) => encode_key(&collator.key(datum)?, &key_type(ty), descending, &mut order)?,
            None => encode_key(datum, &ty, descending, &mut order)?,
        }
        let text = to_text(datum, if ty.is_reg() { &Type::Oid } else { &ty }, settings);
        let mut literal = match text.contains('\\') {
            true => format!("E{}", quote_literal(&text.replace('\\', "\\\\"))),
            false if ty.is_integer() => text,
            false => quote_literal(&text),
        };
        if ty.element().unwrap_or(ty).is_row() {
            literal = format!("{literal}::{}", settings.catalog.name(Type::Regtype, ty.oid()));
        }
        Ok(Value { order, column: quote_ident(&column.name), descending, literal })
    }

    pub fn memory_bytes(&self) -> usize {
        self.order.len() + self.column.len() + self.literal.len()
    }

    /// Compares the column with the value, by one operator if it ascends and by the other if it descends.
    fn test(&self, operators: [&str; 2]) -> String {
        format!("{} {} {}", self.column, operators[usize::from(self.descending)], self.literal)
    }
}

/// The keys from one cut on, and before a later one. An empty cut leaves its end open.
pub(super) fn between(from: &[Value], to: &[Value]) -> String {
    let shared = from.iter().zip(to).take_while(|(a, b)| a == b).count();
    let after = |n: usize| from[n].test(if n + 1 == from.len() { [">=", "<="] } else { [">", "<"] });
    let before = |n: usize| to[n].test(["<", ">"]);
    let branch = |equal: &[Value], bounds: Vec<String>| {
        Vec::from_iter(equal.iter().map(|value| value.test(["=", "="])).chain(bounds)).join(" AND ")
    };
    let middle = [(shared < from.len()).then(|| after(shared)), (shared < to.len()).then(|| before(shared))];
    let mut branches =
        Vec::from_iter((shared + 1..from.len()).rev().map(|n| branch(&from[..n], vec![after(n)])));
    branches.push(branch(&from[..shared], middle.into_iter().flatten().collect()));
    branches.extend((shared + 1..to.len()).map(|n| branch(&to[..n], vec![before(n)])));
    match &branches[..] {
        [only] if only.is_empty() => "true".to_owned(),
        [only] => only.clone(),
        _ => format!("({})", branches.join(" OR ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A cut of the key `(a, b DESC, c)`.
    fn cut(values: &[u8]) -> Vec<Value> {
        let value = |(n, column): (&u8, &str)| {
            let descending = column == "b";
            let order = vec![if descending { !n } else { *n }];
            Value { order, column: column.to_owned(), descending, literal: n.to_string() }
        };
        values.iter().zip(["a", "b", "c"]).map(value).collect()
    }

    #[test]
    fn each_branch_is_one_span() {
        let cases: [(&[u8], &[u8], &str); 6] = [
            (&[], &[], "true"),
            (&[1], &[], "a >= 1"),
            (&[], &[1, 5], "(a < 1 OR a = 1 AND b > 5)"),
            (&[1], &[1, 5], "a = 1 AND b > 5"),
            (&[1, 5], &[1, 2], "a = 1 AND b <= 5 AND b > 2"),
            (
                &[1, 5, 7],
                &[3, 4],
                "(a = 1 AND b = 5 AND c >= 7 OR a = 1 AND b < 5 OR a > 1 AND a < 3 OR a = 3 AND b > 4)",
            ),
        ];
        for (from, to, expected) in cases {
            assert_eq!(between(&cut(from), &cut(to)), expected);
        }
    }
}
