//! Computes the virtual columns of the tables in FROM, by a projection above each table. This is no option.
//!
//! The projection takes over the column's id, so nothing above it changes. The table gets an unused id instead.
//! The projection lies above the table's filter and the barrier of its policies, so it sees no hidden row (RL1).

use std::collections::{BTreeMap, BTreeSet};

use isochrone_types::Error;

use super::Root;
use super::prune::Pruner;
use crate::bind::Binder;
use crate::expr::{ColId, Expr, Kind};
use crate::rel::{Derivation, Rel};

/// For one occurrence of a table.
struct Expansion {
    /// The table's column ids from now on.
    stored: Vec<ColId>,
    /// The virtual columns that are used.
    values: Vec<(ColId, Expr)>,
    /// The projection, which has those and passes the others on.
    exprs: Vec<(ColId, Expr)>,
}

pub(super) fn expand(binder: &mut Binder<'_>, roots: &mut [Root<'_>]) -> Result<(), Error> {
    let has_virtual = |at: &usize| binder.instances[*at].0.columns.iter().any(|column| column.is_virtual());
    let instances = Vec::from_iter((0..binder.instances.len()).filter(has_virtual));
    if instances.is_empty() {
        return Ok(());
    }
    let (used, mut all) = (used_columns(binder, roots), BTreeMap::new());
    for (table, cols) in Vec::from_iter(instances.into_iter().map(|at| binder.instances[at].clone())) {
        // The binder has done that of a target, which keeps all its columns.
        if roots.iter().any(|root| root.target == Some(cols[0])) {
            continue;
        }
        let (mut stored, mut values, mut exprs) = (cols.clone(), Vec::new(), Vec::new());
        for (at, column) in table.columns.iter().enumerate() {
            let mut value = Expr::col(cols[at], column.ty);
            if column.is_virtual() && used.contains(&cols[at]) {
                value = binder.virtual_value(&table, at, &cols)?;
                stored[at] = binder.new_col(&column.name, column.ty);
                values.push((cols[at], value.clone()));
            }
            exprs.push((cols[at], value));
        }
        if !values.is_empty() {
            all.insert(cols[0], Expansion { stored, values, exprs });
        }
    }
    let mut rewrite = |rel: &mut Rel| rewrite(rel, &all);
    for root in roots {
        root.rel.transform(&mut rewrite);
        root.exprs.iter_mut().for_each(|e| e.subs_mut(&mut |sub| sub.rel.transform(&mut rewrite)));
    }
    Ok(())
}

/// Prunes a copy of the trees.
fn used_columns(binder: &Binder<'_>, roots: &[Root<'_>]) -> BTreeSet<ColId> {
    let mut pruner = Pruner { settings: binder.settings.planner, used: BTreeSet::new() };
    for root in roots {
        pruner.used.extend(&root.cols);
        root.exprs.iter().for_each(|e| pruner.expr(&mut Expr::clone(e)));
        pruner.rel(&mut root.rel.clone());
    }
    pruner.used
}

/// The expansion whose projection this is.
fn expansion_of<'e>(rel: &Rel, all: &'e BTreeMap<ColId, Expansion>) -> Option<&'e Expansion> {
    let Rel::Project { input, exprs } = rel else { return None };
    let mut below = &**input;
    while let Rel::Filter { input, .. } = below {
        below = &**input;
    }
    let expansion = all.get(&exprs.first()?.0)?;
    matches!(below, Rel::Table { cols, .. } if *cols == expansion.stored).then_some(expansion)
}

/// The inputs have been rewritten.
fn rewrite(rel: &mut Rel, all: &BTreeMap<ColId, Expansion>) {
    let expansion = match rel {
        Rel::Table { cols, .. } => {
            let Some(expansion) = cols.first().and_then(|first| all.get(first)) else { return };
            cols.clone_from(&expansion.stored);
            expansion
        }
        Rel::Filter { input, .. } | Rel::Limit { input, limit: None, offset: None, .. } => {
            let Some(expansion) = expansion_of(input, all) else { return };
            if let Rel::Project { input: below, .. } = input.take() {
                *input = below;
            }
            let value_of = |col: ColId| expansion.values.iter().find(|(own, _)| *own == col);
            rel.exprs_mut(&mut |e| {
                e.rewrite(&mut |e| {
                    if let Kind::Col(col) = e.kind
                        && let Some((_, value)) = value_of(col)
                    {
                        *e = value.clone();
                    }
                })
            });
            expansion
        }
        Rel::Lock { locking, .. } => {
            // A row may have changed while it was waited for.
            for locked in &mut locking.tables {
                let Some(expansion) = locked.cols.first().and_then(|first| all.get(first)) else { continue };
                locked.cols.clone_from(&expansion.stored);
                let (cols, values) = expansion.values.iter().cloned().unzip();
                locking.derived.insert(0, (Derivation::Projection, values, cols));
            }
            return;
        }
        _ => return,
    };
    *rel = Rel::Project { input: Box::new(rel.take()), exprs: expansion.exprs.clone() };
}
