//! Makes the rows of groups, a batch at a time. So what their aggregates collect of the arguments that were put off
//! must fit only for a batch.

use std::iter::Enumerate;

use isochrone_plan::batch::{BATCH_BYTES, BATCH_ROWS, Batch};
use isochrone_plan::node::AggregateNode;
use isochrone_types::aggregate::SORTED_VALUES;
use isochrone_types::{AggState, Datum, Error};
use rustc_hash::FxHashMap;

use super::put_off::Arguments;
use super::{Group, Groups, kept, remove_sort_keys};
use crate::Exec;
use crate::operators::fold::Folding;

/// See the module.
pub(super) struct Results {
    groups: Enumerate<std::vec::IntoIter<Group>>,
    /// As in [`Groups`].
    folded: FxHashMap<[usize; 2], Folding>,
    arguments: Arguments,
    /// Bytes that are charged for the groups, and for the last batch.
    charged: usize,
    batch_bytes: usize,
    /// A value of that batch holds a temporary file.
    has_file: bool,
}

impl Results {
    /// The groups have got all their rows.
    pub async fn new(mut groups: Groups<'_>, x: &mut Exec<'_>) -> Result<Results, Error> {
        if !groups.unfolded.is_empty() {
            Box::pin(groups.fold(x)).await?;
        }
        groups.pay(x)?;
        let arguments = match groups.put_off {
            Some(put_off) => Box::pin(put_off.finish(x)).await?,
            None => Arguments::default(),
        };
        Ok(Results {
            groups: groups.all.into_iter().enumerate(),
            folded: groups.folded,
            arguments,
            charged: groups.charged,
            batch_bytes: 0,
            has_file: false,
        })
    }

    /// The next rows, of so many keys. After the last it gives its memory back.
    pub async fn next(
        &mut self,
        keys: usize,
        aggregates: &[AggregateNode],
        x: &mut Exec<'_>,
    ) -> Result<Option<Batch>, Error> {
        x.state.release(std::mem::take(&mut self.batch_bytes));
        if self.groups.len() == 0 {
            x.state.release(std::mem::take(&mut self.charged));
            return Ok(None);
        }
        let mut batch = Batch::empty(keys + aggregates.len() * (1 + usize::from(x.state.is_worker)));
        self.has_file = false;
        while batch.len() < BATCH_ROWS
            && !self.has_file
            && self.batch_bytes < BATCH_BYTES
            && let Some((at, Group { key: mut row, states, .. })) = self.groups.next()
        {
            x.eval.settings.interrupt.check()?;
            for (i, state) in states.into_iter().enumerate() {
                let a = &aggregates[i];
                if x.state.is_worker {
                    row.extend(state.into_partial()?);
                    continue;
                }
                row.push(match a.fold.is_some() || self.arguments.has([at, i]) {
                    true => Box::pin(self.complete([at, i], a, state, x)).await?,
                    false => state.finish(x.eval.settings)?,
                });
            }
            batch.push_row(row);
        }
        Ok(Some(batch))
    }

    fn charge(&mut self, bytes: usize, x: &mut Exec<'_>) -> Result<(), Error> {
        x.state.charge(bytes).map(|()| self.batch_bytes += bytes)
    }

    /// The result of an aggregate of a group, once it has the arguments that were put off.
    async fn complete(
        &mut self,
        at: [usize; 2],
        a: &AggregateNode,
        mut state: AggState,
        x: &mut Exec<'_>,
    ) -> Result<Datum, Error> {
        let mut folding = self.folded.remove(&at).unwrap_or_default();
        let mut values = (a.spec.name == SORTED_VALUES).then(|| x.row_store());
        let (mut args, mut last) = (Vec::new(), None);
        while self.arguments.next(at, a, &mut args, x).await? {
            if a.distinct {
                if last.as_ref() == Some(&args) {
                    continue;
                }
                last.get_or_insert_with(Vec::new).clone_from(&args);
                remove_sort_keys(&mut args);
            }
            if let Some(fold) = &a.fold {
                let before = folding.bytes();
                folding.add(fold, std::mem::take(&mut args), x).await?;
                self.charge(folding.bytes() - before, x)?;
            } else if let Some(values) = &mut values {
                values.push(args.drain(..))?;
            } else {
                self.charge(kept(a, &state, &args), x)?;
                state.update(&args)?;
            }
        }
        let result = match (&a.fold, values) {
            (Some(fold), _) => folding.result(fold, a.args.len(), x).await?,
            (None, Some(mut values)) => {
                x.note_spilled(values.take_spilled());
                let array = values.into_array(a.args[0].ty)?;
                self.has_file |= matches!(&array, Datum::Array(array) if array.is_spilled());
                array
            }
            (None, None) => return state.finish(x.eval.settings),
        };
        self.charge(result.memory_bytes().saturating_sub(folding.bytes()), x).map(|()| result)
    }
}
