//! Relational trees: what a bound query means, before it is decided how to compute it.
//!
//! Invariants
//!   REL1  A column id is made by exactly one place of the tree; references to ids that nothing below makes belong to
//!         an enclosing query, or to the left side of a [`Rel::Lateral`]. Copies of a subtree share the ids inside them.
//!   REL2  [`Rel::Aggregate`] gives a group key that is a plain column the id of that column, so that subqueries may
//!         go on referring to it.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::relation::VirtualTable;
use isochrone_kv::Lock;
use isochrone_syntax::ast::LockWait;
use isochrone_syntax::compile;
use isochrone_types::function::sets::SetFunction;
use isochrone_types::{AggregateSpec, Datum, Type};

use crate::expr::{ColId, Expr, Kind};
use crate::physical::window::Window;

/// Kinds of joins. RIGHT is LEFT with its sides exchanged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JoinKind {
    /// Pairs only.
    Inner,
    /// And rows of the left side without a partner.
    Left,
    /// And of both sides.
    Full,
    /// Rows of the left side with their first partner. Only the planner makes this kind and the next.
    Semi,
    /// Rows of the left side without a partner.
    Anti,
}

impl JoinKind {
    /// Does it give the rows of the left side that have no partner, with NULLs on the right?
    pub fn keeps_unmatched(self) -> bool {
        matches!(self, JoinKind::Left | JoinKind::Full | JoinKind::Anti)
    }

    /// Does the first partner decide about a row of the left side?
    pub fn stops_at_match(self) -> bool {
        matches!(self, JoinKind::Semi | JoinKind::Anti)
    }
}

/// UNION, INTERSECT, EXCEPT.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SetOpKind {
    /// UNION
    Union,
    /// INTERSECT
    Intersect,
    /// EXCEPT
    Except,
}

/// An aggregate call.
#[derive(Clone, Debug)]
pub struct Aggregate {
    /// Which.
    pub spec: AggregateSpec,
    /// How to compute it, if it is a user's.
    pub fold: Option<Arc<crate::fold::Fold>>,
    /// Arguments, cast as the aggregate wants them.
    pub args: Vec<Expr>,
    /// Each set of arguments once.
    pub distinct: bool,
    /// FILTER.
    pub filter: Option<Expr>,
    /// ORDER BY inside the call.
    pub order: Vec<SortKey>,
}

impl Aggregate {
    pub(crate) fn exprs(&self) -> impl Iterator<Item = &Expr> {
        self.args.iter().chain(&self.filter).chain(self.order.iter().map(|k| &k.expr))
    }
}

impl PartialEq for Aggregate {
    fn eq(&self, other: &Aggregate) -> bool {
        self.spec.name == other.spec.name
            && self.fold.as_ref().map(|fold| fold.oid) == other.fold.as_ref().map(|fold| fold.oid)
            && self.args == other.args
            && self.distinct == other.distinct
            && self.filter == other.filter
            && self.order == other.order
    }
}

/// A key of ORDER BY.
#[derive(Clone, Debug, PartialEq)]
pub struct SortKey {
    /// By what.
    pub expr: Expr,
    /// From the largest.
    pub desc: bool,
    /// NULLs before everything else.
    pub nulls_first: bool,
}

impl SortKey {
    pub(crate) fn ascending(expr: Expr) -> SortKey {
        SortKey { expr, desc: false, nulls_first: false }
    }
}

/// One grouping set: for each group key, the constant that stands in its place, if one does.
pub type GroupingSet = Vec<Option<Datum>>;

/// A function as a source of rows.
#[derive(Clone, Debug)]
pub struct SetCall {
    /// Which; `None`: one row, which is the arguments.
    pub function: Option<SetFunction>,
    /// Arguments.
    pub args: Vec<Expr>,
}

impl SetCall {
    /// Columns of its rows.
    pub fn width(&self) -> usize {
        self.function.as_ref().map_or(self.args.len(), |f| f.columns.len())
    }
}

