//! The JSON form of messages: 64-bit numbers are text, bytes are base64, and default values are left out.

use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use isochrone_base::Bytes;
use serde_json::{Map, Value};

/// The value of a field. `names` are those of an enumeration's values.
pub trait Json: Sized + Default + PartialEq {
    fn to_json(&self, names: &[&str], out: &mut Vec<u8>);
    fn from_json(value: &Value, names: &[&str]) -> Result<Self, String>;
}

/// An object that is being written. Dropping it closes it.
pub struct Object<'a> {
    out: &'a mut Vec<u8>,
    is_empty: bool,
}

impl Object<'_> {
    pub fn open(out: &mut Vec<u8>) -> Object<'_> {
        out.push(b'{');
        Object { out, is_empty: true }
    }

    pub fn field<T: Json>(&mut self, name: &str, value: &T, names: &[&str]) {
        if *value != T::default() {
            let comma = if std::mem::take(&mut self.is_empty) { "" } else { "," };
            let _cannot_fail = write!(self.out, "{comma}\"{name}\":");
            value.to_json(names, self.out);
        }
    }
}

impl Drop for Object<'_> {
    fn drop(&mut self) {
        self.out.push(b'}');
    }
}

/// Reads a field, whose name may be written in snake case or in camel case.
pub fn field<T: Json>(object: &Map<String, Value>, name: &str, names: &[&str]) -> Result<T, String> {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(|b| *b != b'_').map(|b| b.to_ascii_lowercase())
    }
    match object.iter().find(|(given, _)| letters(given).eq(letters(name))) {
        None | Some((_, Value::Null)) => Ok(T::default()),
        Some((given, value)) => T::from_json(value, names).map_err(|why| format!("{given}: {why}")),
    }
}

macro_rules! integers {
    ($($type:ty, $read:ident;)*) => {$(
        impl Json for $type {
            fn to_json(&self, _: &[&str], out: &mut Vec<u8>) {
                let _cannot_fail = write!(out, "\"{self}\"");
            }

            fn from_json(value: &Value, _: &[&str]) -> Result<$type, String> {
                value.$read().or_else(|| value.as_str()?.parse().ok()).ok_or("expected an integer".into())
            }
        }
    )*};
}

integers! { i64, as_i64; u64, as_u64; }

impl Json for i32 {
    fn to_json(&self, names: &[&str], out: &mut Vec<u8>) {
        let _cannot_fail = match names.get(*self as usize) {
            Some(name) => write!(out, "\"{name}\""),
            None => write!(out, "{self}"),
        };
    }

    fn from_json(value: &Value, names: &[&str]) -> Result<i32, String> {
        let named = || names.iter().position(|name| Some(*name) == value.as_str()).map(|n| n as i32);
        let number = value.as_i64().and_then(|n| n.try_into().ok());
        number.or_else(named).ok_or_else(|| format!("expected one of {}", names.join(", ")))
    }
}

impl Json for bool {
    fn to_json(&self, _: &[&str], out: &mut Vec<u8>) {
        let _cannot_fail = write!(out, "{self}");
    }

    fn from_json(value: &Value, _: &[&str]) -> Result<bool, String> {
        value.as_bool().ok_or("expected true or false".into())
    }
}

impl Json for String {
    fn to_json(&self, _: &[&str], out: &mut Vec<u8>) {
        let _cannot_fail = serde_json::to_writer(out, self);
    }

    fn from_json(value: &Value, _: &[&str]) -> Result<String, String> {
        value.as_str().map(str::to_string).ok_or("expected a string".into())
    }
}

impl Json for Bytes {
    fn to_json(&self, _: &[&str], out: &mut Vec<u8>) {
        let _cannot_fail = write!(out, "\"{}\"", base64::display::Base64Display::new(self, &STANDARD));
    }

    fn from_json(value: &Value, _: &[&str]) -> Result<Bytes, String> {
        let text = value.as_str().map(|text| text.trim_end_matches('='));
        let bytes =
            text.and_then(|text| STANDARD_NO_PAD.decode(text).or_else(|_| URL_SAFE_NO_PAD.decode(text)).ok());
        bytes.map(Bytes::from).ok_or("expected a string in base64".into())
    }
}

impl<T: Json> Json for Option<T> {
    fn to_json(&self, names: &[&str], out: &mut Vec<u8>) {
        self.iter().for_each(|value| value.to_json(names, out));
    }

    fn from_json(value: &Value, names: &[&str]) -> Result<Option<T>, String> {
        T::from_json(value, names).map(Some)
    }
}

impl<T: Json> Json for Vec<T> {
    fn to_json(&self, names: &[&str], out: &mut Vec<u8>) {
        out.push(b'[');
        for (n, item) in self.iter().enumerate() {
            out.extend((n > 0).then_some(b','));
            item.to_json(names, out);
        }
        out.push(b']');
    }

    fn from_json(value: &Value, names: &[&str]) -> Result<Vec<T>, String> {
        value.as_array().ok_or("expected an array")?.iter().map(|item| T::from_json(item, names)).collect()
    }
}
