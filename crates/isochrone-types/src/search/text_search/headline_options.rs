//! The options of `ts_headline`, such as `MaxWords=10, StartSel="<em>"`.

use super::lexeme::eat;
use crate::text::{is_space, parse_text};
use crate::{Error, Result, Settings, Type};

/// The longest marker or delimiter.
const MARKER_BYTES_MAX: usize = 32_767;

pub(super) struct Options {
    pub words_min: i64,
    pub words_max: i64,
    /// An excerpt avoids ending in a word of at most so many bytes.
    pub short_word: i64,
    /// 0 asks for the one best excerpt.
    pub fragments_max: i64,
    pub highlights_all: bool,
    pub start: String,
    pub stop: String,
    pub delimiter: String,
}

impl Options {
    /// 42601 for a malformed list, 22023 for an unknown option or one out of range.
    pub fn parse(text: &str, settings: &Settings) -> Result<Options> {
        let mut options = Options {
            words_min: 15,
            words_max: 35,
            short_word: 3,
            fragments_max: 0,
            highlights_all: false,
            start: "<b>".into(),
            stop: "</b>".into(),
            delimiter: " ... ".into(),
        };
        let mut rest = text;
        loop {
            settings.interrupt.check()?;
            rest = rest.trim_start_matches(|c| is_space(c) || c == ',');
            if rest.is_empty() {
                return options.checked();
            }
            let malformed = || Error::syntax(format!("invalid parameter list format: \"{text:.1000}\""));
            let (name, value) = read_pair(&mut rest).ok_or_else(malformed)?;
            options.set(&name, value, settings)?;
        }
    }

    fn set(&mut self, name: &str, value: String, settings: &Settings) -> Result<()> {
        let number = || parse_text(&Type::Int4, &value, settings).map(|n| n.as_i64().unwrap_or(0));
        match &*name.to_ascii_lowercase() {
            "minwords" => self.words_min = number()?,
            "maxwords" => self.words_max = number()?,
            "shortword" => self.short_word = number()?,
            "maxfragments" => self.fragments_max = number()?,
            "highlightall" => {
                self.highlights_all =
                    ["1", "on", "t", "true", "y", "yes"].contains(&&*value.to_ascii_lowercase());
            }
            "startsel" => self.start = value,
            "stopsel" => self.stop = value,
            "fragmentdelimiter" => self.delimiter = value,
            _ => {
                return Err(Error::invalid_parameter(format!(
                    "unrecognized headline parameter: \"{name:.64}\""
                )));
            }
        }
        Ok(())
    }

    fn checked(self) -> Result<Options> {
        let fault = if [&self.start, &self.stop, &self.delimiter].iter().any(|s| s.len() > MARKER_BYTES_MAX) {
            "StartSel, StopSel or FragmentDelimiter is too long"
        } else if !self.highlights_all && !(1..self.words_max).contains(&self.words_min) {
            "MinWords must be positive and less than MaxWords"
        } else if !self.highlights_all && self.short_word.min(self.fragments_max) < 0 {
            "ShortWord and MaxFragments must not be negative"
        } else {
            return Ok(self);
        };
        Err(Error::invalid_parameter(fault))
    }
}

fn read_pair(rest: &mut &str) -> Option<(String, String)> {
    let name = if eat(rest, '"') { read_quoted(rest, '"')? } else { read_bare(rest, '=')? };
    *rest = rest.trim_start_matches(is_space).strip_prefix('=')?.trim_start_matches(is_space);
    let value = if let Some(inside) = rest.strip_prefix("E'").or(rest.strip_prefix('\'')) {
        *rest = inside;
        read_quoted(rest, '\'')?.replace("\\\\", "\\")
    } else if eat(rest, '"') {
        read_quoted(rest, '"')?
    } else {
        read_bare(rest, ',')?
    };
    Some((name, value))
}

/// From behind the opening quote. A doubled quote stands for itself.
fn read_quoted(rest: &mut &str, quote: char) -> Option<String> {
    let mut text = String::new();
    loop {
        let piece;
        (piece, *rest) = rest.split_once(quote)?;
        text.push_str(piece);
        if !eat(rest, quote) {
            return Some(text);
        }
        text.push(quote);
    }
}

/// The first character may be any.
fn read_bare(rest: &mut &str, end: char) -> Option<String> {
    let all = *rest;
    *rest = all.strip_prefix(|_: char| true)?.trim_start_matches(|c| c != end && !is_space(c));
    Some(all[..all.len() - rest.len()].to_owned())
}
