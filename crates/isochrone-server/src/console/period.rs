//! The range of time that the graphs show. The parameter `range` names its length, and `until` its end in
//! seconds since 1970. Without `until` it ends now.

use isochrone_node::history::SAMPLE_SECONDS;
use isochrone_types::{Datum, EPOCH_2000_US, text};

use super::view::View;
use crate::monitor::COMPLETE_AFTER_SECONDS;

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;

struct Range {
    /// In the URL.
    code: &'static str,
    name: &'static str,
    seconds: u64,
    /// The time of one point.
    step_s: u64,
    /// The time between two labels of the axis.
    label_s: u64,
}

/// The first is the default.
static RANGES: [Range; 6] = [
    Range { code: "10m", name: "10 minutes", seconds: 600, step_s: SAMPLE_SECONDS, label_s: 120 },
    Range { code: "1h", name: "1 hour", seconds: HOUR, step_s: 30, label_s: 900 },
    Range { code: "6h", name: "6 hours", seconds: 6 * HOUR, step_s: 150, label_s: 2 * HOUR },
    Range { code: "1d", name: "1 day", seconds: DAY, step_s: 600, label_s: 6 * HOUR },
    Range { code: "7d", name: "7 days", seconds: 7 * DAY, step_s: HOUR, label_s: 2 * DAY },
    Range { code: "14d", name: "14 days", seconds: 14 * DAY, step_s: 2 * HOUR, label_s: 3 * DAY },
];

pub(super) struct Period {
    range: &'static Range,
    /// In seconds since 1970.
    pub from_s: u64,
    /// The end of the newest samples that are complete.
    pub complete_s: u64,
}

impl Period {
    pub fn of(view: &View, now_s: u64) -> Result<Period, String> {
        let code = view.get("range").unwrap_or(RANGES[0].code);
        let range = RANGES.iter().find(|range| range.code == code).ok_or_else(|| {
            format!("range must be one of {}", Vec::from_iter(RANGES.iter().map(|r| r.code)).join(", "))
        })?;
        let complete_s = now_s.saturating_sub(COMPLETE_AFTER_SECONDS) / SAMPLE_SECONDS * SAMPLE_SECONDS;
        let until_s = view.get("until").map_or(Ok(complete_s), str::parse::<u64>);
        let until_s = until_s.map_err(|_| "until must be a number of seconds since 1970")?.min(complete_s);
        let from_s = until_s.next_multiple_of(range.step_s).saturating_sub(range.seconds);
        Ok(Period { range, from_s, complete_s })
    }

    /// The view of the default range with this time in its middle.
    pub fn link_around(time_s: u64) -> String {
        format!("./?until={}", time_s + RANGES[0].seconds / 2)
    }

    pub fn until_s(&self) -> u64 {
        self.from_s + self.range.seconds
    }

    pub fn step_s(&self) -> u64 {
        self.range.step_s
    }

    pub fn points(&self) -> u64 {
        self.range.seconds / self.range.step_s
    }

    /// How far into the period a time is, from 0 to 1.
    pub fn fraction(&self, time_s: u64) -> f32 {
        time_s.saturating_sub(self.from_s) as f32 / self.range.seconds as f32
    }

    /// The times that the axis shows, with their labels.
    pub fn labels(&self) -> impl Iterator<Item = (u64, String)> {
        let every = self.range.label_s;
        let times = (self.from_s.next_multiple_of(every)..=self.until_s()).step_by(every as usize);
        let shown = if every < DAY { 11..16 } else { 5..10 };
        times.map(move |time_s| (time_s, utc(time_s).get(shown.clone()).unwrap_or_default().to_owned()))
    }

    /// The heading, with links to the other ranges and to the periods before and after.
    pub fn heading(&self, view: &View) -> String {
        let link = |name, value: &str, text| format!("<a href='{}'>{text}</a>", view.with(name, value));
        let mut links = String::from_iter(RANGES.iter().map(|range| match range.code == self.range.code {
            true => format!("<strong>{}</strong>", range.name),
            false => link("range", range.code, range.name),
        }));
        links += &link("until", &self.from_s.to_string(), "‹ earlier");
        if self.until_s() < self.complete_s {
            links += &link("until", &(self.until_s() + self.range.seconds).to_string(), "later ›");
        }
        links.extend(view.get("until").map(|_| link("until", "", "now")));
        let until = utc(self.until_s().min(self.complete_s));
        format!("<div class='periods'><h2>The cluster <small>until {until} UTC</small></h2>{links}</div>")
    }
}

/// A time in seconds since 1970, such as `2027-01-05 20:34:11`.
pub(super) fn utc(time_s: u64) -> String {
    let time = Datum::Timestamp(time_s as i64 * 1_000_000 - EPOCH_2000_US);
    text::try_to_text(&time, &time.natural_type(), &Default::default()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_S: u64 = 1_799_181_251;

    fn period(query: &str) -> Result<Period, String> {
        Period::of(&View::new(Some(query.into())), NOW_S)
    }

    #[test]
    fn the_axis_has_round_times() {
        assert_eq!(utc(NOW_S), "2027-01-05 20:34:11");
        let labels = |query| Vec::from_iter(period(query).unwrap().labels().map(|(_, label)| label));
        assert_eq!(labels(""), ["20:24", "20:26", "20:28", "20:30", "20:32", "20:34"]);
        assert_eq!(labels("range=1h&until=1799177600"), ["18:45", "19:00", "19:15", "19:30"]);
        assert_eq!(labels("range=7d"), ["12-31", "01-02", "01-04"]);
    }

    #[test]
    fn any_parameter_gives_a_period_or_an_error() {
        assert!(["range=2h", "until=-1", "until=x"].into_iter().all(|query| period(query).is_err()));
        assert_eq!(period("until=0").unwrap().from_s, 0);
        assert_eq!(period(&format!("until={}", u64::MAX)).unwrap().from_s, period("").unwrap().from_s);
    }
}
