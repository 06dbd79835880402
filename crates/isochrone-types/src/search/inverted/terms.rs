//! The terms of values that have many: arrays, documents, texts and paths.

use std::collections::BTreeSet;

use isochrone_base::hash::Fnv64;

use super::kind::KeyKind;
use super::query::TERM_BYTES_MAX;
use crate::containers::json::{Kind, Tokens, read};
use crate::key::encode_key;
use crate::scalars::packed::{hstore, ltree};
use crate::search::text_search::Vector;
use crate::search::trigram::{self, Piece};
use crate::strings::unicode::lower;
use crate::work::Room;
use crate::{Datum, Error, Result, Settings, Type};

/// The memory of a term beside its bytes.
const TERM_OVERHEAD_BYTES: usize = 48;

pub(super) fn hash(above: u64, kind: u8, bytes: &[u8]) -> u64 {
    let mut hash = Fnv64::default();
    hash.update(&above.to_be_bytes());
    hash.update(&[kind]);
    hash.update(bytes);
    hash.finish()
}

/// The term of a scalar in a document, given the hash of its keys. 1.0 equals 1.
pub(super) fn json_scalar(path: u64, token: &str) -> Vec<u8> {
    let token = if token.contains('.') { token.trim_end_matches('0').trim_end_matches('.') } else { token };
    hash(path, b'v', token.as_bytes()).to_be_bytes().to_vec()
}

/// What a term keeps of a text.
pub(super) fn cut(text: &[u8]) -> &[u8] {
    &text[..text.len().min(TERM_BYTES_MAX)]
}

/// The term of a lexeme or a dotted path.
pub(super) fn word(text: &[u8]) -> Vec<u8> {
    [cut(text), &[0]].concat()
}

/// An `ltree` with a dot after each label, so that its ancestors are its prefixes.
pub(super) fn dotted(path: &Datum) -> Vec<u8> {
    let text = ltree::text(path);
    text.bytes().chain((!text.is_empty()).then_some(b'.')).take(TERM_BYTES_MAX).collect()
}

/// The elements of an array, or any other value alone.
pub(super) fn items(value: &Datum) -> &[Datum] {
    if let Datum::Array(array) = value { &array.items } else { std::slice::from_ref(value) }
}

/// Collects terms.
pub(super) struct Terms<'a> {
    pub set: BTreeSet<Vec<u8>>,
    room: Room<'a>,
    settings: &'a Settings,
}

impl<'a> Terms<'a> {
    pub fn new(settings: &'a Settings) -> Terms<'a> {
        Terms { set: BTreeSet::new(), room: Room::new(settings), settings }
    }

    fn push(&mut self, term: Vec<u8>) -> Result<()> {
        let bytes = TERM_OVERHEAD_BYTES + term.len();
        self.room.grow(if self.set.insert(term) { bytes } else { 0 })
    }

    pub fn hashed(&mut self, kind: u8, bytes: &[u8]) -> Result<()> {
        self.push(hash(0, kind, bytes).to_be_bytes().to_vec())
    }

    /// Adds the term that an empty array has.
    pub fn empty_array(&mut self) -> Result<()> {
        self.hashed(b'e', &[])
    }

    /// Adds the terms of a value.
    pub fn value(&mut self, kind: KeyKind, value: &Datum, ty: Type) -> Result<()> {
        match (kind, value) {
            (KeyKind::Opaque, _) | (_, Datum::Null) => Ok(()),
            (KeyKind::Elements, _) if items(value).is_empty() => self.empty_array(),
            (KeyKind::Elements, _) if let Some(element) = ty.element() => {
                items(value).iter().try_for_each(|item| {
                    let mut key = Vec::new();
                    encode_key(item, &element, false, &mut key)?;
                    self.hashed(b'e', &key)
                })
            }
            (_, Datum::Jsonb(text)) => self.document(text, kind == KeyKind::Document),
            (_, Datum::Text(text) | Datum::Citext(text)) => {
                self.trigrams(kind, trigram::anchored(text.chars().map(Some)))
            }
            (KeyKind::Pairs, _) => hstore::pairs(value).try_for_each(|(key, value)| {
                let path = hash(0, b'p', key.as_bytes());
                self.push(hash(path, b'v', value.unwrap_or_default().as_bytes()).to_be_bytes().to_vec())?;
                self.hashed(b'k', key.as_bytes())
            }),
            (KeyKind::Lexemes, _) => {
                Vector::of(value).entries().try_for_each(|entry| self.push(word(entry.lexeme)))
            }
            (KeyKind::Paths, _) => items(value).iter().try_for_each(|path| self.push(word(&dotted(path)))),
            _ => Err(Error::internal(format!("a value of type {ty} has no terms"))),
        }
    }

    /// Adds the trigrams of every text that has these pieces.
    pub fn trigrams(&mut self, kind: KeyKind, pieces: impl Iterator<Item = Piece>) -> Result<()> {
        if kind == KeyKind::WordTrigrams {
            return trigram::each(pieces, self.settings, |three| {
                self.push(String::from_iter(three).into_bytes())
            });
        }
        let mut last = [None; 3];
        for piece in pieces {
            self.settings.interrupt.check()?;
            let next =
                if let Piece::Char(c) = piece { Some(u32::from(lower(c)).to_be_bytes()) } else { None };
            last = [last[1], last[2], next];
            if let [Some(a), Some(b), Some(c)] = last {
                self.hashed(b't', [a, b, c].as_flattened())?;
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
                self.hashed(b'k', read::string(token, self.settings)?.as_bytes())?;
            }
            match token {
                "{" | "[" => open.push(path),
                "}" | "]" => _ = open.pop(),
                "," => path = open.last().copied().unwrap_or(0),
                _ if is_key => path = hash(path, b'p', token.as_bytes()),
                _ => self.push(json_scalar(path, token))?,
            }
        }
        Ok(())
    }
}
