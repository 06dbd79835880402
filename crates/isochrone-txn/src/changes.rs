//! The merge: the changes of many shards in one order, a window at a time.
//!
//! Invariant
//!   GL3  A window holds every change of its spans from where it was asked to begin up to its `end`, each once, in the order of
//!        their positions. It ends between two commit timestamps, unless the first one alone is too large for it.
//!
//! Pages are addressed by key and position only, so shards may split, merge and move between any two. When the window is full, its
//! last changes are dropped and its end comes down. It fails as a read of the past does, and may be asked for again.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use isochrone_base::memory::Account;
use isochrone_base::{KeyRange, ShardId, Timestamp, bank};
use isochrone_shard::changes::ChangeRequest;
pub use isochrone_shard::changes::{Change, ChangeKind, Position};

use crate::coordinator::{Coordinator, not_committed};
use crate::kv::Error;

/// Shards that are asked at once.
const PARALLEL: usize = 16;

/// What a window is to hold.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WindowRequest {
    /// The keys: ascending, and not overlapping.
    pub spans: Vec<KeyRange>,
    /// Not empty, and not in the future.
    pub interval: Range<Position>,
    /// It ends early rather than hold more; but it holds one change of any size.
    pub bytes_max: usize,
}

/// See GL3.
pub struct Window {
    /// Each with the shard that holds its key now.
    pub changes: Vec<(ShardId, Change)>,
    /// Where the next window begins.
    pub end: Position,
    _memory: Account,
}

struct Merge {
    changes: BTreeMap<Position, (ShardId, Change)>,
    end: Position,
    memory: Account,
}

impl Merge {
    fn add(&mut self, shard: ShardId, change: Change, bytes_max: usize) -> Result<(), Error> {
        if change.at < self.end {
            self.memory.grow(change.bytes()).map_err(Error::OutOfMemory)?;
            self.changes.insert(change.at.clone(), (shard, change));
        }
        while self.memory.held() > bytes_max
            && self.changes.len() > 1
            && let Some((at, (_, last))) = self.changes.pop_last()
        {
            self.memory.shrink(last.bytes());
            self.end = at;
        }
        Ok(())
    }
}

impl Coordinator {
    pub(crate) async fn window(&self, request: WindowRequest) -> Result<Window, Error> {
        let WindowRequest { spans, interval, bytes_max } = request;
        let memory = self.config.memory.account();
        let merge = Mutex::new(Merge { changes: BTreeMap::new(), end: interval.end.clone(), memory });
        // Routes only decide what is asked side by side: the parts cover all keys, however old the routes are.
        let mut cuts: Vec<_> =
            spans.iter().flat_map(|span| self.client.route(span)).map(|shard| shard.start).collect();
        cuts.push(Vec::new());
        cuts.sort();
        cuts.dedup();
        cuts.push(Vec::new());
        let all = ChangeRequest { spans, interval: interval.clone(), resume: Timestamp::MIN };
        let parts = cuts.windows(2).map(|cut| {
            let spans = all.spans_in(&KeyRange::new(cut[0].clone(), cut[1].clone()));
            self.merge_part(ChangeRequest { spans, interval: interval.clone(), ..all }, &merge, bytes_max)
        });
        let parts: Vec<_> = parts.collect();
        stream::iter(parts).buffer_unordered(PARALLEL).try_collect::<()>().await?;
        let Merge { mut changes, mut end, memory } =
            merge.into_inner().expect("nothing panics while it is held");
        if changes.first_key_value().is_some_and(|(first, _)| first.ts < end.ts) {
            end = Position::at(end.ts);
            changes.split_off(&end);
        }
        let mut changes: Vec<_> = changes.into_values().collect();
        if bank::has("log-in-order-of-arrival") {
            changes.sort_by_key(|(shard, _)| *shard);
        }
        Ok(Window { changes, end, _memory: memory })
    }

    async fn merge_part(
        &self,
        mut request: ChangeRequest,
        merge: &Mutex<Merge>,
        bytes_max: usize,
    ) -> Result<(), Error> {
        let merge = || merge.lock().expect("nothing panics while it is held");
        while !request.spans.is_empty() {
            request.interval.end = merge().end.clone();
            let page =
                self.answer(|| self.client.changes(&request), || false).await.map_err(not_committed)?;
            page.changes.into_iter().try_for_each(|change| merge().add(page.shard, change, bytes_max))?;
            let Some((key, ts)) = page.resume else { break };
            (request.spans, request.resume) = (request.spans_in(&KeyRange::new(key, [])), ts);
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}
