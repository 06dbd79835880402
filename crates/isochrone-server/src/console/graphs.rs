//! The graphs of the overview, drawn from this node's copy of the history of all nodes. The parameter `node`
//! shows one node alone.

use isochrone_base::NodeId;
use isochrone_node::history::{Event, History, Measure, Point, SAMPLE_SECONDS, Subject, series};

use super::html::{escape, part};
use super::period::Period;
use super::timeline;
use super::view::View;

/// Nodes that get a line each, and colours in the style sheet. Of more, only the figure of all is drawn.
const LINES_MAX: usize = 8;
/// Problems that are marked. The newest are preferred.
const MARKS_MAX: usize = 20;
/// The edges of the plot, in a picture of 290 by 130.
const LEFT: f32 = 50.0;
const RIGHT: f32 = 274.0;
const TOP: f32 = 10.0;
const BOTTOM: f32 = 110.0;

type Line = Vec<Option<f32>>;
/// The units of a measure in ascending order, each with its size.
type Units = &'static [(f32, &'static str)];

const COUNT: Units = &[(1.0, ""), (1e3, " k"), (1e6, " M")];
const PERCENT: Units = &[(1.0, " %")];
const TIME: Units = &[(1e3, " ms"), (1e6, " s")];
const BYTES: Units =
    &[((1u64 << 20) as f32, " MB"), ((1u64 << 30) as f32, " GB"), ((1u64 << 40) as f32, " TB")];

/// How the figure of all nodes follows from theirs.
#[derive(Clone, Copy, PartialEq)]
enum Overall {
    Sum,
    Highest,
    Lowest,
}

const GRAPHS: [(&str, Measure, Units, Overall); 8] = [
    ("Statements a second", Measure::Statements, COUNT, Overall::Sum),
    ("Commits a second", Measure::Commits, COUNT, Overall::Sum),
    ("Latency, p99", Measure::LatencyUs, TIME, Overall::Highest),
    ("Shards led", Measure::Leaders, COUNT, Overall::Sum),
    ("Processor", Measure::Processor, PERCENT, Overall::Highest),
    ("Memory", Measure::MemoryBytes, BYTES, Overall::Highest),
    ("Log sync time", Measure::SyncUs, TIME, Overall::Highest),
    ("Free disk", Measure::FreeBytes, BYTES, Overall::Lowest),
];

pub(super) fn render(view: &View, period: &Period, history: &History) -> String {
    let points = |node: &NodeId, measure, from_s, step_s, count| {
        let samples = &history.nodes[node].samples;
        // The other nodes' samples of the last seconds may still be missing, which would lower a sum.
        let complete = &samples[..samples.partition_point(|sample| sample.end_s <= period.complete_s)];
        series(complete, measure, from_s, step_s, count)
    };
    let of_node =
        |node: &NodeId, measure| points(node, measure, period.from_s, period.step_s(), period.points());
    let has_samples = |node: &&NodeId| of_node(node, Measure::Commits).iter().any(Option::is_some);
    let known = Vec::from_iter(history.nodes.keys().filter(has_samples));
    let is_chosen = |node: &&NodeId| view.get("node").is_none_or(|chosen| chosen == node.to_string());
    let nodes = Vec::from_iter(known.iter().copied().filter(is_chosen));
    // A node keeps its colour when it is shown alone.
    let colour = |node: &NodeId| known.iter().take_while(|other| **other != node).count() % LINES_MAX;
    let entry = |node: &&NodeId| {
        let colour = (nodes.contains(node) && nodes.len() <= LINES_MAX).then(|| colour(node));
        let line = colour.map_or(String::new(), |colour| format!("<b class='c{colour}'>━</b> "));
        format!("<a href='{}'>{line}node {node}</a> ", view.with("node", &node.to_string()))
    };
    let all = match nodes.len() {
        _ if view.get("node").is_some() => format!("<a href='{}'>all nodes</a> ", view.with("node", "")),
        ..=1 => String::new(),
        2..=LINES_MAX => "<span>━ sum</span> ".into(),
        _ => "<span>━ the sum or the worst of all nodes</span> ".into(),
    };
    let head = format!(
        "{}<p class='legend'>{all}{}</p>",
        period.heading(view),
        String::from_iter(known.iter().map(entry))
    );
    if nodes.is_empty() {
        return part("graphs", &(head + "There are no measurements of this period."));
    }
    let background = time_axis(period) + &marks(period, history);
    let last_s = period.until_s().min(period.complete_s).saturating_sub(SAMPLE_SECONDS);
    let graphs = GRAPHS.map(|(title, measure, units, overall)| {
        let series = Vec::from_iter(nodes.iter().map(|node| (colour(node), of_node(node, measure))));
        let last =
            overall.of(nodes.iter().filter_map(|node| points(node, measure, last_s, SAMPLE_SECONDS, 1)[0]));
        let caption = last.map_or(String::new(), |last| {
            let (size, unit) = unit_of(last, units);
            let whose = if overall == Overall::Sum || nodes.len() == 1 { "" } else { "worst node " };
            format!("<small>{whose}</small>{}{unit}", number(last / size))
        });
        format!(
            "<figure><figcaption>{title} <b title='The last sample of this period'>{caption}</b></figcaption>\
             <svg viewBox='0 0 290 130' role='img' aria-label='{title}'>{background}{}</svg></figure>",
            plot(units, overall, &series)
        )
    });
    part("graphs", &format!("{head}<div class='graphs'>{}</div>", graphs.concat()))
}

