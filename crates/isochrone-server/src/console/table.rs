//! Tables that can be searched and sorted. The server does both, so they cover the rows that are not shown.
//!
//! The parameter `search` holds words that a row must all contain. The parameter `sort` names a column, after
//! a minus sign for descending order, and applies to each table that has it.

use std::cmp::Ordering;

use super::html::{escape, part};
use super::view::View;

/// Rows that are shown. The title says so if there are more.
pub(super) const ROWS_MAX: usize = 200;
/// Rows that are searched and sorted.
const SEARCHED_MAX: usize = 20_000;
/// Further words of a search are ignored.
const WORDS_MAX: usize = 8;
/// The heading of a column whose cells have several lines, and open on a click.
pub(super) const FOLDED: &str = "plan";
/// A longer list of names is cut after the search.
const NAMES_MAX: usize = 4;
/// The heading of a column whose cells have a name on each line.
pub(super) const LISTED: &str = "contents";

#[derive(Default)]
pub(super) struct Row {
    pub cells: Vec<String>,
    /// Its class in the style sheet.
    pub class: &'static str,
    /// Where its first cell leads.
    pub link: Option<String>,
}

impl<C: IntoIterator<Item = String>> From<C> for Row {
    fn from(cells: C) -> Row {
        Row { cells: cells.into_iter().collect(), ..Row::default() }
    }
}

/// How many rows a table of this view needs. The last one only shows that there are more.
pub(super) fn rows_wanted(view: &View) -> usize {
    1 + if view.get("search").or(view.get("sort")).is_some() { SEARCHED_MAX } else { ROWS_MAX }
}

/// Nothing without rows. Cells are plain text.
pub(super) fn table(
    view: &View,
    title: &str,
    columns: &[&str],
    rows: impl IntoIterator<Item = impl Into<Row>>,
) -> String {
    render(view, title, columns, rows.into_iter().take(rows_wanted(view)).map(Into::into).collect())
}

fn render(view: &View, title: &str, columns: &[&str], mut rows: Vec<Row>) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let all = match rows.len() == rows_wanted(view) {
        true => format!("the first {}", rows.len() - 1),
        false => rows.len().to_string(),
    };
    let has_more = rows.len() > ROWS_MAX;
    rows.truncate(rows_wanted(view) - 1);
    let search = view.get("search").unwrap_or_default().to_lowercase();
    let words = Vec::from_iter(search.split_whitespace().take(WORDS_MAX));
    rows.retain(|row| {
        let text = row.cells.join("\n").to_lowercase();
        words.iter().all(|word| text.contains(word))
    });
    let sort = view.get("sort").unwrap_or_default();
    let (sorted, is_descending) = sort.strip_prefix('-').map_or((sort, false), |column| (column, true));
    if let Some(column) = columns.iter().position(|heading| *heading == sorted) {
        rows.sort_by_cached_key(|row| Key::of(&row.cells[column], is_descending));
    }
    let note = match (words.is_empty(), rows.len().cmp(&ROWS_MAX)) {
        (true, _) if !has_more => String::new(),
        (true, Ordering::Greater) => format!("{ROWS_MAX} of {all} rows are shown"),
        (true, _) => format!("{all} rows are shown; search or sort to find the others"),
        (false, Ordering::Greater) => format!("{} of {all} rows match, and {ROWS_MAX} are shown", rows.len()),
        (false, _) => format!("{} of {all} rows match", rows.len()),
    };
    let id = title.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let heading = |name: &&str| {
        let (state, next) = match (*name == sorted, is_descending) {
            (true, false) => (" aria-sort='ascending'", format!("-{name}")),
            (true, true) => (" aria-sort='descending'", String::new()),
            (false, _) => ("", name.to_string()),
        };
        format!("<th{state}><a href='{}#{id}'>{}</a>", view.with("sort", &next), escape(name))
    };
    let head = String::from_iter(columns.iter().filter(|_| !rows.is_empty()).map(heading));
    let body = String::from_iter(rows.iter().take(ROWS_MAX).map(|row| row.render(columns, &words)));
    part(&id, &format!("<h2>{title} <small>{note}</small></h2><table><tr>{head}{body}</table>"))
}

impl Row {
    fn render(&self, columns: &[&str], searched: &[&str]) -> String {
        let mut cells =
            Vec::from_iter(self.cells.iter().zip(columns).map(|(cell, heading)| match *heading {
                FOLDED if !cell.is_empty() => {
                    let lines = Vec::from_iter(cell.lines().map(escape)).join("<br>");
                    format!("<details><summary>show</summary><pre>{lines}</pre></details>")
                }
                LISTED => escape(&names(cell, searched)),
                _ => escape(cell),
            }));
        if let Some(link) = &self.link {
            cells[0] = format!("<a href='{}'>{}</a>", escape(link), cells[0]);
        }
        let class = if self.class.is_empty() { String::new() } else { format!(" class='{}'", self.class) };
        format!("<tr{class}><td>{}", cells.join("<td>"))
    }
}

