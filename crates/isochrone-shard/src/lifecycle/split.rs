//! Splits, as the leaseholder evaluates and proposes them. What each half gets is in `apply`.
//!
//! Invariant L6: a lease is not extended while a split is in flight. The followers may apply the split long
//! before their leader does, and elect a leader of the right half. They begin that only an election timeout
//! after the split, when the lease is over, or when the old leader has campaigned, and so has applied it.

use std::sync::Arc;

use isochrone_base::{ShardId, Timestamp, keyspace};

use crate::api::{Error, Mode};
use crate::replica::command::Command;
use crate::replica::outcome::Outcome;
use crate::replica::record::PreparedPiece;
use crate::service::LocalShards;
use crate::shard::Shard;
use crate::writes::evaluate::Evaluated;

impl LocalShards {
    /// Cuts the shard that holds `at` so that `at` starts the new shard `right`. Harmless if `at` starts a shard already:
    /// then it answers false, and `right` was not used.
    ///
    /// # Errors
    /// `Conflict`: an unresolved prepare lies across the split point; it is being recovered, try again. Others as
    /// for every request.
    pub async fn split(&self, at: &[u8], right: ShardId) -> Result<bool, Error> {
        self.split_as(at, right, true).await
    }

    /// The same; unless it is `sticky`, the halves may be merged again (cluster version 2).
    ///
    /// # Errors
    /// As [`LocalShards::split`].
    pub async fn split_as(&self, at: &[u8], right: ShardId, sticky: bool) -> Result<bool, Error> {
        if keyspace::partition_of(at).is_some_and(|partition| partition != at) {
            return Err(Error::Invalid("a partition of a topic cannot be split".into()));
        }
        let mut patience = self.patience(self.shards.config.serve_wait_max);
        loop {
            let shard = self.shard_of(at)?;
            if self.shards.get(right).is_some_and(|s| s.range().start != at) {
                return Err(Error::Invalid(format!("a shard {right} exists")));
            }
            self.resolve_early(&shard);
            let proposal = match self.heard(shard.evaluate_split(at, right, sticky))? {
                Evaluated::Answer(Some(suspect)) => {
                    self.recover(suspect);
                    return Err(Error::Conflict("an unresolved prepare lies across the split point".into()));
                }
                Evaluated::Answer(None) => return Ok(false),
                Evaluated::Blocked(b) => {
                    if self.wait(b, &mut patience).await {
                        continue;
                    }
                    return Err(Error::NotServed(format!("shard {} is not served here", shard.id())));
                }
                Evaluated::Propose(p, _) => p,
            };
            return match self.propose(&shard, proposal).await? {
                Outcome::Done => Ok(true),
                Outcome::Rejected(why) => Err(Error::Conflict(why.into())),
                _ => Err(Error::NotServed("leadership changed".into())),
            };
        }
    }
}

impl Shard {
    /// `Answer(None)`: the key starts a shard already. `Answer(Some)`: who stands in the way.
    pub(crate) fn evaluate_split(
        &self,
        at: &[u8],
        right: ShardId,
        sticky: bool,
    ) -> Result<Evaluated<Option<crate::api::Suspect>>, Error> {
        let mut g = self.lock();
        let g = &mut *g;
        if self.served(g)?.is_none() {
            return Ok(Evaluated::Blocked(self.wait_serving(g)));
        }
        if g.repl.range.start == at {
            return Ok(Evaluated::Answer(None));
        }
        // The resolution of the others was proposed just before.
        let stays = |p: &&Arc<PreparedPiece>| p.noticed().is_none() || p.piece.mode == Mode::Staged;
        let across = g.repl.prepared.values().filter(stays).find(|p| {
            let keys = || p.piece.writes.iter().map(|w| w.key.as_slice()).chain([p.piece.find_key()]);
            keys().any(|k| k < at) && keys().any(|k| k >= at)
        });
        if let Some(p) = across {
            return Ok(Evaluated::Answer(Some(p.suspect())));
        }
        let command = Command::Split { at: at.to_vec(), right, born_at: self.config.born_at, sticky };
        Ok(Evaluated::Propose(self.propose_plain(g, command, Timestamp::MIN), None))
    }
}
