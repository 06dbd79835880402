//! INSERT, UPDATE, DELETE, MERGE and CALL.

use super::{Parser, Result};
use crate::ast::{
    Assignment, ConflictAction, ConflictTarget, Delete, Dml, Expr, ExprKind, IndexKey, Insert, Merge,
    MergeAction, MergeCase, MergeClause, OnConflict, Relation, Returning, Target, TargetColumn, Update, With,
};
use crate::spellings::{MERGE_CASES, OVERRIDINGS};

impl Parser<'_> {
    /// Whether a statement for the planner comes next.
    pub fn is_dml(&self) -> bool {
        matches!(
            self.key(),
            "select" | "insert" | "update" | "delete" | "with" | "values" | "table" | "merge" | "call" | "("
        )
    }

    /// A statement for the planner.
    pub fn dml(&mut self) -> Result<Dml> {
        if !self.eat("call") {
            return self.preparable();
        }
        let name = self.function_name()?;
        self.application(name).map(Dml::Call)
    }

    /// A query or a change of rows.
    pub fn preparable(&mut self) -> Result<Dml> {
        let start = self.index();
        let with = self.with()?;
        Ok(match self.key() {
            "insert" => Dml::Insert(self.insert(with)?),
            "update" => Dml::Update(self.update(with)?),
            "delete" => Dml::Delete(self.delete(with)?),
            "merge" => Dml::Merge(self.merge(with)?),
            _ => Dml::Query(self.query_after(with, start)?),
        })
    }

    /// Takes the verb and its INTO, which the lenient mode does not need.
    fn verb_into(&mut self) -> Result<()> {
        self.advance();
        if self.eat("into") || self.is_lenient() { Ok(()) } else { Err(self.unexpected()) }
    }

    fn insert(&mut self, with: Option<With>) -> Result<Box<Insert>> {
        self.verb_into()?;
        let begins_rows =
            |key| matches!(key, "(" | "values" | "overriding" | "default" | "select" | "table" | "with");
        if self.is_lenient() && !begins_rows(self.key_at(1)) {
            self.eat_any(&["table", "only"]);
        }
        let relation = Relation { name: self.object_name()?, only: false };
        let has_alias = self.key() == "as" || self.is_lenient() && !begins_rows(self.key());
        let alias = match has_alias {
            true if self.is_stored() && self.key() != "as" => Some(self.ident()?),
            true => self.alias()?,
            false => None,
        };
        let target = Target { relation, alias };
        let columns = self.insert_columns()?;
        let overriding = self.choose(&OVERRIDINGS);
        let is_default = columns.is_empty() && overriding.is_none() && self.eat("default values");
        let source = if is_default { None } else { Some(self.query()?) };
        let on_conflict = self.after("on conflict", Self::on_conflict)?;
        let returning = self.returning()?;
        Ok(Box::new(Insert { with, target, columns, overriding, source, on_conflict, returning }))
    }

    fn returning(&mut self) -> Result<Returning> {
        if !self.eat("returning") {
            return Ok(Returning::default());
        }
        let mut names = [None, None];
        if self.is("with (") && self.eat("with") {
            self.bracketed_list(|p| {
                let span = p.peek().span();
                let (at, word) = p.expect_choice(&[("old as", (0, "OLD")), ("new as", (1, "NEW"))])?;
                match names[at].replace(p.ident()?) {
                    Some(_) => Err(p.error_at(format!("{word} cannot be specified multiple times"), span)),
                    None => Ok(()),
                }
            })?;
        }
        Ok(Returning { names, items: self.list(Self::select_item)? })
    }

    fn insert_columns(&mut self) -> Result<Vec<TargetColumn>> {
        let has_columns = self.key() == "(" && !self.is_bracketed_query();
        if has_columns { self.bracketed_list(Self::target_column) } else { Ok(Vec::new()) }
    }

    fn target_column(&mut self) -> Result<TargetColumn> {
        Ok(TargetColumn { name: self.ident()?, steps: self.nested(0, Self::steps)? })
    }

    fn on_conflict(&mut self) -> Result<OnConflict> {
        let start = self.index() - 2;
        let target = if self.key() == "(" {
            let keys = self.bracketed_list(Self::index_key)?;
            Some(ConflictTarget::Index { keys, predicate: self.after("where", Self::expr)? })
        } else {
            self.after("on constraint", Self::unqualified)?.map(ConflictTarget::Constraint)
        };
        let action = match self.expect_any(&["do nothing", "do update"])? {
            "do nothing" => ConflictAction::Nothing,
            _ => ConflictAction::Update {
                assignments: self.assignments()?,
                filter: self.after("where", Self::expr)?,
            },
        };
        Ok(OnConflict { target, action, span: self.span_from(start) })
    }

    /// A key of an index: a column, a call, or an expression in brackets, with its options.
    pub fn index_key(&mut self) -> Result<IndexKey> {
        let mut expr = if self.is_any(&["nulls first", "nulls last"]) {
            return Err(self.unexpected());
        } else if self.is_lenient() {
            self.expr()?
        } else if self.key() == "(" {
            self.bracketed(Self::expr)?
        } else if let Some(call) = self.plain_call()? {
            call
        } else {
            Expr { span: self.peek().span(), kind: ExprKind::Column(vec![self.ident()?]) }
        };
        let mut collation = self.after("collate", Self::collation)?;
        while let ExprKind::Collate(inner, name) = expr.kind {
            (expr, collation) = (*inner, collation.or(Some(*name)));
        }
        let (mut opclass, mut parameters) = (None, Vec::new());
        if self.is_ident() && !self.is_any(&["nulls first", "nulls last"]) {
            opclass = Some(self.object_name()?);
            if self.key() == "(" {
                parameters = self.bracketed_list(|p| Ok((p.label()?, p.after("=", Self::option_value)?)))?;
            }
        }
        let descending = self.choose(&[("asc", false), ("desc", true)]);
        Ok(IndexKey { expr, collation, opclass, parameters, descending, nulls_first: self.nulls_first() })
    }

    fn assignments(&mut self) -> Result<Vec<Assignment>> {
        self.expect("set")?;
        self.list(|p| match p.key() {
            "(" => Ok(Assignment::Row(p.bracketed_list(Self::target_column)?, p.expr_after("=")?)),
            _ => Ok(Assignment::Column(p.target_column()?, p.expr_after("=")?)),
        })
    }

    fn target(&mut self) -> Result<Target> {
        let relation = self.relation()?;
        let alias = if self.key() == "set" { None } else { self.alias()? };
        if self.is_stored() && alias.is_some() {
            self.column_aliases()?;
        }
        self.table_hints().map(|()| Target { relation, alias })
    }

    /// The WHERE of an UPDATE or a DELETE.
    fn row_filter(&mut self) -> Result<Option<Expr>> {
        self.after("where", |p| {
            let start = p.index();
            match p.after("current of", Self::ident)? {
                Some(cursor) => Ok(Expr { kind: ExprKind::CurrentOf(cursor), span: p.span_from(start) }),
                None => p.expr(),
            }
        })
    }

    fn update(&mut self, with: Option<With>) -> Result<Box<Update>> {
        self.advance();
        Ok(Box::new(Update {
            with,
            target: self.target()?,
            assignments: self.assignments()?,
            from: self.list_after("from", |p| p.joined_tables(None))?,
            filter: self.row_filter()?,
            returning: self.returning()?,
        }))
    }

    fn delete(&mut self, with: Option<With>) -> Result<Box<Delete>> {
        self.expect("delete from")?;
        Ok(Box::new(Delete {
            with,
            target: self.target()?,
            using: self.list_after("using", |p| p.joined_tables(None))?,
            filter: self.row_filter()?,
            returning: self.returning()?,
        }))
    }

    fn merge(&mut self, with: Option<With>) -> Result<Box<Merge>> {
        self.verb_into()?;
        let target = self.target()?;
        self.expect("using")?;
        let (source, on) = (self.joined_tables(None)?, self.expr_after("on")?);
        let mut clauses = vec![self.merge_clause()?];
        while self.key() == "when" {
            clauses.push(self.merge_clause()?);
        }
        Ok(Box::new(Merge { with, target, source, on, clauses, returning: self.returning()? }))
    }

    fn merge_clause(&mut self) -> Result<MergeClause> {
        crate::compile::build(2);
        self.expect("when")?;
        let case = self.expect_choice(&MERGE_CASES)?;
        let condition = self.after("and", Self::expr)?;
        self.expect("then")?;
        let verbs: &[_] = match case {
            MergeCase::NotMatchedByTarget => &["insert", "do nothing"],
            _ => &["update", "delete", "do nothing"],
        };
        let action = match self.expect_any(verbs)? {
            "update" => MergeAction::Update(self.assignments()?),
            "delete" => MergeAction::Delete,
            "insert" => {
                let (columns, overriding) = (self.insert_columns()?, self.choose(&OVERRIDINGS));
                let mut values = Vec::new();
                if !(columns.is_empty() && overriding.is_none() && self.eat("default values")) {
                    self.expect("values")?;
                    values = self.values_row()?;
                }
                MergeAction::Insert { columns, overriding, values }
            }
            _ => MergeAction::Nothing,
        };
        Ok(MergeClause { case, condition, action })
    }
}
