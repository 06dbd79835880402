//! Chooses the next job. It is a pure function of the version, the running jobs, the last survey and the free disk.
//!
//! | Reason | Job |
//! |---|---|
//! | A range tombstone hides whole tables, or they have expired | drop them unread |
//! | A table of level 0 overlaps nothing older | move it down, as far as it goes |
//! | Level 0 has too many runs or bytes | merge it into the base level, or within itself |
//! | A level is larger than its target | merge the table that costs least into the next level |
//! | Garbage pays for a merge | merge what hides it down, or write its table again |
//!
//! Invariant LS4: running jobs share no table. Below level 0, no two of them write to overlapping ranges of one
//! level. So any order of their edits keeps the levels sorted (LS2).

pub(crate) mod levels;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isochrone_base::{Key, KeyRange, bank};

use self::levels::{LEVEL_0_RUNS, Targets};
use crate::table::{Table, covering, overlapping};
use crate::version::{LAST_LEVEL, LEVELS, Version, bytes_of, stack};
use crate::{Config, Layout};

/// A merge is worth its garbage if that is this part of its input: on a busy tree, and on an idle one.
const GARBAGE_PARTS: [u64; 2] = [2, 8];
/// Such a merge comes before that of a level which is less than so many times its target.
const GARBAGE_URGENCY: f64 = 1.5;
/// Level 0 is merged within itself while a merge into the base level would write so many times its size.
const LEVEL_0_OVERLAP_MAX: u64 = 8;
/// Such a merge takes at most the bytes of so many tables.
const LEVEL_0_MERGE_TABLES: u64 = 8;
/// A merge for garbage leaves room on the disk for so many flushes.
const RESERVED_FLUSHES: u64 = 4;

/// What a survey has found. Tables and value files go by their ids.
#[derive(Default, Debug)]
pub(crate) struct Garbage {
    /// The bytes of older tables that a table's rows and deletions hide.
    pub hidden_by: BTreeMap<u64, u64>,
    /// The bytes of a table that range tombstones hide, or that have expired.
    pub hidden_in: BTreeMap<u64, u64>,
    /// Tables that are to be written again at any price, so that a range tombstone or a value file can go.
    pub due: BTreeSet<u64>,
    /// Value files whose live values are to move to new ones.
    pub victims: BTreeSet<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    Drop,
    Move,
    Merge,
    /// A merge that only frees space.
    Collect,
}

/// A job that has been chosen.
pub(crate) struct Plan {
    pub action: Action,
    pub inputs: Vec<Arc<Table>>,
    /// The level that it writes to.
    pub level: usize,
    /// It holds all keys of the inputs.
    pub range: KeyRange,
}

impl Plan {
    fn new(action: Action, inputs: Vec<Arc<Table>>, level: usize) -> Option<Plan> {
        let start = inputs.iter().map(|table| table.first_key()).min()?;
        let last = inputs.iter().map(|table| table.last_key()).max()?;
        let range = KeyRange::new(start, KeyRange::point(last).end);
        Some(Plan { action, inputs, level, range })
    }

    /// Merges all tables into the last level.
    pub fn everything(version: &Version) -> Option<Plan> {
        Plan::new(Action::Merge, version.tables().cloned().collect(), LAST_LEVEL)
    }

    pub fn input_ids(&self) -> BTreeSet<u64> {
        self.inputs.iter().map(|table| table.id()).collect()
    }

    /// Ascending keys before which a merge must end its table. So no output overlaps a table that stays in its
    /// level, a large one below that no input overlaps, or much more of the next level than is usual. And a large
    /// family shares no table with the keys before it.
    pub fn fences(&self, version: &Version, config: &Config, layout: &Layout) -> Vec<Key> {
        let within = |level: usize| {
            let run = version.levels.get(level).filter(|_| self.level > 0).map_or(&[][..], |run| run);
            &run[overlapping(run, &self.range)]
        };
        let (inputs, mut bytes) = (self.input_ids(), 0);
        let staying = within(self.level).iter().filter(|table| !inputs.contains(&table.id()));
        let far = within(self.level + 1).iter().filter(|table| {
            let is_far = bytes > 2 * config.level_factor * config.table_bytes;
            bytes = table.file_bytes + if is_far { 0 } else { bytes };
            is_far
        });
        let is_large = |table: &&Arc<Table>| table.properties.plain_bytes >= config.small_table_bytes();
        let lower =
            version.levels[self.level + 1..].iter().flat_map(|run| &run[overlapping(run, &self.range)]);
        let untouched = lower.filter(is_large).filter(|table| {
            let range = table.key_range();
            !self.inputs.iter().any(|input| input.overlaps(&range))
        });
        let families = self.inputs.iter().filter(is_large).filter_map(|table| {
            Some((layout.family_of)(table.first_key())).filter(|family| table.last_key().starts_with(family))
        });
        let tables = staying.chain(far).chain(untouched).map(|table| table.first_key());
        let mut fences = Vec::from_iter(tables.chain(families).map(<[u8]>::to_vec));
        fences.sort_unstable();
        fences
    }
}