/// A relational tree.
#[derive(Clone)]
pub enum Rel {
    /// One row without columns.
    One,
    /// A stored table.
    Table {
        /// Which.
        table: Arc<TableDescriptor>,
        /// A column id for each of its columns.
        cols: Vec<ColId>,
        /// Its name in the query.
        alias: Arc<str>,
    },
    /// A computed table.
    Virtual {
        /// Which.
        table: Arc<dyn VirtualTable>,
        /// A column id for each of its columns.
        cols: Vec<ColId>,
        /// Its name in the query.
        alias: Arc<str>,
    },
    /// VALUES.
    Values {
        /// Output.
        cols: Vec<ColId>,
        /// Rows of expressions.
        rows: Vec<Vec<Expr>>,
    },
    /// The rows of functions side by side; NULLs stand for those that have ended.
    Function {
        /// Which.
        calls: Vec<SetCall>,
        /// Output: their columns, and with ordinality the row's number.
        cols: Vec<ColId>,
    },
    /// A join whose right side refers to the columns of its left side.
    Lateral {
        /// Inner or Left.
        kind: JoinKind,
        /// Left side.
        left: Box<Rel>,
        /// Right side.
        right: Box<Rel>,
        /// Conditions, all of which must hold.
        on: Vec<Expr>,
    },
    /// A recursive union.
    Recursive {
        /// Keep duplicates.
        all: bool,
        /// The non-recursive term.
        left: Box<Rel>,
        /// The recursive term.
        right: Box<Rel>,
        /// Columns of the two.
        sides: [Vec<ColId>; 2],
        /// Stands for the work table: what reads that is correlated with this column.
        work: ColId,
        /// Output.
        cols: Vec<ColId>,
    },
    /// The rows that the last iteration of a recursive union added.
    WorkTable {
        /// The union's `work` column.
        work: Box<Expr>,
        /// Output.
        cols: Vec<ColId>,
    },
    /// Adds the values of window functions.
    Window {
        /// Input.
        input: Box<Rel>,
        /// The window and its functions.
        window: Box<Window>,
    },
    /// A join.
    Join {
        /// Kind.
        kind: JoinKind,
        /// Left side.
        left: Box<Rel>,
        /// Right side.
        right: Box<Rel>,
        /// Conditions, all of which must hold.
        on: Vec<Expr>,
    },
    /// WHERE, HAVING.
    Filter {
        /// Input.
        input: Box<Rel>,
        /// Conditions, all of which must hold.
        predicates: Vec<Expr>,
    },
    /// Computes columns; only these come out.
    Project {
        /// Input.
        input: Box<Rel>,
        /// Output.
        exprs: Vec<(ColId, Expr)>,
    },
    /// GROUP BY. Without keys: one row.
    Aggregate {
        /// Input.
        input: Box<Rel>,
        /// Group keys (REL2).
        keys: Vec<(ColId, Expr)>,
        /// Aggregates.
        aggregates: Vec<(ColId, Aggregate)>,
        /// Each row is grouped once for each of these; empty: once, by all keys.
        sets: Vec<GroupingSet>,
    },
    /// The first row for each value of `on`.
    Distinct {
        /// Input.
        input: Box<Rel>,
        /// Columns that tell rows apart.
        on: Vec<ColId>,
    },
    /// ORDER BY.
    Sort {
        /// Input.
        input: Box<Rel>,
        /// Keys.
        keys: Vec<SortKey>,
    },
    /// LIMIT and OFFSET.
    Limit {
        /// Input.
        input: Box<Rel>,
        /// At most so many rows.
        limit: Option<Expr>,
        /// After so many.
        offset: Option<Expr>,
        /// WITH TIES: rows that equal the last one in these come out too.
        ties: Vec<Expr>,
    },
    /// Set operations.
    SetOp {
        /// Which.
        op: SetOpKind,
        /// Keep duplicates.
        all: bool,
        /// Left side and its output.
        left: Box<Rel>,
        /// Columns of the left side.
        left_cols: Vec<ColId>,
        /// Right side.
        right: Box<Rel>,
        /// Columns of the right side.
        right_cols: Vec<ColId>,
        /// Output.
        cols: Vec<ColId>,
    },
    /// A WITH query, computed once.
    Cte {
        /// Number in the statement.
        id: usize,
        /// Output.
        cols: Vec<ColId>,
        /// Its name in the query.
        alias: Arc<str>,
    },
    /// FOR UPDATE and its weaker relatives.
    Lock {
        /// Input.
        input: Box<Rel>,
        /// What is locked.
        locking: Box<Locking>,
    },
}

/// The locking clauses of a query.
#[derive(Clone)]
pub struct Locking {
    /// In the order of the FROM clause.
    pub tables: Vec<LockedTable>,
    /// How other columns follow from the locked rows, innermost first.
    pub derived: Vec<(Derivation, Vec<Expr>, Vec<ColId>)>,
    /// What must still hold for the locked rows.
    pub predicates: Vec<Expr>,
}

