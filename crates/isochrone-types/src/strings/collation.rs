//! The order and the letter case of languages, by ICU4X.
//!
//! Values always compare by code points. To compare texts as a language does, compare their sort keys, which
//! are `bytea` values.
//!
//! Every text has a sort key. A comparison may run before a policy has hidden the row, so it must not fail.

mod letters;
mod locale;
mod search;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;

use icu_collator::CollatorBorrowed;
use icu_locale_core::LanguageIdentifier;
use unicode_normalization::char::is_combining_mark;

pub use self::letters::{Alphabet, Case, Letters};
pub use self::search::Search;
use crate::containers::array::{Array, Items};
use crate::containers::record;
use crate::{Datum, Error, Result, Settings, Type};

/// Names the code and the data that make sort keys. It must change whenever a key could.
pub const VERSION: &str = "icu4x-2.4.1";

/// The library cannot be interrupted. What follows so many bytes compares by code points.
const TEXT_BYTES_MAX: usize = 16 << 20;
/// The work for combining marks in a row grows faster than their number.
const MARKS_MAX: usize = 1_000;

/// The order of a locale.
#[derive(Clone)]
pub struct Collator(Arc<Rules>);

struct Rules {
    locale: String,
    is_deterministic: bool,
    language: LanguageIdentifier,
    icu: CollatorBorrowed<'static>,
}

impl PartialEq for Collator {
    fn eq(&self, other: &Collator) -> bool {
        (self.locale(), self.is_deterministic()) == (other.locale(), other.is_deterministic())
    }
}

impl std::fmt::Debug for Collator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}{}", self.locale(), if self.is_deterministic() { "" } else { " nondeterministic" })
    }
}

/// The same text with a grapheme joiner, which collation ignores, after every [`MARKS_MAX`] marks in a row.
fn with_short_runs(text: &str) -> Cow<'_, str> {
    if text.len() <= MARKS_MAX || text.is_ascii() {
        return text.into();
    }
    let (mut out, mut run) = (String::with_capacity(text.len()), 0);
    for c in text.chars() {
        run = if is_combining_mark(c) { run % MARKS_MAX + 1 } else { 0 };
        out.push(c);
        out.extend((run == MARKS_MAX).then_some('\u{34f}'));
    }
    out.into()
}

impl Collator {
    /// For a locale such as `de-u-co-phonebk`, `de@collation=phonebook` or `de_DE.UTF-8`. A deterministic
    /// collator orders texts by code points where the locale finds them equal.
    pub fn new(locale: &str, is_deterministic: bool) -> Result<Collator> {
        let (language, icu) = locale::open(locale)?;
        Ok(Collator(Arc::new(Rules { locale: locale.to_owned(), is_deterministic, language, icu })))
    }

    /// Its locale, as it was written.
    pub fn locale(&self) -> &str {
        &self.0.locale
    }

    /// Are only identical texts equal?
    pub fn is_deterministic(&self) -> bool {
        self.0.is_deterministic
    }

    /// The sort key of a text or a `jsonb`, or an array of the keys of an array. Other values stay the same.
    pub fn key(&self, value: &Datum) -> Result<Datum> {
        let text: Cow<str> = match value {
            Datum::Text(text) => Cow::Borrowed(&**text),
            Datum::Bpchar(text) => text.trim_end_matches(' ').into(),
            Datum::Citext(text) => crate::datum::folded(text).collect(),
            Datum::Jsonb(document) => {
                return Ok(Datum::Bytes(
                    crate::key::jsonb::sort_key(document, |s| self.key_of(s, true)).into(),
                ));
            }
            Datum::Array(array) => {
                let keys = array.items.iter().map(|item| self.key(item)).collect::<Result<_>>()?;
                return Array::new(key_type(array.element), keys).shaped(array.dimensions().to_vec());
            }
            other => return Ok(other.clone()),
        };
        // The equality of `citext` ignores collations.
        let is_exact = self.is_deterministic() || matches!(value, Datum::Citext(_));
        Ok(Datum::Bytes(self.key_of(&text, is_exact).into()))
    }

