//! The expiry of offsets, by Kafka's rules. It is off unless the cluster sets a retention.
//!
//! An offset expires when it has been idle for that long: nobody has committed it, and its group has had no
//! members, or none that subscribes to its topic. Commits store no time. A sweep marks an offset when it first
//! finds it idle, and the next commit replaces it with one that has no mark. A restore counts as a commit: it
//! gives the topic a new time of creation, and marks from before that time do not count.

use std::collections::BTreeSet;
use std::time::Duration;

use isochrone_kv::{self as kv, KvTxn, Lock};

use crate::error::{Error, Result};
use crate::groups::Group;
use crate::log::millis;
use crate::offsets::{self, Idle, Offset};
use crate::rows::{self, GROUP, transact};
use crate::service::Topics;
use crate::topic::Topic;

/// What becomes of an offset now. `None`: it has expired.
fn swept(offset: &Offset, group: &Group, topic: &Topic, now_ms: i64, retention: Duration) -> Option<Offset> {
    // Members that have come and gone between two sweeps have raised the generation.
    let generation = if group.members.is_empty() { group.generation } else { -1 };
    let idle = match offset.idle {
        _ if group.may_read(topic) => None,
        Some(idle) if idle.generation == generation && idle.since_ms >= topic.created_ms => Some(idle),
        _ => Some(Idle { since_ms: now_ms, generation }),
    };
    let has_expired = idle.is_some_and(|idle| now_ms - idle.since_ms >= retention.as_millis() as i64);
    (!has_expired).then(|| Offset { idle, ..offset.clone() })
}

impl Topics {
    /// Marks and removes the idle offsets of a database, which has these topics. A group goes with its last
    /// offset, unless it has members. It needs cluster version 4.
    pub async fn expire_offsets(&self, database: u32, topics: &[Topic], retention: Duration) -> Result<()> {
        let (mut kept, mut emptied) = (BTreeSet::new(), BTreeSet::new());
        for topic in topics {
            let all = offsets::of_topic(&mut *self.reader(), topic).await?;
            for own in all.chunk_by(|a, b| a.0 == b.0) {
                let name = &own[0].0;
                let unstable = self.unstable_offsets(database, name).await?;
                let numbers = own.iter().map(|(_, number, _)| *number);
                let stable =
                    Vec::from_iter(numbers.filter(|number| !unstable.contains(&(topic.id, *number))));
                let gone =
                    match transact!(self, |txn| self.sweep(txn, database, name, topic, &stable, retention)) {
                        Ok((gone, _)) => gone,
                        // It is busy, and must not keep the others from their turn.
                        Err(Error::Store(kv::Error::Serialization(_) | kv::Error::Deadlock)) => 0,
                        Err(error) => return Err(error),
                    };
                if gone == own.len() && unstable.is_empty() { &mut emptied } else { &mut kept }
                    .insert(name.clone());
            }
        }
        for name in emptied.difference(&kept) {
            let key = rows::key(database, GROUP, name.as_bytes());
            transact!(self, |txn| async {
                let group = rows::get::<Group>(txn, &key, Lock::Exclusive).await?;
                if group.is_some_and(|group| group.members.is_empty())
                    && !offsets::has_any(txn, topics, name).await?
                {
                    txn.put(key.clone(), None)?;
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Returns how many of these offsets are gone.
    async fn sweep(
        &self,
        txn: &mut dyn KvTxn,
        database: u32,
        name: &str,
        topic: &Topic,
        partitions: &[i32],
        retention: Duration,
    ) -> Result<usize> {
        let group = rows::get(txn, &rows::key(database, GROUP, name.as_bytes()), Lock::None).await?;
        let (group, now_ms, mut gone): (Group, _, _) =
            (group.unwrap_or_default(), millis(self.store.now()), 0);
        let stored = offsets::of_group(txn, topic, name).await?;
        for number in partitions {
            let sweep = |offset: &Offset| swept(offset, &group, topic, now_ms, retention);
            if stored.get(number).is_some_and(|offset| sweep(offset).as_ref() == Some(offset)) {
                continue;
            }
            // Only this read is validated.
            let key = offsets::key(name, (topic.id, *number));
            let new = rows::get::<Offset>(txn, &key, Lock::None).await?.as_ref().and_then(sweep);
            gone += usize::from(new.is_none());
            offsets::put(txn, name, (topic.id, *number), new.as_ref())?;
        }
        Ok(gone)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::Member;

    fn topic_from(created_ms: i64) -> Topic {
        let config = isochrone_kv::topic_config::Config::parse(&[]).unwrap();
        Topic { id: 7, name: "t".into(), partitions: 1, created_ms, has_source: false, config }
    }

    #[test]
    fn a_restored_offset_gets_the_whole_retention_again() {
        let sweep = |offset: &Offset, created_ms, now_ms| {
            swept(offset, &Group::default(), &topic_from(created_ms), now_ms, Duration::from_millis(10))
        };
        let saved = sweep(&Offset::default(), 0, 100).unwrap();
        let restored = sweep(&saved, 5_000, 5_000).unwrap();
        assert_eq!(sweep(&restored, 5_000, 5_009).as_ref(), Some(&restored));
        assert_eq!(sweep(&restored, 5_000, 5_010), None);
    }

    #[test]
    fn only_an_offset_that_stays_idle_expires() {
        let topic = topic_from(0);
        let sweep =
            |offset: &Offset, group: &Group, ms| swept(offset, group, &topic, ms, Duration::from_millis(10));
        let subscribed = |topic: &'static [u8]| {
            let protocols = vec![("range".into(), [&b"\0\0\0\0\0\x01\0\x01"[..], topic].concat().into())];
            let members = vec![Member { protocols, ..Member::default() }];
            Group { kind: "consumer".into(), members, ..Group::default() }
        };
        let (empty, fresh) = (Group::default(), Offset::default());
        for group in [&empty, &subscribed(b"u")] {
            let marked = sweep(&fresh, group, 100).unwrap();
            assert_eq!(sweep(&marked, group, 109).as_ref(), Some(&marked));
            assert_eq!(sweep(&marked, group, 110), None);
            assert_eq!(sweep(&marked, &subscribed(b"t"), 110).as_ref(), Some(&fresh));
            assert_eq!(sweep(&marked, &subscribed(b""), 110).as_ref(), Some(&fresh), "it cannot be read");
            assert!(sweep(&marked, &Group { generation: 2, ..Group::default() }, 110).is_some());
        }
    }
}