/// How columns follow from expressions over locked rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Derivation {
    /// They are the right side of a left join, and NULL unless all expressions are true.
    OuterJoin,
    /// Each is the value of one expression.
    Projection,
    /// There are none. The row is dropped unless all expressions are true.
    Filter,
}

/// A table that a locking clause speaks of.
#[derive(Clone)]
pub struct LockedTable {
    /// The table.
    pub table: Arc<TableDescriptor>,
    /// Its columns.
    pub cols: Vec<ColId>,
    /// How strongly.
    pub lock: Lock,
    /// What to do about rows that others hold.
    pub wait: LockWait,
}

impl std::fmt::Debug for Rel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Rel")
    }
}

impl Rel {
    /// Calls `f` on each direct input.
    pub fn inputs_mut(&mut self, f: &mut dyn FnMut(&mut Rel)) {
        compile::step();
        match self {
            Rel::One
            | Rel::Table { .. }
            | Rel::Virtual { .. }
            | Rel::Values { .. }
            | Rel::Function { .. }
            | Rel::WorkTable { .. }
            | Rel::Cte { .. } => {}
            Rel::Join { left, right, .. }
            | Rel::SetOp { left, right, .. }
            | Rel::Lateral { left, right, .. }
            | Rel::Recursive { left, right, .. } => {
                f(left);
                f(right);
            }
            Rel::Filter { input, .. }
            | Rel::Project { input, .. }
            | Rel::Aggregate { input, .. }
            | Rel::Distinct { input, .. }
            | Rel::Sort { input, .. }
            | Rel::Limit { input, .. }
            | Rel::Window { input, .. }
            | Rel::Lock { input, .. } => f(input),
        }
    }

    /// Calls `f` on each direct input.
    pub fn inputs(&self, f: &mut dyn FnMut(&Rel)) {
        compile::step();
        match self {
            Rel::One
            | Rel::Table { .. }
            | Rel::Virtual { .. }
            | Rel::Values { .. }
            | Rel::Function { .. }
            | Rel::WorkTable { .. }
            | Rel::Cte { .. } => {}
            Rel::Join { left, right, .. }
            | Rel::SetOp { left, right, .. }
            | Rel::Lateral { left, right, .. }
            | Rel::Recursive { left, right, .. } => {
                f(left);
                f(right);
            }
            Rel::Filter { input, .. }
            | Rel::Project { input, .. }
            | Rel::Aggregate { input, .. }
            | Rel::Distinct { input, .. }
            | Rel::Sort { input, .. }
            | Rel::Limit { input, .. }
            | Rel::Window { input, .. }
            | Rel::Lock { input, .. } => f(input),
        }
    }

    /// Calls `f` on each expression of this node.
    pub fn exprs_mut(&mut self, f: &mut dyn FnMut(&mut Expr)) {
        match self {
            Rel::One | Rel::Table { .. } | Rel::Virtual { .. } | Rel::Cte { .. } => {}
            Rel::Distinct { .. } | Rel::Recursive { .. } | Rel::SetOp { .. } => {}
            Rel::WorkTable { work, .. } => f(work),
            Rel::Values { rows, .. } => rows.iter_mut().flatten().for_each(f),
            Rel::Function { calls, .. } => calls.iter_mut().flat_map(|c| &mut c.args).for_each(f),
            Rel::Window { window, .. } => window.exprs_mut().for_each(f),
            Rel::Join { on, .. } | Rel::Lateral { on, .. } => on.iter_mut().for_each(f),
            Rel::Filter { predicates, .. } => predicates.iter_mut().for_each(f),
            Rel::Lock { locking, .. } => locking
                .derived
                .iter_mut()
                .flat_map(|(_, exprs, _)| exprs)
                .chain(&mut locking.predicates)
                .for_each(f),
            Rel::Project { exprs, .. } => exprs.iter_mut().for_each(|(_, e)| f(e)),
            Rel::Aggregate { keys, aggregates, .. } => {
                keys.iter_mut().for_each(|(_, e)| f(e));
                for (_, a) in aggregates {
                    a.args.iter_mut().for_each(&mut *f);
                    a.filter.iter_mut().for_each(&mut *f);
                    a.order.iter_mut().for_each(|k| f(&mut k.expr));
                }
            }
            Rel::Sort { keys, .. } => keys.iter_mut().for_each(|k| f(&mut k.expr)),
            Rel::Limit { limit, offset, ties, .. } => limit.iter_mut().chain(offset).chain(ties).for_each(f),
        }
    }

