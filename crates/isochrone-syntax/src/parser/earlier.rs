//! Spellings of other dialects that earlier releases took. Only the lenient mode has them (see [`super`]).

use isochrone_types::Type;

use super::{Parser, Result};
use crate::ast::{Expr, ExprKind, Ident, Literal, TypeName};
use crate::compile;

/// The hints of SQL Server that ask for nothing beyond what every statement gets.
const TABLE_HINTS: [&str; 4] = ["nolock", "readuncommitted", "readcommitted", "rowlock"];

impl Parser<'_> {
    /// Takes the pattern if it comes next and the mode is lenient.
    pub(super) fn eat_lenient(&mut self, pattern: &str) -> bool {
        self.is_lenient() && self.eat(pattern)
    }

    /// Whether the reserved word that comes next is the alias of a table, although no AS is before it.
    pub(super) fn is_reserved_alias(&self) -> bool {
        match self.key() {
            _ if !self.is_lenient() || self.keyword_at(0).is_none() => false,
            "select" | "from" | "where" | "group" | "having" | "window" | "order" | "limit" | "offset"
            | "fetch" | "for" | "union" | "intersect" | "except" | "with" | "returning" | "end" | "on"
            | "using" | "join" | "inner" | "outer" | "left" | "right" | "full" | "cross" | "natural"
            | "lateral" | "tablesample" => false,
            // Unless the text uses them as a table, these are the remains of a clause or a condition.
            "asc" | "desc" | "distinct" | "and" | "or" | "not" | "in" | "like" | "ilike" | "isnull"
            | "notnull" | "null" | "true" | "false" | "when" | "then" | "else" | "into" | "create"
            | "grant" => self.is_stored() || self.is_qualifier(self.key()),
            _ => true,
        }
    }

    /// Whether the brackets after the next word have none of these keywords, outside of inner brackets.
    pub(super) fn is_called_without(&self, keywords: &[&str]) -> bool {
        let mut ahead = 2;
        loop {
            compile::step();
            ahead = match self.key_at(ahead) {
                "(" => self.after_brackets(ahead),
                ")" | "" => return true,
                _ if keywords.iter().any(|pattern| self.is_at(ahead, pattern)) => return false,
                _ => ahead + 1,
            };
        }
    }

    /// New names for the columns of a query, or nothing. A type after a name never had an effect.
    pub(super) fn column_aliases(&mut self) -> Result<Vec<Ident>> {
        if self.key() != "(" {
            return Ok(Vec::new());
        }
        self.bracketed_list(|p| {
            let name = p.ident()?;
            if p.is_lenient() && !matches!(p.key(), "," | ")") {
                // Any other word is more likely the next name, with its comma left out.
                let start = p.index();
                if Type::from_sql_name(&p.type_name()?.name.name).is_none() && !p.is_stored() {
                    p.seek(start);
                }
            }
            Ok(name)
        })
    }

    /// A name that needs no qualifier. The lenient mode takes one.
    pub(super) fn unqualified(&mut self) -> Result<Ident> {
        let name = self.ident()?;
        if self.eat_lenient(".") { self.label() } else { Ok(name) }
    }

    /// Takes `WITH (NOLOCK)` and its like.
    pub(super) fn table_hints(&mut self) -> Result<()> {
        self.skip_source_options()?;
        if self.key_at(1) == "(" && self.eat_lenient("with") {
            self.bracketed_list(|p| p.expect_any(&TABLE_HINTS))?;
        }
        Ok(())
    }

    /// What follows the opening brace of `{d '2020-01-31'}`, `{t ..}`, `{ts ..}` or `{fn abs(a)}`.
    pub(super) fn odbc_escape(&mut self) -> Result<ExprKind> {
        let kind = match self.choose(&[("d", "date"), ("t", "time"), ("ts", "timestamp")]) {
            Some(ty) => {
                let span = self.peek().span();
                let text = Expr { kind: ExprKind::Literal(Literal::String(self.string()?)), span };
                ExprKind::Cast(Box::new(text), Box::new(TypeName::built_in(ty)))
            }
            None => {
                self.expect("fn")?;
                self.plain_call()?.ok_or_else(|| self.unexpected())?.kind
            }
        };
        self.expect("}").map(|()| kind)
    }
}
