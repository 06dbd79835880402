//! What a statement with triggers leaves for its end: AFTER triggers, and the actions and checks of keys.
//!
//! They share one queue, which is ordered by row and then by name. An action or a check has the name of the
//! internal trigger that does its work in PostgreSQL. The queue is charged to the statement (53200).
//!
//! It runs in rounds. Deferred tasks leave at the start of theirs, so they precede what its triggers defer.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use isochrone_base::Key;
use isochrone_base::memory::Account;
use isochrone_catalog::descriptor::{IndexDescriptor, ReferentialAction, TableDescriptor};
use isochrone_catalog::routines::Event;
use isochrone_catalog::snapshot::index_oid;
use isochrone_catalog::variables::Transition;
use isochrone_plan::batch::ROW_BYTES;
use isochrone_plan::writes::references::{Link, Side, Values, weight};
use isochrone_types::{Datum, Error};

use crate::constraints::checks::{Checks, Deferred};
use crate::triggers::firing::Firing;

/// A key that the parent has lost, and the one that took its place; `None`: the row was deleted.
pub(crate) type Loss = (Values, Option<Values>);

/// The oid of a table, and what is done to it.
pub(crate) type Subject = (u32, Event);

/// An entry of the queue.
pub(crate) enum Task {
    /// A trigger, with the number of its [`Group`] and that group's count of ended statements.
    Fire { firing: Firing, group: usize, ended: usize },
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
            Task::Parent { link, .. } => ("RI_ConstraintTrigger_a_", link.key.oid),
            Task::Child { link, .. } => ("RI_ConstraintTrigger_c_", link.key.oid),
            Task::Unique { index, .. } if index.is_primary() => ("PK_ConstraintTrigger_", index.id),
            Task::Unique { index, .. } => ("Unique_ConstraintTrigger_", index.id),
        }
    }

    fn is_deferred(&self, deferred: &Deferred) -> bool {
        match self {
            Task::Fire { firing, .. } => deferred.defers_trigger(&firing.bound.trigger),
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
    rows: [Arc<Vec<Vec<Datum>>>; 2],
    /// How many of its statements have ended. Each action counts as one.
    ended: usize,
}

/// See the module.
pub(crate) struct Queue {
    /// What is left of the running round.
    round: VecDeque<Task>,
    /// The tasks of the next one.
    tasks: Vec<Task>,
    /// The tasks of the row that is being written.
    staged: Vec<Task>,
    groups: Vec<Group>,
    /// The numbers of the groups that still take changes.
    open: BTreeMap<Subject, usize>,
    /// The running part of the statement: 0 is the main one, and the changes of WITH count from 1.
    pub part: usize,
    pub memory: Account,
}

impl Queue {
    pub fn new(memory: Account) -> Box<Queue> {
        let (round, tasks, staged, groups, open) = Default::default();
        Box::new(Queue { round, tasks, staged, groups, open, part: 0, memory })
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
    pub fn capture(&mut self, subject: Subject, side: usize, row: &[Datum]) -> Result<(), Error> {
        // A scan copies them.
        self.memory.grow(2 * (ROW_BYTES + row.iter().map(Datum::memory_bytes).sum::<usize>()))?;
        let group = self.group(subject);
        Arc::make_mut(&mut self.groups[group].rows[side]).push(row.to_vec());
        Ok(())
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
    pub fn push_staged(&mut self) -> Result<(), Error> {
        // A load whose rows fire nothing takes no memory for each row.
        if !self.staged.iter().any(|task| matches!(task, Task::Fire { .. })) {
            self.staged.retain(|task| !matches!(task, Task::Child { is_repeat: true, .. }));
        }
        self.staged.sort_by(|a, b| a.rank().cmp(&b.rank()));
        self.memory.grow(self.staged.iter().map(Task::bytes).sum())?;
        self.tasks.append(&mut self.staged);
        Ok(())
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
    }

    /// Begins a round, unless no task waits. Returns those that are left to the transaction.
    pub fn begin_round(&mut self, deferred: &Deferred) -> Option<Vec<Task>> {
        if self.tasks.is_empty() {
            return None;
        }
        let later = Vec::from_iter(self.tasks.extract_if(.., |task| task.is_deferred(deferred)));
        self.memory.shrink(later.iter().map(Task::bytes).sum());
        self.round = std::mem::take(&mut self.tasks).into();
        Some(later)
    }

    /// Takes the round's next task that was not cancelled.
    pub fn pop(&mut self) -> Option<Task> {
        loop {
            let task = self.round.pop_front()?;
            self.memory.shrink(task.bytes());
            match &task {
                Task::Fire { firing, group, ended }
                    if !firing.bound.trigger.row && *ended != self.groups[*group].ended => {}
                _ => return Some(task),
            }
        }
    }
}
