//! Intervals from text, as PostgreSQL reads them: `1 year 2 mons`, `1-2 3 4:05:06`, `P1Y2M3DT4H5M6S`, `90 min ago`.
//!
//! A number's unit is the word behind it. Without one it counts days before a clock time, and otherwise the last field
//! of the type (`interval hour`), or seconds. No unit comes twice.
//!
//! Failure: 22007 for what is no interval, 22015 for a part out of range, 22008 when all parts together are.

use super::parse::{fraction, is_word};
use super::token::{Field, Kind, fields};
use super::*;
use crate::datum::Interval;
use crate::types::{IntervalFields, IntervalModifier};

/// Longest text of an interval, in bytes.
const BYTES_MAX: usize = 256;
/// Words are looked at up to here.
const WORD_BYTES_MAX: usize = 10;
/// Largest number of an ISO 8601 text.
const ISO_NUMBER_MAX: f64 = 1e15;

enum Fail {
    Format,
    Overflow,
}

type Part<T> = Result<T, Fail>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Unit {
    Microsecond,
    Millisecond,
    Second,
    Minute,
    Hour,
    Day,
    Week,
    Month,
    Year,
    Decade,
    Century,
    Millennium,
    /// A word that no number can count.
    None,
}

/// The units of a clock time, as bits by [`Unit`].
const CLOCK: u32 = 0b1_1111;
const SUBSECONDS: u32 = 0b111;

impl Unit {
    fn bit(self) -> u32 {
        1 << self as u32
    }

    /// What the last number means in `interval day to hour`.
    fn last_of(fields: Option<IntervalFields>) -> Unit {
        use IntervalFields::*;
        match fields {
            Some(Year) => Unit::Year,
            Some(Month | YearToMonth) => Unit::Month,
            Some(Day) => Unit::Day,
            Some(Hour | DayToHour) => Unit::Hour,
            Some(Minute | HourToMinute | DayToMinute) => Unit::Minute,
            _ => Unit::Second,
        }
    }
}

fn unit(word: &str) -> Option<Unit> {
    // The longest of them are known by their beginning.
    let word = word.get(..WORD_BYTES_MAX).unwrap_or(word);
    Some(match word {
        "us" | "usec" | "usecs" | "usecond" | "useconds" | "microsecon" => Unit::Microsecond,
        "ms" | "msec" | "msecs" | "msecond" | "mseconds" | "millisecon" => Unit::Millisecond,
        "s" | "sec" | "secs" | "second" | "seconds" => Unit::Second,
        "m" | "min" | "mins" | "minute" | "minutes" => Unit::Minute,
        "h" | "hr" | "hrs" | "hour" | "hours" => Unit::Hour,
        "d" | "day" | "days" => Unit::Day,
        "w" | "week" | "weeks" => Unit::Week,
        "mon" | "mons" | "month" | "months" => Unit::Month,
        "y" | "yr" | "yrs" | "year" | "years" => Unit::Year,
        "dec" | "decs" | "decade" | "decades" => Unit::Decade,
        "c" | "cent" | "century" | "centuries" => Unit::Century,
        "mil" | "mils" | "millennium" | "millennia" => Unit::Millennium,
        "qtr" | "quarter" | "timezone" | "timezone_h" | "timezone_m" => Unit::None,
        _ => return None,
    })
}

/// What a text adds up to.
#[derive(Default)]
struct Sum {
    years: i32,
    months: i32,
    days: i32,
    micros: i64,
}

fn scaled(sum: i32, n: i64, scale: i32) -> Part<i32> {
    let n = i32::try_from(n).ok().and_then(|n| n.checked_mul(scale));
    n.and_then(|n| sum.checked_add(n)).ok_or(Fail::Overflow)
}

