//! DECLARE, and the directions of FETCH and MOVE.

use isochrone_types::{Error, SqlState};

use crate::ast::{Declare, Fetch};
use crate::compile;
use crate::parser::{Parser, Result};

impl Parser<'_> {
    pub(super) fn declare(&mut self) -> Result<Declare> {
        let (name, mut words) = (self.ident()?, Vec::new());
        while let Some(word) = self.eat_any(&["binary", "scroll", "no scroll", "insensitive", "asensitive"]) {
            compile::step();
            words.push(word);
        }
        self.expect("cursor")?;
        let hold = self.eat_any(&["with hold", "without hold"]) == Some("with hold");
        self.expect("for")?;
        let (query, has) = (self.query()?, |word| words.contains(&word));
        for (one, other) in [("scroll", "no scroll"), ("asensitive", "insensitive")] {
            if has(one) && has(other) {
                let message = format!(
                    "cannot specify both {} and {}",
                    one.to_ascii_uppercase(),
                    other.to_ascii_uppercase()
                );
                return Err(Error::new(SqlState::INVALID_CURSOR_DEFINITION, message));
            }
        }
        let scroll = (has("scroll") || has("no scroll")).then(|| has("scroll"));
        Ok(Declare { name, binary: has("binary"), scroll, hold, query })
    }

    pub(super) fn fetch_direction(&mut self) -> Result<Fetch> {
        let words = ["next", "prior", "first", "last", "absolute", "relative", "forward", "backward"];
        Ok(match words.into_iter().find(|word| self.eat_before_name(word)) {
            Some("next") => Fetch::Rows(1),
            Some("prior") => Fetch::Rows(-1),
            Some("first") => Fetch::Absolute(1),
            Some("last") => Fetch::Absolute(-1),
            Some("absolute") => Fetch::Absolute(self.row_number()?),
            Some("relative") => Fetch::Relative(self.row_number()?),
            Some("backward") => Fetch::Rows(-self.row_count()?),
            _ => Fetch::Rows(self.row_count()?),
        })
    }

    /// A number that can be negated.
    fn row_number(&mut self) -> Result<i64> {
        let number = i64::try_from(self.integer::<i128>()?).ok().filter(|n| *n != i64::MIN);
        number.ok_or_else(|| Error::out_of_range("bigint"))
    }

    /// A number, ALL, or nothing for one row.
    fn row_count(&mut self) -> Result<i64> {
        if self.is_number() { self.row_number() } else { Ok(if self.eat("all") { i64::MAX } else { 1 }) }
    }
}
