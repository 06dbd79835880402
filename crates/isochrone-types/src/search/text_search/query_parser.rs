//! Makes a `tsquery` of a text: one with operators, plain words, a phrase, or the input of a search box.
//!
//! Stop words drop out together with their operators. In a phrase they leave a gap, so `cat <-> the <-> hat`
//! becomes `cat <2> hat`.

use super::characters::{is_letter_or_digit, is_space};
use super::configuration::Configuration;
use super::lexeme::{self, eat, read_number};
use super::query::{DISTANCE_MAX, Item, QueryWriter};
use super::vector::weight_of;
use super::{Node, Operator, Term};
use crate::work::Room;
use crate::{Datum, Error, Result, Settings};

const OPERATOR_SIGNS: &[char] = &['!', '&', '|', '(', ')', '<'];
const ADJACENT: Operator = Operator::Phrase(1);
const PLAIN_TERM: Term = Term { lexeme: &[], weights: 0, prefix: false };

/// A finished operand. Its numbers are the distances that stop words have taken up.
#[derive(Clone, Copy)]
enum Operand {
    Dropped(u16),
    Kept { before: u16, after: u16 },
}

/// Takes operands and operators in the order of the text, and writes them in postfix order.
struct Builder<'a> {
    writer: QueryWriter<'a>,
    operands: Vec<Operand>,
    /// The operators that wait for their right operand. `None` is an open bracket.
    waiting: Vec<Option<Item<'static>>>,
    room: Room<'a>,
}

impl<'a> Builder<'a> {
    fn new(settings: &'a Settings) -> Builder<'a> {
        let (writer, room) = (QueryWriter::new(settings), Room::new(settings));
        Builder { writer, operands: Vec::new(), waiting: Vec::new(), room }
    }

    fn term(&mut self, term: Term) -> Result<()> {
        self.operands.push(Operand::Kept { before: 0, after: 0 });
        self.writer.push(Node::Term(term))
    }

    /// One operand of all the lexemes of a text, each with the weights and the prefix mark of `like`.
    fn words(&mut self, text: &str, configuration: &Configuration, join: Operator, like: Term) -> Result<()> {
        let mut last = None;
        for (position, lexeme) in configuration.lexemes(text, self.room.settings).enumerate() {
            let Some(lexeme) = lexeme? else { continue };
            self.writer.push(Node::Term(Term { lexeme: lexeme.as_bytes(), ..like }))?;
            if let Some(last) = last.replace(position) {
                let phrase = Operator::Phrase((position - last).min(usize::from(DISTANCE_MAX)) as u16);
                self.writer.push(Item::binary(if join == ADJACENT { phrase } else { join }))?;
            }
        }
        self.operands.push(last.map_or(Operand::Dropped(0), |_| Operand::Kept { before: 0, after: 0 }));
        Ok(())
    }

    fn wait(&mut self, operator: Option<Item<'static>>) -> Result<()> {
        self.waiting.push(operator);
        self.room.grow(2 * size_of::<Item>())
    }

    fn binary(&mut self, operator: Operator) -> Result<()> {
        let item = Item::binary(operator);
        self.reduce(item.precedence())?;
        self.wait(Some(item))
    }

    /// Applies the waiting operators of at least this precedence, back to an open bracket.
    fn reduce(&mut self, least: u8) -> Result<()> {
        while let Some(Some(item)) = self.waiting.pop_if(|op| op.is_some_and(|op| op.precedence() >= least)) {
            let mut operand = || self.operands.pop().expect("an operand has followed each operator");
            let (result, kept) = match (item, operand()) {
                (Node::Binary(op, ..), right) => join(op, operand(), right),
                (_, inner) => (inner, matches!(inner, Operand::Kept { .. }).then_some(item)),
            };
            self.operands.push(result);
            kept.map_or(Ok(()), |item| self.writer.push(item))?;
        }
        Ok(())
    }

    /// Ends a bracket or the query, and says whether a bracket was open.
    fn close(&mut self) -> Result<bool> {
        self.reduce(0).map(|()| self.waiting.pop().is_some())
    }
}

/// The operand that two make, and the operator if both are kept.
fn join(operator: Operator, left: Operand, right: Operand) -> (Operand, Option<Item<'static>>) {
    use Operand::{Dropped, Kept};
    let Operator::Phrase(distance) = operator else {
        return match (left, right) {
            (Dropped(a), Dropped(b)) => (Dropped(a.max(b)), None),
            (Dropped(_), kept) | (kept, Dropped(_)) => (kept, None),
            _ => (Kept { before: 0, after: 0 }, Some(Item::binary(operator))),
        };
    };
    let (Dropped(a) | Kept { after: a, .. }, Dropped(b) | Kept { before: b, .. }) = (left, right);
    let gap = (a + distance + b).min(DISTANCE_MAX);
    match (left, right) {
        (Dropped(_), Dropped(_)) => (Dropped(gap), None),
        (Dropped(_), Kept { after, .. }) => (Kept { before: gap, after }, None),
        (Kept { before, .. }, Dropped(_)) => (Kept { before, after: gap }, None),
        (Kept { before, .. }, Kept { after, .. }) => {
            (Kept { before, after }, Some(Item::binary(Operator::Phrase(gap))))
        }
    }
}

/// The text form. With a configuration, it is `to_tsquery`.
pub(crate) fn parse(text: &str, configuration: Option<&Configuration>, settings: &Settings) -> Result<Datum> {
    let malformed = || Error::syntax(format!("syntax error in tsquery: \"{text:.1000}\""));
    let (mut rest, mut query) = (text.trim_start_matches(is_space), Builder::new(settings));
    let mut lacks_operand = !rest.is_empty();
    while !rest.is_empty() {
        if !lacks_operand && eat(&mut rest, ')') {
            query.close()?.then_some(()).ok_or_else(malformed)?;
        } else if !lacks_operand {
            query.binary(read_operator(&mut rest)?.ok_or_else(malformed)?)?;
            lacks_operand = true;
        } else if eat(&mut rest, '!') {
            query.wait(Some(Node::Not(())))?;
        } else if eat(&mut rest, '(') {
            query.wait(None)?;
        } else {
            let word = if rest.starts_with(':') { None } else { lexeme::read(&mut rest, OPERATOR_SIGNS) };
            let word = word.filter(|word| !word.contains('\0')).ok_or_else(malformed)?;
            let term = Term { lexeme: word.as_bytes(), ..read_marks(&mut rest) };
            match configuration {
                Some(configuration) => query.words(&word, configuration, ADJACENT, term)?,
                None => query.term(term)?,
            }
            lacks_operand = false;
        }
        rest = rest.trim_start_matches(is_space);
    }
    if lacks_operand || query.close()? { Err(malformed()) } else { Ok(query.writer.finish()) }
}

fn read_operator(rest: &mut &str) -> Result<Option<Operator>> {
    if eat(rest, '&') {
        return Ok(Some(Operator::And));
    } else if !eat(rest, '<') {
        return Ok(eat(rest, '|').then_some(Operator::Or));
    }
    let distance = if eat(rest, '-') { Some(1) } else { read_number(rest) };
    Ok(distance.map(|n| Operator::phrase(n.into())).transpose()?.filter(|_| eat(rest, '>')))
}

/// The weights and the star behind a colon.
fn read_marks(rest: &mut &str) -> Term<'static> {
    let Some(all) = rest.strip_prefix(':') else { return PLAIN_TERM };
    *rest = all.trim_start_matches(|c| c == '*' || weight_of(c).is_some());
    let marks = &all[..all.len() - rest.len()];
    let weights = marks.chars().filter_map(weight_of).fold(0, |set, weight| set | 1 << weight);
    Term { weights, prefix: marks.contains('*'), ..PLAIN_TERM }
}

