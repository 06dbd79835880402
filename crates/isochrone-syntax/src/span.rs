//! Where a token or a node stands in its text.

use std::ops::Range;

use isochrone_types::Error;

/// A range of bytes. A node that was built rather than parsed has the empty default.
///
/// All spans compare equal, so that two trees are equal if they differ only in their layout.
#[derive(Clone, Copy, Debug, Default, Eq)]
pub struct Span {
    /// The first byte.
    pub start: u32,
    /// The byte after the last.
    pub end: u32,
}

impl PartialEq for Span {
    fn eq(&self, _: &Span) -> bool {
        true
    }
}

impl Span {
    /// The bytes, for slicing the text.
    pub fn range(self) -> Range<usize> {
        self.start as usize..self.end as usize
    }

    /// Whether the node was parsed from a text.
    pub fn is_known(self) -> bool {
        self.end > 0
    }

    /// Gives an error this position in `text`, unless it has one or the span is not within the text.
    pub fn locate(self, error: Error, text: &str) -> Error {
        match text.get(..self.start as usize) {
            Some(before)
                if self.is_known() && self.end as usize <= text.len() && error.position.is_none() =>
            {
                error.with_position(before.chars().count() as u32 + 1)
            }
            _ => error,
        }
    }
}
