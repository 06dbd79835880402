//! Validation by column (R45). Shards know only rows, so the gateway compares those that they report.
//!
//!     a read by column ──▶ validated as rows (R10) ──▶ holds
//!           │ often changed        │ changed, or being written
//!           └──────────────▶ a suspect: read at `seen` and at the timestamp
//!
//! The second read waits for prepares and raises the timestamp cache (R4), so no later commit can change what
//! it has found (T5). A suspect is therefore valid up to that timestamp, however often its row is written.
//!
//! Failure: if a read is not answered, as behind a prepare that stays, the conflict stands. A transaction
//! that has prepared waits much less, because two of them may wait for each other. It then aborts, and its
//! next attempt waits twice as long (CM7).

use std::time::Duration;

use futures_util::future::{try_join, try_join_all};
use isochrone_base::{Bytes, KeyRange, Timestamp, TxnId, Value, bank};
use isochrone_kv::{Columns, Conflict};
use isochrone_shard::api::{Error, ReadAs, ReadSpan};

use crate::coordinator::Coordinator;

/// After so many conflicts all reads are suspects, which bounds the rounds of one validation.
const CONFLICTS_MAX: u32 = 3;
/// Suspects that are compared at once; the others wait.
const PARALLEL_MAX: usize = 16;
/// Bounds of one page of a range that is compared.
const PAGE_ROWS_MAX: usize = 1_024;
const PAGE_BYTES_MAX: usize = 256 << 10;
/// How long the first attempt of a commit compares while its pieces are prepared.
const PREPARED_WAIT_MIN: Duration = Duration::from_millis(100);

/// The reads by column of one validation or commit.
#[derive(Default)]
pub(crate) struct Comparison {
    /// Not known to have changed: they are validated as rows.
    plain: Vec<(ReadSpan, Columns)>,
    suspects: Vec<(ReadSpan, Columns)>,
    conflicts: u32,
    timeouts: u32,
}

impl Comparison {
    /// Rows that this gateway has lately found changed are suspects from the start.
    pub fn new(coordinator: &Coordinator, reads: impl Iterator<Item = (ReadSpan, Columns)>) -> Comparison {
        let (suspects, plain) = reads.partition(|(span, _)| coordinator.changing.is_hot(&span.range.start));
        Comparison { plain, suspects, conflicts: 0, timeouts: 0 }
    }

    pub fn has_suspects(&self) -> bool {
        !self.suspects.is_empty()
    }

    /// What the shards are to validate.
    pub fn plain(&self) -> impl Iterator<Item = ReadSpan> {
        self.plain.iter().map(|(span, _)| span.clone())
    }

    /// Makes suspects of the reads that may have caused a conflict. False: there are none, so it stands.
    pub fn suspect(&mut self, conflict: &Conflict) -> bool {
        let (Conflict::ReadChanged(key) | Conflict::Pending(key)) = conflict else { return false };
        if !self.plain.iter().any(|(span, _)| span.range.contains(key)) || bank::has("rows-never-compared") {
            return false;
        }
        self.conflicts += 1;
        let all = self.conflicts >= CONFLICTS_MAX;
        self.suspects.extend(self.plain.extract_if(.., |(span, _)| all || span.range.contains(key)));
        true
    }

    /// Fails unless the suspects have the same columns at the reader's timestamp.
    pub async fn compare(&self, coordinator: &Coordinator, who: ReadAs) -> Result<(), Error> {
        compare_all(coordinator, who, &self.suspects).await
    }

