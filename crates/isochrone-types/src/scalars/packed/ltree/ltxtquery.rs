//! `ltxtquery`: a Boolean condition on the labels of a path, whatever their order.

use std::fmt;

use super::label::{LabelPattern, syntax_error};
use crate::strings::unicode;
use crate::work::Room;
use crate::{Error, Result, Settings, SqlState};

const DEPTH_MAX: usize = 200;
const AND: char = '&';
const OR: char = '|';

pub(crate) enum Query<'a> {
    Label(LabelPattern<'a>),
    Not(Box<Query<'a>>),
    /// Two or more operands of [`AND`] or of [`OR`].
    List(char, Vec<Query<'a>>),
}

struct Parser<'a, 's> {
    rest: &'a str,
    room: Room<'s>,
}

impl<'a> Parser<'a, '_> {
    fn accept(&mut self, symbol: char) -> bool {
        self.rest = self.rest.trim_start();
        self.rest.strip_prefix(symbol).map(|rest| self.rest = rest).is_some()
    }

    fn list(&mut self, operator: char, depth: usize) -> Result<Query<'a>> {
        let mut operands = Vec::new();
        while operands.is_empty() || self.accept(operator) {
            operands.push(if operator == OR { self.list(AND, depth) } else { self.operand(depth) }?);
        }
        Ok(if operands.len() == 1 { operands.remove(0) } else { Query::List(operator, operands) })
    }

    fn operand(&mut self, depth: usize) -> Result<Query<'a>> {
        self.room.grow(2 * size_of::<Query>())?;
        if depth > DEPTH_MAX {
            Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, "the ltxtquery is nested too deeply"))
        } else if self.accept('!') {
            Ok(Query::Not(Box::new(self.operand(depth + 1)?)))
        } else if self.accept('(') {
            let inner = self.list(OR, depth + 1)?;
            if self.accept(')') { Ok(inner) } else { Err(syntax_error(self.rest)) }
        } else {
            let end = self.rest.find(|c: char| unicode::is_whitespace(c) || [AND, OR, ')'].contains(&c));
            let (label, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
            self.rest = rest;
            LabelPattern::parse(label).map(Query::Label)
        }
    }
}

impl<'a> Query<'a> {
    pub fn parse(text: &'a str, settings: &Settings) -> Result<Self> {
        let mut parser = Parser { rest: text, room: Room::new(settings) };
        let query = parser.list(OR, 0)?;
        if parser.rest.is_empty() { Ok(query) } else { Err(syntax_error(parser.rest)) }
    }

    pub fn matches(&self, labels: &[&str], settings: &Settings) -> Result<bool> {
        settings.interrupt.check()?;
        match self {
            Query::Label(pattern) => Ok(labels.iter().any(|label| pattern.matches(label))),
            Query::Not(inner) => Ok(!inner.matches(labels, settings)?),
            Query::List(operator, operands) => {
                let decisive = *operator == OR;
                for operand in operands {
                    if operand.matches(labels, settings)? == decisive {
                        return Ok(decisive);
                    }
                }
                Ok(!decisive)
            }
        }
    }
}

impl fmt::Display for Query<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Query::Label(pattern) => pattern.fmt(f),
            Query::Not(inner) if matches!(**inner, Query::Label(_)) => write!(f, "!{inner}"),
            Query::Not(inner) => write!(f, "!( {inner} )"),
            Query::List(operator, operands) => operands.iter().enumerate().try_for_each(|(n, operand)| {
                if n > 0 {
                    write!(f, " {operator} ")?;
                }
                if matches!(operand, Query::List(OR, _)) {
                    write!(f, "( {operand} )")
                } else {
                    operand.fmt(f)
                }
            }),
        }
    }
}
