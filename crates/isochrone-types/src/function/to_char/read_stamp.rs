//! `to_timestamp` and `to_date`: reading by the templates of [`super::stamp`].
//!
//! Without FX, blanks around fields do not count and any separator stands for any other. Failure: 22007 for text that does
//! not fit the template, 22008 for a field out of range.
//!
//! SQL/JSON paths read by the standard's rules instead: text and template must match to their ends.

use std::collections::BTreeMap;

use super::stamp::{DAYS, MONTHS, ROMAN, pattern};
use crate::scalars::datetime::abbreviations::{Abbreviation, abbreviation};
use crate::scalars::datetime::{
    self, SECOND_MICROS, day_of_week, days_from_civil, days_in_month, round_micros,
};
use crate::{Error, Result, SqlState, Type};

#[derive(Clone, Copy)]
enum Node {
    /// `loose`: with FM or TH, its number has any width.
    Field {
        name: &'static str,
        loose: bool,
        ordinal: bool,
    },
    Separator(char),
    Char(char),
}

fn is_separator(c: char) -> bool {
    c.is_ascii_punctuation() || c.is_ascii_whitespace()
}

fn nodes(mut rest: &str, standard: bool) -> Result<Vec<Node>> {
    let (mut out, mut quoted) = (Vec::new(), false);
    loop {
        let after = ["FM", "fm", "TM", "tm"].into_iter().find_map(|p| rest.strip_prefix(p)).unwrap_or(rest);
        if !quoted && let Some((name, _)) = pattern(after) {
            let behind = ["TH", "th"].into_iter().find_map(|s| after[name.len()..].strip_prefix(s));
            out.push(Node::Field {
                name,
                loose: after.len() < rest.len() || behind.is_some(),
                ordinal: behind.is_some(),
            });
            rest = behind.unwrap_or(&after[name.len()..]);
            continue;
        }
        let mut chars = rest.chars();
        match chars.next() {
            None => return Ok(out),
            Some('"') => quoted = !quoted,
            Some(c) if standard && !quoted && !" ',-./:;".contains(c) => {
                return Err(invalid(format!("invalid datetime format separator: \"{c}\"")));
            }
            Some('\\') if quoted || rest.starts_with("\\\"") => out.extend(chars.next().map(Node::Char)),
            Some(c) => out.push(if !quoted && is_separator(c) { Node::Separator(c) } else { Node::Char(c) }),
        }
        rest = chars.as_str();
    }
}

/// For a pattern of names: the field that it sets, and the names from 1 on.
fn names(pattern: &str) -> Option<(&'static str, Vec<&'static str>)> {
    Some(match pattern {
        "AM" | "PM" => ("PM", vec!["AM", "PM"]),
        "A.M." | "P.M." => ("PM", vec!["A.M.", "P.M."]),
        "AD" | "BC" => ("BC", vec!["AD", "BC"]),
        "A.D." | "B.C." => ("BC", vec!["A.D.", "B.C."]),
        "MONTH" => ("MM", MONTHS.to_vec()),
        "MON" => ("MM", MONTHS.map(|m| &m[..3]).to_vec()),
        "RM" => ("MM", ROMAN.to_vec()),
        "DAY" => ("D", DAYS.to_vec()),
        "DY" => ("D", DAYS.map(|d| &d[..3]).to_vec()),
        _ => return None,
    })
}

/// Does the pattern read an offset from Greenwich, which may begin with a sign?
fn has_sign(pattern: &str) -> bool {
    matches!(pattern, "TZH" | "TZ" | "OF")
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_DATETIME_FORMAT, message)
}

fn overflow() -> Error {
    Error::new(SqlState::DATETIME_FIELD_OVERFLOW, "date/time field value out of range")
}

#[derive(Default)]
struct Reader<'a> {
    rest: &'a str,
    /// By the plainest pattern that sets them. 0 counts as not given.
    fields: BTreeMap<&'static str, i64>,
    /// Is the date one of ISO weeks? `None` while no pattern has told.
    iso: Option<bool>,
    twelve_hours: bool,
    short_year: bool,
    precision: Option<u8>,
    zone_sign: Option<i64>,
    abbreviation: Option<Abbreviation>,
}

