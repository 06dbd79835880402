//! The arguments that reach their aggregates only at the end: those that must be sorted first, and those for which a
//! grouping has no room (OP5). They are sorted by group, aggregate, ORDER BY and, with DISTINCT, by themselves.
//!
//! Aggregates whose keys have the same directions share a sorter.

use isochrone_plan::batch::Batch;
use isochrone_plan::node::AggregateNode;
use isochrone_types::{Datum, Error};

use super::{collects, is_sorted};
use crate::Exec;
use crate::operators::sorter::{SortKey, Sorted, Sorter};

/// Takes such arguments. A row is a [`place`], the keys of ORDER BY, and the arguments.
pub(super) struct PutOff {
    /// Each with the rows that it has yet to get.
    sorters: Vec<(Sorter, Batch)>,
    /// For each aggregate that may be put off, the number of its sorter.
    sorter_of: Vec<Option<usize>>,
    /// Of those rows.
    pub bytes: usize,
}

/// One number for a group and one of so many aggregates.
fn place([group, aggregate]: [usize; 2], aggregates: usize) -> i64 {
    (group * aggregates + aggregate) as i64
}

impl PutOff {
    pub fn new(aggregates: &[AggregateNode]) -> PutOff {
        let (mut kinds, mut sorter_of) = (Vec::<(Vec<[bool; 2]>, usize)>::new(), Vec::new());
        for a in aggregates {
            if !is_sorted(a) && !a.distinct && !collects(a) {
                sorter_of.push(None);
                continue;
            }
            let mut directions = vec![[false; 2]];
            directions.extend(a.order.iter().map(|key| [key.desc, key.nulls_first]));
            directions.extend(a.args.iter().filter(|_| a.distinct).map(|_| [false; 2]));
            let at = kinds.iter().position(|(other, _)| *other == directions).unwrap_or(kinds.len());
            if at == kinds.len() {
                kinds.push((directions, 0));
            }
            kinds[at].1 = kinds[at].1.max(1 + a.order.len() + a.args.len());
            sorter_of.push(Some(at));
        }
        let sorters = kinds.into_iter().map(|(directions, width)| {
            let key = |(slot, [desc, nulls_first]): (usize, [bool; 2])| SortKey { slot, desc, nulls_first };
            let keys = directions.into_iter().enumerate().map(key).collect();
            (Sorter::new(width, keys, usize::MAX), Batch::empty(width))
        });
        PutOff { sorters: sorters.collect(), sorter_of, bytes: 0 }
    }

    /// Takes the keys and the arguments of a row, for a group and an aggregate.
    pub fn push(&mut self, at: [usize; 2], values: impl Iterator<Item = Datum>) -> Result<(), Error> {
        let sorter = self.sorter_of[at[1]].ok_or_else(|| Error::internal("an aggregate has no sorter"))?;
        let row = [Datum::Int8(place(at, self.sorter_of.len()))].into_iter().chain(values);
        self.sorters[sorter].1.push_row(row.inspect(|value| self.bytes += value.memory_bytes()));
        Ok(())
    }

    /// Hands its rows to the sorters, which pay for them.
    pub fn flush(&mut self, x: &mut Exec<'_>) -> Result<(), Error> {
        self.bytes = 0;
        for (sorter, rows) in self.sorters.iter_mut().filter(|(_, rows)| !rows.is_empty()) {
            let empty = Batch::empty(rows.width());
            sorter.push(std::mem::replace(rows, empty), x)?;
        }
        Ok(())
    }

    /// No more rows come.
    pub async fn finish(mut self, x: &mut Exec<'_>) -> Result<Arguments, Error> {
        self.flush(x)?;
        let mut readers = Vec::new();
        for (sorter, _) in self.sorters {
            let mut sorted = sorter.finish(x).await?;
            readers.push(Reader { batch: sorted.next(x).await?, sorted, row: 0 });
        }
        Ok(Arguments { readers, reader_of: self.sorter_of })
    }
}

struct Reader {
    sorted: Sorted,
    /// `None` at the end.
    batch: Option<Batch>,
    row: usize,
}

/// Gives the arguments back, by ascending group and aggregate.
#[derive(Default)]
pub(super) struct Arguments {
    readers: Vec<Reader>,
    reader_of: Vec<Option<usize>>,
}

impl Arguments {
    /// The reader whose next row is for this group and aggregate.
    #[inline]
    fn reader(&mut self, at: [usize; 2]) -> Option<&mut Reader> {
        let reader = &mut self.readers[(*self.reader_of.get(at[1])?)?];
        let next = reader.batch.as_ref()?.get(0, reader.row).as_i64();
        (next == Some(place(at, self.reader_of.len()))).then_some(reader)
    }

    /// Are any left for this group and aggregate?
    #[inline]
    pub fn has(&mut self, at: [usize; 2]) -> bool {
        self.reader(at).is_some()
    }

    /// Replaces `args` by the next of them. False: none are left.
    pub async fn next(
        &mut self,
        at: [usize; 2],
        a: &AggregateNode,
        args: &mut Vec<Datum>,
        x: &mut Exec<'_>,
    ) -> Result<bool, Error> {
        let Some(Reader { sorted, batch: current, row }) = self.reader(at) else { return Ok(false) };
        let Some(batch) = current.as_mut() else { return Ok(false) };
        args.clear();
        args.extend(batch.take_row(*row).skip(1 + a.order.len()).take(a.args.len()));
        *row += 1;
        if *row == batch.len() {
            (*current, *row) = (sorted.next(x).await?, 0);
        }
        Ok(true)
    }
}
