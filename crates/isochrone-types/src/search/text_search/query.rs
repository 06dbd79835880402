//! `tsquery`: lexemes under the operators `!`, `&`, `|` and `<N>`.
//!
//!     [sort key] [item] .. [item] [length of the sort key]
//!
//! The items are in postfix order. The query of a long text is as deep as the text has words, so nothing here
//! recurses. Bytes that are no query make nothing panic.

use std::convert::Infallible;

use super::lexeme;
use crate::work::Room;
use crate::{Datum, Error, Packed, Result, Settings, SqlState};

/// The greatest distance of a phrase operator.
pub(super) const DISTANCE_MAX: u16 = 16_384;
/// The most bytes of items. More is 54000.
const ITEM_BYTES_MAX: usize = 2 << 20;
/// In the first byte of a term, above the bits of its weights.
const TERM_BIT: u8 = 0x80;
const PREFIX_BIT: u8 = 0x10;

/// What a query asks of one lexeme.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Term<'a> {
    /// In UTF-8.
    pub lexeme: &'a [u8],
    /// One bit for each accepted weight, the lowest for D. None stands for all.
    pub weights: u8,
    /// Whether it matches all lexemes that begin with this one.
    pub prefix: bool,
}

/// An operator with two operands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operator {
    /// `&`
    And,
    /// `|`
    Or,
    /// The right operand follows the left one at this distance.
    Phrase(u16),
}

impl Operator {
    /// 22023 for a distance that is out of range.
    pub(crate) fn phrase(distance: i64) -> Result<Operator> {
        u16::try_from(distance).ok().filter(|n| *n <= DISTANCE_MAX).map(Operator::Phrase).ok_or_else(|| {
            Error::invalid_parameter(format!("the distance in a phrase must be between 0 and {DISTANCE_MAX}"))
        })
    }
}

/// A node of a query, with what has been computed for its operands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Node<'a, T> {
    /// A leaf.
    Term(Term<'a>),
    /// `!`
    Not(T),
    /// An operator with its left and right operands.
    Binary(Operator, T, T),
}

/// A node whose operands stand before it.
pub(crate) type Item<'a> = Node<'a, ()>;

impl<T> Node<'_, T> {
    /// The number of an operator in the binary form, or 0 for a term.
    pub(super) fn code(&self) -> u8 {
        match self {
            Node::Term(_) => 0,
            Node::Not(_) => 1,
            Node::Binary(Operator::And, ..) => 2,
            Node::Binary(Operator::Or, ..) => 3,
            Node::Binary(Operator::Phrase(_), ..) => 4,
        }
    }

    /// A higher one binds more tightly.
    pub(super) fn precedence(&self) -> u8 {
        match self {
            Node::Binary(Operator::Or, ..) => 1,
            Node::Binary(Operator::And, ..) => 2,
            Node::Binary(Operator::Phrase(_), ..) => 3,
            Node::Not(_) | Node::Term(_) => 4,
        }
    }

    pub(super) fn distance(&self) -> Option<u16> {
        if let Node::Binary(Operator::Phrase(distance), ..) = self { Some(*distance) } else { None }
    }

    pub(super) fn arity(&self) -> usize {
        self.code().min(2).into()
    }
}

impl Item<'static> {
    pub(crate) fn binary(operator: Operator) -> Self {
        Node::Binary(operator, (), ())
    }

    /// The operator with this [`Node::code`].
    pub(super) fn from_code(code: u8, distance: impl FnOnce() -> Option<u16>) -> Option<Self> {
        Some(match code {
            1 => Node::Not(()),
            2 => Item::binary(Operator::And),
            3 => Item::binary(Operator::Or),
            4 => Item::binary(Operator::Phrase(distance().filter(|n| *n <= DISTANCE_MAX)?)),
            _ => return None,
        })
    }
}

/// The items of a stored `tsquery`.
#[derive(Clone, Copy, Debug)]
pub struct Query<'a>(&'a [u8]);

