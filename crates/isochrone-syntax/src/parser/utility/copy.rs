//! COPY. Its old syntax for options gives the same tree as the one in brackets.

use crate::ast::{CopySource, CopyStatement, CopyValue, Ident, Statement, Utility};
use crate::compile;
use crate::parser::{Parser, Result};

const FORCES: [(&str, &str); 3] =
    [("force quote", "force_quote"), ("force null", "force_null"), ("force not null", "force_not_null")];

impl Parser<'_> {
    pub(super) fn copy(&mut self) -> Result<Statement> {
        let (start, mut options) = (self.index(), Vec::new());
        self.advance();
        let source = if self.key() == "(" {
            CopySource::Query(self.bracketed(Self::preparable)?)
        } else {
            if self.key() == "binary" && !(self.is_lenient() && matches!(self.key_at(1), "from" | "to" | "("))
            {
                options.extend(self.old_copy_option()?);
            }
            CopySource::Table(self.object_name()?, self.optional_columns()?)
        };
        let is_table = matches!(source, CopySource::Table(..));
        let from = self.expect_any(if is_table { &["from", "to"] } else { &["to"] })? == "from";
        let is_on_server = self.eat_any(&["stdin", "stdout"]).is_none();
        if is_on_server {
            self.eat("program");
            self.string()?;
        }
        let span = self.peek().span();
        if self.eat_any(&["using delimiters", "delimiters"]).is_some() {
            options.push((Ident::at("delimiter", span), CopyValue::Text(self.string()?)));
        }
        self.eat("with");
        if self.key() == "(" {
            options.extend(self.bracketed_list(Self::copy_option)?);
        } else {
            while let Some(option) = self.old_copy_option()? {
                compile::step();
                options.push(option);
            }
        }
        let span = self.peek().span();
        let filter = if is_table { self.after("where", Self::expr)? } else { None };
        if filter.is_some() && !from {
            return Err(self.error_at("WHERE clause not allowed with COPY TO", span));
        }
        if is_on_server {
            let feature = "COPY with files or programs of the server";
            return Ok(Statement::Unsupported(self.unsupported_from(start, feature)));
        }
        Ok(Utility::Copy(Box::new(CopyStatement { source, from, options, filter })).into())
    }

    fn copy_option(&mut self) -> Result<(Ident, CopyValue)> {
        let name = self.label()?;
        let value = match self.key() {
            "," | ")" => CopyValue::None,
            "(" => CopyValue::Columns(self.bracketed_list(Self::plain_value)?),
            _ if self.eat("default") => CopyValue::Text("default".to_owned()),
            _ if self.eat("*") => CopyValue::AllColumns,
            // Earlier releases needed no brackets. PostgreSQL parses the columns as options, and refuses them.
            _ if FORCES.iter().any(|(_, force)| *force == name.value) && self.is_ident() => {
                CopyValue::Columns(self.list(Self::plain_value)?)
            }
            _ => CopyValue::Text(self.plain_value()?),
        };
        Ok((name, value))
    }

    fn old_copy_option(&mut self) -> Result<Option<(Ident, CopyValue)>> {
        let span = self.peek().span();
        let (name, value) = if let Some(format) = self.eat_any(&["csv", "binary"]) {
            ("format", CopyValue::Text(format.to_owned()))
        } else if let Some(name) = self.eat_any(&["freeze", "header"]) {
            (name, CopyValue::None)
        } else if let Some(name) = self.eat_any(&["delimiter", "null", "quote", "escape", "encoding"]) {
            self.eat("as");
            (name, CopyValue::Text(self.string()?))
        } else if let Some(name) = self.choose(&FORCES) {
            if self.eat("*") {
                return Ok(Some((Ident::at(name, span), CopyValue::AllColumns)));
            }
            let columns = if self.is_lenient() && self.key() == "(" {
                self.optional_columns()?
            } else {
                self.list(Self::ident)?
            };
            (name, CopyValue::Columns(columns.into_iter().map(|column| column.value).collect()))
        } else {
            return Ok(None);
        };
        Ok(Some((Ident::at(name, span), value)))
    }
}
