//! Writes an explained plan as text, JSON, YAML or XML.

use std::fmt::Write;

use super::NodeStats;
use crate::costs::cost::Cost;

/// Reading a row in a scan costs about this much in PostgreSQL's unit, in which costs are shown.
const COST_UNIT: f64 = 0.02;

/// EXPLAIN's options that say what is shown of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Shown {
    /// Estimates.
    pub costs: bool,
    /// With ANALYZE: times.
    pub timing: bool,
    /// Its columns.
    pub verbose: bool,
}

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
    List(Vec<String>),
    Count(u64),
    Kilobytes(u64),
    /// With so many decimal places.
    Number(f64, usize),
}

impl std::fmt::Display for Value {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Value::Text(text) => f.write_str(text),
            Value::List(items) => f.write_str(&items.join(", ")),
            Value::Count(n) => write!(f, "{n}"),
            Value::Kilobytes(n) => write!(f, "{n}kB"),
            Value::Number(n, places) => write!(f, "{n:.places$}"),
        }
    }
}

/// What was expected of a node, and what it did.
#[derive(Default)]
pub(super) struct Figures {
    pub cost: Cost,
    pub rows: f64,
    pub width: usize,
    pub actual: Option<NodeStats>,
}

impl Figures {
    fn estimates(&self) -> [(&'static str, Value); 4] {
        let cost = |work: f64| Value::Number((work + self.cost.shared) * COST_UNIT, 2);
        [
            ("Startup Cost", cost(self.cost.startup.min(self.cost.total))),
            ("Total Cost", cost(self.cost.total)),
            ("Plan Rows", Value::Number(self.rows, 0)),
            ("Plan Width", Value::Count(self.width as u64)),
        ]
    }

    /// As in PostgreSQL, times and rows are those of an average opening.
    fn measures(&self) -> Option<[(&'static str, Value); 4]> {
        let actual = self.actual.as_ref()?;
        let mean = |sum: u64| sum as f64 / actual.loops.max(1) as f64;
        Some([
            ("Actual Startup Time", Value::Number(mean(actual.startup_micros) / 1e3, 3)),
            ("Actual Total Time", Value::Number(mean(actual.micros) / 1e3, 3)),
            ("Actual Rows", Value::Number(mean(actual.rows), 0)),
            ("Actual Loops", Value::Count(actual.loops)),
        ])
    }
}

/// A node of a plan. Its inputs follow it, one deeper.
#[derive(Default)]
pub(super) struct Step {
    pub depth: usize,
    pub node_type: &'static str,
    /// What it is to the node above it.
    pub relationship: &'static str,
    /// Of a subquery or a WITH query.
    pub subplan_name: Option<String>,
    /// For the text format, which says the `properties` in these words.
    pub title: String,
    pub properties: Vec<(&'static str, Value)>,
    pub figures: Figures,
    pub details: Vec<(&'static str, Value)>,
}

impl Step {
    pub fn titled(node_type: &'static str, title: String) -> Step {
        Step { node_type, title, relationship: "Outer", ..Step::default() }
    }

    /// Its title is its type and some more words.
    pub fn of(node_type: &'static str, words: &str) -> Step {
        Step::titled(node_type, format!("{node_type} {words}"))
    }

    pub fn with(mut self, name: &'static str, value: &str) -> Step {
        self.properties.push((name, Value::Text(value.to_owned())));
        self
    }

    pub fn name(&mut self, relationship: &'static str, name: String) {
        (self.relationship, self.subplan_name) = (relationship, Some(name));
    }

    /// An empty one is left out.
    pub fn detail(&mut self, name: &'static str, value: Value) {
        self.details.extend((!value.to_string().is_empty()).then_some((name, value)));
    }

    /// So many rows have reached the filter.
    pub fn filter(&mut self, condition: Value, examined: u64) {
        let before = self.details.len();
        self.detail("Filter", condition);
        let actual = self.figures.actual.as_ref();
        if let Some(actual) = actual.filter(|a| self.details.len() > before && examined > a.rows) {
            let removed = (examined - actual.rows) as f64 / actual.loops.max(1) as f64;
            self.detail("Rows Removed by Filter", Value::Number(removed, 0));
        }
    }

    fn line(&self, shown: Shown) -> String {
        let mut line = self.title.clone();
        if shown.costs {
            let [startup, total, rows, width] = self.figures.estimates().map(|(_, value)| value);
            line += &format!("  (cost={startup}..{total} rows={rows} width={width})");
        }
        line + &match self.figures.measures().map(|all| all.map(|(_, value)| value)) {
            None => String::new(),
            Some([.., Value::Count(0)]) => " (never executed)".to_owned(),
            Some([_, _, rows, loops]) if !shown.timing => format!(" (actual rows={rows} loops={loops})"),
            Some([first, all, rows, loops]) => {
                format!(" (actual time={first}..{all} rows={rows} loops={loops})")
            }
        }
    }

    fn write(&self, shown: Shown, w: &mut Writer) {
        w.property("Node Type", &Value::Text(self.node_type.to_owned()));
        if self.depth > 0 {
            w.property("Parent Relationship", &Value::Text(self.relationship.to_owned()));
        }
        if let Some(name) = &self.subplan_name {
            w.property("Subplan Name", &Value::Text(name.clone()));
        }
        let (estimates, measures) = (self.figures.estimates(), self.figures.measures());
        let measures = measures.iter().flatten().skip(if shown.timing { 0 } else { 2 });
        let figures = estimates.iter().filter(|_| shown.costs).chain(measures);
        self.properties
            .iter()
            .chain(figures)
            .chain(&self.details)
            .for_each(|(name, value)| w.property(name, value));
    }
}

/// A plan as EXPLAIN tells it.
pub struct Explained {
    pub(super) shown: Shown,
    pub(super) steps: Vec<Step>,
    /// The names and values of changed settings, if they were asked for.
    pub settings: Option<Vec<(&'static str, String)>>,
    /// What follows the plan, in its order.
    totals: Vec<Total>,
}

/// A figure of the whole statement.
enum Total {
    /// In milliseconds.
    Time(String, Value),
    /// Several that belong together, with the lines of the text format.
    Group { name: &'static str, lines: Vec<String>, properties: Vec<(&'static str, Value)> },
}

impl Explained {
    pub(super) fn new(shown: Shown) -> Explained {
        Explained { shown, steps: Vec::new(), settings: None, totals: Vec::new() }
    }

    /// Adds a time of the whole statement, in milliseconds.
    pub fn time(&mut self, name: &str, ms: f64) {
        self.totals.push(Total::Time(name.to_string(), Value::Number(ms, 3)));
    }

    /// Adds the memory that the plan takes.
    pub fn planning_memory(&mut self, bytes: usize) {
        let size = || Value::Kilobytes(bytes.div_ceil(1024) as u64);
        let lines = vec!["Planning:".to_owned(), format!("  Memory: used={0}  allocated={0}", size())];
        let properties = vec![("Memory Used", size()), ("Memory Allocated", size())];
        self.totals.push(Total::Group { name: "Planning", lines, properties });
    }

    /// Adds what it took to bring the rows into a format of the protocol.
    pub fn serialization(&mut self, ms: f64, bytes: u64, format: &str) {
        let time = self.shown.timing.then_some(Value::Number(ms, 3));
        let size = Value::Kilobytes(bytes.div_ceil(1024));
        let timed = time.as_ref().map(|ms| format!("time={ms} ms  ")).unwrap_or_default();
        let lines = vec![format!("Serialization: {timed}output={size}  format={format}")];
        let mut properties = Vec::from_iter(time.map(|ms| ("Time", ms)));
        properties.extend([("Output Volume", size), ("Format", Value::Text(format.to_owned()))]);
        self.totals.push(Total::Group { name: "Serialization", lines, properties });
    }

    /// As text.
    pub fn lines(&self) -> Vec<String> {
        // Where the details of the last node of each depth begin.
        let (mut lines, mut indents) = (Vec::new(), Vec::<usize>::new());
        for step in &self.steps {
            indents.truncate(step.depth);
            let mut start = " ".repeat(indents.last().copied().unwrap_or(0));
            if let Some(name) = &step.subplan_name {
                lines.push(format!("{start}{name}"));
                start += "  ";
            }
            start += if step.depth > 0 { "->  " } else { "" };
            let indent = " ".repeat(start.len() + 2);
            lines.push(start + &step.line(self.shown));
            lines.extend(step.details.iter().map(|(name, value)| format!("{indent}{name}: {value}")));
            indents.push(indent.len());
        }
        if let Some(settings) = self.settings.as_ref().filter(|all| !all.is_empty()) {
            let all = Vec::from_iter(settings.iter().map(|(name, value)| format!("{name} = '{value}'")));
            lines.push(format!("Settings: {}", all.join(", ")));
        }
        for total in &self.totals {
            match total {
                Total::Time(name, ms) => lines.push(format!("{name}: {ms} ms")),
                Total::Group { lines: own, .. } => lines.extend_from_slice(own),
            }
        }
        lines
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
            step.write(self.shown, &mut w);
        }
        w.close_to(2);
        if let Some(settings) = &self.settings {
            w.open("Settings", false);
            settings.iter().for_each(|(name, value)| w.property(name, &Value::Text(value.clone())));
            w.close_to(2);
        }
        for total in &self.totals {
            match total {
                Total::Time(name, ms) => w.property(name, ms),
                Total::Group { name, properties, .. } => {
                    w.open(name, false);
                    properties.iter().for_each(|(name, value)| w.property(name, value));
                    w.close_to(2);
                }
            }
        }
        w.close_to(0);
        w.out.trim_start().to_owned()
    }
}

struct Writer {
    format: Format,
    out: String,
    /// Names of the open elements, and whether they are lists.
    open: Vec<(String, bool)>,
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

    fn open(&mut self, name: &str, list: bool) {
        self.begin(name);
        self.out.extend((self.format == Format::Json).then_some(if list { '[' } else { '{' }));
        self.open.push((name.to_owned(), list));
        self.first = true;
    }

    fn close_to(&mut self, depth: usize) {
        while self.open.len() > depth
            && let Some((name, list)) = self.open.pop()
        {
            self.first = false;
            let end = match self.format {
                Format::Json => {
                    if list {
                        "]"
                    } else {
                        "}"
                    }
                }
                Format::Xml => &format!("</{}>", name.replace(' ', "-")),
                Format::Yaml => continue,
            };
            self.new_line();
            self.out += end;
        }
    }

    fn property(&mut self, name: &str, value: &Value) {
        if let Value::List(items) = value {
            self.open(name, true);
            items.iter().for_each(|item| self.property("Item", &Value::Text(item.clone())));
            return self.close_to(self.open.len() - 1);
        }
        self.begin(name);
        match value {
            Value::Count(n) | Value::Kilobytes(n) => self.out += &n.to_string(),
            Value::Number(..) | Value::List(_) => self.out += &value.to_string(),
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
