//! The aggregates that make a JSON array of values, or an object of keys and values.

use rustc_hash::FxHashSet;

use crate::containers::json::{Kind, write};
use crate::work::Room;
use crate::{Datum, Error, Result, Settings, SqlState, Type};

/// Which of them it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Form {
    is_object: bool,
    is_binary: bool,
    /// Null values are left out.
    is_strict: bool,
    /// A key that comes twice is an error, even if its value is left out.
    is_unique: bool,
}

impl Form {
    pub fn named(name: &str) -> Form {
        let [is_object, is_binary, is_strict, is_unique] =
            ["object", "jsonb", "strict", "unique"].map(|part| name.contains(part));
        Form { is_object, is_binary, is_strict, is_unique }
    }

    pub fn arity(self) -> usize {
        1 + usize::from(self.is_object)
    }

    pub fn result(self) -> Type {
        if self.is_binary { Type::Jsonb } else { Type::Json }
    }

    /// The result, from the arguments of all rows in turn.
    pub fn finish(self, mut items: Vec<Datum>, settings: &Settings) -> Result<Datum> {
        if !self.is_object {
            items.retain(|item| !(self.is_strict && item.is_null()));
            return write::array_of(&items, true, self.is_binary, settings);
        }
        if self.is_strict || self.is_unique {
            self.check_keys(&items, settings)?;
        }
        if self.is_strict {
            let kept = items.as_chunks::<2>().0.iter().filter(|[_, value]| !self.is_null(value));
            items = kept.flatten().cloned().collect();
        }
        write::object_of(&items, true, self.is_binary, settings)
    }

    /// As in PostgreSQL, an object of `jsonb` loses JSON's nulls as well.
    fn is_null(self, value: &Datum) -> bool {
        match value {
            Datum::Json(json) => self.is_binary && Kind::of(json) == Kind::Null,
            Datum::Jsonb(json) => self.is_binary && Kind::of(json) == Kind::Null,
            _ => value.is_null(),
        }
    }

    fn check_keys(self, items: &[Datum], settings: &Settings) -> Result<()> {
        let (mut seen, mut room) = (FxHashSet::default(), Room::new(settings));
        for key in items.iter().step_by(2) {
            if key.is_null() && !self.is_binary {
                let message = "null value not allowed for object key";
                return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
            }
            let key = write::key_text(key, settings)?;
            room.grow(if self.is_unique { 2 * size_of::<String>() + key.len() } else { 0 })?;
            if self.is_unique
                && let Some(key) = seen.replace(key)
            {
                let shown = if self.is_binary { String::new() } else { format!(": \"{key}\"") };
                let message = format!("duplicate JSON object key value{shown}");
                return Err(Error::new(SqlState::DUPLICATE_JSON_OBJECT_KEY_VALUE, message));
            }
        }
        Ok(())
    }
}
