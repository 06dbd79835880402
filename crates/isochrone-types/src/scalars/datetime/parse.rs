//! Dates, times of day and timestamps from text, as PostgreSQL reads them.
//!
//! [`super::token`] cuts the text into fields. Each of them is then one part or several of a moment, by its look and by
//! what is known before it: `1999-01-08`, `Jan 8 1999`, `990108`, `1999.008`, `J2451187`, `y1999m01d08`, with the
//! session's order of day, month and year for what is ambiguous; `04:05`, `040506.7`, `4:05 PM`; an offset, an
//! abbreviation or a zone's name. No part comes twice.
//!
//! Failure: 22007 for what is none of this, 22008 for a part out of range, 22009 for an offset out of range, 22023 for
//! a zone that does not exist.

use super::abbreviations::{Abbreviation, abbreviation};
use super::token::{Field, Kind, fields};
use super::*;
use crate::settings::{DateOrder, Settings};

/// Longest text of a date or time, in bytes.
const BYTES_MAX: usize = 128;
/// Largest hour of an offset.
const OFFSET_HOUR_MAX: i64 = 15;

/// Why a text is no moment.
enum Fail {
    Format,
    Overflow,
    /// Day or month: another order may be meant.
    MonthOverflow,
    Offset,
    Zone(String),
}

type Part<T> = Result<T, Fail>;

/// The parts of a moment, as bits: which are known.
mod part {
    pub const YEAR: u32 = 1;
    pub const MONTH: u32 = 1 << 1;
    pub const DAY: u32 = 1 << 2;
    pub const DAY_OF_YEAR: u32 = 1 << 3;
    pub const DATE: u32 = YEAR | MONTH | DAY;
    pub const HOUR: u32 = 1 << 4;
    pub const MINUTE: u32 = 1 << 5;
    pub const SECOND: u32 = 1 << 6;
    pub const FRACTION: u32 = 1 << 7;
    pub const TIME: u32 = HOUR | MINUTE | SECOND | FRACTION;
    pub const ZONE: u32 = 1 << 8;
    /// An abbreviation of summer time, or the word DST.
    pub const SUMMER: u32 = 1 << 9;
    pub const DST: u32 = 1 << 10;
    pub const SPECIAL: u32 = 1 << 11;
    pub const MERIDIEM: u32 = 1 << 12;
    pub const ERA: u32 = 1 << 13;
    pub const WEEKDAY: u32 = 1 << 14;
}

/// What the number behind a letter means: `y2001m02d04`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Label {
    Year,
    /// Or minutes, behind an hour.
    Month,
    Day,
    Hour,
    Minute,
    Second,
    Julian,
    /// Behind the T of ISO 8601.
    Time,
    /// A word for a part that nothing can be given for.
    Other,
}

/// What a word means.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Word {
    Month(i64),
    Weekday,
    Pm(bool),
    Bc(bool),
    Label(Label),
    Nothing,
    Dst,
    Now,
    /// Today and so many days.
    Today(i64),
    Midnight,
    Epoch,
    Infinity(bool),
}

