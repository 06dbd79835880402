//! Templates for dates and times: `YYYY-MM-DD HH24:MI:SS`, `FMDay, DDth`.
//!
//! A pattern may have one prefix (FM: no padding; TM: names in the session's language, which is English) and one suffix
//! (TH, th: an ordinal; SP, which says nothing). Text between double quotes, and what is no pattern, stands for itself.

use crate::Result;
use crate::function::args::check_length;
use crate::scalars::datetime::{Civil, civil_from_days, day_of_week, days_from_civil, fields::iso_week};

pub(super) const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
pub(super) const DAYS: [&str; 7] =
    ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];
pub(super) const ROMAN: [&str; 12] =
    ["I", "II", "III", "IV", "V", "VI", "VII", "VIII", "IX", "X", "XI", "XII"];

/// In upper case; the longer first where one begins like another. All of them exist in lower case too.
const PATTERNS: &[&str] = &[
    "A.D.", "A.M.", "AD", "AM", "B.C.", "BC", "CC", "DAY", "DDD", "DD", "DY", "D", "FF1", "FF2", "FF3",
    "FF4", "FF5", "FF6", "FX", "HH24", "HH12", "HH", "IDDD", "ID", "IW", "IYYY", "IYY", "IY", "I", "J", "MI",
    "MM", "MONTH", "MON", "MS", "OF", "P.M.", "PM", "Q", "RM", "SSSSS", "SSSS", "SS", "TZH", "TZM", "TZ",
    "US", "WW", "W", "Y,YYY", "YYYY", "YYY", "YY", "Y",
];
/// These print names, and exist with a capital too.
const CAPITALS: &[(&str, &str)] = &[("Month", "MONTH"), ("Mon", "MON"), ("Day", "DAY"), ("Dy", "DY")];

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Case {
    Upper,
    Capital,
    Lower,
}

pub(super) fn pattern(text: &str) -> Option<(&'static str, Case)> {
    if let Some(c) = CAPITALS.iter().find(|c| text.starts_with(c.0)) {
        return Some((c.1, Case::Capital));
    }
    PATTERNS.iter().find_map(|p| {
        let start = text.get(..p.len()).filter(|s| s.eq_ignore_ascii_case(p))?;
        if start == *p {
            Some((*p, Case::Upper))
        } else {
            (start == p.to_ascii_lowercase()).then_some((*p, Case::Lower))
        }
    })
}

/// The letters behind an ordinal number.
pub(super) fn ordinal(digits: &str, upper: bool) -> &'static str {
    let b = digits.as_bytes();
    let last = b.last().copied().unwrap_or(b'0');
    let teen = b.len() > 1 && b[b.len() - 2] == b'1';
    let (upper_case, lower_case) = match last {
        b'1' if !teen => ("ST", "st"),
        b'2' if !teen => ("ND", "nd"),
        b'3' if !teen => ("RD", "rd"),
        _ => ("TH", "th"),
    };
    if upper { upper_case } else { lower_case }
}

/// A number, padded with zeros behind its sign.
fn padded(n: i64, width: usize) -> String {
    format!("{n:0width$}")
}

/// Prints a local time that lies `east` seconds from Greenwich in a zone of this name.
pub(super) fn format(local: i64, east: i32, zone: &str, template: &str) -> Result<String> {
    print(Civil::from_timestamp(local), false, east, zone, template)
}

/// Prints the fields of an interval, each with its sign.
pub(super) fn format_interval(v: &crate::Interval, template: &str) -> Result<String> {
    let months = i64::from(v.months);
    print(
        Civil { year: months / 12, month: months % 12, day: v.days.into(), micros: v.micros },
        true,
        0,
        "",
        template,
    )
}