    /// `is_exact`: no other text has the same key.
    fn key_of(&self, text: &str, is_exact: bool) -> Vec<u8> {
        let (head, tail) = text.split_at(text.floor_char_boundary(TEXT_BYTES_MAX));
        let mut key = Vec::with_capacity(2 * text.len() + 16);
        let Ok(()) = self.0.icu.write_sort_key_to(&with_short_runs(head), &mut key);
        if is_exact || !tail.is_empty() {
            key.push(0);
            key.extend_from_slice(if is_exact { text.as_bytes() } else { tail.as_bytes() });
        }
        key
    }

    /// The order of two values.
    pub fn compare(&self, a: &Datum, b: &Datum) -> Ordering {
        self.key(a).ok().cmp(&self.key(b).ok())
    }
}

/// The type of the sort keys of a type.
pub fn key_type(ty: Type) -> Type {
    match ty.element() {
        Some(element) => key_type(element).array_of().unwrap_or(ty),
        None if ty.is_string() || matches!(ty, Type::Unknown | Type::Jsonb) => Type::Bytea,
        None if ty.is_row() => Type::Record,
        None => ty,
    }
}

/// How the texts in a value are compared.
#[derive(Clone, PartialEq, Debug)]
pub enum Order {
    /// All by one collator.
    Text(Collator),
    /// Each field of a row in its own way; `None` is by code points.
    Fields(Arc<[Option<Order>]>),
    /// A row that may come from a routine. It fails if it has collations that were not foreseen.
    Checked {
        /// The order of the statement.
        expected: Option<Arc<Order>>,
        /// Only equality matters.
        is_for_equality: bool,
    },
}

/// Is there a record in the value whose own collations change how it compares?
fn has_own_order(value: &Datum, is_for_equality: bool) -> bool {
    let any = |values: &[Datum]| values.iter().any(|value| has_own_order(value, is_for_equality));
    match value {
        Datum::Array(array) => any(&array.items),
        Datum::Record(row) => {
            let matters =
                |own: &record::Collations| own.change_equality || own.change_order && !is_for_equality;
            row.collations().is_some_and(matters) || any(row.values())
        }
        _ => false,
    }
}

impl Order {
    /// A value that compares as this one does under the order.
    pub fn key(&self, value: &Datum, settings: &Settings) -> Result<Datum> {
        settings.interrupt.check()?;
        crate::work::admit(value.extent().saturating_mul(4), settings)?;
        match (value, self) {
            (_, Order::Checked { expected, is_for_equality }) => {
                if has_own_order(value, *is_for_equality) {
                    return Err(Error::unsupported(
                        "comparing a routine's record whose fields have collations",
                    )
                    .with_hint("Assign it to a variable, or return a composite type."));
                }
                expected.as_ref().map_or_else(|| Ok(value.clone()), |order| order.key(value, settings))
            }
            (Datum::Array(array), _) => {
                Items::of(array.items.iter().map(|item| self.key(item, settings)), settings)?
                    .shaped(key_type(array.element), array.dimensions().to_vec())
            }
            (Datum::Record(row), _) => {
                let key = |(at, value): (usize, &Datum)| match self.of_field(at) {
                    Some(order) => order.key(value, settings),
                    None => Ok(value.clone()),
                };
                record::stored(Type::Record, row.values().iter().enumerate().map(key).collect::<Result<_>>()?)
            }
            (_, Order::Text(collator)) => collator.key(value),
            (_, Order::Fields(_)) => Ok(value.clone()),
        }
    }

    fn of_field(&self, at: usize) -> Option<&Order> {
        match self {
            Order::Text(_) => Some(self),
            Order::Fields(fields) => fields.get(at)?.as_ref(),
            Order::Checked { expected, .. } => expected.as_ref()?.of_field(at),
        }
    }
}
