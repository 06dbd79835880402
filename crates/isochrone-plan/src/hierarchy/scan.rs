//! Plans the rows of a hierarchy: a scan of each member, one after the other or merged in an order.
//!
//! The scans are copies of one table in the sense of REL1. They share the root's column ids, so conditions
//! and orders apply to each of them as they are.

use std::sync::Arc;

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::rows::RowCodec;
use isochrone_syntax::compile;
use isochrone_types::{Datum, Error, Type};

use super::pruning::{Scanned, Selection};
use super::{MEMBER_COLUMN, ROW_KEY_COLUMN, derived_row_id, like_root, position_in};
use crate::bind::computed;
use crate::costs::cost::{self, Cost};
use crate::expr::{ColId, Expr};
use crate::node::{Node, NodeOp, SortNodeKey};
use crate::physical::build::Planner;
use crate::physical::goal::Goal;
use crate::physical::sort::node_keys;
use crate::rel::Rel;

/// A merge holds a batch of each member. More members than this are merged only for their first rows.
const MERGED_MAX: f64 = 32.0;
/// The memory of a member's scan beside its expressions, in nodes of an expression.
const SCAN_NODES: usize = 24;

/// Reads the members of a hierarchy.
#[derive(Debug)]
pub struct Append {
    /// A plan for each of the selection's tables. All have the columns of the output.
    pub members: Vec<Node>,
    /// Tells which of them an opening reads.
    pub selection: Arc<Selection>,
    /// The last member is read first.
    pub reverse: bool,
    /// If there are any, the members are sorted by these keys, and are merged.
    pub merge: Vec<SortNodeKey>,
}

impl Append {
    /// For a fragment, in which each part of the work names its member.
    pub fn of_fragment(members: Vec<Node>) -> Append {
        Append { members, selection: Arc::new(Selection::none()), reverse: false, merge: Vec::new() }
    }
}

impl Planner<'_, '_> {
    /// The predicates are plain, and refer to no other table.
    pub(crate) fn plan_hierarchy(
        &mut self,
        rel: Rel,
        mut predicates: Vec<Expr>,
        goal: &Goal,
    ) -> Result<Node, Error> {
        let Rel::Table { table, cols, alias } = rel else { unreachable!("it is called for hierarchies") };
        self.binder.cols[cols[cols.len() - 2] as usize].name = "tableoid".into();
        self.binder.cols[cols[cols.len() - 1] as usize].name = "row_key".into();
        // A condition on a hidden column goes to the members only if each of them stores that column.
        let catalog = self.binder.hierarchies()?;
        let is_stored = |col: ColId, column| {
            predicates.iter().any(|p| p.refers_to(&[col]))
                && catalog.subtree(table.oid).iter().all(|member| position_in(member, column).is_some())
        };
        let hidden = cols.iter().zip(&table.columns).filter(|(col, c)| c.hidden && !is_stored(**col, *c));
        let hidden = Vec::from_iter(hidden.map(|(col, _)| *col));
        crate::scalar::filter::cheap_first(&mut predicates);
        // A condition may be the guard of a later one.
        let mut is_guarded = false;
        let (above, conditions): (Vec<Expr>, Vec<Expr>) = predicates.into_iter().partition(|p| {
            is_guarded |= p.refers_to(&hidden);
            is_guarded && (p.refers_to(&hidden) || !crate::barrier::is_leakproof(p))
        });
        let scanned = Scanned { table: &table, cols: &cols, conditions: &conditions };
        let selection = Arc::new(self.prune(scanned)?);
        self.members.scans.push(selection.clone());
        let out = Vec::from_iter(cols.iter().copied().filter(|col| self.used.contains(col)));
        let (count, share) = (selection.tables.len(), selection.share());
        let is_chain = follows_bounds(&selection, goal);
        let may_order = is_chain || goal.rows.is_some() || count as f64 * share <= MERGED_MAX;
        let keeps = |key: &Expr| may_order && !key.refers_to(&hidden) && key.is_over(&out);
        let inner = self.before_filter(goal, &above).through(|key| keeps(key).then(|| key.clone()));
        let inner = Goal { lock: goal.lock, ..inner };
        let mut members = Vec::with_capacity(count);
        self.estimates.is_one_of_many = count > 1;
        for member in &selection.tables {
            members.push(self.plan_member((&like_root(member, &table), &alias), scanned, &out, &inner)?);
        }
        self.estimates.is_one_of_many = false;
        self.aliases.extend(out.iter().map(|col| (*col, alias.clone())));
        if count > 1 {
            self.estimates.note_members(&selection.tables, &table, &cols);
        }
        let is_ordered = !inner.order.is_empty() && (is_chain || members.iter().any(|m| m.order.keys > 0));
        let node = match count {
            0 => self.no_rows(out)?,
            1 if selection.operands.is_empty() => members.remove(0),
            _ => {
                let append = Append { members, selection, reverse: false, merge: Vec::new() };
                self.append(append, out, is_ordered.then_some(&inner))?
            }
        };
        self.filter(node, above)
    }

