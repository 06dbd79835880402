//! Time zones: names of the IANA database, POSIX strings and plain offsets, as PostgreSQL's `TimeZone` takes them.
//!
//! Two signs are about. ISO's, in `+02` behind a time and in `SET TIME ZONE 2`, points east; that of a POSIX string,
//! which every text with more than a number is (`GMT+2`, `+02:00`), points west.
//!
//! Rules for summer time go on for ever. The calendar repeats every 400 years, so dates that the database's library
//! does not reach take the offset of the same day some cycles earlier.
//!
//! Missing: a POSIX string with summer time but without rules has those of the United States since 2007 for all years.

use std::sync::Arc;

use jiff::tz::{AmbiguousOffset, TimeZone as JiffZone};

use super::abbreviations::{Abbreviation, abbreviation};
use super::parse_interval::parse_interval;
use super::{Civil, DAY_MICROS, EPOCH_SECONDS, SECOND_MICROS};
use crate::error::{Error, Result, SqlState};
use crate::strings::unicode;

/// Days and seconds after which the calendar repeats.
const CYCLE_DAYS: i64 = 146_097;
const CYCLE_SECONDS: i64 = CYCLE_DAYS * 86_400;
/// Cycles are taken off from the year 8000 on: far behind the last change of rules, before the library's last year.
const FAR_DAYS: i64 = 15 * CYCLE_DAYS;
/// Offsets are shorter than a week.
const HOURS_MAX: i32 = 167;
/// Rules of a POSIX string that has none: those of the United States.
const DEFAULT_RULES: &str = ",M3.2.0,M11.1.0";
/// Changes of a zone's clocks that are searched for an abbreviation.
const CHANGES_MAX: usize = 1_000;

#[derive(Clone, Debug)]
enum Rule {
    /// Seconds east of Greenwich.
    Fixed(i32),
    Zone(JiffZone),
}

/// A time zone: a name of the IANA database, a POSIX string, or a fixed offset.
#[derive(Clone, Debug)]
pub struct TimeZone {
    name: Arc<str>,
    /// What a fixed offset is called behind a time.
    short: Arc<str>,
    rule: Rule,
}

impl TimeZone {
    /// Coordinated universal time.
    pub fn utc() -> TimeZone {
        TimeZone { name: "UTC".into(), short: "UTC".into(), rule: Rule::Fixed(0) }
    }

    /// A fixed offset in seconds east of Greenwich; `None` from a week on.
    pub fn fixed(seconds_east: i32) -> Option<TimeZone> {
        let s = seconds_east.unsigned_abs() as i32;
        if s / 3600 > HOURS_MAX {
            return None;
        }
        let mut digits = format!("{:02}", s / 3600);
        if s % 3600 != 0 {
            digits += &format!(":{:02}", s / 60 % 60);
        }
        if s % 60 != 0 {
            digits += &format!(":{:02}", s % 60);
        }
        // Shown as a POSIX string, with both signs.
        let (east, west) = if seconds_east < 0 { ('-', '+') } else { ('+', '-') };
        let name = format!("<{east}{digits}>{west}{digits}").into();
        Some(TimeZone { name, short: format!("{east}{digits}").into(), rule: Rule::Fixed(seconds_east) })
    }

    /// The zone that a value of the setting `TimeZone` means: hours east (`-7`, `5.5`), `INTERVAL '-03:30'`, or a
    /// name as in [`TimeZone::named`]. 22023 when there is none.
    pub fn parse(text: &str) -> Result<TimeZone> {
        let unknown = || {
            Error::new(
                SqlState::INVALID_PARAMETER_VALUE,
                format!("invalid value for parameter \"TimeZone\": \"{text}\""),
            )
        };
        let t = text.trim_start();
        if let Some(rest) = t.get(..8).filter(|w| w.eq_ignore_ascii_case("interval")).map(|_| &t[8..]) {
            let value =
                rest.trim().strip_prefix('\'').and_then(|r| r.strip_suffix('\'')).ok_or_else(unknown)?;
            return TimeZone::of_interval(&parse_interval(value, None)?);
        }
        let numeric = t.bytes().all(|b| matches!(b, b'0'..=b'9' | b'.' | b'+' | b'-' | b'e' | b'E'));
        if let Some(hours) = t.parse::<f64>().ok().filter(|_| numeric) {
            return TimeZone::fixed((hours * 3600.0).clamp(-1e9, 1e9) as i32)
                .ok_or_else(|| unknown().with_detail("UTC timezone offset is out of range."));
        }
        TimeZone::named(text).ok_or_else(unknown)
    }

