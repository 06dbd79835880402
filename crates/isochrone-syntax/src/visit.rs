//! Walks over expressions and over the statements that are planned, and may change them.
//!
//! A walk is recursive, so it runs on the tree's stack.

use crate::ast::{
    Assignment, Call, ConflictAction, ConflictTarget, Dml, Expr, ExprKind, FrameBound, FromItem, Grouping,
    Ident, JoinCondition, JsonBehavior, JsonClauses, JsonColumn, MergeAction, ObjectName, OnConflict, Over,
    Query, QueryBody, Returning, Select, SelectItem, SortKey, Source, Step, Target, TargetColumn, TypeName,
    Window, With,
};
use crate::compile;

/// What is done to the nodes. Each is seen before its children.
pub trait Visitor {
    /// A statement, also one in WITH.
    fn statement(&mut self, _: &mut Dml) {}
    /// A query.
    fn query(&mut self, _: &mut Query) {}
    /// The name of a WITH query, where it is defined.
    fn with_query(&mut self, _: &Ident) {}
    /// A select list, or that of RETURNING.
    fn items(&mut self, _: &mut Vec<SelectItem>) {}
    /// An item of FROM, or a side of a join.
    fn table(&mut self, _: &mut FromItem) {}
    /// The table that a statement changes.
    fn target(&mut self, _: &mut Target) {}
    /// An expression.
    fn expr(&mut self, _: &mut Expr) {}
    /// A call.
    fn call(&mut self, _: &mut Call) {}
    /// A type.
    fn type_name(&mut self, _: &mut TypeName) {}
    /// The name of a relation, a type or a routine.
    fn name(&mut self, _: &mut ObjectName) {}
    /// An identifier that refers to a column, a field or a constraint, or that qualifies one.
    fn ident(&mut self, _: &mut Ident) {}
}

/// A node, or some nodes.
pub trait Walk {
    /// Shows the visitor this node and all below it.
    fn walk(&mut self, visitor: &mut dyn Visitor);
}

macro_rules! walk {
    ($visitor:ident: $($node:expr),+) => {{ $($node.walk($visitor);)+ }};
}

impl<T: Walk> Walk for Vec<T> {
    fn walk(&mut self, v: &mut dyn Visitor) {
        self.iter_mut().for_each(|node| node.walk(v));
    }
}

impl<T: Walk> Walk for Option<T> {
    fn walk(&mut self, v: &mut dyn Visitor) {
        self.iter_mut().for_each(|node| node.walk(v));
    }
}

impl<T: Walk> Walk for Box<T> {
    fn walk(&mut self, v: &mut dyn Visitor) {
        T::walk(self, v);
    }
}

impl Walk for (Expr, Expr) {
    fn walk(&mut self, v: &mut dyn Visitor) {
        walk!(v: self.0, self.1);
    }
}

impl Walk for Ident {
    fn walk(&mut self, v: &mut dyn Visitor) {
        v.ident(self);
    }
}

impl Walk for TypeName {
    fn walk(&mut self, v: &mut dyn Visitor) {
        v.type_name(self);
        v.name(&mut self.name);
    }
}

impl Walk for Expr {
    fn walk(&mut self, v: &mut dyn Visitor) {
        compile::step();
        v.expr(self);
        match &mut self.kind {
            ExprKind::Literal(_)
            | ExprKind::Parameter(_)
            | ExprKind::Default
            | ExprKind::CurrentOf(_)
            | ExprKind::Unsupported(_) => {}
            ExprKind::Column(parts) | ExprKind::Star(parts) => parts.walk(v),
            ExprKind::Indirection(base, steps) => walk!(v: base, steps),
            ExprKind::Prefix(_, expr) | ExprKind::Not(expr) | ExprKind::Is { expr, .. } => expr.walk(v),
            ExprKind::Collate(expr, name) => {
                expr.walk(v);
                v.name(name);
            }
            ExprKind::Binary(left, _, right)
            | ExprKind::Distinct { left, right, .. }
            | ExprKind::Quantified { left, right, .. } => walk!(v: left, right),
            ExprKind::And(items)
            | ExprKind::Or(items)
            | ExprKind::Array(items)
            | ExprKind::Row { items, .. } => items.walk(v),
            ExprKind::Between { expr, low, high, .. } => walk!(v: expr, low, high),
            ExprKind::Like { expr, pattern, escape, .. } => walk!(v: expr, pattern, escape),
            ExprKind::InList { expr, list, .. } => walk!(v: expr, list),
            ExprKind::InQuery { expr, query, .. } => walk!(v: expr, query),
            ExprKind::Cast(expr, ty) => walk!(v: expr, ty),
            ExprKind::Call(call) => call.walk(v),
            ExprKind::Case { operand, whens, otherwise } => walk!(v: operand, whens, otherwise),
            ExprKind::Subquery(query) | ExprKind::Exists(query) | ExprKind::ArrayQuery(query) => {
                query.walk(v)
            }
        }
    }
}

