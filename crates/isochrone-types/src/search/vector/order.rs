//! Bytes that compare as vectors do: by their elements in turn, and then by their dimensions.
//!
//! Each element is a word of 32 bits. In a sparse vector a word for its position comes first. An earlier
//! negative element makes a vector smaller, and an earlier positive one makes it larger, so the positions of
//! those are inverted. The last word is the number of dimensions, which sorts like a negative element there.

use super::{Vector, from_elements, from_pairs};
use crate::{Datum, Error, Packed, Result};

const SIGN: u32 = 1 << 31;

/// Both zeros have one word.
fn word(element: f32) -> u32 {
    if element < 0.0 { !element.to_bits() } else { element.to_bits() | SIGN }
}

fn element(word: u32) -> f32 {
    f32::from_bits(if word < SIGN { !word } else { word ^ SIGN })
}

pub(crate) fn sortable(vector: Vector<'_>) -> Vec<u8> {
    if vector.kind != Packed::Sparsevec {
        return vector.elements().into_iter().flat_map(|x| word(x).to_be_bytes()).collect();
    }
    let words = vector.pairs().flat_map(|(at, x)| [if x < 0.0 { at } else { !at }, word(x)]);
    words.chain([vector.dimensions() as u32]).flat_map(u32::to_be_bytes).collect()
}

pub(crate) fn from_sortable(kind: Packed, bytes: &[u8]) -> Result<Datum> {
    let words = Vec::from_iter(bytes.as_chunks().0.iter().map(|word| u32::from_be_bytes(*word)));
    let value = match (kind, words.as_chunks::<2>()) {
        (Packed::Sparsevec, (pairs, &[dimensions])) => {
            let pairs = pairs.iter().map(|&[at, x]| (i64::from(at.min(!at)), element(x)));
            from_pairs(dimensions.into(), &Vec::from_iter(pairs)).ok()
        }
        (Packed::Sparsevec, _) => None,
        _ => from_elements(kind, &Vec::from_iter(words.iter().map(|x| element(*x)))).ok(),
    };
    value.ok_or_else(|| Error::corrupted("invalid vector in a key"))
}