/// All that the choice depends on.
pub(crate) struct Situation<'a> {
    pub config: &'a Config,
    pub version: &'a Version,
    pub running: &'a [Arc<Plan>],
    pub garbage: &'a Garbage,
    /// Tables that a merge for garbage has failed to read.
    pub damaged: &'a BTreeSet<u64>,
    /// Hardly anything is written.
    pub is_idle: bool,
    pub free_bytes: u64,
}

/// See the module.
pub(crate) fn pick(situation: &Situation) -> Option<Plan> {
    let busy = situation.running.iter().flat_map(|plan| plan.input_ids()).collect();
    let picker = Picker { of: situation, busy, targets: Targets::of(situation.version, situation.config) };
    picker.drop_hidden().or_else(|| picker.move_down()).or_else(|| picker.merge())
}

struct Picker<'a> {
    of: &'a Situation<'a>,
    busy: BTreeSet<u64>,
    targets: Targets,
}

impl Picker<'_> {
    fn level(&self, level: usize) -> &[Arc<Table>] {
        &self.of.version.levels[level]
    }

    fn is_free(&self, table: &Table) -> bool {
        !self.busy.contains(&table.id())
    }

    fn is_small(&self, table: &Table) -> bool {
        table.properties.plain_bytes < self.of.config.small_table_bytes()
    }

    fn is_written(&self, level: usize, range: &KeyRange) -> bool {
        level > 0 && self.of.running.iter().any(|plan| plan.level == level && plan.range.overlaps(range))
    }

    /// LS4.
    fn may_run(&self, plan: &Plan) -> bool {
        plan.inputs.iter().all(|table| self.is_free(table)) && !self.is_written(plan.level, &plan.range)
    }

    /// The level that level 0 is merged into. Those between them are empty.
    fn base_level(&self) -> usize {
        let is_used = |level: &usize| {
            self.targets.0[*level] > 0
                || !self.level(*level).is_empty()
                || self.is_written(*level, &KeyRange::all())
        };
        (1..LEVELS).find(is_used).unwrap_or(LAST_LEVEL)
    }

    fn drop_hidden(&self) -> Option<Plan> {
        let (version, mut hidden) = (self.of.version, BTreeMap::new());
        for tombstone in &version.tombstones.0 {
            let is_hidden =
                |table: &&Arc<Table>| table.properties.seqno_max < tombstone.seqno() && self.is_free(table);
            hidden.extend(
                version.tables_in(&tombstone.range).filter(is_hidden).map(|table| (table.id(), table)),
            );
        }
        for (place, run) in version.runs.iter().enumerate() {
            let has_expired = |table: &&Arc<Table>| {
                let Some(time) = table.properties.dead_from(0..table.properties.data_bytes) else {
                    return false;
                };
                let range = table.key_range();
                // Its rows may hide older ones.
                let is_oldest =
                    version.runs[place + 1..].iter().all(|older| overlapping(older, &range).is_empty());
                (is_oldest || bank::has("expired-table-hides-nothing"))
                    && version.expiry.within(&range).all(|threshold| time <= threshold)
                    && self.is_free(table)
            };
            hidden.extend(run.iter().filter(has_expired).map(|table| (table.id(), table)));
        }
        Plan::new(Action::Drop, hidden.into_values().cloned().collect(), 0)
    }

    /// So sorted loads and received snapshots are written only once.
    fn move_down(&self) -> Option<Plan> {
        let tables = self.level(0);
        let destination = |(at, table): (usize, &Arc<Table>)| {
            let range = table.key_range();
            let counts = |older: &&Arc<Table>| !(bank::has("move-passes-older-rows") && self.is_small(older));
            let is_lowest = !tables[..at].iter().filter(counts).any(|older| older.overlaps(&range));
            let is_open = |level: &usize| {
                overlapping(self.level(*level), &range).is_empty() && !self.is_written(*level, &range)
            };
            let level = (1..LEVELS).take_while(is_open).last().filter(|level| *level >= self.base_level());
            level
                .filter(|_| is_lowest && self.is_free(table) && !self.is_small(table))
                .map(|level| (level, at))
        };
        let movable = Vec::from_iter(tables.iter().enumerate().filter_map(destination));
        let level = movable.first()?.0;
        let inputs = movable.iter().filter(|(to, _)| *to == level).map(|(_, at)| tables[*at].clone());
        Plan::new(Action::Move, inputs.collect(), level)
    }

    /// The most urgent merge that can run.
    fn merge(&self) -> Option<Plan> {
        let Situation { version, config, running, garbage, .. } = self.of;
        let urgency = |level| self.targets.urgency(version, config, level);
        // One more than there are threads, so that a long merge does not hold up all others.
        let merges = running.iter().filter(|plan| plan.level > 0 || plan.action == Action::Collect);
        if merges.count() > config.compaction_threads.max(1) {
            return self.merge_within_level_0();
        }
        let mut reasons = Vec::from_iter((0..LAST_LEVEL).map(|level| (urgency(level), Some(level))));
        reasons.push((if garbage.due.is_empty() { GARBAGE_URGENCY } else { f64::INFINITY }, None));
        reasons.retain(|(urgency, _)| *urgency >= 1.0);
        reasons.sort_by(|a, b| b.0.total_cmp(&a.0));
        reasons.into_iter().find_map(|(_, level)| match level {
            Some(0) => self.relieve_level_0(),
            Some(level) => self.relieve(level),
            None => self.collect(),
        })
    }

    /// Merges tables with those of a lower level that they overlap, and with small neighbours of these.
    fn merge_into(&self, action: Action, mut inputs: Vec<Arc<Table>>, level: usize) -> Option<Plan> {
        let (run, mut taken) = (self.level(level), BTreeSet::new());
        for table in &inputs {
            let span = overlapping(run, &table.key_range());
            let neighbours = span.start.checked_sub(1).into_iter().chain([span.end]);
            let is_wanted = |at: &usize| run.get(*at).is_some_and(|t| self.is_small(t) && self.is_free(t));
            taken.extend(neighbours.filter(is_wanted).chain(span));
        }
        inputs.extend(taken.into_iter().map(|at| run[at].clone()));
        Plan::new(action, inputs, level).filter(|plan| self.may_run(plan))
    }

    fn relieve_level_0(&self) -> Option<Plan> {
        let down = self.merge_into(Action::Merge, self.level(0).to_vec(), self.base_level());
        let is_cheap = |plan: &Plan| bytes_of(&plan.inputs) <= LEVEL_0_OVERLAP_MAX * bytes_of(self.level(0));
        if down.as_ref().is_some_and(is_cheap) { down } else { self.merge_within_level_0().or(down) }
    }

    /// Takes the newest tables, so that the result can stand in their place.
    fn merge_within_level_0(&self) -> Option<Plan> {
        let (tables, mut bytes) = (self.level(0), 0);
        let fits = |table: &&Arc<Table>| {
            bytes += table.file_bytes;
            self.is_free(table) && bytes <= LEVEL_0_MERGE_TABLES * self.of.config.table_bytes
        };
        let newest = &tables[tables.len() - tables.iter().rev().take_while(fits).count()..];
        Plan::new(Action::Merge, newest.to_vec(), 0).filter(|_| stack(newest).len() >= LEVEL_0_RUNS)
    }

    /// Takes a table of a level to the next, with those of its own level that need no further table there.
    fn push_down(&self, action: Action, level: usize, table: &Arc<Table>) -> Option<Plan> {
        let (run, next) = (self.level(level), self.level(level + 1));
        let below = Plan::new(action, next[overlapping(next, &table.key_range())].to_vec(), level + 1);
        let Some(Plan { range, .. }) = below else {
            return match action == Action::Collect || self.is_small(table) {
                true => self.merge_into(action, vec![table.clone()], level + 1),
                false => Plan::new(Action::Move, vec![table.clone()], level + 1).filter(|p| self.may_run(p)),
            };
        };
        let comes_along =
            |other: &&Arc<Table>| other.id() == table.id() || other.lies_in(&range) && self.is_free(other);
        let inputs = run[overlapping(run, &range)].iter().filter(comes_along);
        self.merge_into(action, inputs.cloned().collect(), level + 1)
    }

    fn relieve(&self, level: usize) -> Option<Plan> {
        let next = self.level(level + 1);
        let price = |table: &Arc<Table>| {
            let gain = table.file_bytes + self.of.garbage.hidden_by.get(&table.id()).unwrap_or(&0);
            bytes_of(&next[overlapping(next, &table.key_range())]).saturating_mul(1_024) / gain
        };
        let mut tables = Vec::from_iter(self.level(level));
        tables.sort_by_cached_key(|table| price(table));
        tables.into_iter().find_map(|table| self.push_down(Action::Merge, level, table))
    }

    /// One merge at a time frees space. Each takes rows a level down or drops garbage, so they come to an end.
    fn collect(&self) -> Option<Plan> {
        let Situation { version, config, running, garbage, damaged, is_idle, free_bytes } = self.of;
        if running.iter().any(|plan| plan.action == Action::Collect) {
            return None;
        }
        let merged: u64 = running.iter().map(|plan| bytes_of(&plan.inputs)).sum();
        let reserved_bytes = merged + RESERVED_FLUSHES * config.memtable_bytes;
        let of = |bytes: &BTreeMap<u64, u64>, table: &Table| bytes.get(&table.id()).copied().unwrap_or(0);
        let deletions = |table: &Table| {
            let share = table.properties.deletions as f64 / table.properties.rows as f64;
            (table.file_bytes as f64 * share) as u64
        };
        // What a merge frees in the end. In its own level, a table frees only itself.
        let gain = |plan: &Plan| {
            let stays = |table: &Table| match plan.level {
                0 => true,
                level => covering(self.level(level), table.first_key()).is_some_and(|t| t.id() == table.id()),
            };
            let gain = |table: &Arc<Table>| match stays(table) {
                true if plan.level < LAST_LEVEL => of(&garbage.hidden_in, table),
                _ => of(&garbage.hidden_in, table) + of(&garbage.hidden_by, table) + deletions(table),
            };
            plan.inputs.iter().map(gain).sum::<u64>()
        };
        let is_worthwhile = |plan: &Plan| {
            let (gain, cost) = (gain(plan), bytes_of(&plan.inputs));
            let is_due = matches!(&plan.inputs[..], [table] if garbage.due.contains(&table.id()));
            // What it hides in other tables is still there when it ends.
            let inside = |table: &Arc<Table>| match plan.level {
                LAST_LEVEL => of(&garbage.hidden_in, table) + of(&garbage.hidden_by, table),
                _ => of(&garbage.hidden_in, table),
            };
            (is_due || gain * GARBAGE_PARTS[usize::from(*is_idle)] >= cost)
                && cost.saturating_sub(plan.inputs.iter().map(inside).sum()) + reserved_bytes <= *free_bytes
                && plan.inputs.iter().all(|table| !damaged.contains(&table.id()))
                && self.may_run(plan)
        };
        let tables = || (0..LEVELS).flat_map(|level| version.levels[level].iter().map(move |t| (level, t)));
        let in_place = tables()
            .filter(|(level, table)| {
                garbage.due.contains(&table.id())
                    || of(&garbage.hidden_in, table) > 0
                    || *level == LAST_LEVEL && deletions(table) > 0
            })
            .filter_map(|(level, table)| Plan::new(Action::Collect, vec![table.clone()], level));
        let lower = tables()
            .filter(|(level, table)| {
                (1..LAST_LEVEL).contains(level) && of(&garbage.hidden_by, table) + deletions(table) > 0
            })
            .filter_map(|(level, table)| self.push_down(Action::Collect, level, table));
        let level_0 = self.merge_into(Action::Collect, self.level(0).to_vec(), self.base_level());
        in_place.chain(level_0).chain(lower).find(is_worthwhile)
    }
}