/// The first few of the names on these lines, those with a searched word before the others.
pub(super) fn names(lines: &str, searched: &[&str]) -> String {
    let mut names = Vec::from_iter(lines.lines());
    names.sort_by_cached_key(|name| {
        let name = name.to_lowercase();
        !searched.iter().any(|word| name.contains(word))
    });
    match names.len().saturating_sub(NAMES_MAX) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names[..NAMES_MAX].join(", ")),
    }
}

/// Orders cells as a reader expects: quantities by their value, then texts, and empty cells last in both
/// directions.
#[derive(PartialEq, Eq)]
struct Key {
    is_empty: bool,
    is_descending: bool,
    /// Whether it is a text, the quantity in millionths, and the text with its numbers padded.
    value: (bool, i128, String),
}

impl Key {
    fn of(cell: &str, is_descending: bool) -> Key {
        let value = match quantity(cell) {
            Some(quantity) => (false, (quantity * 1e6) as i128, String::new()),
            None => {
                let chars = Vec::from_iter(cell.to_lowercase().chars());
                let runs = chars.chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
                let pad = |run: &[char]| match (String::from_iter(run), run[0].is_ascii_digit()) {
                    (digits, true) => format!("{digits:0>20}"),
                    (text, false) => text,
                };
                (true, 0, runs.map(pad).collect())
            }
        };
        Key { is_empty: matches!(cell, "" | "-"), is_descending, value }
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Key) -> Ordering {
        let order = self.value.cmp(&other.value);
        self.is_empty.cmp(&other.is_empty).then(if self.is_descending { order.reverse() } else { order })
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Key) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The value of a number, a size or a time, such as `1.5 MB`, `20 ms` or `1 day 02:00:00`.
fn quantity(cell: &str) -> Option<f64> {
    let (mut sum, mut last) = (0.0, None);
    for word in cell.split(' ') {
        let factor = match word {
            "bytes" | "%" | "s" => 1.0,
            "kB" => 1024f64,
            "MB" => 1024f64.powi(2),
            "GB" => 1024f64.powi(3),
            "TB" => 1024f64.powi(4),
            "ms" => 1e-3,
            "day" | "days" => 86_400.0,
            _ if last.is_none() && !word.contains(char::is_alphabetic) => {
                last =
                    Some(word.split(':').try_fold(0.0, |sum, n| Some(60.0 * sum + n.parse::<f64>().ok()?))?);
                continue;
            }
            _ => return None,
        };
        sum += last.take()? * factor;
    }
    Some(sum + last.unwrap_or(0.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first column of the rows that are shown.
    fn shown(query: &str, cells: &[impl ToString]) -> Vec<String> {
        let page = table(&View::new(Some(query.into())), "T", &["a"], cells.iter().map(|c| [c.to_string()]));
        page.split("</table>").next().unwrap().split("<tr><td>").skip(1).map(String::from).collect()
    }

    #[test]
    fn cells_are_sorted_by_what_they_mean() {
        for ascending in [
            &["-2", "9", "10", "10.5"][..],
            &["900 bytes", "2 kB", "1.5 MB", "1.0 GB"],
            &["00:00:59", "05:00:00", "1 day 02:00:00", "2 days"],
            &["0.3 ms", "12 ms", "idle"],
            &["t2", "T10", "users"],
            &["2027-01-09 23:00:00", "2027-01-10 01:00:00"],
        ] {
            let descending = Vec::from_iter(ascending.iter().rev().copied());
            assert_eq!(shown("sort=a", &[&[""], &descending[..]].concat()), [ascending, &[""]].concat());
            assert_eq!(shown("sort=-a", &[&["-"], ascending].concat()), [&descending[..], &["-"]].concat());
        }
    }

    #[test]
    fn searching_and_sorting_reach_beyond_the_rows_that_are_shown() {
        let cells = Vec::from_iter((0..1_000).map(|n| format!("Row {n}")));
        assert_eq!(shown("", &cells).len(), ROWS_MAX);
        assert_eq!(shown("search=777+row", &cells), ["Row 777"]);
        assert_eq!(shown("sort=-a", &cells)[0], "Row 999");
        assert_eq!(names("a\nb\nc\nd\ne\nF", &["f"]), "F, a, b, c and 2 more");
    }

    #[test]
    fn parameters_stay_text() {
        let view = View::new(Some("search=%27%3E%3Cb%3E&%27%3Cb%3E=1".into()));
        let page = table(&view, "T", &["a"], [["'><b>".to_owned()]]) + &view.keep_all_but("sort");
        assert!(page.contains("1 of 1 rows match") && !page.contains("<b>"), "{page}");
    }
}
