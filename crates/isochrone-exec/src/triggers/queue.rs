//! What a statement with triggers leaves for its end: AFTER triggers, and the actions and checks of keys.
//!
//! They share one queue, which is ordered by row and then by name. An action or a check has the name of the
//! internal trigger that does its work in PostgreSQL. The queue is charged to the statement (53200), but a
//! long one keeps the rows of its triggers in a store that spills.
//!
//! It runs in rounds. Deferred tasks leave at the start of theirs, so they precede what its triggers defer.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use isochrone_base::Key;
use isochrone_base::memory::Account;
use isochrone_catalog::descriptor::{IndexDescriptor, ReferentialAction, TableDescriptor};
use isochrone_catalog::routines::Event;
use isochrone_catalog::snapshot::index_oid;
use isochrone_catalog::variables::Transition;
use isochrone_plan::batch::ROW_BYTES;
use isochrone_plan::writes::references::{Link, Side, Values, weight};
use isochrone_plan::writes::triggers::BoundTrigger;
use isochrone_types::spill::RowStore;
use isochrone_types::{Datum, Error};

use crate::constraints::checks::{Checks, Deferred};
use crate::triggers::firing::Firing;

/// From so many tasks on, triggers are stored.
const STORED_FROM: usize = 64;
/// A stored trigger is compared with so many of the last kinds.
const KINDS_COMPARED: usize = 32;

/// A key that the parent has lost, and the one that took its place; `None`: the row was deleted.
pub(crate) type Loss = (Values, Option<Values>);

/// The oid of a table, and what is done to it.
pub(crate) type Subject = (u32, Event);

/// Makes an empty store.
pub(crate) type NewStore<'a> = &'a dyn Fn() -> RowStore;

/// An entry of the queue.
pub(crate) enum Task {
    /// A trigger, with the number of its [`Group`] and that group's count of ended statements.
    Fire { firing: Firing, group: usize, ended: usize },
    /// Row triggers: these rows of [`Queue::stored`]. They leave the queue as `Fire`, each in its turn if it is
    /// deferred, or else in the round.
    Stored(Range<usize>),
    /// The action or the check for a lost key. `part` is the [`Queue::part`] that has led to it.
    Parent { link: Arc<Link>, loss: Loss, part: usize },
    /// The check of a child row. `is_repeat`: an earlier row waits for a check of the same key.
    Child { link: Arc<Link>, values: Values, row: Key, is_repeat: bool },
    /// The check of a deferrable unique or exclusion constraint.
    Unique { table: Arc<TableDescriptor>, index: Box<IndexDescriptor>, values: Values },
}

impl Task {
    /// Its place among the tasks of one row. Constraints of one kind run in the order of their creation.
    fn rank(&self) -> (&str, u32) {
        match self {
            Task::Fire { firing, .. } => (&firing.bound.trigger.name, 0),
            Task::Stored(_) => ("", 0),
            Task::Parent { link, .. } => ("RI_ConstraintTrigger_a_", link.key.oid),
            Task::Child { link, .. } => ("RI_ConstraintTrigger_c_", link.key.oid),
            Task::Unique { index, .. } if index.is_primary() => ("PK_ConstraintTrigger_", index.id),
            Task::Unique { index, .. } => ("Unique_ConstraintTrigger_", index.id),
        }
    }

    fn is_deferred(&self, deferred: &Deferred) -> bool {
        match self {
            Task::Fire { firing, .. } => deferred.defers_trigger(&firing.bound.trigger),
            Task::Stored(_) => false,
            Task::Parent { link, loss: (_, new), .. } => {
                link.key.action(new.is_none()) == ReferentialAction::NoAction && deferred.defers(&link.key)
            }
            Task::Child { link, .. } => deferred.defers(&link.key),
            Task::Unique { table, index, .. } => {
                deferred.defers_unique(index_oid(table.oid, index.id), index)
            }
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Task::Fire { firing, .. } => firing.bytes(),
            Task::Stored(_) => 0,
            Task::Parent { loss: (old, new), .. } => weight(old) + new.as_deref().map_or(0, weight),
            Task::Child { values, row, .. } => weight(values) + row.len(),
            Task::Unique { values, .. } => weight(values) + size_of::<IndexDescriptor>(),
        }
    }
}

