//! Takes a tree of joins apart into leaves and conditions.
//!
//! A left, semi or anti join extends or drops each row of its left side by itself. So its right side is a leaf that
//! can be joined at any point after the leaves that its own conditions refer to.

use isochrone_types::Error;
use isochrone_types::planner::Rule;

use crate::barrier::{around_table, is_leakproof};
use crate::expr::{ColId, Comparison, Expr, Kind};
use crate::physical::build::{Planner, split_subqueries};
use crate::physical::goal::Goal;
use crate::physical::hoist::calls::is_stable_call;
use crate::physical::hoist::reads_row;
use crate::rel::{JoinKind, Rel};
use crate::rules::{outer_joins, subqueries};

/// Leaves that are put in order together, and how many of them may be items of FROM. Of a larger join, parts are
/// planned by themselves.
const LEAVES_MAX: usize = 128;
const ITEMS_MAX: usize = 112;

/// Where a leaf comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    From,
    /// IN or EXISTS. Only its own conditions see its columns.
    Subquery,
    /// One value, which a correlated subquery computes from the rows of other leaves.
    Value,
}

/// A relation of a join, before it is planned.
pub(super) struct Item {
    pub rel: Rel,
    /// How it is joined with the others.
    pub kind: JoinKind,
    pub origin: Origin,
    /// The conditions on its rows alone.
    pub predicates: Vec<Expr>,
    /// Of an inner one: further such conditions, which have subqueries and run after those.
    pub later: Vec<Expr>,
    /// Unless it is joined as an inner one: the conditions that decide which rows are partners.
    pub on: Vec<Expr>,
    /// Of a left join: the first leaf of its left side.
    pub first: usize,
}

impl Item {
    fn inner(rel: Rel, origin: Origin) -> Item {
        let (predicates, later, on) = Default::default();
        Item { rel, kind: JoinKind::Inner, origin, predicates, later, on, first: 0 }
    }
}

/// The conditions hold for the rows that all items make together.
pub(super) struct Flat {
    pub items: Vec<Item>,
    pub conditions: Vec<Expr>,
    /// Left joins below the top are taken apart too.
    reorders: bool,
    /// It has no computed table.
    pub is_stored: bool,
}

impl Flat {
    /// Without its barrier, might an item's hidden rows reach a condition that is not leakproof (RL1)?
    fn may_leak(&self, n: usize) -> bool {
        let cols = self.items[n].rel.output();
        let may_see = |p: &&Expr| self.items.len() == 1 || p.refers_to(&cols);
        let of_items = self.items.iter().flat_map(|item| item.on.iter().chain(&item.predicates));
        let own = self.items[n].on.iter().chain(&self.items[n].predicates);
        !of_items.chain(&self.conditions).filter(may_see).chain(own).all(is_leakproof)
    }
}

impl Planner<'_, '_> {
    pub(super) fn flatten(&mut self, rel: Rel, conditions: Vec<Expr>, goal: &Goal) -> Result<Flat, Error> {
        // What a computed table costs depends on the keys that reach it, so the written order counts.
        let is_stored = !rel.has_virtual();
        let reorders = is_stored && self.applies(Rule::ReorderOuterJoins);
        let mut flat = Flat { items: Vec::new(), conditions, reorders, is_stored };
        self.take_apart(rel, &mut flat, ITEMS_MAX, true)?;
        if is_stored && flat.conditions.iter().any(Expr::has_subquery) {
            self.add_subqueries(&mut flat, goal)?;
        }
        for n in 0..flat.items.len() {
            if around_table(&mut flat.items[n].rel).is_some() && !flat.may_leak(n) {
                let is_joined = flat.items.len() > 1;
                self.remove_barrier(&mut flat.items[n], is_joined)?;
            }
        }
        Ok(flat)
    }

    /// Takes the barrier off a table of which no condition can tell, so that its rows can be looked up. What
    /// hides its rows stays with the item: it runs before any other join, and for no row of another table.
    fn remove_barrier(&mut self, item: &mut Item, is_joined: bool) -> Result<(), Error> {
        let Some((table, hiding)) = around_table(&mut item.rel) else { return Ok(()) };
        *hiding = self.conditions(std::mem::take(hiding))?;
        let (cols, has_later) = (table.output(), is_joined && item.kind == JoinKind::Inner);
        // A subquery that can become a join is better planned with its table alone.
        let may_wait = |p: &Expr| has_later && !p.is_volatile() && subqueries::candidate(p).is_none();
        if hiding.iter().all(|p| p.refers_to(&cols) && (p.is_plain() || may_wait(p))) {
            let (plain, later) = split_subqueries(std::mem::take(hiding));
            item.rel = table.take();
            item.predicates.splice(..0, plain);
            item.later = later;
        }
        Ok(())
    }