    /// Calls `f` on each expression of this node.
    pub fn exprs(&self, f: &mut dyn FnMut(&Expr)) {
        match self {
            Rel::One | Rel::Table { .. } | Rel::Virtual { .. } | Rel::Cte { .. } => {}
            Rel::Distinct { .. } | Rel::Recursive { .. } | Rel::SetOp { .. } => {}
            Rel::WorkTable { work, .. } => f(work),
            Rel::Values { rows, .. } => rows.iter().flatten().for_each(f),
            Rel::Function { calls, .. } => calls.iter().flat_map(|c| &c.args).for_each(f),
            Rel::Window { window, .. } => window.exprs().for_each(f),
            Rel::Join { on, .. } | Rel::Lateral { on, .. } => on.iter().for_each(f),
            Rel::Filter { predicates, .. } => predicates.iter().for_each(f),
            Rel::Lock { locking, .. } => {
                locking.derived.iter().flat_map(|(_, exprs, _)| exprs).chain(&locking.predicates).for_each(f)
            }
            Rel::Project { exprs, .. } => exprs.iter().for_each(|(_, e)| f(e)),
            Rel::Aggregate { keys, aggregates, .. } => {
                keys.iter().for_each(|(_, e)| f(e));
                aggregates.iter().flat_map(|(_, a)| a.exprs()).for_each(f);
            }
            Rel::Sort { keys, .. } => keys.iter().for_each(|k| f(&k.expr)),
            Rel::Limit { limit, offset, ties, .. } => limit.iter().chain(offset).chain(ties).for_each(f),
        }
    }

    /// Moves it out of its place.
    pub(crate) fn take(&mut self) -> Rel {
        std::mem::replace(self, Rel::One)
    }

    pub(crate) fn filtered(self, predicates: Vec<Expr>) -> Rel {
        Rel::Filter { input: Box::new(self), predicates }
    }

    pub(crate) fn limited(self, rows: i64) -> Rel {
        let limit = Some(Expr::constant(Datum::Int8(rows), Type::Int8));
        Rel::Limit { input: Box::new(self), limit, offset: None, ties: Vec::new() }
    }

    /// Moves the volatile items of a select list below its query's OFFSET, since their effects also happen for
    /// the rows that are skipped.
    pub(crate) fn compute_for_skipped_rows(
        &mut self,
        list: &mut [(ColId, Expr)],
        ty: impl Fn(ColId) -> Type,
    ) {
        if let Rel::Limit { input, .. } = self
            && list.iter().any(|(_, e)| e.is_volatile())
        {
            let mut exprs = Vec::from_iter(input.output().into_iter().map(|c| (c, Expr::col(c, ty(c)))));
            for (col, e) in list.iter_mut().filter(|(_, e)| e.is_volatile()) {
                exprs.push((*col, std::mem::replace(e, Expr::col(*col, e.ty))));
            }
            **input = Rel::Project { input: Box::new(input.take()), exprs };
        }
    }

    /// Rewrites every node bottom up, those of subqueries included.
    pub(crate) fn transform(&mut self, f: &mut dyn FnMut(&mut Rel)) {
        self.inputs_mut(&mut |input| input.transform(f));
        self.exprs_mut(&mut |e| e.subs_mut(&mut |sub| sub.rel.transform(f)));
        f(self);
    }

    /// How many of its nodes, and of those of subqueries, satisfy the condition.
    pub(crate) fn count(&self, condition: &dyn Fn(&Rel) -> bool) -> usize {
        let mut count = 0;
        self.visit_rels(&mut |rel| count += usize::from(condition(rel)));
        count
    }

    /// How many relations it joins.
    pub(crate) fn relations(&self) -> usize {
        match self {
            Rel::Join { left, right, .. } => left.relations() + right.relations(),
            Rel::Filter { input, .. } | Rel::Project { input, .. } => input.relations(),
            _ => 1,
        }
    }

    pub(crate) fn has_virtual(&self) -> bool {
        self.count(&|rel| matches!(rel, Rel::Virtual { .. })) > 0
    }

