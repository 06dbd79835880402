//! The numbers of `random()` after `setseed`. They are PostgreSQL's: Blackman and Vigna's xoroshiro128**,
//! seeded by SplitMix64.

use std::sync::{Mutex, PoisonError};

/// A session's generator, which has no state until it is seeded.
#[derive(Debug, Default)]
pub struct Seeded(Mutex<Option<[u64; 2]>>);

/// The bits of a double's fraction.
const BITS: u32 = 52;

impl Seeded {
    /// Starts the sequence of a seed between -1 and 1.
    pub(crate) fn start(&self, seed: f64) {
        let seed = (seed * ((1u64 << BITS) - 1) as f64) as i64 as u64;
        let state = [1u64, 2].map(|n| {
            let rounds = [(30, 0xbf58_476d_1ce4_e5b9), (27, 0x94d0_49bb_1331_11eb), (31, 1)];
            let first = seed.wrapping_add(n.wrapping_mul(0x9e37_79b9_7f4a_7c15));
            rounds.into_iter().fold(first, |x, (shift, factor)| (x ^ x >> shift).wrapping_mul(factor))
        });
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(state);
    }

    /// The next number, at least 0 and below 1.
    pub(crate) fn draw(&self) -> Option<f64> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let [a, b] = (*state)?;
        let mixed = a ^ b;
        *state = Some([a.rotate_left(24) ^ mixed ^ mixed << 16, mixed.rotate_left(37)]);
        let bits = a.wrapping_mul(5).rotate_left(7).wrapping_mul(9);
        Some((bits >> (u64::BITS - BITS)) as f64 / (1u64 << BITS) as f64)
    }
}
