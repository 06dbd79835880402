//! What a scan does with a range that turns out to be long: it reads it through a program (`pushdown`), or it
//! stops, so that workers can read the rest in parts (`parallel`).

use isochrone_base::row::is_partial;
use isochrone_base::{KeyRange, keyspace};
use isochrone_kv::Lock;
use isochrone_plan::batch::BATCH_ROWS;
use isochrone_plan::node::Scan;
use isochrone_plan::scalar::eval::RowRef;
use isochrone_syntax::stack::Depth;
use isochrone_types::Error;

use super::ScanRun;
use crate::operators::pushdown::Pushdown;
use crate::operators::spans::Spans;
use crate::parallel::fragment::can_run;
use crate::{Exec, Host};

/// A scan that may end early reads so many times more rows itself, before others read ahead of it.
const EARLY_FACTOR: usize = 16;
/// More ranges are better read in batches than as a part each.
const RANGES_MAX: usize = 64;
/// The unit of the settings for the least size of a parallel scan.
const PAGE_BYTES: f64 = 8192.0;

/// For whom a scan runs.
#[derive(Default)]
pub(crate) enum Role {
    /// It reads all its keys itself.
    #[default]
    Whole,
    /// It is an operator, which may hand over its ranges.
    Operator,
    /// It reads only its keys in this range, and stops after about so many rows.
    Part { range: KeyRange, rows_max: usize },
}

/// Does it read ascending ranges of stored keys, which can be cut anywhere?
pub(crate) fn is_divisible(scan: &Scan) -> bool {
    let has_ranges = !scan.point && !scan.skips && scan.searches.is_empty() && scan.sources.is_empty();
    let is_plain = scan.nearest.is_none() && !scan.peek && scan.lock == Lock::None;
    has_ranges
        && is_plain
        && !scan.reverse
        && keyspace::temporary_table_of(&scan.reader.index_prefix).is_none()
}

impl ScanRun {
    pub fn in_role(role: Role) -> Box<ScanRun> {
        Box::new(ScanRun { role, ..ScanRun::default() })
    }

    /// Before it is opened: it becomes a [`Role::Part`]. Programs read a large one from its first row on.
    pub fn limit_to(&mut self, range: KeyRange, rows_max: usize) {
        self.role = Role::Part { range, rows_max };
        self.pushdown = (rows_max >= BATCH_ROWS).then(|| Pushdown::new(false));
    }

    /// A part stops after the rows that it has already read.
    pub fn stop_soon(&mut self) {
        if let Role::Part { rows_max, .. } = &mut self.role {
            *rows_max = 0;
        }
    }

    pub fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    /// Has it stopped in order to have its rest read in parallel?
    pub fn has_handed_over(&self) -> bool {
        self.is_stopped && matches!(self.role, Role::Operator)
    }

    /// May only its first rows be wanted?
    pub fn ends_early(&self) -> bool {
        self.ramp.is_some()
    }

    /// The ranges that it has left.
    pub fn take_ranges(&mut self) -> Vec<KeyRange> {
        self.is_within_range = false;
        self.ranges.drain(..).collect()
    }

    /// Opens a divisible scan only for its ranges.
    pub async fn ranges_of(scan: &Scan, x: &mut Exec<'_>) -> Result<Vec<KeyRange>, Error> {
        let mut run = ScanRun::default();
        run.open(scan, RowRef::NONE, x).await.map(|()| run.take_ranges())
    }

    /// Rows or entries, also those that programs have read.
    pub fn rows_read(&self) -> u64 {
        self.paged as u64 + self.pushdown.as_ref().map_or(0, |pushdown| pushdown.read)
    }