impl Walk for Step {
    fn walk(&mut self, v: &mut dyn Visitor) {
        match self {
            Step::Field(name) => name.walk(v),
            Step::AllFields => {}
            Step::Index(index) => index.walk(v),
            Step::Slice(lower, upper) => walk!(v: lower, upper),
        }
    }
}

impl Walk for Call {
    fn walk(&mut self, v: &mut dyn Visitor) {
        v.call(self);
        v.name(&mut self.name);
        self.args.iter_mut().for_each(|argument| argument.value.walk(v));
        walk!(v: self.order_by, self.within_group, self.filter, self.json);
        if let Some(Over::Window(window)) = &mut self.over {
            window.walk(v);
        }
    }
}

impl Walk for JsonClauses {
    fn walk(&mut self, v: &mut dyn Visitor) {
        self.returning.iter_mut().for_each(|returning| returning.ty.walk(v));
        walk!(v: self.on_empty, self.on_error);
    }
}

impl Walk for JsonBehavior {
    fn walk(&mut self, v: &mut dyn Visitor) {
        if let JsonBehavior::Default(value) = self {
            value.walk(v);
        }
    }
}

impl Walk for JsonColumn {
    fn walk(&mut self, v: &mut dyn Visitor) {
        match self {
            JsonColumn::Ordinality(_) => {}
            JsonColumn::Value { clauses, .. } => clauses.walk(v),
            JsonColumn::Nested(rows) => rows.columns.walk(v),
        }
    }
}

impl Walk for Returning {
    fn walk(&mut self, v: &mut dyn Visitor) {
        self.items.walk(v);
    }
}

impl Walk for SortKey {
    fn walk(&mut self, v: &mut dyn Visitor) {
        self.expr.walk(v);
    }
}

impl Walk for Window {
    fn walk(&mut self, v: &mut dyn Visitor) {
        walk!(v: self.partition_by, self.order_by);
        for bound in self.frame.iter_mut().flat_map(|frame| [&mut frame.start, &mut frame.end]) {
            if let FrameBound::Preceding(offset) | FrameBound::Following(offset) = bound {
                offset.walk(v);
            }
        }
    }
}

impl Walk for Query {
    fn walk(&mut self, v: &mut dyn Visitor) {
        v.query(self);
        self.with.walk(v);
        match &mut self.body {
            QueryBody::Select(select) => select.walk(v),
            QueryBody::Values(rows) => rows.walk(v),
            QueryBody::SetOperation { left, right, .. } => walk!(v: left, right),
            QueryBody::Nested(query) => query.walk(v),
        }
        walk!(v: self.order_by, self.limit, self.offset);
    }
}

impl Walk for With {
    fn walk(&mut self, v: &mut dyn Visitor) {
        for cte in &mut self.queries {
            v.with_query(&cte.name);
            cte.statement.walk(v);
            cte.cycle.iter_mut().for_each(|cycle| cycle.marks.walk(v));
        }
    }
}

impl Walk for Select {
    fn walk(&mut self, v: &mut dyn Visitor) {
        walk!(v: self.distinct, self.items, self.from, self.as_of, self.filter, self.group_by, self.having);
        self.windows.iter_mut().for_each(|(_, window)| window.walk(v));
    }
}