/// Changes of one [`Subject`] that share their statement triggers and transition tables. Once a trigger has
/// been given those tables, further changes begin a new group.
#[derive(Default)]
struct Group {
    /// The old and the new rows, if a trigger wants them.
    rows: [Option<Arc<RowStore>>; 2],
    /// How many of its statements have ended. Each action counts as one.
    ended: usize,
}

/// What stored triggers have in common.
struct Kind {
    bound: Arc<BoundTrigger>,
    event: Event,
    group: usize,
    /// As it was when the running round began.
    is_deferred: bool,
}

/// See the module.
pub(crate) struct Queue {
    /// What is left of the running round.
    round: VecDeque<Task>,
    /// The tasks of the next one.
    tasks: Vec<Task>,
    /// The tasks of the row that is being written.
    staged: Vec<Task>,
    /// The number of a kind, OLD and NEW.
    stored: Option<RowStore>,
    /// The triggers of those rows.
    kinds: Vec<Kind>,
    groups: Vec<Group>,
    /// The numbers of the groups that still take changes.
    open: BTreeMap<Subject, usize>,
    /// The running part of the statement: 0 is the main one, and the changes of WITH count from 1.
    pub part: usize,
    pub memory: Account,
}

impl Queue {
    pub fn new(memory: Account) -> Box<Queue> {
        let (round, tasks, staged, groups, open, stored, kinds) = Default::default();
        Box::new(Queue { round, tasks, staged, stored, kinds, groups, open, part: 0, memory })
    }

    fn group(&mut self, subject: Subject) -> usize {
        *self.open.entry(subject).or_insert_with(|| {
            self.groups.push(Group::default());
            self.groups.len() - 1
        })
    }

    /// A statement or an action begins. True if it is the first of its group.
    pub fn begin(&mut self, subject: Subject) -> Result<bool, Error> {
        let known = self.groups.len();
        let is_first = self.group(subject) == known;
        if is_first {
            self.memory.grow(size_of::<Group>() + 2 * ROW_BYTES)?;
        }
        Ok(is_first)
    }

    /// It ends. This cancels the statement triggers of its group that have not fired yet.
    pub fn end(&mut self, subject: Subject) {
        let group = self.group(subject);
        self.groups[group].ended += 1;
    }

    /// Adds a row to the old (0) or the new (1) transition table.
    pub fn capture(
        &mut self,
        subject: Subject,
        side: usize,
        row: impl Iterator<Item = Datum>,
        new: NewStore<'_>,
    ) -> Result<(), Error> {
        let group = self.group(subject);
        let rows = Arc::get_mut(self.groups[group].rows[side].get_or_insert_with(|| Arc::new(new())));
        rows.ok_or_else(|| Error::internal("a transition table grows while it is read"))?.push(row)
    }

    /// The transition tables for a trigger that fires now.
    pub fn transitions(&mut self, firing: &Firing, group: usize) -> Vec<Arc<Transition>> {
        let sides = firing.bound.trigger.transitions.iter().zip(&self.groups[group].rows);
        let tables = Vec::from_iter(sides.filter_map(|(name, rows)| {
            let (name, columns) = (name.clone()?, firing.bound.table.columns.clone());
            Some(Arc::new(Transition { name, columns, rows: rows.clone() }))
        }));
        if !tables.is_empty() {
            self.open.retain(|_, open| *open != group);
        }
        tables
    }

    /// Keeps a task for the next [`Queue::push_staged`].
    pub fn stage(&mut self, task: Task) {
        self.staged.push(task);
    }

    /// The same for a trigger.
    pub fn stage_firing(&mut self, firing: Firing) {
        let group = self.group((firing.bound.table.oid, firing.event));
        self.stage(Task::Fire { firing, group, ended: self.groups[group].ended });
    }

    /// Queues the tasks of one row, or of the end of a statement.
    pub fn push_staged(&mut self, new: NewStore<'_>) -> Result<(), Error> {
        // A load whose rows fire nothing takes no memory for each row.
        if !self.staged.iter().any(|task| matches!(task, Task::Fire { .. })) {
            self.staged.retain(|task| !matches!(task, Task::Child { is_repeat: true, .. }));
        }
        self.staged.sort_by(|a, b| a.rank().cmp(&b.rank()));
        let mut staged = std::mem::take(&mut self.staged);
        for task in staged.drain(..) {
            let is_long = self.stored.is_some() || self.tasks.len() >= STORED_FROM;
            match task {
                Task::Fire { firing, group, .. } if is_long && firing.bound.trigger.row => {
                    self.store(firing, group, new)?
                }
                task => {
                    self.memory.grow(task.bytes())?;
                    self.tasks.push(task);
                }
            }
        }
        self.staged = staged;
        Ok(())
    }

