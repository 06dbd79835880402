//! The items of FROM.

use isochrone_types::Error;

use super::depth::TABLE_BYTES;
use super::{Parser, Result};
use crate::ast::{
    Expr, FromItem, Ident, Join, JoinCondition, JoinKind, ObjectName, Relation, Source, TableFunction,
    TableSample,
};
use crate::compile;
use crate::spellings::JOIN_KINDS;

/// Where the AS OF SYSTEM TIME of a query goes, which may follow any of its tables. A change has no such time.
type AsOf<'t> = Option<&'t mut Option<Box<Expr>>>;

impl Parser<'_> {
    /// The words of the main clauses name a table only in a stored text.
    pub(super) fn table_name(&mut self) -> Result<ObjectName> {
        if matches!(self.key(), "select" | "from" | "where") && !self.is_stored() {
            Err(self.unexpected())
        } else {
            self.object_name()
        }
    }

    /// `name`, `name *`, `ONLY name` or `ONLY (name)`.
    pub fn relation(&mut self) -> Result<Relation> {
        let only = !(self.is_stored() && self.ends_select_item(1)) && self.eat("only");
        let name =
            if only && self.key() == "(" { self.bracketed(Self::object_name)? } else { self.table_name()? };
        let _ = (!only || self.is_stored()) && self.eat("*");
        Ok(Relation { name, only })
    }

    /// A table with those that are joined to it.
    pub(super) fn joined_tables(&mut self, mut as_of: AsOf) -> Result<FromItem> {
        self.nested(0, |p| {
            let start = p.index();
            let mut left = p.table(as_of.as_deref_mut())?;
            while matches!(p.key(), "join" | "inner" | "left" | "right" | "full" | "cross" | "natural")
                || p.eat_stored("global")
            {
                let source = Source::Join(p.join(left, as_of.as_deref_mut())?);
                p.deepen(TABLE_BYTES)?;
                left = FromItem { span: p.span_from(start), ..source.into() };
                as_of.as_deref_mut().map_or(Ok(()), |time| p.as_of(time))?;
            }
            Ok(left)
        })
    }

    fn join(&mut self, left: FromItem, as_of: AsOf) -> Result<Box<Join>> {
        let implied = self.choose(&[("cross", JoinCondition::Cross), ("natural", JoinCondition::Natural)]);
        let kind = if implied == Some(JoinCondition::Cross) { None } else { self.choose(&JOIN_KINDS) };
        let kind = kind.unwrap_or(JoinKind::Inner);
        let _ = kind != JoinKind::Inner && self.eat("outer");
        self.expect("join")?;
        if let Some(condition) = implied {
            return Ok(Box::new(Join { left, kind, right: self.table(as_of)?, condition }));
        }
        let right = self.nested(TABLE_BYTES, |p| p.joined_tables(as_of))?;
        let condition = match self.eat_any(&["on", "using"]) {
            Some("on") => JoinCondition::On(self.expr()?),
            Some(_) => JoinCondition::Using {
                columns: self.bracketed_list(Self::unqualified)?,
                alias: if self.is_as_of() { None } else { self.after("as", Self::ident)? },
            },
            None => return Err(self.unexpected()),
        };
        Ok(Box::new(Join { left, kind, right, condition }))
    }

    fn table(&mut self, mut as_of: AsOf) -> Result<FromItem> {
        compile::build(4);
        let start = self.index();
        let lateral = self.eat("lateral");
        let mut item = if self.is_bracketed_query() || lateral && self.key() == "(" {
            Source::Query(self.bracketed(Self::query)?).into()
        } else if self.key() == "(" {
            self.bracketed(|p| match p.joined_tables(as_of.as_deref_mut())? {
                join @ FromItem { source: Source::Join(_), .. } if join.alias.is_none() || p.is_lenient() => {
                    Ok(join)
                }
                _ => Err(p.unexpected()),
            })?
        } else {
            self.named_source(lateral)?.into()
        };
        self.system_time(&mut item)?;
        as_of.as_deref_mut().map_or(Ok(()), |time| self.as_of(time))?;
        if item.alias.is_none() {
            self.alias_of(&mut item)?;
            self.system_time(&mut item)?;
        }
        if let Source::Table(_, sample) = &mut item.source {
            self.table_hints()?;
            *sample = self.after("tablesample", Self::table_sample)?;
        }
        self.skip_source_options()?;
        (item.lateral, item.span) = (lateral, self.span_from(start));
        as_of.map_or(Ok(()), |time| self.as_of(time)).map(|()| item)
    }

    /// The standard puts FOR SYSTEM_TIME before a table's alias, and some systems after it.
    fn system_time(&mut self, item: &mut FromItem) -> Result<()> {
        let may_have = matches!(item.source, Source::Table(..)) && item.system_time.is_none();
        if !(may_have && self.is("for system_time")) {
            return Ok(());
        }
        self.expect("for system_time")?;
        if let Some(period) = self.eat_any(&["between", "from", "all"]) {
            return Err(Error::unsupported(format!("FOR SYSTEM_TIME {}", period.to_ascii_uppercase())));
        }
        item.system_time = Some(Box::new(self.expr_after("as of")?));
        Ok(())
    }

    fn table_sample(&mut self) -> Result<Box<TableSample>> {
        let method = self.function_name()?;
        let is_bare = self.is_lenient() && self.is_number();
        let args = if is_bare { vec![self.expr()?] } else { self.bracketed_list(Self::expr)? };
        let has_seed = self.eat("repeatable") || self.eat_lenient("seed");
        let seed = has_seed.then(|| self.bracketed(Self::expr)).transpose()?;
        Ok(Box::new(TableSample { method, args, seed }))
    }

    /// A table or functions.
    fn named_source(&mut self, lateral: bool) -> Result<Source> {
        let start = self.index();
        if self.is("xmltable (") {
            self.advance();
            self.skip_item()?;
            return Ok(Source::Unsupported(self.unsupported_from(start, "XML")));
        }
        if self.is_json_table() {
            return self.json_table().map(Source::JsonTable);
        }
        let _ = self.key_at(2) == "(" && self.eat_stored("only");
        // PostgreSQL reads `FROM user` as a call, but earlier releases let a table have that name.
        let is_table = matches!(self.key(), "only" | "user" | "select" | "from" | "where") && !lateral;
        let functions = if self.eat("rows from") {
            self.bracketed_list(|p| {
                let call = p.plain_call()?.ok_or_else(|| p.unexpected())?;
                let columns = p.after("as", |p| p.bracketed_list(Self::typed_column))?;
                Ok(TableFunction { call, columns: columns.unwrap_or_default() })
            })?
        } else if !is_table && let Some(call) = self.plain_call()? {
            vec![TableFunction { call, columns: Vec::new() }]
        } else if lateral || self.is_function_ident() && !self.is_ident() && !self.is_lenient() {
            return Err(self.function_name().err().unwrap_or_else(|| self.unexpected()));
        } else {
            let table = self.relation()?;
            self.eat_stored("with ordinality");
            return Ok(Source::Table(table, None));
        };
        Ok(Source::Functions {
            functions,
            ordinality: self.is("with ordinality") && self.eat("with ordinality"),
        })
    }

    /// `AS name` or `name`, if one comes next.
    pub(super) fn alias(&mut self) -> Result<Option<Ident>> {
        let is_lenient_name = self.is_reserved_alias() || self.is_lenient() && self.is_string();
        let is_name = self.is_ident() && !self.is("format json");
        (self.eat("as") || is_name || is_lenient_name).then(|| self.ident()).transpose()
    }

    /// The alias with its columns. Those of a function may have types, and then need no alias.
    fn alias_of(&mut self, item: &mut FromItem) -> Result<()> {
        let is_nameless =
            matches!(item.source, Source::Functions { .. }) && self.is("as (") && self.eat("as");
        item.alias = self.alias()?;
        if self.key() != "(" || item.alias.is_none() && !is_nameless {
            return Ok(());
        }
        let (functions, ordinality) = match &mut item.source {
            Source::Functions { functions, ordinality }
                if is_nameless || !matches!(self.key_at(2), "," | ")") =>
            {
                (functions, *ordinality)
            }
            _ => return self.column_aliases().map(|columns| item.columns = columns),
        };
        let span = self.peek_at(1).span();
        let columns = self.bracketed_list(Self::typed_column)?;
        let message = match &mut functions[..] {
            [only] if !only.columns.is_empty() => {
                "multiple column definition lists are not allowed for the same function"
            }
            [_] if ordinality && !self.is_lenient() => {
                "WITH ORDINALITY cannot be used with a column definition list"
            }
            [only] => {
                only.columns = columns;
                return Ok(());
            }
            _ => "ROWS FROM() with multiple functions cannot have a column definition list",
        };
        Err(self.error_at(message, span))
    }
}