    /// Validates these reads and others up to `ts`. `steps` adds the others to the spans that it is given.
    pub async fn validate(
        &mut self,
        coordinator: &Coordinator,
        (txn, ts): (TxnId, Timestamp),
        steps: impl Fn(Vec<ReadSpan>) -> Vec<Vec<ReadSpan>>,
        is_prepared: bool,
    ) -> Result<(), Error> {
        let mut compared = 0;
        loop {
            let wait_max = is_prepared.then(|| PREPARED_WAIT_MIN * (1 << self.timeouts.min(6)));
            let suspects = &self.suspects[compared..];
            let compare = async {
                let compare = compare_all(coordinator, ReadAs::exactly(txn, ts), suspects);
                match wait_max.filter(|_| !suspects.is_empty()) {
                    None => compare.await.map(|()| true),
                    Some(wait_max) => tokio::select! {
                        biased;
                        result = compare => result.map(|()| true),
                        () = coordinator.timer.sleep(wait_max) => Ok(false),
                    },
                }
            };
            let steps = steps(self.plain().collect());
            let validate = async { Ok(coordinator.validate_steps(txn, steps, ts).await) };
            let (is_in_time, validated) = try_join(compare, validate).await?;
            if !is_in_time {
                self.timeouts += 1;
                return Err(Error::Conflict("what it has read is being written by another commit".into()));
            }
            compared = self.suspects.len();
            match validated {
                Err(Error::Conflict(conflict)) if self.suspect(&conflict) => {}
                validated => return validated,
            }
        }
    }
}

async fn compare_all(
    coordinator: &Coordinator,
    who: ReadAs,
    suspects: &[(ReadSpan, Columns)],
) -> Result<(), Error> {
    for some in suspects.chunks(PARALLEL_MAX) {
        let mut each = Vec::with_capacity(some.len());
        for (span, columns) in some {
            each.push(compare_one(coordinator, who, span, *columns));
        }
        try_join_all(each).await?;
    }
    Ok(())
}

async fn compare_one(
    coordinator: &Coordinator,
    who: ReadAs,
    ReadSpan { range, seen }: &ReadSpan,
    columns: Columns,
) -> Result<(), Error> {
    coordinator.metrics.compared.increment(1);
    let conflict = || Error::Conflict(Conflict::ReadChanged(range.start.clone()));
    let rows = |who| Rows { coordinator, who, rest: Some(range.clone()), page: Vec::new().into_iter() };
    let (mut then, mut now, mut has_changed) = (rows(ReadAs::exactly(who.txn, *seen)), rows(who), false);
    loop {
        match try_join(then.next(), now.next()).await {
            Ok((None, None)) => break,
            Ok((Some(old), Some(new))) if old.0 == new.0 && columns.are_equal(&old.1, &new.1) => {
                has_changed |= old.1 != new.1;
            }
            // As in R10, what may have been collected counts as changed.
            Ok(_) | Err(Error::BelowThreshold { .. }) => return Err(conflict()),
            Err(Error::Ambiguous(_) | Error::NotServed(_)) => {
                return Err(Error::Conflict(Conflict::Pending(range.start.clone())));
            }
            Err(e) => return Err(e),
        }
    }
    coordinator.changing.note_comparison(&range.start, has_changed);
    Ok(())
}

/// The rows of a range at one timestamp.
struct Rows<'a> {
    coordinator: &'a Coordinator,
    who: ReadAs,
    rest: Option<KeyRange>,
    page: std::vec::IntoIter<(Bytes, Value)>,
}

impl Rows<'_> {
    async fn next(&mut self) -> Result<Option<(Bytes, Value)>, Error> {
        let (coordinator, who) = (self.coordinator, self.who);
        while self.page.len() == 0
            && let Some(range) = self.rest.take()
        {
            if range.is_point() {
                let row = coordinator.answer(|| coordinator.client.get(who, &range.start), || false).await?;
                return Ok(row.map(|row| (range.start.into(), row.value)));
            }
            let scan = || coordinator.client.scan(who, &range, false, PAGE_ROWS_MAX, PAGE_BYTES_MAX);
            let page = coordinator.answer(scan, || false).await?;
            (self.page, self.rest) = (page.rows.into_iter(), page.rest);
            if self.rest.is_some() {
                tokio::task::yield_now().await;
            }
        }
        Ok(self.page.next())
    }
}
