//! Spells out what a definition leaves implied, and what a later change of the catalog could therefore alter:
//! the columns of `*`, of NATURAL and of functions in FROM, the tables of columns, and the names of outputs.

use isochrone_catalog::bound::Binding;
use isochrone_catalog::collations::Collation;
use isochrone_syntax::ast::{
    Call, Expr, ExprKind, FromItem, Ident, JoinCondition, LikeKind, Literal, ObjectName, Operator,
    PG_CATALOG, Query, QueryBody, SelectItem, Source, Step, TypeName,
};
use isochrone_syntax::compile;
use isochrone_syntax::name::Name;
use isochrone_syntax::visit::Visitor;

use crate::bind::notes::{Notes, Reference};
use crate::bind::opening::whole_row;
use crate::bind::{is_expanded, output_name};

/// This collation has the same order as "C", and gives all letters a case.
const UNICODE_CASE: &str = "C.utf8";

/// Has this collation other letters or another order than earlier releases applied?
fn differs_from_default(name: &str) -> bool {
    Collation::built_in(name).is_ok_and(|c| c.locale().letters().is_some() || c.locale().collator().is_some())
}

fn cast(expr: &mut Expr, ty: TypeName) {
    let value = std::mem::replace(expr, ExprKind::Default.into());
    expr.kind = ExprKind::Cast(Box::new(value), Box::new(ty));
}

/// Changes a tree by the notes of its binding.
pub(super) struct SpellOut<'a>(pub &'a Notes);

impl SpellOut<'_> {
    /// The columns or fields that a `*` stands for.
    fn expansion(&self, star: &Expr) -> Option<Vec<Expr>> {
        let columns = self.0.stars.get(&star.span.end).filter(|all| is_expanded(star) && !all.is_empty())?;
        let named = |(table, name): &Reference| {
            compile::build(star.span.range().len());
            let (mut kind, name) = (star.kind.clone(), Ident::new(&**name));
            match &mut kind {
                ExprKind::Indirection(_, steps) => _ = steps.splice(steps.len() - 1.., [Step::Field(name)]),
                _ => {
                    kind = ExprKind::Column(
                        table.iter().map(|table| Ident::new(&**table)).chain([name]).collect(),
                    )
                }
            }
            kind.into()
        };
        Some(columns.iter().map(named).collect())
    }

    /// In some lists, earlier releases took a `*` for the whole row. It must remain that under today's rules.
    fn keep_whole(&self, item: &mut Expr) {
        if self.0.is_new || !is_expanded(item) || self.0.stars.contains_key(&item.span.end) {
            return;
        }
        match &mut item.kind {
            ExprKind::Star(parts) if let Some(name) = parts.last() => item.kind = whole_row(name),
            ExprKind::Indirection(row, steps) if steps.len() == 1 => {
                *item = Expr::clone(row);
                self.keep_whole(item);
            }
            ExprKind::Indirection(_, steps) => _ = steps.pop(),
            _ => {}
        }
    }

    fn expand(&self, items: &mut Vec<Expr>) {
        for item in std::mem::take(items) {
            items.extend(self.expansion(&item).unwrap_or_else(|| vec![item]));
        }
    }

    fn usual_notation(&self, written: &Expr) -> Option<ExprKind> {
        let name = match &written.kind {
            ExprKind::Call(call) => call.name.span,
            ExprKind::Column(parts) => parts.last()?.span,
            _ => return None,
        };
        let notation = self.0.notations.get(&name.start).filter(|_| name.is_known())?;
        compile::build(written.span.range().len());
        notation.usual(&written.kind)
    }

    /// The operators of LIKE, BETWEEN or IN, if one is a user's, or if they read one string as several types.
    fn operators(&self, whole: &Expr) -> Option<ExprKind> {
        let left = left_operand(whole)?;
        let is_mixed = matches!(whole.kind, ExprKind::Between { .. } | ExprKind::InList { .. })
            && left.as_string().is_some()
            && self.0.mixed.contains(&left.span.start);
        (is_mixed || self.0.implied_operators.contains(&left.span.end))
            .then(|| with_operators(whole, None))?
    }
}

