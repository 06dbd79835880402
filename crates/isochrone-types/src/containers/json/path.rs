//! SQL/JSON paths: the tree, and its canonical text, which is what a `jsonpath` value holds.
//!
//! Failure: 42601 for what is no path, 54001 for a tree higher than [`HEIGHT_MAX`].

use super::write::string;
use crate::work::Text;
use crate::{Result, Settings};

pub(crate) mod eval;
mod parse;
mod required;

/// Most operators, filters and subscripts inside each other.
const HEIGHT_MAX: usize = 100;
/// `last` as a level of `.**`.
const LAST_LEVEL: u32 = u32::MAX;

/// Operators between two operands, from loose to tight.
const LEVELS: [&[&str]; 5] = [
    &["||"],
    &["&&"],
    &["==", "!=", "<>", "<=", ">=", "<", ">", "starts with"],
    &["+", "-"],
    &["*", "/", "%"],
];
const COMPARISON: usize = 2;

/// The methods that convert an item to an SQL type, with the most integers that each takes. Nodes of cluster
/// version 3 lack them.
const CONVERSIONS: [(&str, usize); 11] = [
    ("bigint", 0),
    ("boolean", 0),
    ("date", 0),
    ("decimal", 2),
    ("integer", 0),
    ("number", 0),
    ("string", 0),
    ("time", 1),
    ("time_tz", 1),
    ("timestamp", 1),
    ("timestamp_tz", 1),
];

/// Has the canonical text of a path one of [`CONVERSIONS`]? Its keys are all in quotes.
pub(crate) fn has_conversion(canonical: &str) -> bool {
    let steps =
        super::Tokens(canonical).filter(|token| !token.starts_with('"')).flat_map(|token| token.split('.'));
    steps.filter_map(|step| step.split_once('(')).any(|(name, _)| CONVERSIONS.iter().any(|c| c.0 == name))
}

pub(crate) struct Path {
    strict: bool,
    root: Node,
}

enum Node {
    /// `$`, `@` or `last`.
    Context(&'static str),
    Variable(String),
    /// A scalar, as JSON.
    Literal(String),
    Chain(Box<Node>, Vec<Accessor>),
    Sign(&'static str, Box<Node>),
    Binary(&'static str, Box<[Node; 2]>),
    Not(Box<Node>),
    Exists(Box<Node>),
    IsUnknown(Box<Node>),
    /// With pattern and flags.
    Like(Box<Node>, String, String),
}

enum Accessor {
    Key(String),
    AnyKey,
    AnyElement,
    /// From one level to another.
    Descendants(u32, u32),
    Subscripts(Vec<(Node, Option<Node>)>),
    Filter(Node),
    /// Only `datetime` has an argument.
    Method(&'static str, Option<String>),
    /// One of [`CONVERSIONS`], with its precision and scale in decimal digits.
    Conversion(&'static str, Vec<String>),
}

impl Path {
    pub fn text<'a>(&self, settings: &'a Settings) -> Result<Text<'a>> {
        let mut out = Text::new(settings);
        out.push(if self.strict { "strict " } else { "" })?;
        self.root.write(true, &mut out).map(|()| out)
    }
}

impl Node {
    fn level(&self) -> usize {
        match self {
            Node::Binary(op, _) => LEVELS.iter().take_while(|level| !level.contains(op)).count(),
            Node::Sign(..) => LEVELS.len(),
            _ => usize::MAX,
        }
    }

    fn is_predicate(&self) -> bool {
        self.level() <= COMPARISON
            || matches!(self, Node::Not(_) | Node::Exists(_) | Node::IsUnknown(_) | Node::Like(..))
    }

    fn write_between(&self, before: &str, after: &str, out: &mut Text) -> Result<()> {
        out.push(before)?;
        self.write(false, out)?;
        out.push(after)
    }

    /// `bracketed`: an operator needs brackets here.
    fn write(&self, bracketed: bool, out: &mut Text) -> Result<()> {
        let operand = |node: &Node, out: &mut Text| node.write(node.level() <= self.level(), out);
        match self {
            Node::Sign(..) | Node::Binary(..) | Node::Like(..) if bracketed => {
                self.write_between("(", ")", out)
            }
            Node::Context(text) => out.push(text),
            Node::Literal(text) => out.push(text),
            Node::Variable(name) => out.push("$").and_then(|()| string(name, out)),
            Node::Sign(sign, node) => out.push(sign).and_then(|()| operand(node, out)),
            Node::Binary(op, two) => {
                operand(&two[0], out)?;
                out.push(&format!(" {op} "))?;
                operand(&two[1], out)
            }
            Node::Not(node) => node.write_between("!(", ")", out),
            Node::Exists(node) => node.write_between("exists (", ")", out),
            Node::IsUnknown(node) => node.write_between("(", ") is unknown", out),
            Node::Like(node, pattern, flags) => {
                operand(node, out)?;
                out.push(" like_regex ")?;
                string(pattern, out)?;
                if flags.is_empty() { Ok(()) } else { out.push(&format!(" flag \"{flags}\"")) }
            }
            Node::Chain(first, accessors) => {
                let is_number =
                    matches!(&**first, Node::Literal(text) if super::Kind::of(text) == super::Kind::Number);
                if is_number || first.is_predicate() {
                    first.write_between("(", ")", out)?
                } else {
                    first.write(true, out)?
                }
                accessors.iter().try_for_each(|accessor| accessor.write(out))
            }
        }
    }
}

impl Accessor {
    fn write(&self, out: &mut Text) -> Result<()> {
        let level = |n: &u32| if *n == LAST_LEVEL { "last".to_owned() } else { n.to_string() };
        match self {
            Accessor::Key(key) => out.push(".").and_then(|()| string(key, out)),
            Accessor::AnyKey => out.push(".*"),
            Accessor::AnyElement => out.push("[*]"),
            Accessor::Descendants(0, LAST_LEVEL) => out.push(".**"),
            Accessor::Descendants(from, to) if from == to => out.push(&format!(".**{{{}}}", level(from))),
            Accessor::Descendants(from, to) => out.push(&format!(".**{{{} to {}}}", level(from), level(to))),
            Accessor::Filter(node) => node.write_between("?(", ")", out),
            Accessor::Subscripts(all) => {
                for (n, (from, to)) in all.iter().enumerate() {
                    from.write_between(if n == 0 { "[" } else { "," }, "", out)?;
                    to.iter().try_for_each(|to| to.write_between(" to ", "", out))?;
                }
                out.push("]")
            }
            Accessor::Conversion(name, modifiers) => out.push(&format!(".{name}({})", modifiers.join(","))),
            Accessor::Method(name, argument) => {
                out.push(&format!(".{name}("))?;
                argument.iter().try_for_each(|text| string(text, out))?;
                out.push(")")
            }
        }
    }
}