impl<'a> Query<'a> {
    /// NULL reads as the empty query.
    pub fn of(value: &'a Datum) -> Query<'a> {
        Query::new(crate::scalars::packed::bytes(value))
    }

    pub(crate) fn new(bytes: &'a [u8]) -> Query<'a> {
        let items = bytes.split_last_chunk().and_then(|(all, n)| all.get(u32::from_be_bytes(*n) as usize..));
        Query(items.unwrap_or_default())
    }

    /// The empty query matches nothing.
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn items(self) -> impl Iterator<Item = Item<'a>> + use<'a> {
        let mut rest = self.0;
        std::iter::from_fn(move || {
            let &[code, high, low] = rest.split_off(..3)? else { return None };
            let number = u16::from_be_bytes([high, low]);
            if code & TERM_BIT == 0 {
                return Item::from_code(code, || Some(number));
            }
            let lexeme = rest.split_off(..usize::from(number))?;
            Some(Node::Term(Term { lexeme, weights: code & 0xf, prefix: code & PREFIX_BIT != 0 }))
        })
    }

    /// From left to right.
    pub fn terms(self) -> impl Iterator<Item = Term<'a>> + use<'a> {
        self.items().filter_map(|item| if let Node::Term(term) = item { Some(term) } else { None })
    }

    /// Computes a value from the leaves up, and from left to right. The empty query has none.
    pub fn fold<T>(self, mut f: impl FnMut(Node<'a, T>) -> T) -> Option<T> {
        let Ok(value) = self.try_fold(|node| Ok::<T, Infallible>(f(node)));
        value
    }

    /// As [`Query::fold`], until the first error.
    pub fn try_fold<T, E>(
        self,
        mut f: impl FnMut(Node<'a, T>) -> std::result::Result<T, E>,
    ) -> std::result::Result<Option<T>, E> {
        // The top of the stack is apart, so that one term allocates nothing.
        let (mut top, mut below) = (None, Vec::new());
        for item in self.items() {
            let node = match item {
                Node::Term(term) => {
                    below.extend(top);
                    Some(Node::Term(term))
                }
                Node::Not(()) => top.map(Node::Not),
                Node::Binary(op, ..) => below.pop().zip(top).map(|(a, b)| Node::Binary(op, a, b)),
            };
            top = node.map(&mut f).transpose()?;
        }
        Ok(top)
    }

    /// The part that an index can search for, which is without negations. It may be empty.
    pub(crate) fn indexable(self, settings: &Settings) -> Result<Datum> {
        let mut kept = Vec::new();
        self.fold(|node: Node<usize>| {
            let start = match node {
                Node::Term(_) => kept.len(),
                Node::Not(start) | Node::Binary(_, start, _) => start,
            };
            match node {
                Node::Term(term) => kept.push(Node::Term(term)),
                Node::Binary(op, a, b) if a < b && b < kept.len() => kept.push(Item::binary(op)),
                Node::Not(_) | Node::Binary(Operator::Or, ..) => kept.truncate(start),
                Node::Binary(..) => {}
            }
            start
        });
        QueryWriter::collect(kept, settings)
    }
}

/// What queries are compared by. As in PostgreSQL, it has neither weights nor prefix marks.
pub(crate) fn sort_key(bytes: &[u8]) -> &[u8] {
    let key = bytes.split_last_chunk().and_then(|(all, n)| all.get(..u32::from_be_bytes(*n) as usize));
    key.unwrap_or_default()
}

/// A query that is equal to those with this sort key. It has no items.
pub(crate) fn from_sort_key(key: &[u8]) -> Datum {
    Packed::Tsquery.value([key, &(key.len() as u32).to_be_bytes()].concat())
}

/// PostgreSQL orders terms by this number: a CRC-32 that shifts left, over the table of one that shifts
/// right, as a signed number and descending.
pub(super) fn term_order(lexeme: &[u8]) -> u32 {
    let table = |index: u32| (0..8).fold(index, |n, _| (n >> 1) ^ ((n & 1) * 0xedb8_8320));
    lexeme.iter().fold(u32::MAX, |crc, byte| table((crc >> 24) ^ u32::from(*byte)) ^ (crc << 8)) ^ (1 << 31)
}

/// Encodes items that form one tree, or none.
pub(crate) struct QueryWriter<'a> {
    items: Vec<u8>,
    room: Room<'a>,
}

impl<'a> QueryWriter<'a> {
    pub fn new(settings: &'a Settings) -> QueryWriter<'a> {
        QueryWriter { items: Vec::new(), room: Room::new(settings) }
    }

    pub fn collect<'i>(items: impl IntoIterator<Item = Item<'i>>, settings: &'a Settings) -> Result<Datum> {
        let mut writer = QueryWriter::new(settings);
        items.into_iter().try_for_each(|item| writer.push(item))?;
        Ok(writer.finish())
    }

    pub fn push(&mut self, item: Item) -> Result<()> {
        if let Node::Term(Term { lexeme, weights, prefix }) = item {
            lexeme::check_length(lexeme)?;
            self.items.push(TERM_BIT | weights | if prefix { PREFIX_BIT } else { 0 });
            self.items.extend((lexeme.len() as u16).to_be_bytes());
            self.items.extend_from_slice(lexeme);
        } else {
            self.items.push(item.code());
            self.items.extend(item.distance().unwrap_or(0).to_be_bytes());
        }
        if self.items.len() > ITEM_BYTES_MAX {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "tsquery is too large"));
        }
        self.room.grow(2 * size_of::<Item>())
    }

    /// The items so far, which need not form a tree.
    pub fn written(&self) -> Vec<Item<'_>> {
        Query(&self.items).items().collect()
    }

    pub fn finish(self) -> Datum {
        let items = self.written();
        let lexeme_bytes: usize = Query(&self.items).terms().map(|term| term.lexeme.len() + 1).sum();
        let mut out = [items.len(), lexeme_bytes].map(|n| (n as u32).to_be_bytes()).concat();
        // The unfinished nodes: how many operands each still lacks, and its distance.
        let mut open: Vec<(usize, Option<u16>)> = Vec::new();
        for item in items.iter().rev() {
            out.push(!item.code());
            if let Node::Term(term) = item {
                out.extend(term_order(term.lexeme).to_be_bytes());
                out.extend_from_slice(term.lexeme);
                out.push(0);
            }
            open.push((item.arity(), item.distance()));
            while let Some((_, distance)) = open.pop_if(|node| node.0 == 0) {
                out.extend(distance.into_iter().flat_map(|n| (!n).to_be_bytes()));
                open.last_mut().into_iter().for_each(|parent| parent.0 -= 1);
            }
        }
        let key_bytes = out.len() as u32;
        out.extend_from_slice(&self.items);
        out.extend(key_bytes.to_be_bytes());
        Packed::Tsquery.value(out)
    }
}
