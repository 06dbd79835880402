//! The compactions and the survey that are under way, and when the next survey is due.
//!
//! Jobs take turns, a step each. So a short merge does not wait for a long one, even with a single thread.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use crate::jobs::{Compaction, Survey};
use crate::pick::{Garbage, Plan, Situation, pick};
use crate::view::View;

/// A tree is idle if it has taken less than a table divided by [`IDLE_PART`] in so many ticks.
const IDLE_TICKS: u64 = 10;
const IDLE_PART: u64 = 32;
/// After a survey, the next one waits a tick for each so many files. So surveys take a small share of a core.
const SURVEYED_FILES_PER_TICK: usize = 200;
/// It waits so many times as long if the version has not changed.
const MEMTABLE_SURVEY_FACTOR: u64 = 10;
/// With more range tombstones it does not wait, because writers soon would.
const HURRIED_TOMBSTONES: usize = 128;

pub(super) enum Job {
    Compaction(Box<Compaction>),
    Survey(Box<Survey>),
}

/// What a survey's findings depend on.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Surveyed {
    version: u64,
    expiry: u64,
    is_idle: bool,
    bytes_written: u64,
}

#[derive(Default)]
pub(super) struct Schedule {
    /// The jobs that no thread is stepping now.
    waiting: VecDeque<Job>,
    running: Vec<Arc<Plan>>,
    /// Nothing was found to do, and nothing has changed since.
    has_no_plan: bool,
    garbage: Arc<Garbage>,
    damaged: BTreeSet<u64>,
    /// Somebody waits for [`Plan::everything`] to begin.
    pub wants_everything: bool,
    surveys: Surveys,
    is_idle: bool,
    /// At the last tick.
    bytes_written: u64,
    /// The ticks of the present window for [`IDLE_TICKS`], and the bytes that were written before it.
    window: (u64, u64),
}

#[derive(Default)]
struct Surveys {
    is_due: bool,
    is_running: bool,
    last: Option<Surveyed>,
    ticks_since: u64,
}

impl Schedule {
    /// Takes the job whose turn it is, after it has begun all that can begin. The caller takes a step, and then
    /// gives it back or reports its end.
    pub fn next(&mut self, view: &Arc<View>) -> Option<Job> {
        let files = &view.files;
        let free_bytes = || files.disk.space(&files.directory).map_or(u64::MAX, |(free, _)| free);
        while !self.has_no_plan {
            let plan = match self.wants_everything {
                true if !self.running.is_empty() => None,
                true => {
                    self.wants_everything = false;
                    Plan::everything(&view.version)
                }
                false => pick(&Situation {
                    config: &files.config,
                    version: &view.version,
                    running: &self.running,
                    garbage: &self.garbage,
                    damaged: &self.damaged,
                    is_idle: self.is_idle,
                    free_bytes: free_bytes(),
                }),
            };
            self.has_no_plan = plan.is_none();
            if let Some(plan) = plan.map(Arc::new) {
                self.running.push(plan.clone());
                let job = Compaction::new(plan, view, self.garbage.clone());
                self.waiting.push_front(Job::Compaction(Box::new(job)));
            }
        }
        let (state, surveys) = (self.state(view), &mut self.surveys);
        if surveys.is_due && !surveys.is_running {
            *surveys = Surveys { is_running: true, last: Some(state), ..Surveys::default() };
            self.waiting.push_back(Job::Survey(Box::new(Survey::new(
                view.clone(),
                self.is_idle,
                free_bytes(),
            ))));
        }
        self.waiting.pop_front()
    }

    fn state(&self, view: &View) -> Surveyed {
        Surveyed {
            version: view.version.number,
            expiry: view.expiry.changes,
            is_idle: self.is_idle,
            bytes_written: self.bytes_written,
        }
    }

    /// Could another thread take a step?
    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub fn give_back(&mut self, job: Job) {
        self.waiting.push_back(job);
    }

    /// The version has changed.
    pub fn look_again(&mut self) {
        self.has_no_plan = false;
    }

    pub fn end_compaction(&mut self, plan: &Arc<Plan>, has_met_damage: bool) {
        self.running.retain(|other| !Arc::ptr_eq(other, plan));
        self.damaged.extend(plan.input_ids().into_iter().filter(|_| has_met_damage));
        self.look_again();
    }

    pub fn end_survey(&mut self, garbage: Garbage) {
        (self.garbage, self.surveys.is_running) = (Arc::new(garbage), false);
        self.look_again();
    }

    pub fn is_idle(&self) -> bool {
        self.is_idle
    }

    /// Time has passed, in which the tree's count of bytes has reached this. Returns whether a survey is due.
    pub fn tick(&mut self, view: &View, bytes_written: u64) -> bool {
        let is_quiet = bytes_written - self.window.1 < view.files.config.table_bytes / IDLE_PART;
        (self.bytes_written, self.window.0) = (bytes_written, self.window.0 + 1);
        if !is_quiet || self.window.0 == IDLE_TICKS {
            (self.is_idle, self.window) = (is_quiet, (0, bytes_written));
        }
        let files = view.version.tables().count() + view.version.values.len();
        let (rest, now) = (1 + (files / SURVEYED_FILES_PER_TICK) as u64, self.state(view));
        let surveys = &mut self.surveys;
        surveys.ticks_since += u64::from(!surveys.is_running);
        surveys.is_due |= match surveys.last {
            _ if view.tombstones.0.len() > HURRIED_TOMBSTONES => true,
            Some(last) if last == now => false,
            Some(last) if Surveyed { bytes_written, expiry: now.expiry, ..last } == now => {
                surveys.ticks_since >= MEMTABLE_SURVEY_FACTOR * rest
            }
            _ => surveys.ticks_since >= rest,
        };
        surveys.is_due
    }

    /// Counts the tree as idle, and makes a survey due unless the last one was of this state.
    pub fn hurry(&mut self, view: &View, bytes_written: u64) {
        (self.is_idle, self.bytes_written) = (true, bytes_written);
        self.surveys.is_due |= self.surveys.last != Some(self.state(view));
    }

    /// Is no job under way or due?
    pub fn is_quiet(&self) -> bool {
        self.has_no_plan && self.running.is_empty() && !self.surveys.is_due && !self.surveys.is_running
    }

    /// Drops the jobs of a poisoned tree.
    pub fn abandon(&mut self) {
        self.waiting.clear();
    }
}
