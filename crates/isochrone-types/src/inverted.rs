//! The terms under which an inverted index lists a `jsonb`, an array or a text, and those that a search looks for.
//!
//! A term is a hash, so it has one size, and a row that is found must be checked again. Terms are stored: what goes into
//! them is part of the format (`docs/formats/rows.md`).
//!
//! Invariant
//!   IV1  A value that satisfies a search has all its terms, or one of them where [`Strategy::needs_all`] says no.
//!
//! Failure: 53200 when the terms of a value do not fit in memory.

use isochrone_base::hash::Fnv64;

use crate::json::{Kind, Tokens, read};
use crate::key::encode_key;
use crate::work::Room;
use crate::{Datum, Error, Result, Settings, Type};

/// What a term takes until its entry is written, in bytes, about.
const TERM_BYTES: usize = 16;

/// An operator that an inverted index serves, with the indexed value on its left.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Strategy {
    /// `@>`.
    Contains,
    /// `<@` of arrays.
    Within,
    /// `&&`.
    Overlaps,
    /// `?` and `?&`.
    AllKeys,
    /// `?|`.
    AnyKey,
    /// LIKE and ILIKE.
    Like,
}

impl Strategy {
    /// See IV1.
    pub fn needs_all(self) -> bool {
        matches!(self, Strategy::Contains | Strategy::AllKeys | Strategy::Like)
    }
}

fn hash(above: u64, kind: u8, bytes: &[u8]) -> u64 {
    let mut hash = Fnv64::default();
    hash.update(&above.to_be_bytes());
    hash.update(&[kind]);
    hash.update(bytes);
    hash.finish()
}

struct Terms<'a> {
    list: Vec<u64>,
    room: Room<'a>,
    settings: &'a Settings,
}

impl<'a> Terms<'a> {
    fn new(settings: &'a Settings) -> Terms<'a> {
        Terms { list: Vec::new(), room: Room::new(settings), settings }
    }

    fn add(&mut self, path: u64, kind: u8, bytes: &[u8]) -> Result<()> {
        self.room.grow(TERM_BYTES)?;
        self.list.push(hash(path, kind, bytes));
        self.settings.interrupt.check()
    }

    fn value(&mut self, value: &Datum, ty: Type, keys: bool) -> Result<()> {
        match (value, ty.element()) {
            (Datum::Array(array), Some(element)) => array.items.iter().try_for_each(|item| {
                let mut key = Vec::new();
                encode_key(item, &element, false, &mut key)?;
                self.add(0, b'e', &key)
            }),
            (Datum::Jsonb(text), _) => self.document(text, keys),
            (Datum::Text(text) | Datum::Citext(text), _) => self.trigrams(text.chars().map(Some)),
            (Datum::Null, _) => Ok(()),
            _ => Err(Error::internal(format!("a value of type {ty} has no terms"))),
        }
    }

    /// Each three characters in a row, in lower case. `None` parts them.
    fn trigrams(&mut self, chars: impl Iterator<Item = Option<char>>) -> Result<()> {
        let mut last = [None; 3];
        for next in chars {
            self.settings.interrupt.check()?;
            last = [last[1], last[2], next.map(|c| u32::from(crate::function::lower(c)).to_be_bytes())];
            if let [Some(a), Some(b), Some(c)] = last {
                self.add(0, b't', [a, b, c].as_flattened())?;
            }
        }
        Ok(())
    }

    /// Each scalar with the keys that lead to it. Arrays leave no trace in a path.
    fn document(&mut self, text: &str, keys: bool) -> Result<()> {
        let (mut tokens, mut path, mut open) = (Tokens(text).peekable(), 0, Vec::new());
        let object = Kind::of(text) == Kind::Object;
        while let Some(token) = tokens.next() {
            self.settings.interrupt.check()?;
            let is_key = tokens.next_if_eq(&":").is_some();
            if keys && open.len() <= 1 && is_key == object && Kind::of(token) == Kind::String {
                self.add(0, b'k', read::string(token, self.settings)?.as_bytes())?;
            }
            match token {
                "{" | "[" => open.push(path),
                "}" | "]" => _ = open.pop(),
                "," => path = open.last().copied().unwrap_or(0),
                _ if is_key => path = hash(path, b'p', token.as_bytes()),
                // 1.0 equals 1.
                _ if token.contains('.') => {
                    self.add(path, b'v', token.trim_end_matches('0').trim_end_matches('.').as_bytes())?
                }
                _ => self.add(path, b'v', token.as_bytes())?,
            }
        }
        Ok(())
    }

    fn finish(mut self) -> Vec<u64> {
        self.list.sort_unstable();
        self.list.dedup();
        self.list
    }
}

/// The terms of a value of the type, in order. `keys`: with those that `?` needs.
pub fn terms(value: &Datum, ty: Type, keys: bool, settings: &Settings) -> Result<Vec<u64>> {
    let mut terms = Terms::new(settings);
    terms.value(value, ty, keys)?;
    if matches!(value, Datum::Array(array) if array.items.is_empty()) {
        terms.add(0, b'e', &[])?;
    }
    Ok(terms.finish())
}

/// The terms of a search among values of the type, in order.
pub fn search(strategy: Strategy, operand: &Datum, ty: Type, settings: &Settings) -> Result<Vec<u64>> {
    let mut terms = Terms::new(settings);
    if let Strategy::AllKeys | Strategy::AnyKey = strategy {
        let keys =
            if let Datum::Array(array) = operand { &array.items } else { std::slice::from_ref(operand) };
        keys.iter().filter_map(Datum::as_str).try_for_each(|key| terms.add(0, b'k', key.as_bytes()))?;
    } else if strategy == Strategy::Like {
        terms.trigrams(crate::function::literals(operand.as_str().unwrap_or_default()))?;
    } else {
        terms.value(operand, ty, false)?;
    }
    if strategy == Strategy::Within {
        terms.add(0, b'e', &[])?;
    }
    Ok(terms.finish())
}