impl Sum {
    /// Adds a number, whole part and fraction, of a unit. Fractions go to the next smaller part.
    fn add(&mut self, unit: Unit, whole: i64, frac: f64) -> Part<()> {
        let micros = |n| (n, 0.0, 0.0);
        let (size, days, years) = match unit {
            Unit::Microsecond => micros(1),
            Unit::Millisecond => micros(1_000),
            Unit::Second => micros(SECOND_MICROS),
            Unit::Minute => micros(60 * SECOND_MICROS),
            Unit::Hour => micros(3600 * SECOND_MICROS),
            Unit::Day => (0, 1.0, 0.0),
            Unit::Week => (0, 7.0, 0.0),
            Unit::Month => (0, 30.0, 0.0),
            Unit::Year => (0, 0.0, 1.0),
            Unit::Decade => (0, 0.0, 10.0),
            Unit::Century => (0, 0.0, 100.0),
            Unit::Millennium => (0, 0.0, 1_000.0),
            Unit::None => return Err(Fail::Format),
        };
        if size != 0 {
            let all = whole.checked_mul(size).and_then(|n| self.micros.checked_add(n));
            self.micros = all.ok_or(Fail::Overflow)?;
            return self.add_micros(frac * size as f64);
        }
        if years != 0.0 {
            self.years = scaled(self.years, whole, years as i32)?;
            self.months = scaled(self.months, (frac * years * 12.0).round_ties_even() as i64, 1)?;
            return Ok(());
        }
        if unit == Unit::Month {
            self.months = scaled(self.months, whole, 1)?;
        } else {
            self.days = scaled(self.days, whole, days as i32)?;
        }
        let frac = frac * days;
        self.days = scaled(self.days, frac.trunc() as i64, 1)?;
        self.add_micros(frac.fract() * DAY_MICROS as f64)
    }

    fn add_micros(&mut self, v: f64) -> Part<()> {
        let rest = v.fract();
        let more = if rest.abs() > 0.5 { rest.signum() as i64 } else { 0 };
        self.micros = self.micros.checked_add(v as i64 + more).ok_or(Fail::Overflow)?;
        Ok(())
    }

    fn negated(self) -> Part<Sum> {
        let n = || {
            Some(Sum {
                years: self.years.checked_neg()?,
                months: self.months.checked_neg()?,
                days: self.days.checked_neg()?,
                micros: self.micros.checked_neg()?,
            })
        };
        n().ok_or(Fail::Overflow)
    }
}

/// The number that a text begins with, sign included (0 without digits), and the rest.
fn leading(text: &str) -> Part<(i64, &str)> {
    let sign = usize::from(text.starts_with(['+', '-']));
    let end = text[sign..].find(|c: char| !c.is_ascii_digit()).map_or(text.len(), |n| n + sign);
    if end == sign {
        return Ok((0, &text[sign..]));
    }
    Ok((text[..end].parse().map_err(|_| Fail::Overflow)?, &text[end..]))
}

/// `h:m[:s[.f]]` in microseconds. Two numbers are minutes and seconds where the type or a fraction says so.
fn clock(text: &str, kept: Option<IntervalFields>) -> Part<i64> {
    let (first, rest) = leading(text)?;
    let (second, rest) = leading(rest.strip_prefix(':').ok_or(Fail::Format)?)?;
    let frac = |t: &str| if t.is_empty() { Ok(0) } else { fraction(t).ok_or(Fail::Format) };
    let (hours, minutes, seconds, micros) = match rest.strip_prefix(':') {
        Some(rest) => {
            let (third, rest) = leading(rest)?;
            (first, second, third, frac(rest)?)
        }
        None if !rest.is_empty() || kept == Some(IntervalFields::MinuteToSecond) => {
            (0, first, second, frac(rest)?)
        }
        None => (first, second, 0, 0),
    };
    if hours < 0 || !(0..60).contains(&minutes) || !(0..=60).contains(&seconds) {
        return Err(Fail::Overflow);
    }
    let rest = (minutes * 60 + seconds) * SECOND_MICROS + micros;
    hours.checked_mul(3600 * SECOND_MICROS).and_then(|h| h.checked_add(rest)).ok_or(Fail::Overflow)
}

