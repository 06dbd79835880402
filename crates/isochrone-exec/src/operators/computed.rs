//! The scan of a virtual table. Its rows are made at once, and charged to the statement until they are handed on.

use isochrone_catalog::relation::{VirtualContext, VirtualTable};
use isochrone_catalog::variables::Transition;
use isochrone_plan::batch::{BATCH_ROWS, Batch, ROW_BYTES};
use isochrone_plan::expr::{Comparison, Expr, Kind, QuantOp};
use isochrone_plan::scalar::eval::{EvalCx, RowRef, eval, eval_filter, eval_true};
use isochrone_types::{Datum, Error};

use crate::functions::large_objects::listing::Listing;
use crate::functions::topics::scan::TopicScan;
use crate::operators::past::PastRun;
use crate::operators::stored;
use crate::{BATCH_WORK, Exec};

#[derive(Default)]
pub(crate) struct VirtualRun {
    /// See [`VirtualContext::among`].
    pub among: Vec<(usize, Vec<Datum>)>,
    rows: Option<std::vec::IntoIter<Vec<Datum>>>,
    /// The rows that follow those.
    large_objects: Option<Listing>,
    past: Option<Box<PastRun>>,
    topic: Option<Box<TopicScan>>,
    /// The next row of a transition table.
    at: usize,
}

impl VirtualRun {
    pub async fn next(
        &mut self,
        table: &dyn VirtualTable,
        columns: &[usize],
        filter: Option<&Expr>,
        x: &mut Exec<'_>,
    ) -> Result<Option<Batch>, Error> {
        if let Some(query) = (table as &dyn std::any::Any).downcast_ref() {
            let (run, mut batch) =
                (self.past.get_or_insert_with(|| PastRun::new(query, x)), Batch::empty(columns.len()));
            while batch.is_empty() {
                let Some(read) = run.next(query, x).await? else { return Ok(None) };
                for at in 0..read.len() {
                    let row = Vec::from_iter(columns.iter().map(|column| read.get(*column, at).clone()));
                    if filter.map_or(Ok(true), |f| eval_true(f, RowRef::Slice(&row), &x.cx()))? {
                        batch.push_row(row);
                    }
                }
            }
            return Ok(Some(batch));
        }
        if let Some(topic) = (table as &dyn std::any::Any).downcast_ref() {
            let scan =
                self.topic.get_or_insert_with(|| Box::new(TopicScan::new(topic, columns, filter, &x.cx())));
            return Box::pin(scan.next(columns, filter, x)).await;
        }
        if let Some(Transition { rows, .. }) = (table as &dyn std::any::Any).downcast_ref() {
            while let Some(rows) = rows
                && let Some(mut batch) = stored::read(rows, &mut self.at, columns.iter().copied())?
            {
                x.pause(BATCH_WORK).await?;
                if let Some(filter) = filter {
                    batch.retain(&eval_filter(filter, &batch, &x.cx())?);
                }
                if !batch.is_empty() {
                    return Ok(Some(batch));
                }
            }
            return Ok(None);
        }
        let row_bytes = ROW_BYTES + columns.len() * size_of::<Datum>();
        let rows = match &mut self.rows {
            Some(rows) => rows,
            None => {
                self.among.extend(
                    conditions(filter)
                        .iter()
                        .filter_map(|c| allowed(c, &x.cx()))
                        .map(|(slot, values)| (columns[slot], values)),
                );
                let rows = table
                    .rows(VirtualContext {
                        store: x.store,
                        catalog: x.catalog,
                        eval: x.eval,
                        columns,
                        among: &self.among,
                    })
                    .await?;
                x.state.charge(rows.len() * row_bytes)?;
                self.large_objects = Listing::of(table, &self.among, x);
                self.rows.insert(rows.into_iter())
            }
        };
        let mut batch = Batch::empty(columns.len());
        while batch.is_empty() {
            if rows.len() == 0 {
                let Some(listing) = &mut self.large_objects else { break };
                let Some(more) = Box::pin(listing.next(table, columns, x)).await? else { break };
                x.state.charge(more.len() * row_bytes)?;
                *rows = more.into_iter();
            }
            x.pause(BATCH_WORK).await?;
            x.state.release(rows.len().min(BATCH_ROWS) * row_bytes);
            for row in rows.take(BATCH_ROWS) {
                if filter.map_or(Ok(true), |f| eval_true(f, RowRef::Slice(&row), &x.cx()))? {
                    batch.push_row(row);
                }
            }
        }
        Ok((!batch.is_empty()).then_some(batch))
    }
}

/// The parts of a filter that must all hold.
pub(crate) fn conditions(filter: Option<&Expr>) -> &[Expr] {
    filter.map_or(&[][..], |f| if let Kind::And(all) = &f.kind { all } else { std::slice::from_ref(f) })
}

/// The value of an expression that is the same for all rows.
pub(crate) fn constant(e: &Expr, cx: &EvalCx<'_>) -> Option<Datum> {
    (e.is_row_constant() && !e.is_volatile()).then(|| eval(e, RowRef::NONE, cx).ok())?
}

/// The slot whose value an expression has.
pub(crate) fn slot(e: &Expr) -> Option<usize> {
    use isochrone_types::Type::{Name, Oid, Regclass, Text};
    match &e.kind {
        Kind::Slot(slot) => Some(*slot),
        Kind::Cast(inner, _)
            if matches!((inner.ty, e.ty), (Name, Text) | (Oid, Regclass) | (Regclass, Oid)) =>
        {
            slot(inner)
        }
        _ => None,
    }
}

/// The slot that a condition is about and the values that it lets pass, if it names them.
pub(crate) fn allowed(condition: &Expr, cx: &EvalCx<'_>) -> Option<(usize, Vec<Datum>)> {
    let value = |e: &Expr| constant(e, cx);
    match &condition.kind {
        Kind::Compare(Comparison::Eq, two) => {
            (0..2).find_map(|n| Some((slot(&two[n])?, vec![value(&two[1 - n])?])))
        }
        Kind::InList(e, list) => Some((slot(e)?, list.iter().map(value).collect::<Option<_>>()?)),
        Kind::InSet(e, set) => Some((slot(e)?, set.values.iter().cloned().collect())),
        Kind::Quantified(QuantOp::Compare(Comparison::Eq), false, two) => {
            match (slot(&two[0])?, value(&two[1])?) {
                (slot, Datum::Array(values)) => Some((slot, values.items.to_vec())),
                _ => None,
            }
        }
        _ => None,
    }
}
