//! Forms that earlier releases took although they are malformed, or ask for something that was not done.
//!
//! Only stored texts may have them (see [`super`]). Each gets the tree of what those releases did.

use isochrone_types::{Error, SqlState};

use super::{Parser, Result};
use crate::ast::{Expr, ExprKind, Grouping};
use crate::compile;

/// How long a text may become when its empty grouping elements are spelled out.
const EXPANDED_BYTES_MAX: usize = 1 << 20;

/// The first words of other databases' table options.
const TABLE_OPTIONS: &str = "engine,comment,strict,without rowid,auto_increment,default,charset,\
    character set,collate,row_format,key_block_size,compression,encryption,order by,stored as,location";

impl Parser<'_> {
    /// Takes the pattern if it comes next and the mode is that for stored texts.
    pub(super) fn eat_stored(&mut self, pattern: &str) -> bool {
        self.is_stored() && self.eat(pattern)
    }

    /// Takes any hints, or `WITH OFFSET` and its alias, after an item of FROM.
    pub(super) fn skip_source_options(&mut self) -> Result<()> {
        if self.key_at(1) == "(" && self.eat_stored("with") {
            self.skip_item()?;
        } else if self.eat_stored("with offset") {
            self.alias()?;
        }
        Ok(())
    }

    /// Takes the options of other databases at the end of CREATE TABLE.
    pub(super) fn skip_table_options(&mut self) -> Result<()> {
        if self.is_stored() && TABLE_OPTIONS.split(',').any(|option| self.eat(option)) {
            while !self.is_statement_end() && !self.is_any(&["as", "on commit", "partition by"]) {
                self.skip_item()?;
            }
        }
        Ok(())
    }

    /// Takes an option of a column that had no effect, if one comes next.
    pub(super) fn skip_column_option(&mut self) -> bool {
        ["auto_increment", "autoincrement", "identity", "asc", "desc", "on update", "as", "default not null"]
            .iter()
            .any(|option| self.eat_stored(option))
    }

    /// The brackets of ROLLUP or CUBE. In a stored text an element may be `()`, which repeats grouping sets.
    pub(super) fn grouping_elements(&mut self, is_cube: bool) -> Result<Grouping> {
        let (mut elements, mut gaps) = (Vec::new(), Vec::new());
        self.bracketed_list(|p| {
            if p.eat_stored("( )") {
                gaps.push(elements.len());
            } else {
                elements.push(p.expr()?);
            }
            Ok(())
        })?;
        let whole = |elements: Vec<Expr>| match is_cube {
            _ if elements.is_empty() => Grouping::Empty,
            true => Grouping::Cube(elements),
            false => Grouping::Rollup(elements),
        };
        if gaps.is_empty() {
            return Ok(whole(elements));
        }
        let copies = if is_cube { 2usize.saturating_pow(gaps.len() as u32) } else { gaps.len() + 1 };
        self.copies = self.copies.saturating_mul(copies);
        if self.copies.saturating_mul(self.text().len()) > EXPANDED_BYTES_MAX {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many empty grouping elements"));
        }
        compile::build(copies * elements.len());
        if is_cube {
            return Ok(Grouping::Sets(vec![whole(elements); copies]));
        }
        let mut sets = Vec::from_iter(gaps.into_iter().map(|gap| match &elements[..gap] {
            [] => Grouping::Empty,
            [one] => Grouping::Expr(one.clone()),
            items => Grouping::Expr(ExprKind::Row { items: items.to_vec(), explicit: false }.into()),
        }));
        sets.push(whole(elements));
        Ok(Grouping::Sets(sets))
    }
}