/// Units stand behind their numbers, so the fields are read from the last one on.
fn sum_fields(all: &[Field], kept: Option<IntervalFields>) -> Part<Sum> {
    let mut sum = Sum::default();
    let mut known = 0;
    let mut ago = false;
    let mut of: Option<Unit> = None;
    for field in all.iter().rev() {
        let text = field.text.as_str();
        let found = match field.kind {
            Kind::Word | Kind::SignedWord => {
                if text == "ago" {
                    ago = true;
                    of = Some(Unit::None);
                } else {
                    of = Some(unit(text).ok_or(Fail::Format)?);
                }
                continue;
            }
            Kind::Time => {
                // Replaces what fractions of days have left.
                sum.micros = clock(text, kept)?;
                of = Some(Unit::Day);
                CLOCK
            }
            Kind::Signed if text.contains(':') => {
                let micros = clock(&text[1..], kept).map_err(|_| Fail::Format)?;
                sum.micros = if text.starts_with('-') { -micros } else { micros };
                of = Some(Unit::Day);
                CLOCK
            }
            Kind::Signed | Kind::Number | Kind::Date => {
                let (mut n, rest) = leading(text)?;
                let negative = text.starts_with('-');
                let mut unit = of.unwrap_or_else(|| Unit::last_of(kept));
                let mut frac = 0.0;
                if let Some(months) = rest.strip_prefix('-') {
                    // SQL's years and months
                    let (months, rest) = leading(months)?;
                    if !(0..12).contains(&months) {
                        return Err(Fail::Overflow);
                    }
                    if !rest.is_empty() {
                        return Err(Fail::Format);
                    }
                    unit = Unit::Month;
                    let months = if negative { -months } else { months };
                    n = n.checked_mul(12).and_then(|n| n.checked_add(months)).ok_or(Fail::Overflow)?;
                } else if let Some(digits) = rest.strip_prefix('.') {
                    if !digits.bytes().all(|b| b.is_ascii_digit()) {
                        return Err(Fail::Format);
                    }
                    frac = format!("0.{digits}0").parse().map_err(|_| Fail::Format)?;
                    if negative {
                        frac = -frac;
                    }
                } else if !rest.is_empty() {
                    return Err(Fail::Format);
                }
                sum.add(unit, n, frac)?;
                // A number before hours counts days.
                of = Some(if unit == Unit::Hour { Unit::Day } else { unit });
                if unit == Unit::Second && frac != 0.0 { SUBSECONDS } else { unit.bit() }
            }
        };
        if found & known != 0 {
            return Err(Fail::Format);
        }
        known |= found;
    }
    if known == 0 {
        return Err(Fail::Format);
    }
    if ago { sum.negated() } else { Ok(sum) }
}

/// A number of an ISO 8601 text: whole part, fraction, digits before the point, and the rest.
fn iso_number(text: &str) -> Part<(i64, f64, usize, &str)> {
    let b = text.as_bytes();
    let digits = |mut at: usize| {
        while b.get(at).is_some_and(u8::is_ascii_digit) {
            at += 1;
        }
        at
    };
    let start = usize::from(b.first() == Some(&b'-'));
    let whole = digits(start);
    let mut end = if b.get(whole) == Some(&b'.') { digits(whole + 1) } else { whole };
    if matches!(b.get(end), Some(b'e' | b'E')) {
        let sign = usize::from(matches!(b.get(end + 1), Some(b'+' | b'-')));
        let exponent = digits(end + 1 + sign);
        if exponent > end + 1 + sign {
            end = exponent;
        }
    }
    let v: f64 = text[..end].parse().map_err(|_| Fail::Format)?;
    if v.abs() > ISO_NUMBER_MAX {
        return Err(Fail::Overflow);
    }
    Ok((v.trunc() as i64, v.fract(), whole - start, &text[end..]))
}

