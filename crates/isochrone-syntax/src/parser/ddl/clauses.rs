//! Names and small clauses that many statements of DDL have.

use isochrone_types::Error;

use crate::ast::{Expr, Parameter, ParameterChange, SequenceOption, Unsupported};
use crate::compile;
use crate::name::Name;
use crate::parser::{Parser, Result};

impl Parser<'_> {
    /// A name without a schema.
    pub(super) fn word(&mut self) -> Result<String> {
        self.ident().map(|ident| ident.value)
    }

    pub(super) fn word_after(&mut self, pattern: &str) -> Result<String> {
        self.expect(pattern)?;
        self.word()
    }

    /// `(a, b)`, or nothing.
    pub(super) fn optional_words(&mut self) -> Result<Vec<String>> {
        if self.key() == "(" { self.bracketed_list(Self::word) } else { Ok(Vec::new()) }
    }

    pub(super) fn word_or_text(&mut self) -> Result<String> {
        if self.is_string() { self.string() } else { self.unreserved_word().map(|word| word.value) }
    }

    pub(super) fn word_or_default(&mut self) -> Result<String> {
        if self.eat("default") { Ok("default".to_owned()) } else { self.word() }
    }

    /// What follows SET STATISTICS. DEFAULT is -1.
    pub(super) fn target_or_default(&mut self) -> Result<i32> {
        if self.eat("default") { Ok(-1) } else { self.integer() }
    }

    /// A name that may have a schema.
    pub(super) fn qualified(&mut self) -> Result<Name> {
        self.object_name().map(|name| name.parts)
    }

    pub(super) fn qualified_after(&mut self, pattern: &str) -> Result<Name> {
        self.expect(pattern)?;
        self.qualified()
    }

    /// A name whose schema follows from another object. The lenient mode lets it be repeated.
    pub(super) fn sibling_name(&mut self) -> Result<Name> {
        if self.is_lenient() { self.qualified() } else { self.word().map(Name::bare) }
    }

    /// `a.b.c`, with any number of parts.
    pub(super) fn dotted_words(&mut self) -> Result<Vec<String>> {
        let mut parts = vec![self.word()?];
        parts.extend(self.repeated(|p| p.after(".", |p| Ok(p.label()?.value)))?);
        Ok(parts)
    }

    /// Items without a separator, until the rule finds none. Too many are 54011.
    pub(super) fn repeated<T>(
        &mut self,
        mut rule: impl FnMut(&mut Self) -> Result<Option<T>>,
    ) -> Result<Vec<T>> {
        let mut items = Vec::new();
        while let Some(item) = rule(self)? {
            compile::step();
            items.push(item);
            compile::check_list(items.len())?;
        }
        Ok(items)
    }

    /// The list in brackets after the pattern. It is empty if the pattern does not come next.
    pub(super) fn bracketed_after<T>(
        &mut self,
        pattern: &str,
        item: impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<Vec<T>> {
        if self.eat(pattern) { self.bracketed_list(item) } else { Ok(Vec::new()) }
    }

    /// The expression in brackets after the pattern, if that comes next.
    pub(super) fn condition_after(&mut self, pattern: &str) -> Result<Option<Expr>> {
        self.after(pattern, |p| p.bracketed(Self::expr))
    }

    /// Takes CASCADE or RESTRICT, if one comes next.
    pub(super) fn cascade(&mut self) -> bool {
        let cascades = !self.eat("restrict") && self.eat("cascade");
        self.eat_stored("purge");
        cascades
    }

    /// An error at the token of this index.
    pub(super) fn refuse<T>(&self, index: usize, error: Error) -> Result<T> {
        Err(self.locate(error, self.token(index).span()))
    }

    pub(super) fn parameter(&mut self) -> Result<Parameter> {
        let first = self.label()?.value;
        let (namespace, name) = match self.after(".", Self::label)? {
            Some(name) => (Some(first), name.value),
            None => (None, first),
        };
        let has_value = self.eat("=") || self.is_lenient() && !matches!(self.key(), "," | ")");
        Ok(Parameter { namespace, name, value: has_value.then(|| self.option_value()).transpose()? })
    }

    pub(super) fn parameter_change(&mut self) -> Result<Option<ParameterChange>> {
        if !self.is_any(&["set (", "reset"]) {
            return Ok(None);
        }
        let reset = self.advance().is("reset");
        Ok(Some(ParameterChange { reset, parameters: self.bracketed_list(Self::parameter)? }))
    }

    pub(super) fn foreign_options(&mut self) -> Result<Option<Unsupported>> {
        let start = self.index();
        if !self.is("options (") {
            return Ok(None);
        }
        self.advance();
        self.skip_item()?;
        Ok(Some(self.unsupported_from(start, "OPTIONS of a foreign table")))
    }

    pub(super) fn sequence_options(&mut self) -> Result<Vec<SequenceOption>> {
        self.repeated(Self::sequence_option)
    }

    pub(super) fn sequence_option(&mut self) -> Result<Option<SequenceOption>> {
        let Some(words) = self.eat_any(&[
            "as",
            "increment by",
            "increment",
            "minvalue",
            "no minvalue",
            "maxvalue",
            "no maxvalue",
            "start with",
            "start",
            "restart",
            "cache",
            "cycle",
            "no cycle",
            "owned by",
            "sequence name",
            "logged",
            "unlogged",
        ]) else {
            return Ok(None);
        };
        Ok(Some(match words {
            "as" => SequenceOption::Type(Box::new(self.type_name()?)),
            "increment by" | "increment" => SequenceOption::Increment(self.number()?),
            "minvalue" => SequenceOption::Min(Some(self.number()?)),
            "no minvalue" => SequenceOption::Min(None),
            "maxvalue" => SequenceOption::Max(Some(self.number()?)),
            "no maxvalue" => SequenceOption::Max(None),
            "start with" | "start" => SequenceOption::Start(self.number()?),
            "restart" if self.eat("with") || self.is_number() => {
                SequenceOption::Restart(Some(self.number()?))
            }
            "restart" => SequenceOption::Restart(None),
            "cache" => SequenceOption::Cache(self.number()?),
            "cycle" | "no cycle" => SequenceOption::Cycle(words == "cycle"),
            "owned by" => SequenceOption::OwnedBy(self.dotted_words()?),
            "sequence name" => SequenceOption::Name(self.qualified()?),
            _ => SequenceOption::Logged(words == "logged"),
        }))
    }
}