    /// The zone that lies an interval east of Greenwich. 22023 for one with days, or too long.
    pub(crate) fn of_interval(v: &crate::Interval) -> Result<TimeZone> {
        if v.months != 0 || v.days != 0 {
            return Err(Error::invalid_parameter("interval time zone must not include months or days"));
        }
        i32::try_from(v.micros / SECOND_MICROS)
            .ok()
            .and_then(TimeZone::fixed)
            .ok_or_else(|| Error::invalid_parameter("interval time zone is out of range"))
    }

    /// A zone by its name in the IANA database, in any case, or by a POSIX string: `GMT+2`, `<+05>-5`,
    /// `CET-1CEST,M3.5.0,M10.5.0/3`, `+02:00`. `None` when there is none.
    pub(crate) fn named(name: &str) -> Option<TimeZone> {
        // Not in the database, but what programs send.
        if name.eq_ignore_ascii_case("z") {
            return Some(TimeZone::utc());
        }
        if let Ok(zone) = JiffZone::get(name) {
            let name = zone.iana_name().unwrap_or(name).into();
            let info = zone.to_offset_info(jiff::Timestamp::UNIX_EPOCH);
            let (short, east) = (info.abbreviation().into(), info.offset().seconds());
            let moves = zone.following(jiff::Timestamp::MIN).next().is_some();
            let rule = if moves { Rule::Zone(zone) } else { Rule::Fixed(east) };
            return Some(TimeZone { name, short, rule });
        }
        let (short, _) = posix_name(name)?;
        Some(TimeZone {
            name: String::from_iter(name.chars().map(unicode::upper)).into(),
            short: String::from_iter(short.chars().map(unicode::upper)).into(),
            rule: posix(name)?,
        })
    }

    /// A zone as `AT TIME ZONE` takes it: an abbreviation, or a name. `local` is the moment as microseconds since
    /// 2000, on the clocks of the zone or of Greenwich: some abbreviations moved. 22023 when there is none.
    pub(crate) fn at(name: &str, ts: i64, local: bool) -> Result<TimeZone> {
        match abbreviation(&name.to_ascii_lowercase()) {
            Some(a) => {
                Ok(TimeZone { name: name.into(), short: name.into(), rule: Rule::Fixed(a.offset(ts, local)) })
            }
            None => TimeZone::named(name)
                .ok_or_else(|| Error::invalid_parameter(format!("time zone \"{name}\" not recognized"))),
        }
    }

    /// The same for arithmetic, which spans time: an abbreviation that moved stands for its place.
    pub(crate) fn for_arithmetic(name: &str) -> Result<TimeZone> {
        match abbreviation(&name.to_ascii_lowercase()) {
            Some(Abbreviation::Zone(place)) => TimeZone::at(place, 0, false),
            _ => TimeZone::at(name, 0, false),
        }
    }

    /// The name, as `SHOW timezone` prints it.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The offset when it is always the same, in seconds east of Greenwich.
    pub(crate) fn fixed_offset(&self) -> Option<i32> {
        match self.rule {
            Rule::Fixed(s) => Some(s),
            Rule::Zone(_) => None,
        }
    }

    /// Seconds east of Greenwich at a moment (microseconds since 2000 UTC).
    pub(crate) fn offset_at(&self, ts_utc: i64) -> i32 {
        match &self.rule {
            Rule::Fixed(s) => *s,
            Rule::Zone(zone) => zone.to_offset(moment(ts_utc)).seconds(),
        }
    }

    /// Seconds east of Greenwich when the zone's clocks show a time (microseconds since 2000). A time that they skip
    /// takes the offset from before the gap, one that happens twice the later offset.
    pub(crate) fn offset_at_local(&self, local: i64) -> i32 {
        let zone = match &self.rule {
            Rule::Fixed(s) => return *s,
            Rule::Zone(zone) => zone,
        };
        let days = local.div_euclid(DAY_MICROS);
        let near = local - (days / CYCLE_DAYS - 15).max(0) * CYCLE_DAYS * DAY_MICROS;
        let c = Civil::from_timestamp(near);
        let (h, m, us) = c.clock();
        let date = jiff::civil::Date::new(c.year as i16, c.month as i8, c.day as i8);
        let time = jiff::civil::Time::new(h as i8, m as i8, (us / SECOND_MICROS) as i8, 0);
        let (Ok(date), Ok(time)) = (date, time) else { return 0 };
        match zone.to_ambiguous_timestamp(date.to_datetime(time)).offset() {
            AmbiguousOffset::Unambiguous { offset } => offset.seconds(),
            AmbiguousOffset::Gap { before, .. } => before.seconds(),
            AmbiguousOffset::Fold { after, .. } => after.seconds(),
        }
    }