    /// Can it run any number of times, and for any part of its rows, with no difference but in time?
    pub(crate) fn is_pure(&self) -> bool {
        let mut pure = self.count(&|rel| matches!(rel, Rel::Lock { .. } | Rel::Virtual { .. })) == 0;
        self.visit(&mut |e| pure &= !e.is_volatile_itself());
        pure
    }

    /// Does it refer to an enclosing query?
    pub(crate) fn is_correlated(&self) -> bool {
        let mut has_outer = false;
        self.visit(&mut |e| has_outer |= matches!(e.kind, Kind::Outer(_)));
        has_outer || !self.free().is_empty()
    }

    /// Rewrites every expression below.
    pub fn rewrite(&mut self, f: &mut dyn FnMut(&mut Expr)) {
        self.inputs_mut(&mut |r| r.rewrite(f));
        self.exprs_mut(&mut |e| e.rewrite(f));
    }

    /// Visits every expression below.
    pub fn visit(&self, f: &mut dyn FnMut(&Expr)) {
        self.inputs(&mut |r| r.visit(f));
        self.exprs(&mut |e| e.visit(f));
    }

    /// Visits every node below, and of subqueries.
    pub fn visit_rels(&self, f: &mut dyn FnMut(&Rel)) {
        f(self);
        self.inputs(&mut |r| r.visit_rels(f));
        self.exprs(&mut |e| {
            e.visit_own(&mut |e| {
                if let Kind::Sub(sub) = &e.kind {
                    sub.rel.visit_rels(f);
                }
            })
        });
    }

    /// The columns that come out.
    pub fn output(&self) -> Vec<ColId> {
        compile::step();
        match self {
            Rel::One => Vec::new(),
            Rel::Table { cols, .. }
            | Rel::Virtual { cols, .. }
            | Rel::Values { cols, .. }
            | Rel::Function { cols, .. }
            | Rel::Cte { cols, .. }
            | Rel::Recursive { cols, .. }
            | Rel::WorkTable { cols, .. }
            | Rel::SetOp { cols, .. } => cols.clone(),
            Rel::Window { input, window } => input.output().into_iter().chain(window.cols()).collect(),
            Rel::Join { left, right, .. } | Rel::Lateral { left, right, .. } => {
                let mut out = left.output();
                out.extend(right.output());
                out
            }
            Rel::Filter { input, .. }
            | Rel::Distinct { input, .. }
            | Rel::Sort { input, .. }
            | Rel::Limit { input, .. }
            | Rel::Lock { input, .. } => input.output(),
            Rel::Project { exprs, .. } => exprs.iter().map(|(c, _)| *c).collect(),
            Rel::Aggregate { keys, aggregates, .. } => {
                keys.iter().map(|(c, _)| *c).chain(aggregates.iter().map(|(c, _)| *c)).collect()
            }
        }
    }

    /// Every column made here or below, in subqueries too.
    pub fn made(&self, out: &mut BTreeSet<ColId>) {
        self.visit_rels(&mut |r| match r {
            Rel::Table { cols, .. }
            | Rel::Virtual { cols, .. }
            | Rel::Values { cols, .. }
            | Rel::Function { cols, .. }
            | Rel::Cte { cols, .. }
            | Rel::WorkTable { cols, .. }
            | Rel::SetOp { cols, .. } => out.extend(cols),
            Rel::Recursive { cols, work, .. } => out.extend(cols.iter().chain([work])),
            Rel::Window { window, .. } => out.extend(window.cols()),
            Rel::Project { exprs, .. } => out.extend(exprs.iter().map(|(c, _)| *c)),
            Rel::Aggregate { keys, aggregates, .. } => {
                out.extend(keys.iter().map(|(c, _)| *c));
                out.extend(aggregates.iter().map(|(c, _)| *c));
            }
            _ => {}
        });
    }

    /// Columns of enclosing queries that this one refers to.
    pub fn free(&self) -> BTreeSet<ColId> {
        let mut used = BTreeSet::new();
        self.visit(&mut |e| {
            if let Kind::Col(c) = e.kind {
                used.insert(c);
            }
        });
        let mut made = BTreeSet::new();
        self.made(&mut made);
        used.difference(&made).copied().collect()
    }
}

/// A column of a query's result.
#[derive(Clone, Debug)]
pub struct OutCol {
    /// Name.
    pub name: String,
    /// Which column.
    pub col: ColId,
    /// Type.
    pub ty: Type,
}
