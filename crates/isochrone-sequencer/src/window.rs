//! Which batches of a gateway were evaluated (SEQ4): the highest number, and a bit for each of those just below it.
//!
//! A batch below the window counts as evaluated. So one small row for each node is enough, for ever.

use isochrone_base::{Key, NodeId};
use isochrone_kv::Error;
use isochrone_kv::sequence::Rows;

use crate::draft::Draft;

#[derive(Clone, Copy, Default)]
pub(crate) struct Window {
    pub(crate) highest: u64,
    /// Bit n stands for the number `highest - n`.
    evaluated: u64,
}

fn key(gateway: NodeId) -> Key {
    [&[0, b'g'][..], &gateway.0.to_be_bytes()].concat()
}

impl Window {
    pub(crate) fn read(rows: &dyn Rows, gateway: NodeId) -> Result<Window, Error> {
        let Some(value) = rows.get(&key(gateway))? else { return Ok(Window::default()) };
        let both = <[u8; 16]>::try_from(&value[..]).map(u128::from_be_bytes);
        let both = both.map_err(|_| Error::Internal("the window of a gateway is damaged".into()))?;
        Ok(Window { highest: (both >> 64) as u64, evaluated: both as u64 })
    }

    pub(crate) fn write(self, draft: &mut Draft, gateway: NodeId) {
        draft.put(key(gateway), [self.highest.to_be_bytes(), self.evaluated.to_be_bytes()].concat());
    }

    /// Marks a number. False: it may have been marked before.
    pub(crate) fn admit(&mut self, number: u64) -> bool {
        if number > self.highest {
            self.evaluated = self.evaluated.unbounded_shl((number - self.highest).min(64) as u32);
            self.highest = number;
        }
        let bit = 1u64.unbounded_shl((self.highest - number).min(64) as u32);
        let is_new = bit & !self.evaluated != 0;
        self.evaluated |= bit;
        is_new
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn seq4_a_number_is_admitted_once_and_a_recent_one_always(numbers in prop::collection::vec(0u64..200, 0..300)) {
            let (mut window, mut seen) = (Window::default(), BTreeSet::new());
            for number in numbers {
                let is_recent = number + 64 > window.highest;
                prop_assert_eq!(window.admit(number), seen.insert(number) && is_recent);
            }
        }
    }
}
