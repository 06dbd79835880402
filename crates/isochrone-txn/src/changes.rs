//! The merge: the changes of many shards in one order, a window at a time.
//!
//! Invariant
//!   GL3  A window holds every change of its spans from where it was asked to begin up to its `end`, each
//!        once, in the order of their positions. It ends between two commit timestamps, unless the first one
//!        alone is too large for it.
//!
//! Pages are addressed by key and position only, so shards may split, merge and move between any two. What
//! does not fit the window goes to a `backlog`; failing that, the last changes are dropped. It fails as a
//! read of the past does, and may be asked for again.

mod backlog;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use futures_util::stream::{self, StreamExt, TryStreamExt};
use isochrone_base::changes::{Change, Position};
use isochrone_base::memory::{Account, Budget};
use isochrone_base::{KeyRange, ShardId, Timestamp, bank};
use isochrone_env::Timer;
use isochrone_kv::changes::{Window, WindowRequest};
use isochrone_kv::{Error, TempSpace};
use isochrone_shard::reads::changes::ChangeRequest;

pub(crate) use self::backlog::Backlogs;
use self::backlog::{Backlog, Runs};
use crate::coordinator::{Coordinator, not_committed};

/// Shards that are asked at once.
const PARALLEL: usize = 16;

struct Merge {
    changes: BTreeMap<Position, (ShardId, Change)>,
    /// Changes from here on are not kept.
    end: Position,
    memory: Account,
    bytes_max: usize,
    runs: Option<Runs>,
}

impl Merge {
    fn new(request: &WindowRequest, memory: &Arc<Budget>, temp: Option<Arc<TempSpace>>) -> Merge {
        Merge {
            changes: BTreeMap::new(),
            end: request.interval.end.clone(),
            memory: memory.account(),
            bytes_max: request.bytes_max,
            runs: temp.map(|space| Runs::new(space, memory.account())),
        }
    }

    fn add(&mut self, shard: ShardId, change: Change) -> Result<(), Error> {
        if change.at < self.end {
            self.memory.grow(change.bytes()).map_err(Error::OutOfMemory)?;
            self.changes.insert(change.at.clone(), (shard, change));
        }
        while self.memory.held() > self.bytes_max
            && self.changes.len() > 1
            && !self.spill()
            && let Some((at, (_, last))) = self.changes.pop_last()
        {
            self.memory.shrink(last.bytes());
            self.end = at;
        }
        Ok(())
    }

    /// Moves all changes to a run, if it can.
    fn spill(&mut self) -> bool {
        let moved = self.runs.as_mut().is_some_and(|runs| runs.add(self.changes.values(), &mut self.end));
        if moved {
            self.changes.clear();
            self.memory.shrink(usize::MAX);
        }
        moved
    }

    /// The window: from a backlog, or else from what the shards have answered.
    async fn finish(
        mut self,
        request: &WindowRequest,
        mut backlog: Option<Arc<Backlog>>,
        backlogs: &Backlogs,
        timer: Arc<dyn Timer>,
    ) -> Result<Window, Error> {
        self.runs.take_if(|runs| runs.is_empty());
        match (self.spill(), self.runs.take()) {
            (true, Some(runs)) => backlog = Some(backlogs.keep(request, self.end.clone(), runs, timer)),
            (false, Some(runs)) => runs.read(request, &mut self).await?,
            (_, None) => {}
        }
        if let Some(backlog) = &backlog {
            self.end = self.end.min(backlog.interval.end.clone());
            backlog.runs.read(request, &mut self).await?;
        }
        let Merge { mut changes, mut end, memory, .. } = self;
        if changes.first_key_value().is_some_and(|(first, _)| first.ts < end.ts) {
            end = Position::at(end.ts);
            changes.split_off(&end);
        }
        let mut changes: Vec<_> = changes.into_values().collect();
        if bank::has("log-in-order-of-arrival") {
            changes.sort_by_key(|(shard, _)| *shard);
        }
        Ok(Window::new(changes, end, memory, backlog.map(|backlog| backlog as _)))
    }
}

impl Coordinator {
    pub(crate) async fn window(&self, request: WindowRequest) -> Result<Window, Error> {
        let (mut temp, mut backlog) = (self.config.temp.clone(), self.backlogs.find(&request));
        loop {
            let mut merge = Merge::new(&request, &self.config.memory, temp.take());
            if backlog.is_none() {
                merge = self.merge_shards(request.clone(), merge).await?;
            }
            match merge.finish(&request, backlog.take(), &self.backlogs, self.timer.clone()).await {
                // The second round uses no file.
                Err(error @ Error::TempFile { .. }) => {
                    tracing::warn!(%error, "a backlog of changes is read without its temporary file, which is slower");
                    self.backlogs.forget();
                }
                window => return window,
            }
        }
    }

    async fn merge_shards(&self, request: WindowRequest, merge: Merge) -> Result<Merge, Error> {
        let (WindowRequest { spans, interval, .. }, merge) = (request, Mutex::new(merge));
        // Routes only decide what is asked side by side: the parts cover all keys, however old the routes
        // are.
        let mut cuts: Vec<_> =
            spans.iter().flat_map(|span| self.client.route(span)).map(|shard| shard.start).collect();
        cuts.push(Vec::new());
        cuts.sort();
        cuts.dedup();
        cuts.push(Vec::new());
        let all = ChangeRequest {
            spans,
            interval: interval.clone(),
            resume: Timestamp::MIN,
            only_deletions: false,
        };
        let parts = cuts.windows(2).map(|cut| {
            let spans = all.spans_in(&KeyRange::new(cut[0].clone(), cut[1].clone()));
            self.merge_part(ChangeRequest { spans, interval: interval.clone(), ..all }, &merge)
        });
        let parts: Vec<_> = parts.collect();
        stream::iter(parts).buffer_unordered(PARALLEL).try_collect::<()>().await?;
        Ok(merge.into_inner().expect("nothing panics while it is held"))
    }

    async fn merge_part(&self, mut request: ChangeRequest, merge: &Mutex<Merge>) -> Result<(), Error> {
        let merge = || merge.lock().expect("nothing panics while it is held");
        while !request.spans.is_empty() {
            request.interval.end = merge().end.clone();
            let page =
                self.answer(|| self.client.changes(&request), || false).await.map_err(not_committed)?;
            page.changes.into_iter().try_for_each(|change| merge().add(page.shard, change))?;
            let Some((key, ts)) = page.resume else { break };
            (request.spans, request.resume) = (request.spans_in(&KeyRange::new(key, [])), ts);
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}
