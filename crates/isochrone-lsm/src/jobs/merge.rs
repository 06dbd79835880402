//! Carries a plan out. A merge is the one way in which rows leave the files.
//!
//! It keeps the newest row of each key, and makes a deletion of it if it has expired. It drops that too if a range
//! tombstone hides it, or if it is a deletion and no older table may have its key. It moves the live values of the
//! survey's victims to new value files.
//!
//! Invariant RG3: only a range tombstone that is durable removes rows from the files.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_base::{Bytes, Key, KeyRange, bank};

use super::output::{Output, may_have};
use crate::Result;
use crate::pick::{Action, Garbage, Plan};
use crate::range_tombstones::RangeTombstones;
use crate::scan::{Merge, Source, Write};
use crate::table::{Run, Stream};
use crate::version::{Edit, Version, stack};
use crate::view::{View, referenced_file};

/// See the module.
pub(crate) struct Compaction {
    pub plan: Arc<Plan>,
    /// The durable state in which it was chosen.
    view: View,
    rows: Merge,
    /// Those that may hide rows of its inputs.
    tombstones: RangeTombstones,
    /// The runs whose rows are older than those of its inputs.
    older: Vec<Run>,
    /// The highest threshold of expiry in its range, which spares most rows the search for theirs.
    threshold_max: u64,
    /// The next one comes last.
    fences: Vec<Key>,
    garbage: Arc<Garbage>,
    output: Output,
}

fn older_runs(version: &Version, plan: &Plan, inputs: &BTreeSet<u64>) -> Vec<Run> {
    let level_0 = &version.levels[0];
    let older = level_0.iter().take_while(|table| plan.level == 0 && !inputs.contains(&table.id())).count();
    let lower = version.levels[plan.level + 1..].iter().filter(|run| !run.is_empty());
    let all = stack(&level_0[..older]).into_iter().chain(lower.cloned());
    all.skip(bank::has("deletion-dropped-early").into()).collect()
}

impl Compaction {
    pub fn new(plan: Arc<Plan>, view: &View, garbage: Arc<Garbage>) -> Compaction {
        let (version, inputs) = (&view.version, plan.input_ids());
        let source = |run: &Run| {
            let tables = run.iter().filter(|table| inputs.contains(&table.id()));
            Box::new(Stream::new(tables.cloned().collect())) as Box<dyn Source>
        };
        let durable =
            if bank::has("purge-before-the-flush") { &view.tombstones } else { &version.tombstones };
        let tombstones = durable.0.iter().filter(|tombstone| tombstone.range.overlaps(&plan.range));
        let mut output = Output::new(&view.files, plan.level);
        output.compresses = plan.level > 0;
        Compaction {
            view: view.durable(),
            rows: Merge::new(version.runs.iter().map(source).collect(), &KeyRange::all(), false),
            tombstones: RangeTombstones(tombstones.cloned().collect()),
            older: older_runs(version, &plan, &inputs),
            threshold_max: version.expiry.within(&plan.range).max().unwrap_or(0),
            fences: plan.fences(version, &view.files.config, &view.files.layout).into_iter().rev().collect(),
            garbage,
            output,
            plan,
        }
    }

    /// The last step returns the edit.
    pub fn step(&mut self) -> Result<Option<Edit>> {
        let Plan { action, inputs, level, .. } = &*self.plan;
        let edit = match action {
            Action::Drop => Some(Edit::default()),
            Action::Move => Some(Edit { added: inputs.clone(), level: *level, ..Edit::default() }),
            Action::Merge | Action::Collect => self.merge()?,
        };
        Ok(edit.map(|edit| Edit { removed: self.plan.inputs.clone(), ..edit }))
    }

    fn merge(&mut self) -> Result<Option<Edit>> {
        let mut bytes = 0;
        while bytes < self.view.files.config.step_bytes() {
            let Some(mut row) = self.rows.next().transpose()? else { return self.output.finish().map(Some) };
            bytes += row.bytes();
            let dead_from = |value: &mut Bytes| (self.view.files.layout.dead_from)(&row.key, value);
            row.value.take_if(|value| {
                let has_expired =
                    |time| time <= self.threshold_max && time <= self.view.version.expiry.at(&row.key);
                dead_from(value).is_some_and(has_expired)
            });
            if self.tombstones.hides(&row) || row.value.is_none() && !may_have(&self.older, &row.key) {
                continue;
            }
            while self.fences.pop_if(|fence| **fence <= *row.key).is_some() {
                self.output.end_table()?;
            }
            bytes += self.relocate(&mut row)?;
            self.output.push(row)?;
        }
        Ok(None)
    }

    /// Moves the value of a row out of a victim, and returns its bytes. A row that newer ones hide keeps its
    /// reference, which nobody will follow.
    #[inline]
    fn relocate(&mut self, Write { key, value, .. }: &mut Write) -> Result<u64> {
        let file = value.as_ref().and_then(|stored| referenced_file(&self.view.files.layout, key, stored));
        let Some(file) = file.filter(|file| self.garbage.victims.contains(file)) else { return Ok(0) };
        let live = self
            .view
            .is_live(file, key)
            .and_then(|is_live| is_live.then(|| self.view.separated_value(key, file, u64::MAX)).transpose());
        match live {
            Ok(Some(moved)) => {
                let bytes = moved.len() as u64;
                *value = Some(self.output.separate(key, moved)?);
                Ok(bytes)
            }
            // Other merges have to go on, and the value stays where it is.
            Err(error) if self.plan.action == Action::Collect => Err(error),
            Ok(None) | Err(_) => Ok(0),
        }
    }
}
