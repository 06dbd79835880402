//! What a routine's stored text says about how it is bound and run.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_syntax::parser::{Parser, parse_stored_expression};
use isochrone_syntax::{compile, script};
use isochrone_types::Volatility;

use crate::routines::{BodyNames, Declared, Routine, Routines};
use crate::setting_text::split_path;

/// What the stored text of `RETURN expression` begins with.
pub const RETURN_PREFIX: &str = "SELECT ";

/// What follows each statement in the stored text of `BEGIN ATOMIC`.
pub const STATEMENT_END: &str = ";\n";

impl Routine {
    /// The schemas of its `SET search_path`.
    pub fn search_path(&self) -> Option<Vec<String>> {
        self.config.iter().find(|(name, _)| name == "search_path").map(|(_, path)| split_path(path))
    }

    /// How the body is bound if its stored form does not say.
    ///
    /// Cluster version 2 stores a SQL-standard body as a quoted one with a search path and a fixed layout. A quoted
    /// body that looks the same is restricted too, and so is a definer whose path may have been reset.
    /// A body that creates objects must be able to find them.
    pub fn implied_names(&self) -> BodyNames {
        if self.plpgsql || self.search_path().is_none() && !self.definer {
            return BodyNames::Quoted;
        }
        let statements = Vec::from_iter(script::statements(&self.body).map(|range| &self.body[range]));
        let is_return = statements == [&self.body]
            && self
                .body
                .strip_prefix(RETURN_PREFIX)
                .is_some_and(|text| parse_stored_expression(text).is_ok());
        // An empty statement has left an end of its own.
        let is_atomic = self.body.ends_with(STATEMENT_END)
            && self.body.replace(STATEMENT_END, "") == statements.concat().replace(STATEMENT_END, "");
        let creates = statements.iter().any(|text| script::first_word(text) == "create");
        if (is_return || is_atomic) && !creates { BodyNames::Restricted } else { BodyNames::Quoted }
    }

    /// Can the body be bound before a call? PostgreSQL takes no other SQL-standard body.
    pub fn can_bind_ahead(&self) -> bool {
        !self.types().any(|ty| matches!(ty, Declared::Any(..)))
            && script::statements(&self.body).all(|range| script::is_query(&self.body[range]))
    }
}

impl Routines {
    /// Is it immutable, and has neither its text nor that of a routine it may call a word that could need a session?
    pub fn is_self_contained(&self, routine: &Arc<Routine>) -> bool {
        const WORDS: &[&str] = &[
            "from",
            "table",
            "execute",
            "call",
            "open",
            "fetch",
            "move",
            "close",
            "assert",
            "debug",
            "log",
            "info",
            "notice",
            "warning",
            "nextval",
            "currval",
            "lastval",
            "setval",
            "current_setting",
            "set_config",
        ];
        let (mut todo, mut seen) = (vec![routine], BTreeSet::from([routine.oid]));
        while let Some(routine) = todo.pop() {
            if routine.volatility != Volatility::Immutable
                || routine.definer
                || routine.config.iter().any(|c| c.0 != "search_path")
            {
                return false;
            }
            // A routine that it calls may have been renamed.
            todo.extend(
                routine.sources().iter().filter_map(|s| self.get(s.oid)).filter(|r| seen.insert(r.oid)),
            );
            let mut tokens = Parser::new(&routine.body);
            while !tokens.is_done() {
                compile::step();
                if tokens.category_at(0).is_none() {
                    tokens.advance();
                    continue;
                }
                let Ok(word) = tokens.label() else { return false };
                if WORDS.contains(&&*word)
                    || word.starts_with("pg_")
                    || word.starts_with("has_") && word.ends_with("_privilege")
                    || word.starts_with("txid_")
                    || matches!(
                        &*word,
                        "lo_get" | "lo_open" | "row_security_active" | "ts_rewrite" | "ts_stat"
                    )
                {
                    return false;
                }
                todo.extend(self.named(&word).filter(|r| seen.insert(r.oid)));
            }
        }
        true
    }
}