    /// What its time is called at a moment, such as `CEST`.
    pub(crate) fn abbreviation_at(&self, ts_utc: i64) -> String {
        match &self.rule {
            Rule::Fixed(_) => self.short.to_string(),
            Rule::Zone(zone) => zone.to_offset_info(moment(ts_utc)).abbreviation().to_owned(),
        }
    }
}

/// The moment for the library, cycles taken off.
fn moment(ts_utc: i64) -> jiff::Timestamp {
    let seconds = ts_utc.div_euclid(SECOND_MICROS);
    let near = seconds - (seconds / CYCLE_SECONDS - 15).max(0) * CYCLE_SECONDS;
    jiff::Timestamp::from_second(near + EPOCH_SECONDS).unwrap_or(jiff::Timestamp::UNIX_EPOCH)
}

const _: () = assert!(FAR_DAYS / 366 + 2000 + 400 < 9999);

impl Abbreviation {
    /// Seconds east of Greenwich at a time, on the clocks of the place or of Greenwich.
    pub(crate) fn offset(self, ts: i64, local: bool) -> i32 {
        self.meaning(ts, local).0
    }

    /// That offset, and whether it is summer time.
    pub(crate) fn meaning(self, ts: i64, local: bool) -> (i32, bool) {
        let name = match self {
            Abbreviation::Offset(s, is_dst) => return (s, is_dst),
            Abbreviation::Zone(name) => name,
        };
        let Some(zone) = TimeZone::named(name) else { return (0, false) };
        let here = if local { zone.offset_at_local(ts) } else { zone.offset_at(ts) };
        let at = if local { ts.saturating_sub(here as i64 * SECOND_MICROS) } else { ts };
        let Rule::Zone(rules) = &zone.rule else { return (here, false) };
        let wanted = |a: &str| abbreviation(&a.to_ascii_lowercase()) == Some(self);
        let at = moment(at);
        let now = rules.to_offset_info(at);
        if wanted(now.abbreviation()) {
            return (now.offset().seconds(), now.dst().is_dst());
        }
        // What the name meant last, or first.
        rules
            .preceding(at)
            .chain(rules.following(at))
            .take(CHANGES_MAX)
            .find(|t| wanted(t.abbreviation()))
            .map_or((here, now.dst().is_dst()), |t| (t.offset().seconds(), t.dst().is_dst()))
    }
}

/// The name in front of an offset, in `<>` or up to the first digit, sign or comma; and the rest.
fn posix_name(s: &str) -> Option<(&str, &str)> {
    if let Some(quoted) = s.strip_prefix('<') {
        return quoted.split_once('>');
    }
    let end = s.find(|c: char| c.is_ascii_digit() || matches!(c, ',' | '-' | '+')).unwrap_or(s.len());
    Some(s.split_at(end))
}

/// `[+-]hh[:mm[:ss]]`: seconds, and the rest.
fn posix_offset(s: &str) -> Option<(i32, &str)> {
    let (sign, mut rest) = match s.as_bytes().first()? {
        b'-' => (-1, &s[1..]),
        b'+' => (1, &s[1..]),
        _ => (1, s),
    };
    let mut total = 0;
    for (unit, max) in [(3600, HOURS_MAX), (60, 59), (1, 60)] {
        if unit != 3600 {
            let Some(r) = rest.strip_prefix(':') else { break };
            rest = r;
        }
        let end = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
        let n: i32 = rest[..end].parse().ok().filter(|n| *n <= max)?;
        total += n * unit;
        rest = &rest[end..];
    }
    Some((sign * total, rest))
}