impl Reader<'_> {
    fn skip(&mut self, wanted: impl Fn(char) -> bool) -> bool {
        self.rest.strip_prefix(wanted).map(|rest| self.rest = rest).is_some()
    }

    fn skip_blanks(&mut self) -> i64 {
        std::iter::from_fn(|| self.skip(|c| c.is_ascii_whitespace()).then_some(1)).sum()
    }

    /// A number, of a fixed width or of any; and its width.
    fn number(&mut self, name: &str, width: Option<usize>) -> Result<(i64, usize)> {
        self.skip_blanks();
        let sign = usize::from(self.rest.starts_with(['+', '-']));
        let most = sign + self.rest[sign..].bytes().take_while(u8::is_ascii_digit).count();
        let width = width.unwrap_or(most);
        if width > most || width <= sign {
            return Err(invalid(format!("invalid value \"{}\" for \"{name}\"", self.rest)));
        }
        let digits;
        (digits, self.rest) = self.rest.split_at(width);
        Ok((digits.parse::<i32>().map_err(|_| overflow())?.into(), width))
    }

    /// Takes the longest abbreviation of a time zone that comes next, if there is one.
    fn skip_abbreviation(&mut self) -> bool {
        const LETTERS_MAX: usize = 10;
        let rest = self.rest;
        let found = (1..=LETTERS_MAX)
            .rev()
            .find_map(|n| Some((abbreviation(&rest.get(..n)?.to_ascii_lowercase())?, &rest[n..])));
        found.map(|(meaning, rest)| (self.abbreviation, self.rest) = (Some(meaning), rest)).is_some()
    }

    /// Reads by a pattern: the field that it sets, and its value.
    fn field(&mut self, name: &'static str, fixed: bool) -> Result<(&'static str, i64)> {
        if name.starts_with(['I', 'Y', 'W'])
            || matches!(name, "D" | "DD" | "DDD" | "MM" | "MON" | "MONTH" | "RM")
        {
            let iso = name.starts_with('I');
            if self.iso.replace(iso) == Some(!iso) {
                return Err(invalid("invalid combination of date conventions"));
            }
        }
        self.twelve_hours |= matches!(name, "HH" | "HH12" | "AM" | "PM" | "A.M." | "P.M.");
        if let Some((field, names)) = names(name) {
            let fitting = names
                .into_iter()
                .zip(1..)
                .filter(|(n, _)| self.rest.get(..n.len()).is_some_and(|r| r.eq_ignore_ascii_case(n)));
            let (found, n) = fitting
                .max_by_key(|(n, _)| n.len())
                .ok_or_else(|| invalid(format!("invalid value \"{}\" for \"{name}\"", self.rest)))?;
            self.rest = &self.rest[found.len()..];
            return Ok((field, n));
        }
        let width = match name {
            "TZ" | "OF" => {
                let hours = self.number(name, fixed.then_some(2))?.0;
                if self.skip(|c| c == ':') {
                    let minutes = self.number(name, fixed.then_some(2))?.0;
                    self.fields.insert("TZM", minutes);
                }
                return Ok(("TZH", hours));
            }
            "Y,YYY" => {
                let thousands = self.number(name, None)?.0;
                self.skip(|c| c == ',');
                return Ok(("YYYY", thousands * 1000 + self.number(name, Some(3))?.0));
            }
            "ID" => 1,
            "HH12" | "HH24" | "TZH" | "TZM" => 2,
            "MS" | "IDDD" => 3,
            "US" => 6,
            _ if name.starts_with("FF") => usize::from(*self.precision.insert(name.as_bytes()[2] - b'0')),
            _ => name.len(),
        };
        let (n, digits) = self.number(name, fixed.then_some(width))?;
        Ok(match name {
            "YYYY" | "IYYY" => ("YYYY", n),
            "YYY" | "YY" | "Y" | "IYY" | "IY" | "I" => {
                self.short_year = width <= 2;
                // The year nearest to 2020 that ends so.
                (
                    "YYYY",
                    n + match n {
                        _ if digits >= 4 => 0,
                        70..100 => 1900,
                        520.. => 1000,
                        _ => 2000,
                    },
                )
            }
            "HH12" | "HH24" => ("HH", n),
            "SSSSS" => ("SSSS", n),
            "IDDD" => ("DDD", n),
            "IW" => ("WW", n),
            "ID" => ("D", if n >= 7 { 1 } else { n + 1 }),
            "MS" => ("MS", n * 10i64.pow(3 - digits.min(3) as u32)),
            _ if name == "US" || name.starts_with("FF") => ("US", n * 10i64.pow(6 - digits.min(6) as u32)),
            _ => (name, n),
        })
    }

    fn get(&self, field: &str) -> Option<i64> {
        self.fields.get(field).copied().filter(|n| *n != 0)
    }

    fn days(&self) -> Result<i64> {
        let era = if self.get("BC") == Some(2) { -1 } else { 1 };
        let year = era
            * match (self.get("YYYY"), self.get("CC")) {
                (Some(y), Some(c)) if self.short_year => {
                    c.signum() * ((c.abs() - 1) * 100 + (y - 1).rem_euclid(100) + 1)
                }
                (None, Some(c)) if c * era < 0 => c * 100,
                (None, Some(c)) => c.signum() * ((c.abs() - 1) * 100 + 1),
                (year, _) => year.unwrap_or(0),
            };
        // There is no year 0.
        let (year, iso) = (year + i64::from(year < 0), self.iso == Some(true));
        let fourth = days_from_civil(year, 1, 4);
        let first = fourth - if iso { (day_of_week(fourth) + 6) % 7 } else { 3 };
        let week = |field| self.get(field).map(|w| (w - 1) * 7 + 1);
        let (month, day) = (self.get("MM").unwrap_or(1), week("W").or(self.get("DD")).unwrap_or(1));
        match (self.get("J"), week("WW").or(self.get("DDD"))) {
            (Some(julian), _) => Ok(julian - 2_451_545),
            (_, Some(n)) if iso && week("WW").is_some() => {
                Ok(first + n - 1 + self.get("D").map_or(0, |d| (d + 5) % 7))
            }
            (_, Some(_)) if year == 0 && era > 0 => {
                Err(invalid("cannot calculate day of year without year information"))
            }
            (_, Some(n)) if month <= 1 || day <= 1 => Some(first + n - 1)
                .filter(|d| iso || (first..days_from_civil(year + 1, 1, 1)).contains(d))
                .ok_or_else(overflow),
            _ if (1..=12).contains(&month) && (1..=days_in_month(year, month)).contains(&day) => {
                Ok(days_from_civil(year, month, day))
            }
            _ => Err(overflow()),
        }
    }

    fn micros(&self) -> Result<i64> {
        let [all, millis, micros] = ["SSSS", "MS", "US"].map(|f| self.get(f).unwrap_or(0));
        let mut hour = self.get("HH").unwrap_or(all / 3600);
        if self.twelve_hours {
            if !(1..=12).contains(&hour) {
                return Err(invalid(format!("hour \"{hour}\" is invalid for the 12-hour clock")));
            }
            hour = hour % 12 + if self.get("PM") == Some(2) { 12 } else { 0 };
        }
        let parts = [
            (hour, 24),
            (self.get("MI").unwrap_or(all / 60 % 60), 60),
            (self.get("SS").unwrap_or(all % 60), 60),
            (millis * 1000 + micros, SECOND_MICROS),
        ];
        let micros =
            parts.into_iter().try_fold(0, |sum, (n, end)| (0..end).contains(&n).then(|| sum * end + n));
        Ok(round_micros(micros.ok_or_else(overflow)?, self.precision))
    }

    fn east(&self, days: i64, micros: i64) -> Result<Option<i64>> {
        if let (Some(abbreviation), None) = (self.abbreviation, self.zone_sign) {
            let local = days.saturating_mul(datetime::DAY_MICROS).saturating_add(micros);
            let local = local.clamp(datetime::TIMESTAMP_MIN, datetime::TIMESTAMP_END);
            return Ok(Some(abbreviation.offset(local, true).into()));
        }
        let [hours @ 0..=15, minutes @ 0..60] = ["TZH", "TZM"].map(|f| self.get(f).unwrap_or(0)) else {
            return Err(Error::new(
                SqlState::INVALID_TIME_ZONE_DISPLACEMENT_VALUE,
                "time zone displacement out of range",
            ));
        };
        Ok(self.zone_sign.map(|sign| sign * (hours * 3600 + minutes * 60)))
    }
}

