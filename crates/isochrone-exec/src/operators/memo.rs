//! Answers of correlated subqueries, remembered for the execution by the values of their outer columns. Rows that agree in those
//! share one run.
//!
//! A key holds only values that are equal exactly when nothing can tell them apart: `1.0` and `1.00` are two keys.
//!
//! Failure: none. Past a part of the statement's memory no more answers are kept, and the subquery runs again.

use isochrone_plan::batch::ROW_BYTES;
use isochrone_plan::scalar::eval::SubAnswer;
use isochrone_types::Datum;
use rustc_hash::FxHashMap;

use crate::Exec;

/// All answers together have one part in so many of a statement's memory, and so many bytes at most.
const MEMORY_PART: usize = 32;
const BYTES_MAX: usize = 16 << 20;

/// The number of a subquery, and the values of its outer columns.
pub(crate) type Key = (usize, Vec<Datum>);

/// See the file's head.
#[derive(Default)]
pub(crate) struct Memo {
    pub answers: FxHashMap<Key, SubAnswer>,
    bytes: usize,
}

/// The key for a subquery whose outer columns are bound; `None` if its answer is not to be remembered.
pub(crate) fn key(sub: usize, x: &Exec<'_>) -> Option<Key> {
    // A volatile routine or a trigger may change what the subquery reads.
    let only_reads = || !x.plan.calls_volatile && x.plan.kind.target().is_none() && x.plan.changes.is_empty();
    let outers = x.plan.subs[sub].memo.as_ref().filter(|_| !x.plan.calls || only_reads())?;
    let mut values = Vec::with_capacity(outers.len());
    for value in outers.iter().map(|k| &x.state.outers[*k]) {
        match value {
            Datum::Numeric(n) => values.push(Datum::Int8(n.scale().into())),
            Datum::Bpchar(s) => values.push(Datum::Int8(s.len() as i64)),
            Datum::Null
            | Datum::Bool(_)
            | Datum::Int2(_)
            | Datum::Int4(_)
            | Datum::Int8(_)
            | Datum::Oid(_) => {}
            Datum::Text(_) | Datum::Bytes(_) | Datum::Uuid(_) | Datum::Enum(..) => {}
            Datum::Date(_) | Datum::Time(_) | Datum::Timestamp(_) | Datum::Timestamptz(_) => {}
            Datum::Float4(v) => values.push(Datum::Bool(v.is_sign_negative())),
            Datum::Float8(v) => values.push(Datum::Bool(v.is_sign_negative())),
            _ => return None,
        }
        values.push(value.clone());
    }
    Some((sub, values))
}

/// Keeps an answer, if there is room. `rows_bytes`: what its rows take.
pub(crate) fn remember(key: Key, answer: SubAnswer, rows_bytes: usize, x: &mut Exec<'_>) {
    let state = &mut *x.state;
    let own = match &answer {
        SubAnswer::Value(value) => value.memory_bytes(),
        SubAnswer::Rows(rows) => rows_bytes + rows.stored_bytes(),
        SubAnswer::Pending(_) => 0,
    };
    let bytes = own + key.1.iter().map(Datum::memory_bytes).sum::<usize>() + 4 * ROW_BYTES;
    let bytes_max = BYTES_MAX.min(state.memory.budget().share() / MEMORY_PART);
    let before = state.transient();
    if state.memo.bytes + bytes <= bytes_max && state.charge(bytes).is_ok() {
        state.keep_since(before);
        state.memo.bytes += bytes;
        state.memo.answers.insert(key, answer);
    }
}