impl Walk for Vec<SelectItem> {
    fn walk(&mut self, v: &mut dyn Visitor) {
        v.items(self);
        self.iter_mut().for_each(|item| item.expr.walk(v));
    }
}

impl Walk for Grouping {
    fn walk(&mut self, v: &mut dyn Visitor) {
        match self {
            Grouping::Expr(key) => key.walk(v),
            Grouping::Empty => {}
            Grouping::Rollup(keys) | Grouping::Cube(keys) => keys.walk(v),
            Grouping::Sets(sets) => sets.walk(v),
        }
    }
}

impl Walk for FromItem {
    fn walk(&mut self, v: &mut dyn Visitor) {
        v.table(self);
        self.system_time.walk(v);
        match &mut self.source {
            Source::Table(relation, sample) => {
                v.name(&mut relation.name);
                sample.iter_mut().for_each(|sample| walk!(v: sample.args, sample.seed));
            }
            Source::Query(query) => query.walk(v),
            Source::Functions { functions, .. } => {
                for function in functions {
                    function.call.walk(v);
                    function.columns.iter_mut().for_each(|column| column.ty.walk(v));
                    function.columns.iter_mut().flat_map(|c| &mut c.collation).for_each(|name| v.name(name));
                }
            }
            Source::JsonTable(table) => {
                table.document.walk(v);
                table.passing.iter_mut().for_each(|argument| argument.value.walk(v));
                table.rows.columns.walk(v);
            }
            Source::Join(join) => {
                walk!(v: join.left, join.right);
                if let JoinCondition::On(condition) = &mut join.condition {
                    condition.walk(v);
                }
            }
            Source::Unsupported(_) => {}
        }
    }
}

impl Walk for Dml {
    fn walk(&mut self, v: &mut dyn Visitor) {
        v.statement(self);
        match self {
            Dml::Query(query) => query.walk(v),
            Dml::Insert(s) => walk!(v: s.with, s.target, s.columns, s.source, s.on_conflict, s.returning),
            Dml::Update(s) => walk!(v: s.with, s.target, s.assignments, s.from, s.filter, s.returning),
            Dml::Delete(s) => walk!(v: s.with, s.target, s.using, s.filter, s.returning),
            Dml::Merge(s) => {
                walk!(v: s.with, s.target, s.source, s.on);
                for clause in &mut s.clauses {
                    clause.condition.walk(v);
                    match &mut clause.action {
                        MergeAction::Nothing | MergeAction::Delete => {}
                        MergeAction::Update(assignments) => assignments.walk(v),
                        MergeAction::Insert { columns, values, .. } => walk!(v: columns, values),
                    }
                }
                s.returning.walk(v);
            }
            Dml::Call(call) => call.walk(v),
        }
    }
}

impl Walk for Target {
    fn walk(&mut self, v: &mut dyn Visitor) {
        v.target(self);
        v.name(&mut self.relation.name);
    }
}

impl Walk for TargetColumn {
    fn walk(&mut self, v: &mut dyn Visitor) {
        walk!(v: self.name, self.steps);
    }
}

impl Walk for Assignment {
    fn walk(&mut self, v: &mut dyn Visitor) {
        match self {
            Assignment::Column(column, value) => walk!(v: column, value),
            Assignment::Row(columns, value) => walk!(v: columns, value),
        }
    }
}

impl Walk for OnConflict {
    fn walk(&mut self, v: &mut dyn Visitor) {
        match &mut self.target {
            Some(ConflictTarget::Index { keys, predicate }) => {
                keys.iter_mut().flat_map(|key| &mut key.collation).for_each(|name| v.name(name));
                keys.iter_mut().for_each(|key| key.expr.walk(v));
                predicate.walk(v);
            }
            Some(ConflictTarget::Constraint(name)) => name.walk(v),
            None => {}
        }
        if let ConflictAction::Update { assignments, filter } = &mut self.action {
            walk!(v: assignments, filter);
        }
    }
}