    /// `room`: the leaves that it may become.
    fn take_apart(&mut self, mut rel: Rel, flat: &mut Flat, room: usize, is_top: bool) -> Result<(), Error> {
        let reduces = self.applies(Rule::ReduceOuterJoins);
        if reduces {
            outer_joins::reduce(&mut rel, &flat.conditions);
        }
        let moves = |conditions: &[Expr]| is_top || !conditions.iter().any(Expr::is_volatile);
        match rel {
            // Among the join's conditions, one with a subquery would come after all joins.
            Rel::Filter { input, predicates }
                if moves(&predicates) && (!flat.is_stored || predicates.iter().all(Expr::is_plain)) =>
            {
                flat.conditions.extend(self.conditions(predicates)?);
                self.take_apart(*input, flat, room, false)?;
            }
            Rel::Join { kind: JoinKind::Inner, left, right, on } if room > 1 && moves(&on) => {
                let (on, before) = (self.conditions(on)?, flat.conditions.len());
                let (count, of_right) = (on.len(), right.relations().min(room - 1));
                flat.conditions.extend(on);
                self.take_apart(*left, flat, room - of_right, false)?;
                self.take_apart(*right, flat, of_right, false)?;
                // The conditions of its sides may guard its own.
                flat.conditions[before..].rotate_left(count);
            }
            Rel::Join { kind: JoinKind::Left, left, right, on }
                if is_top || flat.reorders && room > 1 && moves(&on) =>
            {
                let first = flat.items.len();
                match flat.reorders && !on.iter().any(Expr::is_volatile) {
                    true => self.take_apart(*left, flat, room - 1, false)?,
                    false => flat.items.push(Item::inner(*left, Origin::From)),
                }
                let mut item = Item { first, ..self.right_side(*right, on)? };
                let is_anti = |p: &&mut Expr| reduces && outer_joins::keeps_unmatched(p, &item.rel, &item.on);
                if let Some(test) = flat.conditions.iter_mut().find(is_anti) {
                    (*test, item.kind) = (Expr::bool(true), JoinKind::Anti);
                }
                flat.items.push(item);
            }
            rel => flat.items.push(Item::inner(rel, Origin::From)),
        }
        Ok(())
    }

    /// The right side of a left join.
    fn right_side(&mut self, mut rel: Rel, on: Vec<Expr>) -> Result<Item, Error> {
        let cols = rel.output();
        let is_own = |p: &Expr| p.is_plain() && p.is_over(&cols);
        let (mut predicates, on): (Vec<Expr>, _) = self.conditions(on)?.into_iter().partition(is_own);
        while let Rel::Filter { input, predicates: own } = rel {
            predicates.splice(..0, self.conditions(own)?);
            rel = *input;
        }
        Ok(Item { kind: JoinKind::Left, predicates, on, ..Item::inner(rel, Origin::From) })
    }

    /// Makes leaves of the subqueries in the conditions, where that may lead to an index.
    fn add_subqueries(&mut self, flat: &mut Flat, goal: &Goal) -> Result<(), Error> {
        let cols = Vec::from_iter(flat.items.iter().flat_map(|item| item.rel.output()));
        // A change of rows by key locks them as it reads them, which a join would not.
        let locks_by_key = match &flat.items[..] {
            [only] if goal.lock != isochrone_kv::Lock::None => self.table_ref(&only.rel).is_some_and(|t| {
                self.access(&t, &Vec::from_iter(flat.conditions.iter().filter(|p| p.is_plain())), goal)
                    .is_point()
            }),
            _ => false,
        };
        for at in 0..flat.conditions.len() {
            if flat.items.len() == LEAVES_MAX || !self.has_room() {
                break;
            }
            let condition = &mut flat.conditions[at];
            let Some((_, sub)) = subqueries::candidate(condition) else {
                let item = self.key_value(condition, &flat.items);
                flat.items.extend(item);
                continue;
            };
            if self.applies(Rule::JoinSubqueries)
                && !(locks_by_key && sub.rel.is_correlated())
                && let Some(joined) = subqueries::as_join(condition, &cols, self.repeated, &self.estimates)
            {
                *condition = Expr::bool(true);
                let (predicates, on) = (self.conditions(joined.predicates)?, self.conditions(joined.on)?);
                flat.items.push(Item {
                    kind: joined.kind,
                    predicates,
                    on,
                    ..Item::inner(joined.rel, Origin::Subquery)
                });
            }
        }
        Ok(())
    }

    /// `subquery_keys`: in `key = (SELECT ..)`, a subquery that depends only on other tables becomes a
    /// column. So does a stable call of their columns.
    fn key_value(&mut self, condition: &mut Expr, items: &[Item]) -> Option<Item> {
        let Kind::Compare(Comparison::Eq, two) = &mut condition.kind else { return None };
        let at = two.iter().position(|side| match &side.uncast().kind {
            Kind::Sub(sub) => sub.rel.is_pure(),
            _ => is_stable_call(side) && reads_row(side),
        })?;
        let key = two[1 - at]
            .as_column()
            .filter(|key| self.applies(Rule::SubqueryKeys) && self.is_indexed(*key))?;
        let cols: Vec<ColId> = items.iter().map(|item| item.rel.output()).find(|cols| cols.contains(&key))?;
        if two[at].refers_to(&cols) {
            return None;
        }
        let col = self.new_col(&two[at]);
        let exprs = vec![(col, std::mem::replace(&mut two[at], self.col(col)))];
        let rel = Rel::Project { input: Box::new(Rel::One), exprs };
        let origin = if rel.free().is_empty() { Origin::From } else { Origin::Value };
        Some(Item::inner(rel, origin))
    }
}
