//! The kinds of keys of inverted indexes, and the operators that each serves.

use crate::search::trigram::Measure;
use crate::{Packed, Type};

/// How the values of a key become terms.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyKind {
    /// The value itself, in its order.
    Scalar,
    /// The bounds of a range, a multirange or a network, or the first dimension of a box, a circle or a cube.
    Interval,
    /// The elements of an array.
    Elements,
    /// The scalars of a `jsonb` with their paths, and its outermost keys.
    Document,
    /// The same without the keys.
    DocumentPaths,
    /// The keys and pairs of an `hstore`.
    Pairs,
    /// The trigrams of the words of a text.
    WordTrigrams,
    /// Each three consecutive characters of a text.
    TextTrigrams,
    /// The lexemes of a `tsvector`.
    Lexemes,
    /// An `ltree`, or each of an array.
    Paths,
    /// No terms.
    Opaque,
}

/// An operator that an inverted index serves, with the indexed value on its left.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Strategy {
    /// IS NULL, which has no operand.
    IsNull,
    /// `=`.
    Equal,
    /// `<>`.
    NotEqual,
    /// `<`, and `<<` of ranges.
    Less,
    /// `<=`, and `&<` of ranges.
    AtMost,
    /// `>`, and `>>` of ranges.
    Greater,
    /// `>=`, and `&>` of ranges.
    AtLeast,
    /// `@>`, and `>>` and `>>=` of networks.
    Contains,
    /// `<@`, and `<<` and `<<=` of networks.
    Within,
    /// `&&` and `-|-`.
    Overlaps,
    /// `?` and `?&`.
    AllKeys,
    /// `?|`.
    AnyKey,
    /// `^@`.
    StartsWith,
    /// LIKE, and for trigrams ILIKE.
    Like,
    /// `@@`, and `~` with a regular expression or an `lquery`.
    Matches,
    /// `~*`.
    MatchesAnyCase,
    /// `@?`.
    Exists,
    /// `%`, `%>` and `%>>`.
    Similar(Measure),
}

/// The operator that gives the same result with its operands exchanged, for the types that an index takes.
pub fn commutator(operator: &str) -> Option<&str> {
    const PAIRS: [[&str; 2]; 7] =
        [["<", ">"], ["<=", ">="], ["@>", "<@"], ["<<", ">>"], ["<<=", ">>="], ["<%", "%>"], ["<<%", "%>>"]];
    let paired = PAIRS.iter().find_map(|pair| Some(pair[1 - pair.iter().position(|own| *own == operator)?]));
    paired.or(matches!(operator, "=" | "<>" | "~=" | "&&" | "-|-" | "@@" | "@@@" | "%").then_some(operator))
}

impl KeyKind {
    /// The kind of a key of this type, unless its operator class says otherwise.
    pub fn usual(ty: Type) -> KeyKind {
        match ty {
            _ if ty.element().is_some() => KeyKind::Elements,
            Type::Range(_)
            | Type::Multirange(_)
            | Type::Packed(Packed::Box | Packed::Circle | Packed::Cube) => KeyKind::Interval,
            Type::Jsonb => KeyKind::Document,
            Type::Packed(Packed::Hstore) => KeyKind::Pairs,
            Type::Packed(Packed::Tsvector) => KeyKind::Lexemes,
            Type::Packed(Packed::Ltree) => KeyKind::Paths,
            _ if ty.is_ordered() && ty != Type::Packed(Packed::Tsquery) => KeyKind::Scalar,
            _ => KeyKind::Opaque,
        }
    }

    /// Has every row exactly one term?
    pub fn is_single(self) -> bool {
        matches!(self, KeyKind::Scalar | KeyKind::Interval)
    }

    /// Does every search give its rows in the order of the primary key? One that is a distinct span does not.
    pub fn keeps_row_order(self) -> bool {
        !self.is_single() && self != KeyKind::Paths
    }

    /// How a key of this kind and type serves an operator that has the key on its left.
    pub fn strategy(self, ty: Type, operator: &str) -> Option<Strategy> {
        use KeyKind::*;
        let is_network = matches!(ty, Type::Inet | Type::Cidr);
        let is_text = matches!(ty, Type::Text | Type::Varchar(_));
        if matches!(ty, Type::Packed(Packed::Box | Packed::Circle)) {
            return matches!(operator, "&&" | "~=").then_some(Strategy::Overlaps);
        } else if ty == Type::Packed(Packed::Cube) {
            return matches!(operator, "&&" | "@>" | "<@" | "=").then_some(Strategy::Overlaps);
        }
        Some(match (self, operator) {
            (Scalar | Interval | Elements | WordTrigrams | TextTrigrams, "=") => Strategy::Equal,
            (Paths, "=") if ty.element().is_none() => Strategy::Equal,
            (Interval, ">>" | ">>=") if is_network => Strategy::Contains,
            (Interval, "<<" | "<<=") if is_network => Strategy::Within,
            (Scalar, "<>") => Strategy::NotEqual,
            (Scalar, "<" | "~<~") | (Interval, "<<") => Strategy::Less,
            (Scalar, "<=" | "~<=~") | (Interval, "&<") => Strategy::AtMost,
            (Scalar, ">" | "~>~") | (Interval, ">>") => Strategy::Greater,
            (Scalar, ">=" | "~>=~") | (Interval, "&>") => Strategy::AtLeast,
            (Scalar, "^@" | "starts_with") if is_text => Strategy::StartsWith,
            (Scalar, "~~") if is_text => Strategy::Like,
            (Interval | Elements | Document | DocumentPaths | Pairs | Paths, "@>") => Strategy::Contains,
            (Interval | Elements | Paths, "<@") => Strategy::Within,
            (Interval | Elements, "&&" | "-|-") => Strategy::Overlaps,
            (Document | Pairs, "?" | "?&") => Strategy::AllKeys,
            (Document | Pairs, "?|") => Strategy::AnyKey,
            (Document | DocumentPaths, "@?") => Strategy::Exists,
            (Document | DocumentPaths | Lexemes, "@@" | "@@@") | (Paths, "~" | "?") => Strategy::Matches,
            (WordTrigrams | TextTrigrams, "~~" | "~~*") => Strategy::Like,
            (WordTrigrams | TextTrigrams, "~") if is_text => Strategy::Matches,
            (WordTrigrams | TextTrigrams, "~" | "~*") => Strategy::MatchesAnyCase,
            (WordTrigrams, "%") => Strategy::Similar(Measure::Whole),
            (WordTrigrams, "%>") => Strategy::Similar(Measure::Word),
            (WordTrigrams, "%>>") => Strategy::Similar(Measure::StrictWord),
            _ => return None,
        })
    }
}