    fn no_rows(&mut self, cols: Vec<ColId>) -> Result<Node, Error> {
        let nulls = cols.iter().map(|col| Expr::constant(Datum::Null, self.col(*col).ty)).collect();
        let empty = self.plan(Rel::One, vec![Expr::bool(false)], &Goal::default())?;
        self.project(empty, cols, nulls)
    }

    /// Makes the node, in the whole order of a goal if there is one.
    fn append(&mut self, mut append: Append, cols: Vec<ColId>, goal: Option<&Goal>) -> Result<Node, Error> {
        if let Some(goal) = goal {
            let sorted = append.members.into_iter().map(|member| self.sorted(member, goal));
            append.members = sorted.collect::<Result<_, _>>()?;
            if follows_bounds(&append.selection, goal) {
                append.reverse = goal.order[0].desc;
            } else {
                let keys = goal.order.iter().map(|key| self.physical(key.expr.clone(), &cols));
                append.merge = node_keys(&goal.order, keys.collect::<Result<Vec<_>, _>>()?);
            }
        }
        let (share, count) = (append.selection.share(), append.members.len() as f64);
        let rows = share * append.members.iter().map(|member| member.rows).sum::<f64>();
        let all = append.members.iter().fold(Cost::default(), |all, member| all + member.cost);
        let (startup, per_row) =
            if append.merge.is_empty() { (1.0 / count, 0.0) } else { (share, cost::PROBE) };
        let cost = Cost {
            startup: all.startup * startup.min(share),
            total: all.total * share + rows * per_row,
            penalty: all.penalty * share,
            ..all
        };
        let node = self.node(NodeOp::Append(Box::new(append)), cols, rows, cost);
        Ok(Node { order: goal.map_or(node.order, |goal| self.order(&goal.order, node.rows)), ..node })
    }

    /// The rows of one member, with the hierarchy's columns `out`.
    fn plan_member(
        &mut self,
        (member, alias): (&Arc<TableDescriptor>, &Arc<str>),
        Scanned { table, cols, conditions }: Scanned,
        out: &[ColId],
        goal: &Goal,
    ) -> Result<Node, Error> {
        compile::build(SCAN_NODES);
        let own = Vec::from_iter(member.columns.iter().map(|column| match position_in(table, column) {
            Some(at) => cols[at],
            None => self.binder.new_col(&column.name, column.ty),
        }));
        let mut values = Vec::with_capacity(out.len());
        for (column, col) in table.columns.iter().zip(cols).filter(|(_, col)| out.contains(col)) {
            values.push(match column.id {
                MEMBER_COLUMN => Expr::constant(Datum::Oid(member.oid), Type::Oid),
                ROW_KEY_COLUMN => self.of_row_key(member, &own, Type::Bytea, |key| Datum::bytes(key))?,
                _ if own.contains(col) => self.col(*col),
                _ if column.hidden => self.of_row_key(member, &own, column.ty, derived_row_id(table))?,
                _ => {
                    return Err(Error::internal(format!("\"{}\" lacks a column of its parent", member.name)));
                }
            });
        }
        if self.peeked.contains(&cols[0]) {
            self.peeked.insert(own[0]);
        }
        self.indexes.remove(&own[0]);
        self.estimates.note_member(self.binder, member, &own);
        let rel = Rel::Table { table: member.clone(), cols: own, alias: alias.clone() };
        let stored = self.table_ref(&rel).ok_or_else(|| Error::internal("a member has no columns"))?;
        let node = self.plan_table(&stored, conditions, goal)?;
        if node.cols == out { Ok(node) } else { self.project(node, out.to_vec(), values) }
    }

    /// A function of the key under which a member stores a row.
    fn of_row_key(
        &mut self,
        member: &Arc<TableDescriptor>,
        cols: &[ColId],
        ty: Type,
        value: fn(&[u8]) -> Datum,
    ) -> Result<Expr, Error> {
        let positions =
            Vec::from_iter(member.primary.columns.iter().filter_map(|(id, _)| member.position(*id)));
        self.used.extend(positions.iter().map(|at| cols[*at]));
        let (parts, codec) =
            (positions.iter().map(|at| self.col(cols[*at])).collect(), RowCodec::new(member)?);
        Ok(computed("row_key", parts, ty, move |parts, _| {
            let mut row = vec![Datum::Null; codec.table().columns.len()];
            positions.iter().zip(parts).for_each(|(at, part)| row[*at] = part.clone());
            Ok(value(&codec.key(&row)?))
        }))
    }
}

/// Whether sorted members give the goal's order when they are read one after the other.
fn follows_bounds(selection: &Selection, goal: &Goal) -> bool {
    let mut pairs = goal.order.iter().zip(&selection.keys);
    !goal.order.is_empty()
        && selection.is_ascending()
        && pairs.all(|(wanted, key)| {
            wanted.desc == goal.order[0].desc && key.as_ref().is_some_and(|key| key.is_same(&wanted.expr))
        })
}