/// ISO 8601 with designators (`P1Y2M3DT4H5M6S`), or like a date and time (`P0001-02-03T04:05:06`, `P00010203T040506`).
fn sum_iso(text: &str) -> Part<Sum> {
    let mut sum = Sum::default();
    let mut rest = text.strip_prefix('P').filter(|r| !r.is_empty()).ok_or(Fail::Format)?;
    let mut date = true;
    let mut first = true;
    while !rest.is_empty() {
        if let Some(r) = rest.strip_prefix('T') {
            (date, first, rest) = (false, true, r);
            continue;
        }
        let (n, frac, digits, after) = iso_number(rest)?;
        let unit = match (after.as_bytes().first(), date) {
            (Some(b'Y'), true) => Unit::Year,
            (Some(b'M'), true) => Unit::Month,
            (Some(b'W'), true) => Unit::Week,
            (Some(b'D'), true) => Unit::Day,
            (Some(b'H'), false) => Unit::Hour,
            (Some(b'M'), false) => Unit::Minute,
            (Some(b'S'), false) => Unit::Second,
            _ if !first => return Err(Fail::Format),
            (None | Some(b'T'), true) if digits == 8 => {
                sum.add(Unit::Year, n / 10_000, 0.0)?;
                sum.add(Unit::Month, n / 100 % 100, 0.0)?;
                sum.add(Unit::Day, n % 100, frac)?;
                rest = after;
                continue;
            }
            (None, false) if digits == 6 => {
                sum.add(Unit::Hour, n / 10_000, 0.0)?;
                sum.add(Unit::Minute, n / 100 % 100, 0.0)?;
                sum.add(Unit::Second, n % 100, frac)?;
                return Ok(sum);
            }
            (None | Some(b'-' | b'T'), true) => {
                rest = sum_separated(&mut sum, rest, '-', [Unit::Year, Unit::Month, Unit::Day])?;
                if !rest.is_empty() && !rest.starts_with('T') {
                    return Err(Fail::Format);
                }
                continue;
            }
            (None | Some(b':'), false) => {
                rest = sum_separated(&mut sum, rest, ':', [Unit::Hour, Unit::Minute, Unit::Second])?;
                return if rest.is_empty() { Ok(sum) } else { Err(Fail::Format) };
            }
            _ => return Err(Fail::Format),
        };
        sum.add(unit, n, frac)?;
        rest = &after[1..];
        first = false;
    }
    Ok(sum)
}

/// Up to three numbers with a separator between them.
fn sum_separated<'a>(sum: &mut Sum, text: &'a str, separator: char, units: [Unit; 3]) -> Part<&'a str> {
    let mut rest = text;
    for (i, unit) in units.into_iter().enumerate() {
        if i > 0 {
            match rest.strip_prefix(separator) {
                Some(r) => rest = r,
                None => break,
            }
        }
        let (n, frac, _, after) = iso_number(rest)?;
        sum.add(unit, n, frac)?;
        rest = after;
    }
    Ok(rest)
}

/// Reads an interval into a type with this modifier.
pub(crate) fn parse_interval(text: &str, modifier: Option<IntervalModifier>) -> Result<Interval> {
    let kept = modifier.and_then(IntervalModifier::fields);
    let all = fields(text, BYTES_MAX, is_word);
    if let Some([only]) = all.as_deref() {
        match &*only.text {
            "infinity" | "+infinity" => return Ok(Interval::INFINITY),
            "-infinity" => return Ok(Interval::NEG_INFINITY),
            _ => {}
        }
    }
    let sum = match all.ok_or(Fail::Format).and_then(|f| sum_fields(&f, kept)) {
        Err(Fail::Format) => sum_iso(text),
        sum => sum,
    };
    let sum = sum.map_err(|f| match f {
        Fail::Format => Error::new(
            SqlState::INVALID_DATETIME_FORMAT,
            format!("invalid input syntax for type interval: \"{text}\""),
        ),
        Fail::Overflow => Error::new(
            SqlState::INTERVAL_FIELD_OVERFLOW,
            format!("interval field value out of range: \"{text}\""),
        ),
    })?;
    let months = i64::from(sum.years) * 12 + i64::from(sum.months);
    let months = i32::try_from(months).map_err(|_| interval_out_of_range())?;
    Ok(cut_interval(&Interval { months, days: sum.days, micros: sum.micros }, modifier))
}