fn word(text: &str) -> Option<Word> {
    const MONTHS: [&str; 12] = [
        "january",
        "february",
        "march",
        "april",
        "may",
        "june",
        "july",
        "august",
        "september",
        "october",
        "november",
        "december",
    ];
    Some(match text {
        "-infinity" => Word::Infinity(false),
        "infinity" | "+infinity" => Word::Infinity(true),
        "epoch" => Word::Epoch,
        "now" => Word::Now,
        "yesterday" => Word::Today(-1),
        "today" => Word::Today(0),
        "tomorrow" => Word::Today(1),
        "allballs" => Word::Midnight,
        "ad" => Word::Bc(false),
        "bc" => Word::Bc(true),
        "am" => Word::Pm(false),
        "pm" => Word::Pm(true),
        "at" | "on" => Word::Nothing,
        "dst" => Word::Dst,
        "y" => Word::Label(Label::Year),
        "m" => Word::Label(Label::Month),
        "d" => Word::Label(Label::Day),
        "h" => Word::Label(Label::Hour),
        "mm" => Word::Label(Label::Minute),
        "s" => Word::Label(Label::Second),
        "j" | "jd" | "julian" => Word::Label(Label::Julian),
        "t" => Word::Label(Label::Time),
        "dow" | "doy" | "isodow" | "isoyear" => Word::Label(Label::Other),
        "mon" | "monday" | "tue" | "tues" | "tuesday" | "wed" | "weds" | "wednesday" | "thu" | "thur"
        | "thurs" | "thursday" | "fri" | "friday" | "sat" | "saturday" | "sun" | "sunday" => Word::Weekday,
        "sept" => Word::Month(9),
        _ => {
            let month = MONTHS.iter().position(|m| text == *m || text == &m[..3])?;
            Word::Month(month as i64 + 1)
        }
    })
}

/// Is it a word that a number may follow without a blank?
pub(super) fn is_word(text: &str) -> bool {
    word(text).is_some()
}

/// The number that a text begins with (0 without digits), and the rest. A number beyond 32 bits is out of range.
fn leading(text: &str) -> Part<(i64, &str)> {
    let end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    if end == 0 {
        return Ok((0, text));
    }
    let n: i32 = text[..end].parse().map_err(|_| Fail::Overflow)?;
    Ok((i64::from(n), &text[end..]))
}

/// `.789` in microseconds, rounded.
pub(super) fn fraction(text: &str) -> Option<i64> {
    let digits = text.strip_prefix('.').filter(|d| d.bytes().all(|b| b.is_ascii_digit()))?;
    let v: f64 = format!("0.{digits}0").parse().ok()?;
    Some((v * 1e6).round_ties_even() as i64)
}

/// `+hh`, `-hhmm`, `+hh:mm:ss`: seconds east of Greenwich.
fn offset(text: &str) -> Part<i64> {
    let sign = match text.as_bytes().first() {
        Some(b'+') => 1,
        Some(b'-') => -1,
        _ => return Err(Fail::Format),
    };
    let number = |t| leading(t).map_err(|_| Fail::Offset);
    let (mut hour, mut rest) = number(&text[1..])?;
    let (mut minute, mut second) = (0, 0);
    if let Some(r) = rest.strip_prefix(':') {
        (minute, rest) = number(r)?;
        if let Some(r) = rest.strip_prefix(':') {
            (second, rest) = number(r)?;
        }
    } else if rest.is_empty() && text.len() > 3 {
        (hour, minute) = (hour / 100, hour % 100);
    }
    if hour > OFFSET_HOUR_MAX || minute > 59 || second > 59 {
        return Err(Fail::Offset);
    }
    if !rest.is_empty() {
        return Err(Fail::Format);
    }
    Ok(sign * (hour * 3600 + minute * 60 + second))
}

/// How a zone was given.
enum Zone {
    Offset(i64),
    Named(TimeZone),
    Moving(Abbreviation),
}

/// What a text says.
enum Moment {
    Infinity(bool),
    Epoch,
    /// Days and microseconds on the clocks of the zone.
    Local {
        days: i64,
        micros: i64,
    },
}

struct Reader<'a> {
    settings: &'a Settings,
    /// A time of day is read: no date needs to come.
    only_time: bool,
    known: u32,
    label: Option<Label>,
    year: i64,
    month: i64,
    day: i64,
    day_of_year: i64,
    hour: i64,
    minute: i64,
    second: i64,
    micros: i64,
    short_year: bool,
    month_name: bool,
    julian: bool,
    bc: bool,
    pm: Option<bool>,
    zone: Zone,
    special: Option<Moment>,
}

