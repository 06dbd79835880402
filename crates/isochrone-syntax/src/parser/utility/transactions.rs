//! BEGIN, COMMIT, ROLLBACK, savepoints, and the modes of a transaction.

use crate::ast::{TransactionControl, TransactionModes};
use crate::compile;
use crate::parser::{Parser, Result};
use crate::spellings::ISOLATION_LEVELS;

impl Parser<'_> {
    pub(super) fn transaction_control(&mut self) -> Result<TransactionControl> {
        let verb = self.key();
        self.advance();
        match verb {
            "savepoint" => return self.ident().map(TransactionControl::Savepoint),
            "release" => {
                self.eat_before_name("savepoint");
                return self.ident().map(TransactionControl::Release);
            }
            "prepare" => {
                self.expect("transaction")?;
                return self.string().map(TransactionControl::Prepare);
            }
            "start" => self.expect("transaction")?,
            _ => _ = self.eat_any(&["transaction", "work"]),
        }
        let chain = |p: &mut Self| p.eat_any(&["and chain", "and no chain"]) == Some("and chain");
        Ok(match verb {
            "begin" | "start" => {
                TransactionControl::Begin { modes: self.transaction_modes(false)?, start: verb == "start" }
            }
            "commit" | "end" => TransactionControl::Commit { chain: chain(self) },
            _ if (verb == "rollback" || self.is_lenient()) && self.eat("to") => {
                self.eat_before_name("savepoint");
                TransactionControl::RollbackTo(self.ident()?)
            }
            _ => TransactionControl::Rollback { chain: chain(self) },
        })
    }

    /// Commas between modes are optional. The lenient mode takes them anywhere.
    pub(super) fn transaction_modes(&mut self, mut needs_mode: bool) -> Result<TransactionModes> {
        let mut modes = TransactionModes::default();
        while needs_mode && !self.is_lenient() || !self.is_statement_end() {
            compile::step();
            if self.eat("isolation level") {
                modes.isolation = Some(self.expect_choice(&ISOLATION_LEVELS)?);
            } else if let Some(read_only) = self.choose(&[("read only", true), ("read write", false)]) {
                modes.read_only = Some(read_only);
            } else if self.is_as_of() {
                self.as_of(&mut modes.as_of)?;
            } else if !(self.is_lenient() && self.key() == ",") {
                modes.deferrable =
                    Some(self.expect_choice(&[("deferrable", true), ("not deferrable", false)])?);
            }
            needs_mode = self.eat(",");
        }
        Ok(modes)
    }
}
