//! The outputs of a program. Each appends its rows and says how many they are; `None` is as in PD1.

use std::cmp::Ordering;

use rustc_hash::FxHashMap;

use super::cell::Cell;
use super::vector::Selection;
use super::{Expr, Fold, OUTPUT_BYTES_MAX, Op, SortKey};
use crate::row::tag;

pub(super) fn all<'a>(
    mut selections: impl Iterator<Item = Option<Selection<'a>>>,
    out: &mut Vec<u8>,
) -> Option<usize> {
    selections.try_fold(0, |count, rows| {
        let mut rows = rows?;
        rows.write(out).map(|()| count + rows.len())
    })
}

pub(super) fn first<'a>(
    selections: impl Iterator<Item = Option<Selection<'a>>>,
    keys: &'a [SortKey],
    count: usize,
    out: &mut Vec<u8>,
) -> Option<usize> {
    let mut selections: Vec<Selection<'a>> = selections.collect::<Option<_>>()?;
    let rows: usize = selections.iter().map(Selection::len).sum();
    if count < rows && rows * keys.len() * size_of::<Cell<'_>>() <= OUTPUT_BYTES_MAX {
        let mut columns = vec![Vec::new(); keys.len()];
        for selection in &mut selections {
            for (column, key) in columns.iter_mut().zip(keys) {
                column.append(&mut selection.eval(&key.expr)?);
            }
        }
        // What can be compared with itself can be with the others, so the order is total.
        columns
            .iter()
            .flatten()
            .filter(|cell| !cell.is_null())
            .try_for_each(|cell| cell.compare(*cell).map(drop))?;
        let by_key = |key: &SortKey, a: Cell<'_>, b: Cell<'_>| match (a.is_null(), b.is_null()) {
            (false, false) if key.desc => b.compare(a),
            (false, false) => a.compare(b),
            (a, b) => Some(if key.nulls_first { b.cmp(&a) } else { a.cmp(&b) }),
        };
        let (mut order, mut kept) = (Vec::from_iter(0..rows), vec![false; rows]);
        order.select_nth_unstable_by(count, |a, b| {
            let mut orders =
                keys.iter().zip(&columns).filter_map(|(key, column)| by_key(key, column[*a], column[*b]));
            orders.find(|order| order.is_ne()).unwrap_or(a.cmp(b))
        });
        order[..count].iter().for_each(|row| kept[*row] = true);
        let mut kept = kept.into_iter();
        selections.iter_mut().for_each(|selection| selection.retain(&mut kept));
    }
    all(selections.into_iter().map(Some), out)
}

/// What is kept after one more value that is not NULL. Ties go as in [`crate::AggState::update`].
#[inline(always)]
fn fold<'a>(how: Fold, kept: Cell<'a>, next: Cell<'a>) -> Option<Cell<'a>> {
    match how {
        Fold::Count => Some(kept),
        Fold::Sum => if kept.is_null() { Cell::Int(tag::INT8, 0) } else { kept }.arithmetic(Op::Add, next),
        _ if kept.is_null() => Some(next),
        _ => {
            let stays = match kept.compare(next)? {
                Ordering::Equal => matches!(next, Cell::Text(tag::BPCHAR, _)),
                order => order.is_lt() == (how == Fold::Min),
            };
            Some(if stays { kept } else { next })
        }
    }
}

pub(super) fn groups<'a>(
    selections: impl Iterator<Item = Option<Selection<'a>>>,
    keys: &'a [Expr],
    folds: &'a [(Fold, Expr)],
    out: &mut Vec<u8>,
) -> Option<usize> {
    // Groups are numbered as they appear. Each has a count and a value for each aggregate.
    let mut numbers: FxHashMap<Vec<u8>, usize> = FxHashMap::default();
    let mut states: Vec<(i64, Cell<'a>)> = Vec::new();
    let (mut key, mut key_bytes) = (Vec::new(), 0);
    for selection in selections {
        let mut selection = selection?;
        let columns: Vec<_> = keys.iter().map(|key| selection.eval(key)).collect::<Option<_>>()?;
        let mut group_of = vec![0; selection.len()];
        // Without keys, all rows are of the first one's group.
        for (row, group) in group_of.iter_mut().enumerate().take(if keys.is_empty() { 1 } else { usize::MAX })
        {
            key.clear();
            columns.iter().for_each(|column| column[row].write(&mut key));
            *group = numbers.get(&key).copied().unwrap_or(numbers.len());
            if *group == numbers.len() {
                numbers.insert(key.clone(), *group);
                states.resize(numbers.len() * folds.len(), (0, Cell::Null));
                key_bytes += key.len();
                (key_bytes + size_of_val(&states[..]) <= OUTPUT_BYTES_MAX).then_some(())?;
            }
        }
        for (at, (how, expr)) in folds.iter().enumerate() {
            for (cell, group) in
                selection.eval(expr)?.into_iter().zip(&group_of).filter(|(cell, _)| !cell.is_null())
            {
                let (count, kept) = &mut states[group * folds.len() + at];
                (*count, *kept) = (*count + 1, fold(*how, *kept, cell)?);
            }
        }
    }
    let mut in_order = vec![&[][..]; numbers.len()];
    numbers.iter().for_each(|(key, number)| in_order[*number] = key);
    for (number, key) in in_order.into_iter().enumerate() {
        out.extend_from_slice(key);
        for (count, kept) in &states[number * folds.len()..][..folds.len()] {
            Cell::Int(tag::INT8, *count).write(out);
            kept.write(out);
        }
        (out.len() <= OUTPUT_BYTES_MAX).then_some(())?;
    }
    Some(numbers.len())
}
