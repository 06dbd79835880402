//! Counts how much stack the trees of a text will need, while it is parsed.
//!
//! Trees grow in depth where things stand inside each other, and where they stand in a row: `a + b + c` is a
//! sum of a sum. The constants are twice what binding, planning and running were seen to take in a build
//! without optimisations. The test `depth` of `isochrone-sql` goes to their limits.
//!
//! Invariant
//!   DP1  Every recursion of the parser passes through [`Parser::nested`], and every loop that makes a tree
//!        deeper calls [`Parser::deepen`].

use isochrone_types::{Error, SqlState};

use super::{Parser, Result};

/// Stack for a bracket, CASE or prefix operator and what may stand in it, such as a subquery.
pub const LEVEL_BYTES: usize = 96 << 10;
/// Stack for a joined table or a set operation.
pub(super) const TABLE_BYTES: usize = 32 << 10;
/// Stack for an operator. A chain of them is bound in a loop.
pub(super) const OPERATOR_BYTES: usize = 8 << 10;
/// Stack for a cast, a subscript, ANY, or an operator that is a word. These are bound by recursion.
pub(super) const POSTFIX_BYTES: usize = 48 << 10;

impl Parser<'_> {
    /// Parses a subtree that lies so many bytes of stack deeper.
    #[inline]
    pub fn nested<T>(&mut self, bytes: usize, rule: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let outer = self.stack;
        (self.stack.peak, self.stack.above) = (outer.above, outer.above + bytes);
        let tree = self.deepen(bytes).and_then(|()| rule(self));
        (self.stack.peak, self.stack.above) = (self.stack.peak.max(outer.peak), outer.above);
        tree
    }

    /// Notes that the subtree of the innermost [`Parser::nested`] gets a new root.
    #[inline]
    pub(super) fn deepen(&mut self, bytes: usize) -> Result<()> {
        self.stack.peak += bytes;
        if self.stack.peak > self.stack.limit { Err(self.too_deep()) } else { Ok(()) }
    }

    #[cold]
    fn too_deep(&self) -> Error {
        let message =
            "statement is nested too deep, or has too many operators, joins or set operations in a row";
        self.locate(Error::new(SqlState::STATEMENT_TOO_COMPLEX, message), self.peek().span())
    }

    /// Parses something between round brackets.
    pub fn bracketed<T>(&mut self, rule: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.expect("(")?;
        let tree = self.nested(LEVEL_BYTES, rule)?;
        self.expect(")").map(|()| tree)
    }

    /// `(item, ..)` with at least one item.
    pub fn bracketed_list<T>(&mut self, item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        self.bracketed(|p| p.list(item))
    }

    /// `(item, ..)` or `()`.
    pub fn bracketed_items<T>(&mut self, item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        if self.eat("( )") { Ok(Vec::new()) } else { self.bracketed_list(item) }
    }
}
