//! The text output and the binary form of `tsquery`.

use super::lexeme::{self, receive_u16};
use super::query::{Item, QueryWriter};
use super::{Node, Operator, Query, TSQUERY, Term};
use crate::binary::{bad, take, take_i32};
use crate::{Datum, Result, Settings};

/// The kinds of item in the binary form.
const TERM: u8 = 1;
const OPERATOR: u8 = 2;

/// What is still to be written.
enum Step {
    /// A node, and the lowest precedence that needs no brackets in its place.
    Node(usize, u8),
    Operator(Operator),
    Close,
}

pub(crate) fn write(bytes: &[u8], settings: &Settings, out: &mut Vec<u8>) -> Result<()> {
    let mut nodes = Vec::new();
    let root = Query::new(bytes).fold(|node| {
        nodes.push(node);
        nodes.len() - 1
    });
    let mut steps = Vec::from_iter(root.map(|root| Step::Node(root, 0)));
    while let Some(step) = steps.pop() {
        match step {
            Step::Node(at, least) if nodes[at].precedence() < least => {
                out.extend(b"( ");
                steps.extend([Step::Close, Step::Node(at, 0)]);
            }
            Step::Node(at, _) => match (nodes[at], nodes[at].precedence()) {
                (Node::Term(term), _) => write_term(term, settings, out)?,
                (Node::Not(operand), own) => {
                    out.push(b'!');
                    steps.push(Step::Node(operand, own));
                }
                (Node::Binary(op, left, right), own) => {
                    let right = Step::Node(right, own + u8::from(matches!(op, Operator::Phrase(_))));
                    steps.extend([right, Step::Operator(op), Step::Node(left, own)]);
                }
            },
            Step::Operator(Operator::And) => out.extend(b" & "),
            Step::Operator(Operator::Or) => out.extend(b" | "),
            Step::Operator(Operator::Phrase(1)) => out.extend(b" <-> "),
            Step::Operator(Operator::Phrase(distance)) => out.extend(format!(" <{distance}> ").bytes()),
            Step::Close => out.extend(b" )"),
        }
    }
    Ok(())
}

fn write_term(term: Term, settings: &Settings, out: &mut Vec<u8>) -> Result<()> {
    lexeme::write(term.lexeme, settings, out)?;
    out.extend((term.prefix || term.weights != 0).then_some(b':'));
    out.extend(term.prefix.then_some(b'*'));
    out.extend((b'A'..=b'D').filter(|letter| term.weights & 1 << (b'D' - letter) != 0));
    Ok(())
}

/// The binary form has the items in reverse.
pub(crate) fn receive(mut rest: &[u8], settings: &Settings) -> Result<Datum> {
    let count = take_i32(&TSQUERY, &mut rest)? as u32;
    let (mut reversed, mut lacking) = (QueryWriter::new(settings), usize::from(count > 0));
    for _ in 0..count {
        let word;
        let item = match *take(&TSQUERY, &mut rest, 2)? {
            [TERM, weights @ 0..16] => {
                let prefix = take(&TSQUERY, &mut rest, 1)?[0] != 0;
                word = lexeme::receive(TSQUERY, &mut rest, settings)?;
                Some(Node::Term(Term { lexeme: &word, weights, prefix }))
            }
            [OPERATOR, code] => Item::from_code(code, || receive_u16(TSQUERY, &mut rest).ok()),
            _ => None,
        };
        let item = item.filter(|_| lacking > 0).ok_or_else(|| bad(&TSQUERY))?;
        lacking = lacking - 1 + item.arity();
        reversed.push(item)?;
    }
    if lacking > 0 || !rest.is_empty() {
        return Err(bad(&TSQUERY));
    }
    QueryWriter::collect(reversed.written().into_iter().rev(), settings)
}

pub(crate) fn send(bytes: &[u8], settings: &Settings, out: &mut Vec<u8>) -> Result<()> {
    let items = Vec::from_iter(Query::new(bytes).items());
    out.extend((items.len() as u32).to_be_bytes());
    for item in items.iter().rev() {
        if let Node::Term(term) = item {
            out.extend([TERM, term.weights, term.prefix.into()]);
            lexeme::send(term.lexeme, settings, out)?;
        } else {
            out.extend([OPERATOR, item.code()]);
            out.extend(item.distance().into_iter().flat_map(u16::to_be_bytes));
        }
    }
    Ok(())
}