impl<'a> Reader<'a> {
    fn new(settings: &'a Settings, only_time: bool) -> Reader<'a> {
        Reader {
            settings,
            only_time,
            known: 0,
            label: None,
            year: 0,
            month: 0,
            day: 0,
            day_of_year: 0,
            hour: 0,
            minute: 0,
            second: 0,
            micros: 0,
            short_year: false,
            month_name: false,
            julian: false,
            bc: false,
            pm: None,
            zone: Zone::Offset(0),
            special: None,
        }
    }

    /// The parts that are known, or that a time of day does without.
    fn known_or_none(&self) -> u32 {
        if self.only_time { self.known | part::DATE } else { self.known }
    }

    fn read(mut self, all: &[Field]) -> Part<(Moment, Option<Zone>)> {
        for (i, field) in all.iter().enumerate() {
            let text = field.text.as_str();
            let found = match field.kind {
                Kind::Date if self.only_time => self.time_or_zone(i, all)?,
                Kind::Date => self.date_or_zone(text)?,
                Kind::Time => {
                    if !self.only_time && self.label.take().is_some_and(|l| l != Label::Time) {
                        return Err(Fail::Format);
                    }
                    self.clock(text)?
                }
                Kind::Signed => {
                    self.zone = Zone::Offset(offset(text)?);
                    part::ZONE
                }
                Kind::Number => match self.label.take() {
                    Some(label) => self.labelled(label, text)?,
                    None => self.plain(i, all)?,
                },
                Kind::Word | Kind::SignedWord => match self.word(i, all)? {
                    Some(found) => found,
                    None => continue,
                },
            };
            if found & self.known != 0 {
                return Err(Fail::Format);
            }
            self.known |= found;
        }
        self.finish()
    }

    /// A date with separators; behind one, a zone's name or a time with an offset.
    fn date_or_zone(&mut self, text: &str) -> Part<u32> {
        if self.label == Some(Label::Julian) {
            self.label = None;
            let (day, rest) = leading(text)?;
            self.set_julian(day);
            self.zone = Zone::Offset(offset(rest)?);
            return Ok(part::DATE | part::TIME | part::ZONE);
        }
        let month_and_day = part::MONTH | part::DAY;
        if self.label.is_none() && self.known & month_and_day != month_and_day {
            return self.date(text);
        }
        if self.label.is_none() && !text.starts_with(|c: char| c.is_ascii_digit()) {
            return self.named_zone(text);
        }
        if self.label.take().is_some_and(|l| l != Label::Time) {
            return Err(Fail::Format);
        }
        self.time_with_offset(text)
    }

    /// The same where a time of day is read: a date may come first, if more follows.
    fn time_or_zone(&mut self, i: usize, all: &[Field]) -> Part<u32> {
        let text = all[i].text.as_str();
        if i == 0 && all.len() >= 2 && (all[all.len() - 1].kind == Kind::Date || all[1].kind == Kind::Time) {
            return self.date(text);
        }
        self.label = None;
        if text.starts_with(|c: char| c.is_ascii_digit()) {
            self.time_with_offset(text)
        } else {
            self.named_zone(text)
        }
    }

    fn named_zone(&mut self, text: &str) -> Part<u32> {
        self.zone = Zone::Named(TimeZone::named(text).ok_or_else(|| Fail::Zone(text.to_owned()))?);
        Ok(part::ZONE)
    }

    /// `040506-08`
    fn time_with_offset(&mut self, text: &str) -> Part<u32> {
        if self.known & part::TIME == part::TIME {
            return Err(Fail::Format);
        }
        let at = text.find('-').ok_or(Fail::Format)?;
        self.zone = Zone::Offset(offset(&text[at..])?);
        Ok(self.joined(&text[..at], self.known_or_none())? | part::ZONE)
    }

    fn set_julian(&mut self, day: i64) {
        (self.year, self.month, self.day) = civil_from_days(day + i64::from(DATE_MIN));
        self.julian = true;
    }

    /// `h:m[:s[.f]]`; two numbers with a fraction are minutes and seconds.
    fn clock(&mut self, text: &str) -> Part<u32> {
        let (first, rest) = leading(text)?;
        let (second, rest) = leading(rest.strip_prefix(':').ok_or(Fail::Format)?)?;
        let micros = |t: &str| fraction(t).ok_or(Fail::Format);
        (self.hour, self.minute, self.second, self.micros) = if rest.is_empty() {
            (first, second, 0, 0)
        } else if rest.starts_with('.') {
            (0, first, second, micros(rest)?)
        } else {
            let (third, rest) = leading(&rest[1..])?;
            (first, second, third, if rest.is_empty() { 0 } else { micros(rest)? })
        };
        if self.minute > 59 || self.second > 60 || !self.only_time && self.day_is_over() {
            return Err(Fail::Overflow);
        }
        Ok(part::TIME)
    }

    fn day_is_over(&self) -> bool {
        self.hour > 24 || self.minute > 59 || self.second > 60 || self.time() > DAY_MICROS
    }

    fn time(&self) -> i64 {
        (self.hour * 3600 + self.minute * 60 + self.second) * SECOND_MICROS + self.micros
    }

    fn labelled(&mut self, label: Label, text: &str) -> Part<u32> {
        let (n, rest) = leading(text)?;
        let may_have_fraction = matches!(label, Label::Julian | Label::Time | Label::Second);
        if !rest.is_empty() && !may_have_fraction {
            return Err(Fail::Format);
        }
        let (place, found) = match label {
            Label::Year => (&mut self.year, part::YEAR),
            Label::Month if self.known & part::MONTH != 0 && self.known & part::HOUR != 0 => {
                (&mut self.minute, part::MINUTE)
            }
            Label::Month => (&mut self.month, part::MONTH),
            Label::Day => (&mut self.day, part::DAY),
            Label::Hour => (&mut self.hour, part::HOUR),
            Label::Minute => (&mut self.minute, part::MINUTE),
            Label::Second if rest.is_empty() => (&mut self.second, part::SECOND),
            Label::Second => {
                self.micros = fraction(rest).ok_or(Fail::Format)?;
                (&mut self.second, part::SECOND | part::FRACTION)
            }
            Label::Julian => {
                self.set_julian(n);
                if rest.is_empty() {
                    return Ok(part::DATE);
                }
                let day: f64 = format!("0{rest}").parse().map_err(|_| Fail::Format)?;
                (self.hour, self.minute, self.second) = (0, 0, 0);
                self.micros = (day * DAY_MICROS as f64) as i64;
                return Ok(part::DATE | part::TIME);
            }
            Label::Time => {
                let found = self.joined(text, self.known | part::DATE)?;
                return if found == part::TIME { Ok(found) } else { Err(Fail::Format) };
            }
            Label::Other => return Err(Fail::Format),
        };
        *place = n;
        Ok(found)
    }

    /// A number that no label explains.
    fn plain(&mut self, i: usize, all: &[Field]) -> Part<u32> {
        let text = all[i].text.as_str();
        let known = self.known_or_none();
        let point = text.find('.');
        if self.only_time {
            return match point {
                Some(_) if i == 0 && all.len() >= 2 && all[all.len() - 1].kind == Kind::Date => {
                    self.date(text)
                }
                Some(at) if at > 2 => self.joined(text, known),
                Some(_) => Err(Fail::Format),
                None if text.len() > 4 => self.joined(text, known),
                None => self.number(text, known),
            };
        }
        match point {
            Some(_) if known & part::DATE == 0 => self.date(text),
            Some(at) if at > 2 => self.joined(text, known),
            _ if text.len() >= 6 && (known & part::DATE == 0 || known & part::TIME == 0) => {
                self.joined(text, known)
            }
            _ => self.number(text, known),
        }
    }

    /// Digits and letters with separators: year, month and day in some order.
    fn date(&mut self, text: &str) -> Part<u32> {
        let mut pieces = Vec::new();
        let mut rest = text;
        while !rest.is_empty() {
            rest = rest.trim_start_matches(|c: char| !c.is_ascii_alphanumeric());
            let first = rest.chars().next().ok_or(Fail::Format)?;
            let same =
                |c: char| if first.is_ascii_digit() { c.is_ascii_digit() } else { c.is_ascii_alphabetic() };
            let end = rest.find(|c| !same(c)).unwrap_or(rest.len());
            pieces.push(&rest[..end]);
            rest = rest.get(end + 1..).unwrap_or("");
        }
        let mut known = self.known;
        let mut found = 0;
        let mut add = |part: u32| {
            if known & part != 0 {
                return Err(Fail::Format);
            }
            known |= part;
            found |= part;
            Ok(known)
        };
        let mut month_name = false;
        for piece in pieces.iter().filter(|p| !p.starts_with(|c: char| c.is_ascii_digit())) {
            let Some(Word::Month(m)) = word(piece) else { return Err(Fail::Format) };
            self.month = m;
            month_name = true;
            add(part::MONTH)?;
        }
        let session = std::mem::replace(&mut self.month_name, month_name);
        let mut now = add(0)?;
        for piece in pieces.iter().filter(|p| p.starts_with(|c: char| c.is_ascii_digit())) {
            let part = self.number(piece, now)?;
            now = add(part)?;
        }
        self.month_name = session;
        if now & !(part::DAY_OF_YEAR | part::ZONE) != part::DATE {
            return Err(Fail::Format);
        }
        Ok(found)
    }

    /// One number, whose meaning follows from the parts before it.
    fn number(&mut self, text: &str, known: u32) -> Part<u32> {
        let (n, rest) = leading(text)?;
        if !rest.is_empty() {
            if rest.len() == text.len() {
                return Err(Fail::Format);
            }
            if text.len() - rest.len() > 2 {
                return self.joined(text, known | part::DATE);
            }
            self.micros = fraction(rest).ok_or(Fail::Format)?;
        }
        let date = known & part::DATE;
        if text.len() == 3 && date == part::YEAR && (1..=366).contains(&n) {
            self.day_of_year = n;
            return Ok(part::DAY_OF_YEAR | part::MONTH | part::DAY);
        }
        let order = self.settings.date_order;
        let is_year = text.len() >= 3 || order == DateOrder::Ymd;
        let found = match date {
            0 if is_year => part::YEAR,
            0 if order == DateOrder::Dmy => part::DAY,
            0 => part::MONTH,
            part::YEAR => part::MONTH,
            part::MONTH if self.month_name && is_year => part::YEAR,
            part::MONTH => part::DAY,
            part::DAY => part::MONTH,
            part::DATE => return self.joined(text, known),
            d if d == part::YEAR | part::MONTH => {
                // The first number beside a name was the day after all.
                if self.month_name && text.len() >= 3 && self.short_year {
                    (self.day, self.year, self.short_year) = (self.year, n, false);
                    return Ok(part::DAY);
                }
                part::DAY
            }
            d if d == part::MONTH | part::DAY => part::YEAR,
            _ => return Err(Fail::Format),
        };
        match found {
            part::YEAR => {
                self.year = n;
                self.short_year = text.len() <= 2;
            }
            part::MONTH => self.month = n,
            _ => self.day = n,
        }
        Ok(found)
    }

    /// Numbers without separators: `yymmdd`, `yyyymmdd`, `hhmm`, `hhmmss.f`.
    fn joined(&mut self, text: &str, known: u32) -> Part<u32> {
        let digits = match text.find('.') {
            Some(at) => {
                self.micros = fraction(&text[at..]).ok_or(Fail::Format)?;
                &text[..at]
            }
            None => text,
        };
        // A year that is too large is out of range in the end.
        let n = |range: &str| range.parse::<i32>().map_or(i64::from(i32::MAX), i64::from);
        let len = digits.len();
        if len == text.len() && known & part::DATE != part::DATE && len >= 6 {
            self.day = n(&digits[len - 2..]);
            self.month = n(&digits[len - 4..len - 2]);
            self.year = n(&digits[..len - 4]);
            self.short_year |= len == 6;
            return Ok(part::DATE);
        }
        if known & part::TIME == part::TIME || !matches!(len, 4 | 6) {
            return Err(Fail::Format);
        }
        self.hour = n(&digits[..2]);
        self.minute = n(&digits[2..4]);
        self.second = if len == 6 { n(&digits[4..]) } else { 0 };
        Ok(part::TIME)
    }

    /// `None` for a word that says nothing.
    fn word(&mut self, i: usize, all: &[Field]) -> Part<Option<u32>> {
        let text = all[i].text.as_str();
        match abbreviation(text) {
            Some(Abbreviation::Offset(east, summer)) => {
                self.zone = Zone::Offset(i64::from(east));
                return Ok(Some(part::ZONE | if summer { part::SUMMER } else { 0 }));
            }
            Some(moving) => {
                self.zone = Zone::Moving(moving);
                return Ok(Some(part::ZONE));
            }
            None => {}
        }
        let Some(word) = word(text) else {
            self.zone = Zone::Named(TimeZone::named(text).ok_or(Fail::Format)?);
            return Ok(Some(part::ZONE));
        };
        let date_word =
            matches!(word, Word::Weekday | Word::Month(_) | Word::Today(_) | Word::Epoch | Word::Infinity(_));
        if self.only_time && date_word {
            return Err(Fail::Format);
        }
        Ok(Some(match word {
            Word::Nothing => return Ok(None),
            Word::Month(m) => {
                // A number before the name was the day.
                let day = self.known & part::MONTH != 0
                    && !self.month_name
                    && self.known & part::DAY == 0
                    && (1..=31).contains(&self.month);
                if day {
                    self.day = self.month;
                }
                self.month_name = true;
                self.month = m;
                if day { part::DAY } else { part::MONTH }
            }
            Word::Weekday => part::WEEKDAY,
            Word::Pm(pm) => {
                self.pm = Some(pm);
                part::MERIDIEM
            }
            Word::Bc(bc) => {
                self.bc = bc;
                part::ERA
            }
            Word::Dst => {
                if let Zone::Offset(east) = &mut self.zone {
                    *east += 3600;
                }
                part::DST | part::SUMMER
            }
            Word::Label(label) => {
                if label == Label::Time {
                    let follows = matches!(
                        all.get(i + 1).map(|f| f.kind),
                        Some(Kind::Number | Kind::Time | Kind::Date)
                    );
                    if !follows || !self.only_time && self.known & part::DATE != part::DATE {
                        return Err(Fail::Format);
                    }
                }
                self.label = Some(label);
                0
            }
            Word::Now => {
                let s = self.settings;
                let local = to_local(&s.time_zone, s.transaction_time).map_err(|_| Fail::Overflow)?;
                let c = Civil::from_timestamp(local);
                (self.hour, self.minute, self.second, self.micros) = (0, 0, 0, c.micros);
                if self.only_time {
                    part::TIME
                } else {
                    (self.year, self.month, self.day) = (c.year, c.month, c.day);
                    self.julian = true;
                    self.zone = Zone::Offset((local - s.transaction_time) / SECOND_MICROS);
                    part::DATE | part::TIME | part::ZONE
                }
            }
            Word::Today(more) => {
                let s = self.settings;
                let local = to_local(&s.time_zone, s.transaction_time).map_err(|_| Fail::Overflow)?;
                (self.year, self.month, self.day) = civil_from_days(local.div_euclid(DAY_MICROS) + more);
                self.julian = true;
                part::DATE
            }
            Word::Midnight => {
                (self.hour, self.minute, self.second, self.micros) = (0, 0, 0, 0);
                self.zone = Zone::Offset(0);
                part::TIME | part::ZONE
            }
            Word::Epoch => {
                self.special = Some(Moment::Epoch);
                part::SPECIAL
            }
            Word::Infinity(positive) => {
                self.special = Some(Moment::Infinity(positive));
                part::SPECIAL
            }
        }))
    }

    fn finish(mut self) -> Part<(Moment, Option<Zone>)> {
        if let Some(special) = self.special {
            return Ok((special, None));
        }
        self.check_date()?;
        if let Some(pm) = self.pm {
            match self.hour {
                13.. => return Err(Fail::Overflow),
                12 if !pm => self.hour = 0,
                0..12 if pm => self.hour += 12,
                _ => {}
            }
        }
        let needed = if self.only_time { part::TIME } else { part::DATE };
        if self.only_time && self.day_is_over() {
            return Err(Fail::Overflow);
        }
        let has = |parts: u32| self.known & parts == parts;
        let zone = has(part::ZONE).then_some(self.zone);
        let dst = has(part::DST) && !matches!(zone, Some(Zone::Offset(_)));
        // A place whose clocks change needs a day to have an offset.
        let undated = matches!(&zone, Some(Zone::Named(z)) if z.fixed_offset().is_none()) && !has(part::DATE);
        // Part of a date says too little about the session's zone, or an abbreviation that has moved.
        let some_date =
            self.known & part::DATE != 0 && !has(part::DATE) && matches!(zone, None | Some(Zone::Moving(_)));
        if !has(needed) || dst || undated || some_date {
            return Err(Fail::Format);
        }
        let days = if has(part::DATE) { days_from_civil(self.year, self.month, self.day) } else { 0 };
        let micros = (self.hour * 3600 + self.minute * 60 + self.second) * SECOND_MICROS + self.micros;
        Ok((Moment::Local { days, micros }, zone))
    }

    fn check_date(&mut self) -> Part<()> {
        let has = |parts: u32| self.known & parts == parts;
        if has(part::YEAR) && !self.julian {
            match self.year {
                0 if !self.short_year || self.bc => return Err(Fail::Overflow),
                y if self.bc => self.year = 1 - y,
                y if self.short_year && y < 70 => self.year = y + 2000,
                y if self.short_year && y < 100 => self.year = y + 1900,
                _ => {}
            }
        }
        if has(part::DAY_OF_YEAR) {
            let day = days_from_civil(self.year, 1, 1) + self.day_of_year - 1;
            (self.year, self.month, self.day) = civil_from_days(day);
        }
        if has(part::MONTH) && !(1..=12).contains(&self.month)
            || has(part::DAY) && !(1..=31).contains(&self.day)
        {
            return Err(Fail::MonthOverflow);
        }
        if has(part::DATE) && self.day > days_in_month(self.year, self.month) {
            return Err(Fail::Overflow);
        }
        Ok(())
    }
}

fn read(type_name: &str, text: &str, settings: &Settings, only_time: bool) -> Result<(Moment, Option<Zone>)> {
    let fields = fields(text, BYTES_MAX, is_word).ok_or(Fail::Format);
    fields.and_then(|f| Reader::new(settings, only_time).read(&f)).map_err(|f| match f {
        Fail::Format => Error::new(
            SqlState::INVALID_DATETIME_FORMAT,
            format!("invalid input syntax for type {type_name}: \"{text}\""),
        ),
        Fail::Overflow => overflow(text),
        Fail::MonthOverflow => {
            overflow(text).with_hint("Perhaps you need a different \"datestyle\" setting.")
        }
        Fail::Offset => Error::new(
            SqlState::INVALID_TIME_ZONE_DISPLACEMENT_VALUE,
            format!("time zone displacement out of range: \"{text}\""),
        ),
        Fail::Zone(z) => Error::invalid_parameter(format!("time zone \"{z}\" not recognized")),
    })
}

#[cold]
fn overflow(text: &str) -> Error {
    Error::new(SqlState::DATETIME_FIELD_OVERFLOW, format!("date/time field value out of range: \"{text}\""))
}

#[cold]
fn out_of_range(type_name: &str, text: &str) -> Error {
    Error::new(SqlState::DATETIME_FIELD_OVERFLOW, format!("{type_name} out of range: \"{text}\""))
}

const EPOCH_DAYS: i64 = -EPOCH_SECONDS / 86_400;

/// Reads a date. A time and a zone in the text are not looked at.
pub(crate) fn parse_date(text: &str, settings: &Settings) -> Result<i32> {
    match read("date", text, settings, false)?.0 {
        Moment::Infinity(true) => Ok(DATE_INFINITY),
        Moment::Infinity(false) => Ok(DATE_NEG_INFINITY),
        Moment::Epoch => Ok(EPOCH_DAYS as i32),
        Moment::Local { days, .. } => i32::try_from(days)
            .ok()
            .filter(|d| (DATE_MIN..=DATE_MAX).contains(d))
            .ok_or_else(|| out_of_range("date", text)),
    }
}

fn stamp(days: i64, micros: i64, east: i64) -> Option<i64> {
    let local = days.checked_mul(DAY_MICROS)?.checked_add(micros)?;
    check_timestamp(local.checked_sub(east * SECOND_MICROS)?)
}

/// Reads a timestamp without time zone. A zone in the text is not looked at.
pub(crate) fn parse_timestamp(text: &str, settings: &Settings) -> Result<i64> {
    match read("timestamp", text, settings, false)?.0 {
        Moment::Infinity(true) => Ok(TIMESTAMP_INFINITY),
        Moment::Infinity(false) => Ok(TIMESTAMP_NEG_INFINITY),
        Moment::Epoch => Ok(EPOCH_DAYS * DAY_MICROS),
        Moment::Local { days, micros } => {
            stamp(days, micros, 0).ok_or_else(|| out_of_range("timestamp", text))
        }
    }
}

/// Reads a timestamp with time zone: that of the text, or the session's.
pub(crate) fn parse_timestamptz(text: &str, settings: &Settings) -> Result<i64> {
    let (moment, zone) = read("timestamp with time zone", text, settings, false)?;
    match moment {
        Moment::Infinity(true) => Ok(TIMESTAMP_INFINITY),
        Moment::Infinity(false) => Ok(TIMESTAMP_NEG_INFINITY),
        Moment::Epoch => Ok(EPOCH_DAYS * DAY_MICROS),
        Moment::Local { days, micros } => {
            let local = days.saturating_mul(DAY_MICROS).saturating_add(micros);
            stamp(days, micros, east(zone, local, settings)).ok_or_else(|| out_of_range("timestamp", text))
        }
    }
}

/// Reads a time of day. A zone in the text is not looked at.
pub(crate) fn parse_time(text: &str, settings: &Settings) -> Result<i64> {
    match read("time", text, settings, true)?.0 {
        Moment::Local { micros, .. } => Ok(micros),
        Moment::Epoch | Moment::Infinity(_) => {
            Err(Error::new(SqlState::INVALID_DATETIME_FORMAT, format!("invalid time: \"{text}\"")))
        }
    }
}

/// Seconds east of Greenwich at a local time: in the zone of a text, or the session's.
fn east(zone: Option<Zone>, local: i64, settings: &Settings) -> i64 {
    match zone {
        Some(Zone::Offset(east)) => east,
        Some(Zone::Named(z)) => i64::from(z.offset_at_local(local)),
        Some(Zone::Moving(a)) => i64::from(a.offset(local, true)),
        None => i64::from(settings.time_zone.offset_at_local(local)),
    }
}

/// Reads a time of day and its offset: on the date of the text, or today.
pub(crate) fn parse_timetz(text: &str, settings: &Settings) -> Result<(i64, i32)> {
    let micros = parse_time(text, settings)?;
    let today = to_local(&settings.time_zone, settings.transaction_time)?.div_euclid(DAY_MICROS) * DAY_MICROS;
    let dated = parse_timestamp(text, settings).ok().filter(|t| t.rem_euclid(DAY_MICROS) == micros);
    Ok((
        micros,
        east(read("time", text, settings, true)?.1, dated.unwrap_or(today + micros), settings) as i32,
    ))
}