    fn store(
        &mut self,
        Firing { bound, event, rows }: Firing,
        group: usize,
        new: NewStore<'_>,
    ) -> Result<(), Error> {
        let is_alike = |at: &usize| {
            let kind = &self.kinds[*at];
            Arc::ptr_eq(&kind.bound, &bound) && (kind.event, kind.group) == (event, group)
        };
        let kind =
            (0..self.kinds.len()).rev().take(KINDS_COMPARED).find(is_alike).unwrap_or(self.kinds.len());
        if kind == self.kinds.len() {
            self.memory.grow(ROW_BYTES)?;
            self.kinds.push(Kind { bound, event, group, is_deferred: false });
        }
        let stored = self.stored.get_or_insert_with(new);
        match self.tasks.last_mut() {
            Some(Task::Stored(last)) => last.end += 1,
            _ => self.tasks.push(Task::Stored(stored.len()..stored.len() + 1)),
        }
        stored.push([Datum::Int8(kind as i64)].into_iter().chain(rows))
    }

    /// A stored trigger and its group, if it is deferred or not as wanted.
    pub fn load(&self, row: usize, deferred: bool) -> Result<Option<(Firing, usize)>, Error> {
        let stored = self.stored.as_ref().ok_or_else(|| Error::internal("a stored trigger has no rows"))?;
        stored.with_row(row, |row| {
            let Kind { bound, event, group, is_deferred } =
                &self.kinds[row[0].as_i64().unwrap_or(0) as usize];
            let firing =
                || Firing { bound: bound.clone(), event: *event, rows: [row[1].clone(), row[2].clone()] };
            (*is_deferred == deferred).then(|| (firing(), *group))
        })
    }

    /// Drops the checks of children whose keys are no longer among the `unchecked`.
    pub fn retain_checks(&mut self, unchecked: &Checks) {
        self.tasks.retain(|task| {
            let Task::Child { link, values, .. } = task else { return true };
            let stays = unchecked.get(&(Side::Child, link.key.oid)).is_some_and(|c| c.1.contains(values));
            if !stays {
                self.memory.shrink(task.bytes());
            }
            stays
        });
        self.tasks.dedup_by(|next, last| {
            let (Task::Stored(next), Task::Stored(last)) = (next, last) else { return false };
            last.end = next.end;
            true
        });
    }

    /// Begins a round, unless no task waits. Returns those that are left to the transaction.
    pub fn begin_round(&mut self, deferred: &Deferred) -> Option<Vec<Task>> {
        if self.tasks.is_empty() {
            return None;
        }
        self.kinds
            .iter_mut()
            .for_each(|kind| kind.is_deferred = deferred.defers_trigger(&kind.bound.trigger));
        let deferred_kinds = self.kinds.iter().filter(|kind| kind.is_deferred).count();
        let mut later = Vec::new();
        self.round = std::mem::take(&mut self.tasks).into();
        self.round.retain_mut(|task| match task {
            Task::Stored(rows) => {
                later.extend((deferred_kinds > 0).then(|| Task::Stored(rows.clone())));
                deferred_kinds < self.kinds.len()
            }
            _ if task.is_deferred(deferred) => {
                later.push(std::mem::replace(task, Task::Stored(0..0)));
                false
            }
            _ => true,
        });
        self.memory.shrink(later.iter().map(Task::bytes).sum());
        Some(later)
    }

    /// Takes the round's next task that was not cancelled.
    pub fn pop(&mut self) -> Result<Option<Task>, Error> {
        loop {
            if let Some(Task::Stored(rows)) = self.round.front_mut()
                && let Some(row) = rows.next()
            {
                let found = self.load(row, false)?;
                self.stored.iter_mut().for_each(|stored| stored.release_before(row + 1));
                match found {
                    Some((firing, group)) => return Ok(Some(Task::Fire { firing, group, ended: 0 })),
                    None => continue,
                }
            }
            let Some(task) = self.round.pop_front() else { return Ok(None) };
            self.memory.shrink(task.bytes());
            match &task {
                Task::Fire { firing, group, ended }
                    if !firing.bound.trigger.row && *ended != self.groups[*group].ended => {}
                Task::Stored(_) => {}
                _ => return Ok(Some(task)),
            }
        }
    }
}
