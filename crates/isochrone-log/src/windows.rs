//! The windows that the readers of a gateway share, and what one of them has made of a window for all.
//!
//! Readers that ask for the same window wait for one read. While there are several readers, the latest small windows are kept, and
//! a follower that is a little behind ends its own windows where those end. So followers that fall behind still share their work.
//!
//! Bounds: [`KEPT_MAX`] windows and the bytes that the reader names; past them the oldest go. All go with the last reader. Nothing
//! here is needed for a right answer: what is not found is read again.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, Weak};

use isochrone_base::changes::{Change, Position};
use isochrone_base::memory::Account;
use isochrone_base::sync::lock;
use isochrone_base::{Bytes, KeyRange, ShardId, Timestamp};
use isochrone_kv::KvStore;
use isochrone_kv::changes::{Window, WindowRequest};
use isochrone_types::Error;
use isochrone_types::settings::{ByteaOutput, DateOrder, DateStyle, IntervalStyle};
use isochrone_types::store_error::kv_error;
use tokio::sync::OnceCell;

use crate::retention;

/// About a second of a busy follower's windows, half of which are of the catalog.
const KEPT_MAX: usize = 512;

/// A window that was read, or is being read.
pub struct SharedWindow {
    request: WindowRequest,
    window: OnceCell<Window>,
    gone: OnceCell<BTreeSet<u32>>,
    /// Its changes as lines of JSON, and as server-sent events; `None`: they take too much memory.
    pub json: [OnceCell<Option<Text>>; 2],
}

impl SharedWindow {
    /// Its changes in the order of the log; empty until it has been read.
    pub fn changes(&self) -> &[(ShardId, Change)] {
        self.window.get().map_or(&[], |window| &window.changes)
    }

    /// What its changes take in memory.
    pub fn bytes(&self) -> usize {
        self.window.get().map_or(0, Window::bytes)
    }

    /// GL7: the table ids whose rows may have been cleared before it was read.
    pub async fn gone(&self, store: &dyn KvStore) -> Result<&BTreeSet<u32>, Error> {
        self.gone.get_or_try_init(|| retention::gone_since(store, self.request.interval.start.ts)).await
    }
}

/// See the module. Each reader holds it.
#[derive(Default)]
pub struct SharedWindows(Mutex<State>);

#[derive(Default)]
struct State {
    /// Those that somebody has or waits for.
    known: Vec<Weak<SharedWindow>>,
    kept: VecDeque<Arc<SharedWindow>>,
}

impl State {
    fn known(&self) -> impl Iterator<Item = Arc<SharedWindow>> {
        self.known.iter().rev().filter_map(Weak::upgrade)
    }
}

impl SharedWindows {
    /// Those of the gateway's other readers, if it has any.
    pub(crate) fn of(gateway: &Mutex<Weak<SharedWindows>>) -> Arc<SharedWindows> {
        let mut gateway = lock(gateway);
        let windows = gateway.upgrade().unwrap_or_default();
        *gateway = Arc::downgrade(&windows);
        windows
    }

    /// A window and its end.
    pub async fn fetch(
        self: &Arc<Self>,
        store: &dyn KvStore,
        request: WindowRequest,
        kept_bytes_max: usize,
    ) -> Result<(Arc<SharedWindow>, Position), Error> {
        let shared = {
            let mut state = lock(&self.0);
            let found = state.known().find(|known| known.request == request);
            found.unwrap_or_else(|| {
                let (window, gone, json) = Default::default();
                let new = Arc::new(SharedWindow { request, window, gone, json });
                state.known.retain(|window| window.strong_count() > 0);
                state.known.push(Arc::downgrade(&new));
                new
            })
        };
        let mut is_new = false;
        let read = shared.window.get_or_try_init(|| {
            is_new = true;
            store.changes(shared.request.clone())
        });
        let end = read.await.map_err(kv_error)?.end.clone();
        if is_new {
            let kept = &mut lock(&self.0).kept;
            if Arc::strong_count(self) == 1 {
                kept.clear();
            } else if shared.bytes() <= kept_bytes_max {
                kept.push_back(shared.clone());
            }
            while kept.len() > KEPT_MAX || kept.iter().map(|w| w.bytes()).sum::<usize>() > kept_bytes_max {
                kept.pop_front();
            }
        }
        Ok((shared, end))
    }

    /// The last timestamp of the longest window of this span that begins at `start` and ends by `upto`.
    pub fn last_of(&self, span: &KeyRange, start: &Position, upto: Timestamp) -> Option<Timestamp> {
        let state = lock(&self.0);
        let here = state
            .known()
            .filter(|w| w.request.interval.start == *start && w.request.spans == std::slice::from_ref(span));
        here.map(|w| w.request.interval.end.ts.prev()).filter(|last| *last <= upto).max()
    }
}

/// The settings that the text of a value depends on.
pub type Styles = (String, DateStyle, DateOrder, IntervalStyle, ByteaOutput, i32);

/// The changes of a plain window, each commit timestamp with its mark.
pub struct Text {
    /// The encoded changes.
    pub bytes: Bytes,
    /// The settings that they were encoded with.
    pub styles: Styles,
    /// The charge for `bytes`.
    pub _memory: Account,
}
