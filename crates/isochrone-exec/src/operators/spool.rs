//! Rows that are computed once and read many times: WITH queries, and the hash tables of correlated subqueries.
//!
//! A spool reads its input only as far as some reader has asked, and lasts until the execution ends.
//!
//! The rows of a WITH query spill (OP5). A hash table that does not fit is given up, and each later lookup
//! reads the input again. No lookup begins anew midway: rows that spill may come in another order the next time.

use isochrone_plan::batch::{BATCH_ROWS, Batch, ROW_BYTES};
use isochrone_plan::expr::Expr;
use isochrone_plan::node::Node;
use isochrone_plan::scalar::eval::RowRef;
use isochrone_syntax::stack::Tree;
use isochrone_types::spill::RowStore;
use isochrone_types::{Datum, Error};
use rustc_hash::FxHashMap;

use crate::Exec;
use crate::operators::repeat::Scoped;
use crate::operators::rowwise::eval_all;
use crate::operators::stored;

/// The rows that a node has given so far.
#[derive(Default)]
pub(crate) struct Spool {
    /// `None` at its end.
    input: Option<Tree<Scoped>>,
    /// Of a WITH query.
    stored: Option<RowStore>,
    /// Of a hash table.
    rows: Batch,
    /// Numbers of rows by their keys.
    index: FxHashMap<Vec<Datum>, Vec<u32>>,
    /// Bytes of rows and index.
    held: usize,
    given_up: bool,
}

fn open(node: &Node, x: &Exec<'_>) -> Tree<Scoped> {
    Tree::new(x.plan.depth(), || Scoped::new(node))
}

impl Spool {
    /// Takes the node's spool out of the execution's state, to which it goes back after use.
    fn take(node: &Node, x: &mut Exec<'_>) -> Box<Spool> {
        x.state.spools.remove(&node.id).unwrap_or_else(|| {
            Box::new(Spool {
                input: Some(open(node, x)),
                rows: Batch::empty(node.cols.len()),
                ..Spool::default()
            })
        })
    }

    async fn pull(&mut self, node: &Node, x: &mut Exec<'_>) -> Result<Option<Batch>, Error> {
        let Some(input) = &mut self.input else { return Ok(None) };
        let batch = input.next(node, x).await?;
        if batch.is_none() {
            input.close(x);
            self.input = None;
        }
        Ok(batch)
    }

    /// Adds rows to a hash table; false if there is no room.
    fn insert(&mut self, batch: &Batch, keys: &[Expr], x: &mut Exec<'_>) -> Result<bool, Error> {
        for r in 0..batch.len() {
            let (key, row) = (eval_all(keys, RowRef::Batch(batch, r), x)?, batch.row(r));
            let mut bytes = row.iter().map(Datum::memory_bytes).sum::<usize>() + 2 * size_of::<u32>();
            if !self.index.contains_key(&key) {
                bytes += key.iter().map(Datum::memory_bytes).sum::<usize>() + 2 * ROW_BYTES;
            }
            let Ok(number) = u32::try_from(self.rows.len()) else { return Ok(false) };
            if x.state.charge(bytes).is_err() {
                return Ok(false);
            }
            self.held += bytes;
            self.index.entry(key).or_default().push(number);
            self.rows.push_row(row);
        }
        Ok(true)
    }
}

/// Begins work on a spool, which may give back bytes that were kept. [`crate::State::keep_since`] ends it.
fn enter(x: &mut Exec<'_>) -> usize {
    let before = x.state.transient();
    x.state.lasting = 0;
    before
}

/// Makes these the rows of a WITH query.
pub(crate) fn fill(source: &Node, stored: Option<RowStore>, x: &mut Exec<'_>) {
    x.state.spools.insert(source.id, Box::new(Spool { stored, ..Spool::default() }));
}

/// Some slots of a WITH query's rows from `at` on, which is advanced.
pub(crate) async fn read(
    source: &Node,
    slots: &[usize],
    at: &mut usize,
    x: &mut Exec<'_>,
) -> Result<Option<Batch>, Error> {
    let (mut spool, before) = (Spool::take(source, x), enter(x));
    let mut rows = spool.stored.take().unwrap_or_else(|| x.row_store());
    if *at == rows.len()
        && let Some(batch) = spool.pull(source, x).await?
    {
        stored::push(&mut rows, batch, x)?;
    }
    let batch = stored::read(spool.stored.insert(rows), at, slots.iter().copied());
    x.state.keep_since(before);
    x.state.spools.insert(source.id, spool);
    batch
}

/// One lookup in progress.
pub(crate) struct HashLookupRun {
    key: Vec<Datum>,
    /// Rows that came from the hash table.
    given: usize,
    /// The input, where it is read without the table.
    direct: Option<Tree<Scoped>>,
    /// Its rows that did not fit into the table.
    pending: Option<Batch>,
}

impl HashLookupRun {
    pub fn open(input: &Node, values: &[Expr], x: &mut Exec<'_>) -> Result<HashLookupRun, Error> {
        // The first lookup may be the only one, and builds nothing.
        let direct = x.state.spools.get(&input.id).is_none_or(|s| s.given_up).then(|| open(input, x));
        let spool = Spool::take(input, x);
        x.state.spools.insert(input.id, spool);
        Ok(HashLookupRun { key: eval_all(values, RowRef::NONE, x)?, given: 0, direct, pending: None })
    }

    pub async fn next(
        &mut self,
        input: &Node,
        keys: &[Expr],
        x: &mut Exec<'_>,
    ) -> Result<Option<Batch>, Error> {
        if self.key.iter().any(Datum::is_null) {
            return Ok(None);
        }
        if self.direct.is_none() {
            let (mut spool, before) = (Spool::take(input, x), enter(x));
            let found = self.look_up(&mut spool, input, keys, x).await?;
            // An input that was taken over goes with this lookup.
            x.state.keep_since(before + self.direct.as_ref().map_or(0, |direct| direct.held));
            x.state.spools.insert(input.id, spool);
            if found.is_some() {
                return Ok(found);
            }
        }
        let Some(direct) = &mut self.direct else { return Ok(None) };
        loop {
            let next = match self.pending.take() {
                None => direct.next(input, x).await?,
                pending => pending,
            };
            let Some(b) = next else { return Ok(None) };
            let mut found = Vec::new();
            for r in 0..b.len() {
                if eval_all(keys, RowRef::Batch(&b, r), x)? == self.key {
                    found.push(r as u32);
                }
            }
            if !found.is_empty() {
                return Ok(Some(b.gather(&found)));
            }
        }
    }

    async fn look_up(
        &mut self,
        spool: &mut Spool,
        input: &Node,
        keys: &[Expr],
        x: &mut Exec<'_>,
    ) -> Result<Option<Batch>, Error> {
        loop {
            let found = spool.index.get(&self.key).map_or(&[][..], |rows| &rows[self.given..]);
            if !found.is_empty() {
                // Few at first: EXISTS wants one.
                let count = found.len().min((4 * self.given).clamp(2, BATCH_ROWS));
                self.given += count;
                return Ok(Some(spool.rows.gather(&found[..count])));
            }
            let Some(batch) = spool.pull(input, x).await? else { return Ok(None) };
            if !spool.insert(&batch, keys, x)? {
                (self.direct, self.pending) = (spool.input.take(), Some(batch));
                x.state.release(spool.held);
                *spool = Spool { given_up: true, ..Spool::default() };
                return Ok(None);
            }
        }
    }
}
