//! A node that has missed splits and merges of any sets of keys, as a model of its own (ADR 97).
//!
//! Two shards have two keys each. They split and merge while one node hears nothing of it. That node then gets
//! snapshots of the living shards, in any order. A snapshot may be out of date when it is installed.
//!
//! No two replicas at the node hold the same key (SN1). A living shard never counts as merged, because its
//! replica would forget its log and its vote. The epoch of a key's shard only rises (M4), which also keeps an
//! old route from replacing a newer one. The node is never stuck before it has caught up.

use crate::regrouping::Keys;

const SHARDS: usize = 4;
const ALL: Keys = 0b1111;
/// Two shards need four changes to swap a key.
const CHANGES_MAX: u8 = 4;

/// A way to get it wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mistake {
    /// A replica keeps its old keys until all keys of its snapshot are free.
    OldKeysKept,
    /// A snapshot is installed although another replica holds one of its keys (SN1).
    KeysNotChecked,
    /// A shard counts as merged if a newer snapshot of another has its lowest key.
    LowestKeyShowsMerge,
    /// The same if a snapshot of any age has its founding key.
    EpochNotCompared,
    /// A split may take the founding key away.
    FoundingKeyLeaves,
    /// A merge ignores the epoch of the shard that ends (M4).
    MergeForgetsEpoch,
}

/// What may happen. Shards are counted from 0, and no number is used again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// These keys leave a shard for a new one.
    Split(usize, Keys),
    /// The first shard takes the keys of the second.
    Merge(usize, usize),
    /// The node stages a snapshot of a shard, in the place of an older one.
    Stage(usize),
    /// It clears the old replica, and those of shards that the snapshot shows to be merged.
    Clear(usize),
    /// It installs the snapshot.
    Install(usize),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Descriptor {
    keys: Keys,
    /// The lowest key at the shard's creation.
    founding_key: Keys,
    epoch: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct State {
    living: [Option<Descriptor>; SHARDS],
    created: usize,
    changes: u8,
    /// The node's.
    replicas: [Option<Descriptor>; SHARDS],
    staged: [Option<Descriptor>; SHARDS],
    is_broken: bool,
}

fn lowest(keys: Keys) -> Keys {
    keys.isolate_lowest_one()
}

impl Descriptor {
    fn new(keys: Keys, epoch: u8) -> Descriptor {
        Descriptor { keys, founding_key: lowest(keys), epoch }
    }
}

impl State {
    /// Does the replica of another shard hold one of these keys?
    fn is_taken(&self, keys: Keys, shard: usize) -> bool {
        (0..SHARDS).any(|n| n != shard && self.replicas[n].is_some_and(|other| other.keys & keys != 0))
    }

    fn is_broken(&self, mistake: Option<Mistake>) -> bool {
        let overlaps = |n: usize| self.replicas[n].is_some_and(|replica| self.is_taken(replica.keys, n));
        let mut steps = (0..SHARDS).flat_map(|n| [Step::Stage(n), Step::Clear(n), Step::Install(n)]);
        let is_stuck = self.replicas != self.living
            && steps.all(|step| self.after(step, mistake).is_none_or(|next| next == *self));
        self.is_broken || (0..SHARDS).any(overlaps) || is_stuck
    }

    /// `None`: the step is not possible.
    fn after(mut self, step: Step, mistake: Option<Mistake>) -> Option<State> {
        let is = |m| mistake == Some(m);
        match step {
            Step::Split(..) | Step::Merge(..) if self.changes == CHANGES_MAX => return None,
            Step::Split(n, leaving) => {
                let old = self.living[n].filter(|old| leaving & !old.keys == 0 && leaving != old.keys)?;
                (leaving & old.founding_key == 0 || is(Mistake::FoundingKeyLeaves)).then_some(())?;
                let epoch = old.epoch + 1;
                self.living[n] = Some(Descriptor { keys: old.keys & !leaving, epoch, ..old });
                *self.living.get_mut(self.created)? = Some(Descriptor::new(leaving, epoch));
                (self.created, self.changes) = (self.created + 1, self.changes + 1);
            }
            Step::Merge(stays, ends) => {
                let (other, old) = (self.living[ends].take()?, self.living[stays]?);
                let epoch = old.epoch.max(if is(Mistake::MergeForgetsEpoch) { 0 } else { other.epoch }) + 1;
                self.living[stays] = Some(Descriptor { keys: old.keys | other.keys, epoch, ..old });
                self.is_broken |= epoch <= other.epoch;
                self.changes += 1;
            }
            Step::Stage(n) => {
                self.staged[n] = Some(self.living[n].filter(|now| Some(*now) != self.replicas[n])?)
            }
            Step::Clear(n) => {
                let snapshot = self.staged[n]?;
                for other in (0..SHARDS).filter(|other| *other != n) {
                    let is_merged = |old: &mut Descriptor| {
                        let key = if is(Mistake::LowestKeyShowsMerge) {
                            lowest(old.keys)
                        } else {
                            old.founding_key
                        };
                        snapshot.keys & key != 0
                            && (old.epoch < snapshot.epoch || is(Mistake::EpochNotCompared))
                    };
                    self.is_broken |=
                        self.replicas[other].take_if(is_merged).is_some() && self.living[other].is_some();
                }
                if !(is(Mistake::OldKeysKept) && self.is_taken(snapshot.keys, n)) {
                    self.replicas[n] = None;
                }
            }
            Step::Install(n) => {
                let snapshot = self.staged[n].take().filter(|_| self.replicas[n].is_none())?;
                (!self.is_taken(snapshot.keys, n) || is(Mistake::KeysNotChecked)).then_some(())?;
                self.replicas[n] = Some(snapshot);
            }
        }
        Some(self)
    }
}

/// Searches all states. Answers how many there are, or the shortest way to one that is broken.
pub fn search(mistake: Option<Mistake>) -> Result<usize, Vec<Step>> {
    let mut steps = Vec::new();
    for n in 0..SHARDS {
        steps.extend([Step::Stage(n), Step::Clear(n), Step::Install(n)]);
        steps.extend((1..ALL).map(|leaving| Step::Split(n, leaving)));
        steps.extend((0..SHARDS).map(|ends| Step::Merge(n, ends)));
    }
    let living = [Some(Descriptor::new(0b0011, 0)), Some(Descriptor::new(0b1100, 0)), None, None];
    let start = State { living, replicas: living, created: 2, ..State::default() };
    crate::shortest::search(start, &steps, |state, step| state.after(step, mistake), |s| s.is_broken(mistake))
}

#[cfg(test)]
mod tests {
    use super::Mistake::*;
    use super::*;

    #[test]
    fn a_node_catches_up_and_keeps_every_living_shard() {
        let states = search(None).unwrap();
        println!("{states} states");
        assert!(states > 10_000, "{states}");
    }

    #[test]
    fn every_mistake_is_found() {
        let of_nodes = [OldKeysKept, KeysNotChecked, LowestKeyShowsMerge, EpochNotCompared];
        for mistake in of_nodes.into_iter().chain([FoundingKeyLeaves, MergeForgetsEpoch]) {
            let trace = search(Some(mistake)).expect_err(&format!("{mistake:?} is not found"));
            println!("{mistake:?}: {trace:?}");
        }
    }
}