fn x_of(fraction: f32) -> f32 {
    LEFT + fraction * (RIGHT - LEFT)
}

fn time_axis(period: &Period) -> String {
    let label = |(time_s, label)| {
        let x = x_of(period.fraction(time_s));
        format!(
            "<line x1='{x:.1}' x2='{x:.1}' y1='{BOTTOM}' y2='{}'/>\
             <text x='{x:.1}' y='{}' text-anchor='middle'>{label}</text>",
            BOTTOM + 4.0,
            BOTTOM + 16.0
        )
    };
    period.labels().map(label).collect()
}

/// A dashed line where a problem has begun.
fn marks(period: &Period, history: &History) -> String {
    let shown = period.from_s..period.until_s();
    let is_wanted =
        |event: &Event| event.subject == Subject::Problem && shown.contains(&(event.at_us / 1_000_000));
    String::from_iter(timeline::entries(history, is_wanted).iter().rev().take(MARKS_MAX).map(|(event, _)| {
        let (x, text) = (x_of(period.fraction(event.at_us / 1_000_000)), escape(&event.text));
        format!("<line class='event' x1='{x:.1}' x2='{x:.1}' y1='{TOP}' y2='{BOTTOM}'><title>{text}</title></line>")
    }))
}

impl Overall {
    /// In a sum, a node counts only for the part of the period in which it ran.
    fn of(self, points: impl Iterator<Item = Point> + Clone) -> Option<f32> {
        let seconds = points.clone().map(|point| point.seconds).max()? as f32;
        match self {
            Overall::Sum => Some(points.map(|point| point.value * (point.seconds as f32 / seconds)).sum()),
            Overall::Highest => points.map(|point| point.value).reduce(f32::max),
            Overall::Lowest => points.map(|point| point.value).reduce(f32::min),
        }
    }
}

/// The lines and their axis. There is at least one series, each with its colour, and all have the same length.
fn plot(units: Units, overall: Overall, series: &[(usize, Vec<Option<Point>>)]) -> String {
    let all = (0..series[0].1.len()).map(|at| overall.of(series.iter().filter_map(|(_, points)| points[at])));
    let values =
        |points: &Vec<Option<Point>>| Line::from_iter(points.iter().map(|point| Some((*point)?.value)));
    let mut drawn = Vec::new();
    if series.len() <= LINES_MAX {
        drawn.extend(series.iter().map(|(colour, points)| (format!("c{colour}"), values(points))));
    }
    if drawn.is_empty() || overall == Overall::Sum && series.len() > 1 {
        drawn.push(("all".into(), all.collect()));
    }
    let peak = drawn.iter().flat_map(|(_, line)| line.iter().flatten().copied()).fold(0.0, f32::max);
    let (step, steps) = scale(peak, units);
    let (size, unit) = unit_of(peak, units);
    let mut picture = String::new();
    for level in 0..=steps {
        let y = BOTTOM - (BOTTOM - TOP) * level as f32 / steps as f32;
        picture += &format!(
            "<line x1='{LEFT}' x2='{RIGHT}' y1='{y:.1}' y2='{y:.1}'/>\
             <text x='{}' y='{:.1}' text-anchor='end'>{}{}</text>",
            LEFT - 5.0,
            y + 4.0,
            number(step * level as f32 / size),
            if level == 0 { "" } else { unit }
        );
    }
    for (class, line) in drawn {
        picture += &format!("<path class='{class}' d='{}'/>", path(&line, step * steps as f32));
    }
    picture
}

