//! The functions and operators of `pg_trgm`, but for `set_limit`, which changes the session.

use std::collections::BTreeSet;

use super::args::text;
use super::registry::*;
use crate::search::trigram::Measure::{self, StrictWord, Whole, Word};
use crate::search::trigram::{self, TRIGRAM_BYTES, Trigram};
use crate::work::Room;
use crate::{Datum, EvalContext, Result, Type};

const TWO: &[P] = &[TEXT, TEXT];

/// `first`: the position of the argument that is looked for in the other.
fn score(measure: Measure, first: usize, a: &[Datum], c: &EvalContext<'_>) -> Result<f32> {
    trigram::similarity(measure, text(&a[first])?, text(&a[1 - first])?, c.settings)
}

fn is_similar(measure: Measure, first: usize, a: &[Datum], c: &EvalContext<'_>) -> Result<Datum> {
    Ok(measure.accepts(score(measure, first, a, c)?, c.settings).into())
}

fn distance(measure: Measure, first: usize, a: &[Datum], c: &EvalContext<'_>) -> Result<Datum> {
    Ok(Datum::Float4(1.0 - score(measure, first, a, c)?))
}

/// The three bytes by which PostgreSQL shows a trigram. Beyond ASCII they come from its variant of CRC-32,
/// which shifts left although its table is the reflected one.
fn code(trigram: Trigram) -> [u8; 3] {
    let text = String::from_iter(trigram);
    text.as_bytes().try_into().unwrap_or_else(|_| {
        let table = |n: u32| (0..8).fold(n, |n, _| (n >> 1) ^ ((n & 1) * 0xedb8_8320));
        let sum = !text.bytes().fold(u32::MAX, |sum, byte| table((sum >> 24) ^ u32::from(byte)) ^ (sum << 8));
        let [low @ .., _] = sum.to_le_bytes();
        low
    })
}

fn show(a: &[Datum], c: &EvalContext<'_>) -> Result<Datum> {
    let (mut codes, mut room) = (BTreeSet::new(), Room::new(c.settings));
    trigram::each(trigram::anchored(text(&a[0])?.chars().map(Some)), c.settings, |trigram| {
        room.grow(if codes.insert(code(trigram).map(u8::cast_signed)) { TRIGRAM_BYTES } else { 0 })
    })?;
    let shown = codes.into_iter().map(|code| match code.map(i8::cast_unsigned) {
        bytes if bytes.iter().all(|b| b.is_ascii_alphanumeric() || *b == b' ') => {
            String::from_iter(bytes.map(char::from))
        }
        [x, y, z] => format!("0x{x:02x}{y:02x}{z:02x}"),
    });
    Ok(Datum::array(Type::Text, shown.map(Datum::from).collect()))
}

pub(super) const OPERATORS: &[Sig] = &[
    sig("%", TWO, BOOL, |a, c| is_similar(Whole, 0, a, c)).stable(),
    sig("<%", TWO, BOOL, |a, c| is_similar(Word, 0, a, c)).stable(),
    sig("%>", TWO, BOOL, |a, c| is_similar(Word, 1, a, c)).stable(),
    sig("<<%", TWO, BOOL, |a, c| is_similar(StrictWord, 0, a, c)).stable(),
    sig("%>>", TWO, BOOL, |a, c| is_similar(StrictWord, 1, a, c)).stable(),
    sig("<->", TWO, F4, |a, c| distance(Whole, 0, a, c)),
    sig("<<->", TWO, F4, |a, c| distance(Word, 0, a, c)),
    sig("<->>", TWO, F4, |a, c| distance(Word, 1, a, c)),
    sig("<<<->", TWO, F4, |a, c| distance(StrictWord, 0, a, c)),
    sig("<->>>", TWO, F4, |a, c| distance(StrictWord, 1, a, c)),
];

pub(super) const FUNCTIONS: &[Sig] = &[
    sig("similarity", TWO, F4, |a, c| score(Whole, 0, a, c).map(Datum::Float4)),
    sig("word_similarity", TWO, F4, |a, c| score(Word, 0, a, c).map(Datum::Float4)),
    sig("strict_word_similarity", TWO, F4, |a, c| score(StrictWord, 0, a, c).map(Datum::Float4)),
    sig("show_trgm", &[TEXT], TEXTS, show),
    sig("show_limit", &[], F4, |_, c| Ok(Datum::Float4(c.settings.similarity_thresholds[0] as f32))).stable(),
    Sig { name: "similarity_op", ..OPERATORS[0] },
    Sig { name: "word_similarity_op", ..OPERATORS[1] },
    Sig { name: "word_similarity_commutator_op", ..OPERATORS[2] },
    Sig { name: "strict_word_similarity_op", ..OPERATORS[3] },
    Sig { name: "strict_word_similarity_commutator_op", ..OPERATORS[4] },
    Sig { name: "similarity_dist", ..OPERATORS[5] },
    Sig { name: "word_similarity_dist_op", ..OPERATORS[6] },
    Sig { name: "word_similarity_dist_commutator_op", ..OPERATORS[7] },
    Sig { name: "strict_word_similarity_dist_op", ..OPERATORS[8] },
    Sig { name: "strict_word_similarity_dist_commutator_op", ..OPERATORS[9] },
];
