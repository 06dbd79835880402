//! Indexes in the order of a language. Their entries hold sort keys in the place of texts.
//!
//! Invariant
//!   CLV1  Only the version of ICU4X that built an index searches it or computes its entries. Under another,
//!        queries do without the index, and whatever needs its keys fails until REINDEX.

use std::collections::BTreeMap;

use isochrone_types::key::{VERBATIM, encode_key};
use isochrone_types::strings::collation::{Collator, VERSION, key_type};
use isochrone_types::{Datum, Error, SqlState, Type};

use super::IndexDescriptor;

/// What an index that depends on ICU4X records. Those of earlier releases are in the order of code points.
#[derive(Clone, PartialEq, Debug)]
pub struct SortKeys {
    /// The version that built it.
    pub version: String,
    /// By the position of the key. It is empty if only an expression or the predicate depends on the version.
    pub collators: BTreeMap<usize, Collator>,
}

impl IndexDescriptor {
    /// What makes the sort keys of the n-th key, if the entries have those.
    #[inline]
    pub fn collator(&self, n: usize) -> Option<&Collator> {
        self.sort_keys.as_ref()?.collators.get(&n)
    }

    /// The same, if it finds different texts equal.
    pub fn nondeterministic_collator(&self, n: usize) -> Option<&Collator> {
        self.collator(n).filter(|collator| !collator.is_deterministic())
    }

    /// The type that entries have for the n-th key, whose values have the type `ty`.
    #[inline]
    pub fn stored_type(&self, n: usize, ty: Type) -> Type {
        match self.collator(n) {
            Some(_) => key_type(ty),
            None if self.is_opaque() => VERBATIM,
            None => ty,
        }
    }

    /// Do its entries hold the values of this column, rather than their sort keys?
    pub fn holds_column(&self, id: u32) -> bool {
        self.columns.iter().enumerate().any(|(n, (own, _))| *own == id && self.collator(n).is_none())
    }

    /// Did another version of ICU4X build it?
    pub fn is_outdated(&self) -> bool {
        self.sort_keys.as_ref().is_some_and(|keys| keys.version != VERSION)
    }

    /// CLV1.
    #[inline]
    pub fn check_current(&self) -> Result<(), Error> {
        match &self.sort_keys {
            Some(keys) if keys.version != VERSION => Err(outdated(&self.name, &keys.version)),
            _ => Ok(()),
        }
    }

    /// Appends a value of the n-th key as entries have it.
    #[inline]
    pub fn encode_key(&self, n: usize, value: &Datum, ty: &Type, out: &mut Vec<u8>) -> Result<(), Error> {
        let descending = self.columns[n].1;
        let Some(collator) = self.collator(n) else {
            return encode_key(value, if self.is_opaque() { &VERBATIM } else { ty }, descending, out);
        };
        self.check_current()?;
        encode_key(&collator.key(value)?, &key_type(*ty), descending, out)
    }
}

#[cold]
fn outdated(index: &str, version: &str) -> Error {
    let message =
        format!("index \"{index}\" has collation version {version}, but this release has {VERSION}");
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint("REINDEX its table.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_key_is_made_for_an_index_of_another_version() {
        let encode = |version: &str| {
            let collators = [(0, Collator::new("sv", true).unwrap())].into();
            let sort_keys = Some(SortKeys { version: version.to_owned(), collators });
            let index = IndexDescriptor { columns: vec![(1, false)], sort_keys, ..Default::default() };
            index.encode_key(0, &"a".into(), &Type::Text, &mut Vec::new()).map_err(|e| e.sqlstate)
        };
        assert_eq!(encode(VERSION), Ok(()));
        assert_eq!(encode("other"), Err(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE));
    }
}