/// `plainto_tsquery` and `phraseto_tsquery`.
pub(crate) fn of_words(
    text: &str,
    configuration: &Configuration,
    join: Operator,
    settings: &Settings,
) -> Result<Datum> {
    let mut query = Builder::new(settings);
    query.words(text, configuration, join, PLAIN_TERM)?;
    Ok(query.writer.finish())
}

/// `websearch_to_tsquery`, for which no text is malformed.
pub(crate) fn web_search(text: &str, configuration: &Configuration, settings: &Settings) -> Result<Datum> {
    let is_ignored = |c| is_space(c) || OPERATOR_SIGNS.contains(&c);
    let (mut rest, mut query) = (text, Builder::new(settings));
    loop {
        rest = rest.trim_start_matches(is_ignored);
        if eat(&mut rest, '-') {
            query.wait(Some(Node::Not(())))?;
            continue;
        }
        let words;
        (words, rest) = if eat(&mut rest, '"') {
            rest.split_once('"').unwrap_or((rest, ""))
        } else {
            let end = rest.char_indices().skip(1).find(|(_, c)| is_ignored(*c) || matches!(c, '"' | ':'));
            rest.split_at(end.map_or(rest.len(), |(at, _)| at))
        };
        query.words(words, configuration, ADJACENT, PLAIN_TERM)?;
        rest = rest.trim_start_matches(is_ignored);
        if rest.is_empty() {
            query.close()?;
            return Ok(query.writer.finish());
        }
        let alternative = behind_or(rest);
        query.binary(if alternative.is_some() { Operator::Or } else { Operator::And })?;
        rest = alternative.unwrap_or(rest);
    }
}

/// What follows the word "or". At the end of the text, that is a word like any other.
fn behind_or(text: &str) -> Option<&str> {
    let (word, rest) = text.split_at_checked(2)?;
    let later = rest.strip_prefix(|c| !is_letter_or_digit(c) && c != '-' && c != '_')?;
    (word.eq_ignore_ascii_case("or") && !later.chars().all(is_space)).then_some(rest)
}