/// What stands before LIKE, BETWEEN or IN.
pub(super) fn left_operand(whole: &Expr) -> Option<&Expr> {
    match &whole.kind {
        ExprKind::Like { expr, .. }
        | ExprKind::Between { expr, .. }
        | ExprKind::InList { expr, .. }
        | ExprKind::InQuery { expr, .. } => Some(expr),
        _ => None,
    }
}

/// Such a form as the operators that it stands for. Each gets a copy of the left operand.
pub(super) fn with_operators(whole: &Expr, schema: Option<&str>) -> Option<ExprKind> {
    let left = left_operand(whole)?;
    compile::build(whole.span.range().len());
    let operator =
        |symbol: &str| Box::new(Operator { schema: schema.map(str::to_owned), ..Operator::new(symbol) });
    let apply = |symbol: &str, right: &Expr| {
        compile::build(left.span.range().len());
        ExprKind::Binary(Box::new(left.clone()), operator(symbol), Box::new(right.clone()))
    };
    let each = |symbol, list: &[Expr]| list.iter().map(|item| apply(symbol, item).into()).collect();
    let within = |low, high| ExprKind::And(vec![apply(">=", low).into(), apply("<=", high).into()]);
    let negate =
        |kind: ExprKind, negated: &bool| if *negated { ExprKind::Not(Box::new(kind.into())) } else { kind };
    Some(match &whole.kind {
        ExprKind::Like { negated, kind, pattern, escape, .. } => {
            let (symbol, function) = match kind {
                LikeKind::Like => ("!~~", "like_escape"),
                LikeKind::ILike => ("!~~*", "like_escape"),
                LikeKind::Similar => ("!~", "similar_to_escape"),
            };
            let mut pattern = Expr::clone(pattern);
            if escape.is_some() || *kind == LikeKind::Similar {
                let arguments = [pattern].into_iter().chain(escape.as_deref().cloned()).collect();
                let call = Call::new(Name::qualified(PG_CATALOG, function).into(), arguments);
                pattern = ExprKind::Call(Box::new(call)).into();
            }
            apply(&symbol[usize::from(!negated)..], &pattern)
        }
        ExprKind::Between { low, high, negated, symmetric: false, .. } => negate(within(low, high), negated),
        ExprKind::Between { low, high, negated, .. } => {
            negate(ExprKind::Or(vec![within(low, high).into(), within(high, low).into()]), negated)
        }
        ExprKind::InList { list, negated: true, .. } => ExprKind::And(each("<>", list)),
        ExprKind::InList { list, .. } => ExprKind::Or(each("=", list)),
        ExprKind::InQuery { expr, negated, query } => {
            let right = Box::new(ExprKind::Subquery(query.clone()).into());
            negate(ExprKind::Quantified { left: expr.clone(), op: operator("="), all: false, right }, negated)
        }
        _ => return None,
    })
}