/// Days since 2000, microseconds of the day, and seconds east of Greenwich if the text tells them.
pub(super) fn read(text: &str, template: &str, standard: bool) -> Result<(i64, i64, Option<i64>)> {
    let (nodes, mut r) = (nodes(template, standard)?, Reader { rest: text, ..Reader::default() });
    // `spare`: how many more characters were skipped since the last field than the template has.
    let (mut exact, mut spare) = (standard, 0);
    for (i, node) in nodes.iter().enumerate() {
        if r.rest.is_empty() && standard {
            return Err(invalid("input string is too short for datetime format"));
        } else if r.rest.is_empty() {
            break;
        }
        exact |= matches!(node, Node::Field { name: "FX", .. });
        if !exact && (i == 0 || matches!(node, Node::Field { .. })) {
            spare += r.skip_blanks();
        }
        match *node {
            Node::Field { name: "FX", .. } => {}
            Node::Separator(c) | Node::Char(c) if standard => {
                if !r.skip(|found| found == c) {
                    return Err(invalid(format!("unmatched format character \"{c}\"")));
                }
            }
            Node::Separator(_) if !exact => spare -= i64::from(!r.skip(is_separator)),
            Node::Char(_) if !exact && spare > 0 => spare -= 1,
            Node::Separator(_) | Node::Char(_) => _ = r.skip(|_| true),
            Node::Field { name: "TZ", .. } if r.skip_abbreviation() => {
                spare = if exact { 0 } else { r.skip_blanks() }
            }
            Node::Field { name, loose, ordinal } => {
                if has_sign(name) {
                    // The minus may have been taken for a separator.
                    let taken = spare > 0 && text[..text.len() - r.rest.len()].ends_with('-');
                    r.zone_sign =
                        Some(if !r.skip(|c| c == '+') && (r.skip(|c| c == '-') || taken) { -1 } else { 1 });
                } else if name == "TZM" {
                    r.zone_sign.get_or_insert(1);
                }
                let digit_follows = match nodes.get(i + 1) {
                    Some(Node::Field { name, .. }) => names(name).is_none() && !has_sign(name),
                    next => matches!(next, Some(Node::Char('0'..='9'))),
                };
                let (field, value) = r.field(name, digit_follows && !loose)?;
                if r.fields.insert(field, value).is_some_and(|old| old != 0 && old != value) {
                    return Err(invalid(format!(
                        "conflicting values for \"{name}\" field in formatting string"
                    )));
                }
                for _ in 0..2 {
                    r.skip(|_| ordinal);
                }
                spare = if exact { 0 } else { r.skip_blanks() };
            }
        }
    }
    if standard && !r.rest.trim_ascii().is_empty() {
        return Err(invalid("trailing characters remain in input string after datetime format"));
    }
    let micros = r.micros()?;
    let days = r.days()?;
    Ok((days, micros, r.east(days, micros)?))
}

/// The type, without a time zone, that the fields of a standard template make.
pub(super) fn local_type(template: &str) -> Result<Type> {
    let (mut dated, mut timed, mut zoned) = (false, false, false);
    for node in nodes(template, true)? {
        let Node::Field { name, .. } = node else { continue };
        match name {
            "FX" => {}
            "TZH" | "TZM" | "TZ" | "OF" => zoned = true,
            "AM" | "PM" | "A.M." | "P.M." | "MI" | "MS" | "US" => timed = true,
            _ if name.starts_with(['H', 'S', 'F']) => timed = true,
            _ => dated = true,
        }
    }
    match (dated, timed) {
        (true, true) => Ok(Type::Timestamp(None)),
        (false, true) => Ok(Type::Time(None)),
        (true, false) if zoned => Err(invalid("datetime format is zoned but not timed")),
        (true, false) => Ok(Type::Date),
        (false, false) => Err(invalid("datetime format is not dated and not timed")),
    }
}