/// The largest unit of which the value has one.
fn unit_of(value: f32, units: Units) -> (f32, &'static str) {
    *units.iter().rfind(|(size, _)| value >= *size).unwrap_or(&units[0])
}

/// A round step for an axis, and how many of them reach the peak.
fn scale(peak: f32, units: Units) -> (f32, u32) {
    let (size, _) = unit_of(peak, units);
    let least = (peak / size).max(1.0) / 4.0;
    let power = 10f32.powf(least.log10().floor());
    let step = size * power * [1.0, 2.0, 5.0].into_iter().find(|n| n * power >= least).unwrap_or(10.0);
    (step, (peak / step).ceil().clamp(2.0, 4.0) as u32)
}

/// With at most two decimals, and fewer in larger numbers.
fn number(value: f32) -> String {
    let factor = if value < 1.0 {
        100.0
    } else if value < 100.0 {
        10.0
    } else {
        1.0
    };
    ((value * factor).round() / factor).to_string()
}

/// The line is interrupted where nothing was measured. A lone point is a dot.
fn path(line: &Line, top: f32) -> String {
    let mut path = String::new();
    for (point, value) in line.iter().enumerate() {
        let Some(value) = value else { continue };
        let (x, y) = (x_of((point as f32 + 0.5) / line.len() as f32), BOTTOM - (BOTTOM - TOP) * value / top);
        path += &match point > 0 && line[point - 1].is_some() {
            true => format!("L{x:.1} {y:.1}"),
            false => format!("M{x:.1} {y:.1}h0"),
        };
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_axis_has_round_steps_and_reaches_the_peak() {
        let scales = [0.0, 3.0, 7.0, 100.0, 101.0, 2_700.0].map(|peak| scale(peak, COUNT));
        assert_eq!(scales, [(0.5, 2), (1.0, 3), (2.0, 4), (50.0, 2), (50.0, 3), (1_000.0, 3)]);
        assert_eq!(scale(300.0 * BYTES[0].0, BYTES), (100.0 * BYTES[0].0, 3));
        assert_eq!([0.256, 2.0, 12.34, 456.7].map(number), ["0.26", "2", "12.3", "457"]);
    }

    #[test]
    fn a_line_is_interrupted_where_its_node_was_down() {
        assert_eq!(
            path(&vec![Some(0.0), Some(2.0), None, Some(1.0)], 2.0),
            "M78.0 110.0h0L134.0 10.0M246.0 60.0h0"
        );
    }

    #[test]
    fn a_node_that_died_early_adds_little_to_a_sum() {
        let points =
            [(148.0, 100), (148.0, 100), (100.0, 4)].map(|(value, seconds)| Point { value, seconds });
        assert_eq!(Overall::Sum.of(points.into_iter()), Some(300.0));
    }

    #[test]
    fn a_large_cluster_has_one_line_in_each_graph() {
        let view = View::new(None);
        let page = |nodes: u32| {
            let mut history = History::default();
            for node in 1..=nodes {
                history.measure(NodeId(node), 1, 1_000, [2.0; 8]);
            }
            render(&view, &Period::of(&view, 1_005).unwrap(), &history)
        };
        assert_eq!([0, 1, 3, 9].map(|nodes| page(nodes).matches("<path").count()), [0, 8, 27, 8]);
        assert!(page(9).contains("<small></small>18</b>"));
        assert!(page(9).contains("<small>worst node </small>2 %</b>"));
    }
}