impl Visitor for SpellOut<'_> {
    fn query(&mut self, query: &mut Query) {
        if let QueryBody::Values(rows) = &mut query.body {
            let tables = rows.iter_mut().flatten().filter(|item| matches!(item.kind, ExprKind::Star(_)));
            tables.for_each(|item| self.keep_whole(item));
            rows.iter_mut().for_each(|row| self.expand(row));
        }
    }

    fn table(&mut self, item: &mut FromItem) {
        match &mut item.source {
            Source::Functions { functions, .. }
                if let Some((name, columns)) =
                    functions.first().and_then(|f| self.0.aliases.get(&f.call.span.start)) =>
            {
                (item.alias, item.columns) = (Some(name.clone()), columns.clone());
            }
            Source::Join(join)
                if join.condition == JoinCondition::Natural
                    && let Some(columns) = self.0.joined.get(&join.right.span.start) =>
            {
                join.condition = match columns.is_empty() {
                    true => JoinCondition::On(ExprKind::Literal(Literal::Boolean(true)).into()),
                    false => JoinCondition::Using { columns: columns.clone(), alias: None },
                };
            }
            _ => {}
        }
    }

    fn items(&mut self, items: &mut Vec<SelectItem>) {
        for mut item in std::mem::take(items) {
            if item.alias.is_some() && !matches!(item.expr.kind, ExprKind::Star(_)) {
                self.keep_whole(&mut item.expr);
            }
            match self.expansion(&item.expr) {
                Some(columns) => {
                    items.extend(columns.into_iter().map(|expr| SelectItem { expr, alias: None }))
                }
                None => items.push(item),
            }
        }
        for item in items.iter_mut().filter(|item| item.alias.is_none() && !is_expanded(&item.expr)) {
            item.alias = output_name(&item.expr).map(Ident::new);
        }
    }

    fn expr(&mut self, expr: &mut Expr) {
        if let ExprKind::Binary(left, op, _) = &mut expr.kind
            && let Some(name) = self.0.left_types.get(&op.span.start)
        {
            cast(left, TypeName::built_in(name));
        }
        if let ExprKind::InList { expr: left, list, .. } = &mut expr.kind {
            for operand in list.iter_mut().chain([&mut **left]) {
                if let Some(name) = self.0.list_types.get(&(operand.span.start, operand.span.end)) {
                    cast(operand, name.clone());
                }
            }
        }
        if let Some(kind) = self.operators(expr).or_else(|| self.usual_notation(expr)) {
            expr.kind = kind;
        }
        match &mut expr.kind {
            ExprKind::Collate(_, name) if self.0.has_unicode_case && differs_from_default(&name.name) => {
                name.parts.name = UNICODE_CASE.to_owned();
            }
            // Only `pg_catalog` chooses among built-in operators, and earlier releases ignored that too.
            ExprKind::Prefix(op, _) | ExprKind::Binary(_, op, _) | ExprKind::Quantified { op, .. }
                if !self.0.bindings.contains_key(&op.span.start) =>
            {
                op.schema.take_if(|schema| schema != PG_CATALOG || !self.0.is_new);
            }
            ExprKind::Row { items, explicit } => {
                items.iter_mut().filter(|_| !*explicit).for_each(|item| self.keep_whole(item));
                self.expand(items);
            }
            // The routine could be given the name of a table.
            ExprKind::Column(parts)
                if parts[0].span.is_known()
                    && let Some(number) = self.0.parameters.get(&parts[0].span.start) =>
            {
                let parameter = ExprKind::Parameter(*number);
                expr.kind = match parts.get(2) {
                    Some(field) => {
                        ExprKind::Indirection(Box::new(parameter.into()), vec![Step::Field(field.clone())])
                    }
                    None => parameter,
                };
            }
            ExprKind::Column(parts)
                if let Some(name) = parts.last().filter(|name| name.span.is_known())
                    && let Some(table) = self.0.qualifiers.get(&name.span.start) =>
            {
                parts.splice(..parts.len() - 1, table.as_deref().map(Ident::new));
            }
            // Earlier releases took some keywords for a column or for a user's function.
            ExprKind::Call(call) if call.special && call.name.span.is_known() => {
                let start = call.name.span.start;
                call.special = !matches!(self.0.bindings.get(&start), Some(Binding::Object(_)));
                if let Some(table) = self.0.qualifiers.get(&start) {
                    let parts = table.as_deref().into_iter().chain([&*call.name.name]);
                    expr.kind = ExprKind::Column(parts.map(Ident::new).collect());
                }
            }
            // In a definition this can only be a column, which earlier releases let have that name.
            ExprKind::Default if self.0.qualifiers.contains_key(&expr.span.start) => {
                expr.kind = ExprKind::Column(vec![Ident::new("default")]);
            }
            _ => {}
        }
        if self.0.unicode_values.contains(&(expr.span.start, expr.span.end)) {
            let value = std::mem::replace(&mut expr.kind, ExprKind::Default);
            let name = ObjectName::from(Name::bare(UNICODE_CASE));
            expr.kind = ExprKind::Collate(Box::new(value.into()), Box::new(name));
        }
    }
}