/// What of an interval a type with this modifier keeps.
pub(crate) fn cut_interval(v: &Interval, modifier: Option<IntervalModifier>) -> Interval {
    let Some(modifier) = modifier.filter(|_| v.is_finite()) else { return *v };
    use IntervalFields::*;
    let to = |unit: i64| Interval { micros: v.micros - v.micros % unit, ..*v };
    let cut = match modifier.fields() {
        Some(Year) => Interval { months: v.months / 12 * 12, days: 0, micros: 0 },
        Some(Month | YearToMonth) => Interval { months: v.months, days: 0, micros: 0 },
        Some(Day) => Interval { micros: 0, ..*v },
        Some(Hour | DayToHour) => to(3600 * SECOND_MICROS),
        Some(Minute | DayToMinute | HourToMinute) => to(60 * SECOND_MICROS),
        Some(Second | DayToSecond | HourToSecond | MinuteToSecond) | None => *v,
    };
    let rounded = Interval { micros: round_micros(cut.micros, modifier.digits()), ..cut };
    // Rounding stops at the end of the range, which must not make an infinity.
    if rounded.is_finite() { rounded } else { cut }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::to_text;
    use crate::{Datum, Settings, Type};

    fn read(text: &str, modifier: Option<IntervalModifier>) -> String {
        match parse_interval(text, modifier) {
            Ok(v) => to_text(&Datum::Interval(v), &Type::Interval(None), &Settings::default()),
            Err(e) => e.sqlstate.code().to_owned(),
        }
    }

    /// What PostgreSQL 15 answers.
    #[test]
    fn texts_mean_what_they_do_in_postgresql() {
        let cases = "1:00 0.5 days = 01:00:00|0.5 days 1:00 = 13:00:00|178956971 years = 22008|2147483648 days = 22015\
            |1 day 1 day = 22007|1 day ago 2 hours = -1 days -02:00:00|5 ago = 22007|1 -02:03 = 1 day -02:03:00\
            |-1 02:03 = -1 days +02:03:00|-1-2 = -1 years -2 mons|1-2 3 4:05:06 = 1 year 2 mons 3 days 04:05:06\
            |1-12 = 22015|1 microsecondfoo = 00:00:00.000001|5 qtr = 22007|1e3 seconds = 22007|1.5.5 = 22007\
            |P1Y2M3DT4H5M6.7S = 1 year 2 mons 3 days 04:05:06.7|P1.5Y = 1 year 6 mons|P1W2D = 9 days\
            |P0002-06-07T01:30:00 = 2 years 6 mons 7 days 01:30:00|PT = 00:00:00|P1YT = 1 year|P = 22007\
            |P00021015T103020 = 2 years 10 mons 15 days 10:30:20|p1y = 22007|P+1D = 22007|P1Y 2M = 22007\
            |-9223372036854775808 us = -2562047788:00:54.775808|-9223372036854775808 us ago = 22015\
            |2562047789:00:00 = 22015|1.55 days = 1 day 13:12:00|1.1 mons = 1 mon 3 days\
            |0.3 weeks = 2 days 02:24:00|@ 1 minute ago = -00:01:00|- 2 days = -2 days| = 22007|1:60 = 22015";
        for case in cases.split('|') {
            let (text, want) = case.split_once("= ").unwrap();
            assert_eq!(read(text.trim_end(), None), want, "{text}");
        }
    }

    #[test]
    fn a_modifier_gives_numbers_a_unit_and_cuts_the_rest() {
        use IntervalFields::*;
        let cases = [
            ("10", Year, None, "10 years"),
            ("10", YearToMonth, None, "10 mons"),
            ("10", Minute, None, "00:10:00"),
            ("1 2", DayToHour, None, "1 day 02:00:00"),
            ("1 2:03", DayToHour, None, "1 day 02:00:00"),
            ("1 2:03", MinuteToSecond, None, "1 day 00:02:03"),
            ("1 2:03:04.5678", DayToSecond, Some(2), "1 day 02:03:04.57"),
            ("1.234", Second, Some(2), "00:00:01.23"),
            ("1 year 3 mons 5 days", Year, None, "1 year"),
            ("1 year 5 days 3:00", Day, None, "1 year 5 days"),
        ];
        for (text, fields, digits, want) in cases {
            assert_eq!(read(text, IntervalModifier::new(Some(fields), digits)), want, "{text} {fields:?}");
        }
        assert_eq!(read("1 day 01:23:45.6789", IntervalModifier::new(None, Some(0))), "1 day 01:23:46");
        assert_eq!(read("-00:00:00.005", IntervalModifier::new(None, Some(2))), "-00:00:00.01");
    }
}