fn print(c: Civil, interval: bool, east: i32, zone: &str, template: &str) -> Result<String> {
    let days = c.days();
    let (hour, minute, rest) = c.clock();
    let (second, micros) = (rest / 1_000_000, rest % 1_000_000);
    // There is no year 0.
    let shown = |y: i64| if y > 0 || interval { y } else { 1 - y };
    let (year, iso_year) = (shown(c.year), shown(iso_week(days).0));
    let mut out = String::new();
    let mut rest = template;
    while let Some(first) = rest.chars().next() {
        if first == '"' {
            rest = &rest[1..];
            while let Some(ch) = rest.chars().next() {
                rest = &rest[ch.len_utf8()..];
                match ch {
                    '"' => break,
                    '\\' if !rest.is_empty() => {
                        let ch = rest.chars().next().unwrap_or(ch);
                        out.push(ch);
                        rest = &rest[ch.len_utf8()..];
                    }
                    ch => out.push(ch),
                }
            }
            continue;
        }
        let prefix = ["FM", "fm", "TM", "tm"].into_iter().find(|p| rest.starts_with(p));
        let after = &rest[prefix.map_or(0, str::len)..];
        let fill = prefix.is_none();
        let Some((found, case)) = pattern(after) else {
            // Only a quote needs a backslash in front of it.
            let after = if after.starts_with("\\\"") { &after[1..] } else { after };
            let ch = after.chars().next();
            out.extend(ch);
            rest = &after[ch.map_or(0, char::len_utf8)..];
            continue;
        };
        rest = &after[found.len()..];
        let suffix = ["TH", "th", "SP"].into_iter().find(|s| rest.starts_with(s));
        rest = &rest[suffix.map_or(0, str::len)..];
        let of_clock = ["HH", "MI", "SS", "MS", "US", "FF", "AM", "PM", "A.M", "P.M"]
            .iter()
            .any(|p| found.starts_with(p));
        if interval && !of_clock && !matches!(found, "YYYY" | "YYY" | "YY" | "Y" | "MM" | "DD") {
            return Err(crate::Error::new(
                crate::SqlState::INVALID_DATETIME_FORMAT,
                format!("invalid format specification {found} for an interval value"),
            ));
        }
        let sign = |n: i64| usize::from(interval && n < 0 && found != "DD");
        let two = |n: i64, width: usize| padded(n, if fill { width + sign(n) } else { 0 });
        let name = |s: &str, width: usize| {
            let s = match case {
                Case::Upper => s.to_ascii_uppercase(),
                Case::Capital => s.to_owned(),
                Case::Lower => s.to_ascii_lowercase(),
            };
            if fill { format!("{s:<width$}") } else { s }
        };
        let pm = if hour % 24 >= 12 { "P" } else { "A" };
        let era = if c.year <= 0 { "B" } else { "A" };
        let text = match found {
            "AM" | "PM" => name(&format!("{pm}M"), 0),
            "A.M." | "P.M." => name(&format!("{pm}.M."), 0),
            "AD" | "BC" => name(if c.year <= 0 { "BC" } else { "AD" }, 0),
            "A.D." | "B.C." => name(&format!("{era}.{}.", if c.year <= 0 { "C" } else { "D" }), 0),
            "MONTH" => name(MONTHS[c.month as usize - 1], 9),
            "MON" => name(&MONTHS[c.month as usize - 1][..3], 0),
            "DAY" => name(DAYS[day_of_week(days) as usize], 9),
            "DY" => name(&DAYS[day_of_week(days) as usize][..3], 0),
            "RM" => name(ROMAN[c.month as usize - 1], 4),
            "TZ" => name(zone, 0),
            "TZH" => format!("{}{:02}", if east < 0 { '-' } else { '+' }, east.abs() / 3600),
            "TZM" => padded(i64::from(east.abs() / 60 % 60), 2),
            "OF" => {
                let minutes = east.abs() / 60 % 60;
                let hours = two(i64::from(east.abs() / 3600), 2);
                let sign = if east < 0 { '-' } else { '+' };
                if minutes == 0 { format!("{sign}{hours}") } else { format!("{sign}{hours}:{minutes:02}") }
            }
            "FX" => String::new(),
            number => {
                let digits = match number {
                    "HH24" => two(hour, 2),
                    "HH12" | "HH" => two(if hour % 12 == 0 { 12 } else { hour % 12 }, 2),
                    "MI" => two(minute, 2),
                    "SS" => two(second, 2),
                    "SSSS" | "SSSSS" => padded(hour * 3600 + minute * 60 + second, 0),
                    "MS" | "FF3" => padded(micros / 1_000, 3),
                    "US" | "FF6" => padded(micros, 6),
                    "FF1" => padded(micros / 100_000, 1),
                    "FF2" => padded(micros / 10_000, 2),
                    "FF4" => padded(micros / 100, 4),
                    "FF5" => padded(micros / 10, 5),
                    "Y,YYY" => format!("{},{:03}", year / 1000, year % 1000),
                    "YYYY" => two(year, 4),
                    "YYY" => two(year % 1000, 3),
                    "YY" => two(year % 100, 2),
                    "Y" => two(year % 10, 1),
                    "IYYY" => two(iso_year, 4),
                    "IYY" => two(iso_year % 1000, 3),
                    "IY" => two(iso_year % 100, 2),
                    "I" => two(iso_year % 10, 1),
                    "MM" => two(c.month, 2),
                    "DDD" => two(days - days_from_civil(c.year, 1, 1) + 1, 3),
                    "IDDD" => two(days - iso_start(days) + 1, 3),
                    "DD" => two(c.day, 2),
                    "D" => padded(day_of_week(days) + 1, 0),
                    "ID" => padded((day_of_week(days) + 6) % 7 + 1, 0),
                    "WW" => two((days - days_from_civil(c.year, 1, 1)) / 7 + 1, 2),
                    "IW" => two(iso_week(days).1, 2),
                    "W" => padded((c.day - 1) / 7 + 1, 0),
                    "Q" => padded((c.month - 1) / 3 + 1, 0),
                    "J" => padded(days + 2_451_545, 0),
                    // The first century before Christ ended with its year 1.
                    _ if c.year > 0 => two((c.year - 1) / 100 + 1, 2),
                    _ => two(c.year / 100 - 1, 3),
                };
                let letters = match suffix {
                    Some("TH") => ordinal(&digits, true),
                    Some("th") => ordinal(&digits, false),
                    _ => "",
                };
                digits + letters
            }
        };
        out.push_str(&text);
        check_length(out.len())?;
    }
    Ok(out)
}

/// The first day of the ISO year that a day is in.
fn iso_start(days: i64) -> i64 {
    let (year, _) = iso_week(days);
    let fourth = days_from_civil(year, 1, 4);
    debug_assert_eq!(civil_from_days(fourth), (year, 1, 4));
    fourth - (day_of_week(fourth) + 6) % 7
}
