//! The locks of one transaction of another gateway.

use isochrone_base::{NodeId, Timestamp};

use crate::locks::{Owner, Request, TableLocks};
use crate::messages::{Answer, LockStep, TABLES_MAX};

pub(super) struct Freeze {
    pub(super) from: NodeId,
    pub(super) owner: Owner,
    pub(super) until: Timestamp,
    /// The newest step that was told.
    pub(super) step: u64,
    /// In the order in which they were asked for. The last may still wait.
    pub(super) locks: Vec<Request>,
}

impl Freeze {
    pub(super) fn add(&mut self, request: Request) -> Result<(), String> {
        if self.locks.len() >= TABLES_MAX {
            return Err("too many table locks in one transaction".to_string());
        }
        self.locks.push(request);
        Ok(())
    }

    pub(super) fn truncate(&mut self, table: &TableLocks, kept: usize) {
        table.release(self.owner, self.locks.drain(kept..).map(|r| (r.relation, r.mode)));
    }

    /// Does what a step says, unless a later one has overtaken it.
    pub(super) fn apply(&mut self, table: &TableLocks, step: &LockStep) -> Result<Answer, String> {
        if step.number < self.step {
            return Ok(Answer::Waiting);
        }
        self.step = step.number;
        let held = step.held as usize;
        let is_held = |r: &Request| table.is_granted(self.owner, r);
        if self.locks.get(..held).is_none_or(|locks| !locks.last().is_none_or(is_held)) {
            return Ok(Answer::Lost);
        }
        let is_known = step.wanted.is_some() && self.locks.get(held) == step.wanted.as_ref();
        self.truncate(table, held + usize::from(is_known));
        let Some(wanted) = step.wanted else { return Ok(Answer::Frozen) };
        if !is_known {
            self.add(wanted)?;
        }
        Ok(self.ask(table, &wanted, step.take))
    }

    pub(super) fn ask(&self, table: &TableLocks, request: &Request, take: bool) -> Answer {
        match table.ask(self.owner, request, take) {
            Ok(true) => Answer::Frozen,
            Ok(false) => Answer::Waiting,
            Err(_) => Answer::Deadlock,
        }
    }
}
