//! Identifiers and qualified names.

use super::{Parser, Result};
use crate::ast::{Ident, ObjectName};
use crate::keywords::Category;
use crate::lexer::Kind;
use crate::name::Name;
use crate::{compile, fold, truncated};

impl Parser<'_> {
    /// What the token so far ahead can name, if it is a word or a quoted name.
    pub fn category_at(&self, ahead: usize) -> Option<Category> {
        matches!(self.peek_at(ahead).kind, Kind::Word | Kind::QuotedName)
            .then(|| self.keyword_at(ahead).map_or(Category::Unreserved, |keyword| keyword.category))
    }

    /// Whether the next token can name a column or a table. The lenient mode does not change the answer.
    pub fn is_ident(&self) -> bool {
        matches!(self.category_at(0), Some(Category::Unreserved | Category::ColumnName))
    }

    /// Whether the next token can name a type, a function or a parameter.
    pub fn is_function_ident(&self) -> bool {
        matches!(self.category_at(0), Some(Category::Unreserved | Category::TypeOrFunctionName))
    }

    /// Any word or quoted name, as after AS or a dot.
    pub fn label(&mut self) -> Result<Ident> {
        let token = self.peek();
        let value = match token.kind {
            Kind::Word => fold(self.advance().text),
            _ => truncated(self.value(Kind::QuotedName)?),
        };
        Ok(Ident::at(value, token.span()))
    }

    /// In the lenient mode any word is a name, and so is a string.
    fn label_if(&mut self, is_allowed: bool) -> Result<Ident> {
        let token = self.peek();
        match (is_allowed, self.is_lenient()) {
            (false, false) => Err(self.unexpected()),
            (false, true) if token.text.starts_with('\'') && token.text.len() > 2 => {
                let name = Some(truncated(self.string()?)).filter(|name| !name.is_empty());
                Ok(Ident::at(name.ok_or_else(|| self.unexpected())?, token.span()))
            }
            _ => self.label(),
        }
    }

    /// A name after a dot.
    pub(super) fn name_part(&mut self) -> Result<Ident> {
        self.label_if(!self.is_string())
    }

    /// The name of a column, a table or most other things.
    pub fn ident(&mut self) -> Result<Ident> {
        self.label_if(self.is_ident())
    }

    /// The name of a type, a function or a parameter.
    pub fn function_ident(&mut self) -> Result<Ident> {
        if self.is_string() { Err(self.unexpected()) } else { self.label_if(self.is_function_ident()) }
    }

    /// Any name but a reserved word, as for a role.
    pub fn unreserved_word(&mut self) -> Result<Ident> {
        self.label_if(self.is_ident() || self.is_function_ident())
    }

    /// `(a, b)`, or nothing.
    pub fn optional_columns(&mut self) -> Result<Vec<Ident>> {
        if self.key() == "(" { self.bracketed_list(Self::ident) } else { Ok(Vec::new()) }
    }

    /// The possibly qualified name of a relation or another object.
    pub fn object_name(&mut self) -> Result<ObjectName> {
        self.dotted_name(Self::ident)
    }

    /// The possibly qualified name of a function or a type.
    pub fn function_name(&mut self) -> Result<ObjectName> {
        self.dotted_name(if self.key_at(1) == "." { Self::ident } else { Self::function_ident })
    }

    fn dotted_name(&mut self, first: fn(&mut Self) -> Result<Ident>) -> Result<ObjectName> {
        let start = self.index();
        let first = first(self)?;
        if self.key() != "." {
            return Ok(ObjectName::at(Name::bare(first.value), first.span));
        }
        let mut parts = vec![first.value];
        while self.eat(".") {
            compile::step();
            // The name of a topic may be longer than an identifier.
            let is_topic = parts == [crate::ast::TOPICS] && self.is_string();
            let long = is_topic.then(|| self.string()).transpose()?;
            parts.push(match long {
                Some(name) if name.is_empty() => return Err(self.unexpected()),
                Some(name) => name,
                None => self.name_part()?.value,
            });
        }
        let span = self.span_from(start);
        Ok(ObjectName::at(Name::from_parts(parts).map_err(|e| self.locate(e, span))?, span))
    }

    /// The name after COLLATE. It is never a reserved word.
    pub fn collation(&mut self) -> Result<ObjectName> {
        if self.is_ident() || self.is_string() { self.object_name() } else { Err(self.unexpected()) }
    }

    /// The value of an option: a number, a string or a word.
    pub fn option_value(&mut self) -> Result<String> {
        if self.is_number() {
            self.number()
        } else if self.is_string() {
            self.string()
        } else {
            self.label().map(|word| word.value)
        }
    }
}
