//! Rows as aligned text, the way psql shows them.

use crate::terminal;

/// A name or value as it is shown: control characters are escaped, and tabs stop at every eighth column.
fn shown(text: &str) -> String {
    let (mut out, mut column) = (String::new(), 0);
    for c in terminal::escape(text).chars() {
        let (c, count) = if c == '\t' { (' ', 8 - column % 8) } else { (c, 1) };
        out.extend(std::iter::repeat_n(c, count));
        column = if c == '\n' { 0 } else { column + count };
    }
    out
}

fn one_line(text: &str) -> String {
    shown(text).replace('\n', "\\n")
}

/// Header, rule, rows, and a count. A cell that is `None` is NULL and shown empty, as psql does.
pub fn render(columns: &[String], rows: &[Vec<Option<String>>]) -> String {
    let columns = Vec::from_iter(columns.iter().map(|name| one_line(name)));
    let width = |s: &str| s.chars().count();
    let mut widths: Vec<usize> = columns.iter().map(|c| width(c)).collect();
    let mut numeric = vec![true; columns.len()];
    for row in rows {
        for (i, cell) in row.iter().enumerate() {
            if let Some(cell) = cell {
                widths[i] = widths[i].max(width(&one_line(cell)));
                numeric[i] &= cell.parse::<f64>().is_ok();
            }
        }
    }
    let mut out = String::new();
    let header = columns.iter().zip(&widths).map(|(c, w)| {
        let left = (w - width(c)) / 2;
        format!(" {}{c}{} ", " ".repeat(left), " ".repeat(w - width(c) - left))
    });
    out.push_str(header.collect::<Vec<_>>().join("|").trim_end());
    out.push('\n');
    out.push_str(&widths.iter().map(|w| "-".repeat(w + 2)).collect::<Vec<_>>().join("+"));
    out.push('\n');
    for row in rows {
        let cells = row.iter().enumerate().map(|(i, cell)| {
            let cell = one_line(cell.as_deref().unwrap_or(""));
            let pad = " ".repeat(widths[i].saturating_sub(width(&cell)));
            if numeric[i] { format!(" {pad}{cell} ") } else { format!(" {cell}{pad} ") }
        });
        out.push_str(cells.collect::<Vec<_>>().join("|").trim_end());
        out.push('\n');
    }
    out.push_str(&match rows.len() {
        1 => "(1 row)\n".to_string(),
        n => format!("({n} rows)\n"),
    });
    out
}

/// One line for each value, as psql's `\x` shows them.
pub fn render_expanded(columns: &[String], rows: &[Vec<Option<String>>]) -> String {
    let columns = Vec::from_iter(columns.iter().map(|name| one_line(name)));
    let width = columns.iter().map(|c| c.chars().count()).max().unwrap_or(0);
    let mut out = if rows.is_empty() { "(0 rows)\n" } else { "" }.to_string();
    for (number, row) in (1..).zip(rows) {
        out += &format!("-[ RECORD {number} ]\n");
        for (name, cell) in columns.iter().zip(row) {
            let cell = shown(cell.as_deref().unwrap_or("")).replace('\n', &format!("\n{:width$} | ", ""));
            out += &format!("{name:width$} | {cell}\n");
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn looks_like_psql() {
        let columns = ["id".to_string(), "name".to_string()];
        let rows = [vec![Some("1".into()), Some("ada".into())], vec![Some("20".into()), None]];
        assert_eq!(render(&columns, &rows), " id | name\n----+------\n  1 | ada\n 20 |\n(2 rows)\n");
        assert_eq!(render(&columns, &rows[..0]), " id | name\n----+------\n(0 rows)\n");
    }
}
