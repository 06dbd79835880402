//! Plans as JSON, YAML and XML, with PostgreSQL's names for what both have. There are estimates of rows, and no costs.

use std::fmt::Write;

/// What EXPLAIN's FORMAT can be, beside text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// One value of type `json`.
    Json,
    /// One text.
    Yaml,
    /// One text.
    Xml,
}

pub(super) enum Value {
    Text(String),
    Number(f64),
}

/// A node of a plan. Its inputs follow it, one deeper.
pub(super) struct Step {
    pub depth: usize,
    pub properties: Vec<(String, Value)>,
}

/// A plan as EXPLAIN tells it.
#[derive(Default)]
pub struct Explained {
    /// As text.
    pub lines: Vec<String>,
    pub(super) steps: Vec<Step>,
    times: Vec<(String, f64)>,
}

impl Explained {
    /// Adds a time of the whole statement, in milliseconds.
    pub fn time(&mut self, name: &str, ms: f64) {
        self.lines.push(format!("{name}: {ms:.3} ms"));
        self.times.push((name.to_string(), ms));
    }

    /// COSTS OFF.
    pub fn drop_estimates(&mut self) {
        self.lines.iter_mut().for_each(|line| line.truncate(line.find("  (rows=").unwrap_or(line.len())));
        self.steps.iter_mut().for_each(|step| step.properties.retain(|p| p.0 != "Plan Rows"));
    }

    /// The whole document.
    pub fn document(&self, format: Format) -> String {
        let mut w = Writer { format, out: String::new(), open: Vec::new(), first: true };
        w.open("explain", true);
        for step in &self.steps {
            // The list of queries and the query; then a plan and the list of its inputs for each level.
            let around = 2 + 2 * step.depth;
            w.close_to(if step.depth == 0 { 1 } else { around });
            if w.open.len() < around {
                w.open(if step.depth == 0 { "Query" } else { "Plans" }, step.depth > 0);
            }
            w.open("Plan", false);
            step.properties.iter().for_each(|(name, value)| w.property(name, value));
        }
        w.close_to(2);
        self.times.iter().for_each(|(name, ms)| w.property(name, &Value::Number(*ms)));
        w.close_to(0);
        w.out.trim_start().to_owned()
    }
}

struct Writer {
    format: Format,
    out: String,
    /// Names of the open elements, and whether they are lists.
    open: Vec<(&'static str, bool)>,
    /// The innermost is empty so far.
    first: bool,
}

impl Writer {
    fn new_line(&mut self) {
        let depth = self.open.len().saturating_sub(usize::from(self.format == Format::Yaml));
        self.out.extend(["\n", &"  ".repeat(depth)]);
    }

    fn begin(&mut self, name: &str) {
        self.out.extend((self.format == Format::Json && !self.first).then_some(','));
        if !self.out.ends_with("- ") {
            self.new_line();
        }
        self.out += &match (self.format, self.open.last()) {
            (Format::Xml, None) => format!("<{name} xmlns=\"http://www.postgresql.org/2009/explain\">"),
            (Format::Xml, _) => format!("<{}>", name.replace(' ', "-")),
            (Format::Json, Some((_, false))) => format!("\"{name}\": "),
            (Format::Yaml, Some((_, false))) => format!("{name}: "),
            (Format::Yaml, Some(_)) => "- ".to_owned(),
            _ => String::new(),
        };
        self.first = false;
    }

    fn open(&mut self, name: &'static str, list: bool) {
        self.begin(name);
        self.out.extend((self.format == Format::Json).then_some(if list { '[' } else { '{' }));
        self.open.push((name, list));
        self.first = true;
    }

    fn close_to(&mut self, depth: usize) {
        while self.open.len() > depth
            && let Some((name, list)) = self.open.pop()
        {
            let end = match self.format {
                Format::Json => {
                    if list {
                        "]"
                    } else {
                        "}"
                    }
                }
                Format::Xml => &format!("</{name}>"),
                Format::Yaml => continue,
            };
            self.new_line();
            self.out += end;
        }
    }

    fn property(&mut self, name: &str, value: &Value) {
        self.begin(name);
        match value {
            Value::Number(n) => self.out += &n.to_string(),
            Value::Text(text) if self.format == Format::Xml => {
                self.out += &text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
            }
            Value::Text(text) => {
                self.out.push('"');
                for c in text.chars() {
                    match c {
                        '"' | '\\' => self.out.extend(['\\', c]),
                        ..' ' => _ = write!(self.out, "\\u{:04x}", c as u32),
                        _ => self.out.push(c),
                    }
                }
                self.out.push('"');
            }
        }
        if self.format == Format::Xml {
            self.out += &format!("</{}>", name.replace(' ', "-"));
        }
    }
}
