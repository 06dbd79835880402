//! Reads the versions that some keys got within a past interval.

use std::ops::Range;

use isochrone_base::changes::Position;
use isochrone_base::{KeyRange, Timestamp};
use isochrone_kv::KvStore;
use isochrone_kv::changes::{Window, WindowRequest};
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

/// A window ends early rather than hold more.
const WINDOW_BYTES_MAX: usize = 4 << 20;

/// See the module. A store without a global log has none.
pub struct Versions<'a> {
    store: &'a dyn KvStore,
    spans: Vec<KeyRange>,
    rest: Range<Position>,
}

impl<'a> Versions<'a> {
    /// `spans` ascend, and `upto` is not in the future.
    pub fn new(store: &'a dyn KvStore, spans: Vec<KeyRange>, after: Timestamp, upto: Timestamp) -> Self {
        Versions { store, spans, rest: Position::at(after.next())..Position::at(upto.next()) }
    }

    /// The next ones in commit order. 72000 if they are gone.
    pub async fn next(&mut self) -> Result<Option<Window>, Error> {
        if self.rest.is_empty() || !self.store.has_log() {
            return Ok(None);
        }
        let (spans, interval) = (self.spans.clone(), self.rest.clone());
        let request = WindowRequest { spans, interval, bytes_max: WINDOW_BYTES_MAX };
        let window = self.store.changes(request).await.map_err(kv_error)?;
        self.rest.start = window.end.clone();
        Ok(Some(window))
    }
}