    pub(super) fn open_part(&mut self, scan: &Scan, x: &Exec<'_>) -> Result<(), Error> {
        let Role::Part { range, .. } = &self.role else { return Ok(()) };
        let all =
            Spans { scan, prefix: &scan.reader.index_prefix, row: RowRef::NONE, cx: &x.cx() }.ranges()?;
        self.ranges = all.iter().filter(|own| own.overlaps(range)).map(|own| own.intersect(range)).collect();
        self.is_within_range = !self.ranges.is_empty();
        if !self.allows_programs(scan, x) || scan.used.is_some() {
            self.pushdown = None;
        }
        Ok(())
    }

    fn allows_programs(&self, scan: &Scan, x: &Exec<'_>) -> bool {
        let is_plain = !scan.reverse && !scan.peek && !matches!(x.txn, Host::Detached(..));
        is_plain && self.is_direct(scan) && x.eval.settings.pushdown_after_rows > 0
    }

    /// The page that was just read has a rest.
    pub(super) fn note_long_range(&mut self, scan: &Scan, x: &Exec<'_>) {
        let rows = self.rows.as_slice();
        self.row_bytes =
            rows.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() / rows.len().max(1);
        self.omits = scan.used.is_some() && rows.iter().any(|(key, row)| is_partial(key, row));
        let after =
            x.eval.settings.pushdown_after_rows as usize * if self.ends_early() { EARLY_FACTOR } else { 1 };
        if self.pushdown.is_none() && self.paged >= after && self.allows_programs(scan, x) {
            self.pushdown = Some(Pushdown::new(self.ends_early()));
        }
    }

    #[inline]
    pub(super) fn is_for_shards(&self) -> bool {
        self.is_within_range && self.pushdown.is_some() && !self.omits
    }

    /// Has a program read on in its first range. False: it is to read a page.
    pub(super) async fn read_at_shard(&mut self, scan: &Scan, x: &mut Exec<'_>) -> Result<bool, Error> {
        let Some((pushdown, range)) = self.pushdown.as_mut().zip(self.ranges.front_mut()) else {
            return Ok(false);
        };
        let before = pushdown.read;
        let Some(end) = pushdown.read(scan, range, &self.keys, x).await? else { return Ok(false) };
        x.count_read(scan, 0, pushdown.read - before);
        if end == range.end {
            self.ranges.pop_front();
            self.is_within_range = false;
        } else {
            range.start = end;
        }
        Ok(true)
    }

    /// Does it end here, although it has ranges left?
    #[inline]
    pub(super) fn stops(&mut self, scan: &Scan, x: &mut Exec<'_>) -> bool {
        if !self.is_stopped && (self.is_within_range || x.eval.settings.parallel.is_forced) {
            self.is_stopped = match self.role {
                _ if self.ranges.is_empty() => false,
                Role::Whole => false,
                Role::Operator => self.hands_over(scan, x),
                Role::Part { rows_max, .. } => self.rows_read() >= rows_max.max(1) as u64,
            };
        }
        self.is_stopped
    }

    fn hands_over(&mut self, scan: &Scan, x: &mut Exec<'_>) -> bool {
        let settings = x.eval.settings.parallel;
        let read = self.rows_read() as f64;
        let rows = if self.ends_early() { read } else { read.max(scan.found) };
        let pages = if scan.index == 0 { settings.table_pages } else { settings.index_pages };
        let is_large = rows * self.row_bytes as f64 >= f64::from(pages) * PAGE_BYTES || settings.is_forced;
        if !is_large || self.omits || self.offset > 0 || self.ranges.len() > RANGES_MAX {
            return false;
        }
        let has_workers =
            settings.workers_per_scan > 0 && settings.workers > 0 && x.catalog.names().is_some();
        let may_wait = x.plan.depth() == Depth::Shallow && !matches!(x.txn, Host::Detached(..));
        if has_workers
            && may_wait
            && is_divisible(scan)
            && scan.filter.iter().all(|filter| can_run(filter, x))
        {
            x.state.has_handed_over = true;
            return true;
        }
        self.role = Role::Whole;
        false
    }
}
