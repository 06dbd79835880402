//! The pieces of the console's pages. All that they return is one line, as an event needs it.

use axum::response::Html;

/// Rows of a table. The title says so if there are more.
pub(super) const ROWS_MAX: usize = 200;
/// Points of a graph. Longer series are thinned.
const POINTS_MAX: usize = 360;
/// The path of each page without its slash, and its name.
pub(super) const PAGES: [(&str, &str); 9] = [
    ("", "Overview"),
    ("statements", "Statements"),
    ("sessions", "Sessions"),
    ("tables", "Tables"),
    ("jobs", "Jobs"),
    ("slots", "Slots"),
    ("commits", "Commits"),
    ("topics", "Topics"),
    ("etcd", "etcd"),
];
/// The heading of a column whose cells have several lines, and open on a click.
pub(super) const FOLDED: &str = "plan";

pub(super) fn page(path: &str, main: &str) -> Html<String> {
    let link = |(to, name): (&str, &str)| match to == path {
        true => format!("<strong>{name}</strong>"),
        false => format!("<a href='./{to}'>{name}</a>"),
    };
    let frame = include_str!("page.html").replace("{links}", &PAGES.map(link).join(" "));
    Html(frame.replace("{live}", &path.is_empty().to_string()).replace("{main}", main))
}

/// For text and for attributes in single quotes.
pub(super) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('\'', "&#39;").replace(['\n', '\r'], " ")
}

/// Nothing without rows.
pub(super) fn table<R>(title: &str, columns: &[&str], rows: impl Iterator<Item = R>) -> String
where
    R: IntoIterator<Item = String>,
{
    let cell = |(cell, heading): (String, &&str)| match *heading == FOLDED && !cell.is_empty() {
        true => {
            let lines = Vec::from_iter(cell.lines().map(escape)).join("<br>");
            format!("<td><details><summary>show</summary><pre>{lines}</pre></details>")
        }
        false => format!("<td>{}", escape(&cell)),
    };
    let cells = |row: R| String::from_iter(row.into_iter().zip(columns).map(cell));
    let mut rows = Vec::from_iter(rows.take(ROWS_MAX + 1).map(|row| format!("<tr>{}", cells(row))));
    if rows.is_empty() {
        return String::new();
    }
    let more = if rows.len() > ROWS_MAX { format!(": the first {ROWS_MAX}") } else { String::new() };
    rows.truncate(ROWS_MAX);
    format!("<h2>{title}{more}</h2><table><tr><th>{}{}</table>", columns.join("<th>"), rows.concat())
}

/// A line from zero up to the largest value. `worst` picks one of neighbouring values that share a point.
pub(super) fn graph(
    title: &str,
    values: &[f64],
    worst: fn(f64, f64) -> f64,
    show: fn(f64) -> String,
) -> String {
    let (Some(last), top) = (values.last(), values.iter().copied().fold(0.0, f64::max)) else {
        return String::new();
    };
    let thinned =
        values.chunks(values.len().div_ceil(POINTS_MAX)).filter_map(|c| c.iter().copied().reduce(worst));
    let mut heights = Vec::from_iter(thinned.map(|value| 58.0 - 54.0 * value / top.max(f64::MIN_POSITIVE)));
    heights.resize(heights.len().max(2), heights[0]);
    let point = |(x, y)| format!("{},{y:.0} ", POINTS_MAX * x / (heights.len() - 1));
    format!(
        "<figure><figcaption>{title} <b>{}</b> <small>last sample; peak {}</small></figcaption>\
         <svg viewBox='0 0 {POINTS_MAX} 60'><polyline points='{}'/></svg></figure>",
        show(*last),
        show(top),
        String::from_iter(heights.iter().enumerate().map(point))
    )
}
