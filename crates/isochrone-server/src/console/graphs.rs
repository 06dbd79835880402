//! The graphs of the overview, drawn from this node's copy of the history of all nodes.

use isochrone_base::NodeId;
use isochrone_node::history::{History, Measure, Subject, series};

use super::html::{escape, part};
use super::period::Period;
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

type Series = Vec<Option<f32>>;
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
    ("Statement time, p99", Measure::LatencyUs, TIME, Overall::Highest),
    ("Shards led", Measure::Leaders, COUNT, Overall::Sum),
    ("Processor", Measure::Processor, PERCENT, Overall::Highest),
    ("Memory", Measure::MemoryBytes, BYTES, Overall::Highest),
    ("Log sync time", Measure::SyncUs, TIME, Overall::Highest),
    ("Free disk", Measure::FreeBytes, BYTES, Overall::Lowest),
];

pub(super) fn render(view: &View, period: &Period, history: &History) -> String {
    let of_node = |node: &NodeId, measure| {
        let samples = &history.nodes[node].samples;
        // The other nodes' samples of the last seconds may still be missing, which would lower a sum.
        let complete = &samples[..samples.partition_point(|sample| sample.end_s <= period.complete_s)];
        series(complete, measure, period.from_s, period.step_s(), period.points())
    };
    let has_samples = |node: &&NodeId| of_node(node, Measure::Commits).iter().any(Option::is_some);
    let nodes = Vec::from_iter(history.nodes.keys().filter(has_samples));
    if nodes.is_empty() {
        return part("graphs", &(period.heading(view) + "There are no measurements of this period."));
    }
    let background = time_axis(period) + &marks(period, history);
    let graphs = GRAPHS.map(|(title, measure, units, overall)| {
        let lines = Vec::from_iter(nodes.iter().map(|node| of_node(node, measure)));
        graph(title, units, overall, lines, &background)
    });
    let entry = |(colour, node)| format!("<span><b class='c{colour}'>━</b> node {node}</span>");
    let legend = match nodes.len() {
        1 => entry((0, nodes[0])),
        2..=LINES_MAX => "<span>━ sum</span>".to_owned() + &String::from_iter((0..).zip(nodes).map(entry)),
        many => format!("<span>━ the sum or the worst of {many} nodes</span>"),
    };
    let (heading, graphs) = (period.heading(view), graphs.concat());
    part("graphs", &format!("{heading}<p class='legend'>{legend}</p><div class='graphs'>{graphs}</div>"))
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
    let mut problems = Vec::from_iter(history.nodes.values().flat_map(|records| &records.events));
    let shown = period.from_s..period.until_s();
    problems.retain(|event| event.subject == Subject::Problem && shown.contains(&(event.at_us / 1_000_000)));
    problems.sort_by_key(|event| std::cmp::Reverse(event.at_us));
    problems.dedup_by(|a, b| a.text == b.text && b.at_us - a.at_us < period.step_s() * 1_000_000);
    String::from_iter(problems.into_iter().take(MARKS_MAX).map(|event| {
        let (x, text) = (x_of(period.fraction(event.at_us / 1_000_000)), escape(&event.text));
        format!("<line class='event' x1='{x:.1}' x2='{x:.1}' y1='{TOP}' y2='{BOTTOM}'><title>{text}</title></line>")
    }))
}

/// There is at least one line, and all have the same length.
fn graph(title: &str, units: Units, overall: Overall, lines: Vec<Series>, background: &str) -> String {
    let (combine, word): (fn(f32, f32) -> f32, _) = match overall {
        Overall::Sum => (|a, b| a + b, ""),
        Overall::Highest => (f32::max, "highest "),
        Overall::Lowest => (f32::min, "lowest "),
    };
    let at = |point: usize| lines.iter().filter_map(|line| line[point]).reduce(combine);
    let all = Vec::from_iter((0..lines[0].len()).map(at));
    let mut drawn = Vec::new();
    if lines.len() <= LINES_MAX {
        drawn.extend(lines.iter().enumerate().map(|(colour, line)| (format!("c{colour}"), line)));
    }
    if drawn.is_empty() || overall == Overall::Sum && lines.len() > 1 {
        drawn.push(("all".into(), &all));
    }
    let peak = drawn.iter().flat_map(|(_, line)| line.iter().flatten().copied()).fold(0.0, f32::max);
    let (step, steps) = scale(peak, units);
    let (size, unit) = unit_of(peak, units);
    let mut picture = String::from(background);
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
        picture += &format!("<path class='{class}' d='{}'/>", path(line, step * steps as f32));
    }
    let last = all[all.len() - 1].map_or(String::new(), |last| {
        let (size, unit) = unit_of(last, units);
        format!("<small>{}</small>{}{unit}", if lines.len() > 1 { word } else { "" }, number(last / size))
    });
    format!(
        "<figure><figcaption>{title} <b>{last}</b></figcaption>\
         <svg viewBox='0 0 290 130' role='img' aria-label='{title}'>{picture}</svg></figure>"
    )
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
fn path(line: &Series, top: f32) -> String {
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
    use isochrone_node::history::{Records, Sample};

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
    fn a_large_cluster_has_one_line_in_each_graph() {
        let view = View::new(None);
        let page = |nodes: u32| {
            let mut history = History::default();
            for node in 1..=nodes {
                let samples = vec![Sample { end_s: 1_000, seconds: 10, values: [2.0; 8] }];
                history.add(NodeId(node), Records { samples, events: Vec::new() });
            }
            render(&view, &Period::of(&view, 1_005).unwrap(), &history)
        };
        assert_eq!([0, 1, 3, 9].map(|nodes| page(nodes).matches("<path").count()), [0, 8, 27, 8]);
        assert!(page(9).contains("Commits a second <b><small></small>18</b>"));
        assert!(page(9).contains("Processor <b><small>highest </small>2 %</b>"));
    }
}