fn posix(s: &str) -> Option<Rule> {
    let (name, rest) = posix_name(s)?;
    let (west, rest) = posix_offset(rest)?;
    if rest.is_empty() {
        return Some(Rule::Fixed(-west));
    }
    let (summer, rest) = posix_name(rest).filter(|n| !n.0.is_empty())?;
    let (summer_west, rules) = match rest.as_bytes().first() {
        None | Some(b',') => (west - 3600, rest),
        Some(_) => posix_offset(rest)?,
    };
    let rules = if rules.is_empty() { DEFAULT_RULES } else { rules };
    let quoted = |n: &str| {
        let plain = n.len() >= 3 && n.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'+' | b'-'));
        format!("<{}>", if plain { n.to_ascii_uppercase() } else { "LCL".to_owned() })
    };
    let offset = |s: i32| {
        let (sign, s) = if s < 0 { ("-", -s) } else { ("", s) };
        format!("{sign}{}:{:02}:{:02}", s / 3600, s / 60 % 60, s % 60)
    };
    let all = [quoted(name), offset(west), quoted(summer), offset(summer_west), rules.to_owned()].concat();
    JiffZone::posix(&all).ok().map(Rule::Zone)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::{parse_text, to_text};
    use crate::{Settings, Type};

    /// What PostgreSQL 15 shows after `SET TIME ZONE`, and a moment in that zone.
    #[test]
    fn every_form_of_the_setting_means_what_it_does_in_postgresql() {
        let cases = [
            ("-7", "<-07>+07", "2019-12-31 17:00:00-07"),
            ("5.5", "<+05:30>-05:30", "2020-01-01 05:30:00+05:30"),
            ("-0.33", "<-00:19:48>+00:19:48", "2019-12-31 23:40:12-00:19:48"),
            ("100", "<+100>-100", "2020-01-05 04:00:00+100"),
            ("+04:15", "+04:15", "2019-12-31 19:45:00-04:15"),
            ("GMT+2", "GMT+2", "2019-12-31 22:00:00-02"),
            ("utc+05:00", "UTC+05:00", "2019-12-31 19:00:00-05"),
            ("Foo3Bar", "FOO3BAR", "2019-12-31 21:00:00-03"),
            ("<+03>-3", "<+03>-3", "2020-01-01 03:00:00+03"),
            ("INTERVAL '-03:30'", "<-03:30>+03:30", "2019-12-31 20:30:00-03:30"),
            ("america/new_york", "America/New_York", "2019-12-31 19:00:00-05"),
            ("est", "EST", "2019-12-31 19:00:00-05"),
            ("etc/utc", "Etc/UTC", "2020-01-01 00:00:00+00"),
        ];
        for (setting, name, text) in cases {
            let time_zone = TimeZone::parse(setting).unwrap();
            assert_eq!(time_zone.name(), name, "{setting}");
            // The name as it is shown means the same.
            assert_eq!(TimeZone::parse(name).unwrap().name(), name, "{setting}");
            let s = Settings { time_zone, ..Settings::default() };
            let ty = Type::Timestamptz(None);
            let moment = parse_text(&ty, "2020-01-01 00:00+00", &s).unwrap();
            assert_eq!(to_text(&moment, &ty, &s), text, "{setting}");
        }
        for bad in ["pst", "168", "Nowhere/City", "INTERVAL '1 day'", "x", "", "FOO3BAR,"] {
            assert_eq!(
                TimeZone::parse(bad).unwrap_err().sqlstate,
                SqlState::INVALID_PARAMETER_VALUE,
                "{bad}"
            );
        }
    }

    #[test]
    fn rules_go_on_beyond_the_library() {
        let s = Settings { time_zone: TimeZone::parse("America/New_York").unwrap(), ..Settings::default() };
        for text in [
            "1800-01-01 00:00:00-04:56:02",
            "4713-01-01 00:00:00-04:56:02 BC",
            "2037-07-01 00:00:00-04",
            "7999-12-31 00:00:00-05",
            "9999-12-31 00:00:00-05",
            "9999-07-01 00:00:00-04",
            "200000-07-01 00:00:00-04",
            "294276-12-31 00:00:00-05",
        ] {
            let ty = Type::Timestamptz(None);
            let local =
                text.rsplit_once('-').unwrap().0.to_owned() + if text.ends_with("BC") { " BC" } else { "" };
            for input in [text, &local] {
                assert_eq!(to_text(&parse_text(&ty, input, &s).unwrap(), &ty, &s), text);
            }
        }
    }

    #[test]
    fn abbreviations_that_moved_have_the_offset_of_the_day() {
        let at = |text: &str| {
            let s = Settings::default();
            let ty = Type::Timestamptz(None);
            to_text(&parse_text(&ty, text, &s).unwrap(), &ty, &s)
        };
        assert_eq!(at("2020-01-01 MSK"), "2019-12-31 21:00:00+00");
        assert_eq!(at("2012-01-01 MSK"), "2011-12-31 20:00:00+00");
        assert_eq!(at("1300-01-01 MSK"), "1299-12-31 21:00:00+00");
        assert_eq!(at("2020-01-01 EDT"), "2020-01-01 04:00:00+00");
    }
}
