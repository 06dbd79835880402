//! The offsets of groups (TP5). They are rows of their topic, so they are backed up and dropped with it.

use std::collections::BTreeMap;

use isochrone_base::codec::Reader;
use isochrone_base::{Key, bank, keyspace, ordered};
use isochrone_kv::{KvTxn, Lock};

use crate::access::{Caller, Resource};
use crate::error::{Code, Result};
use crate::groups::{Group, Identity, check_name};
use crate::rows::{self, GROUP, transact};
use crate::service::Topics;
use crate::stored::{Decoded, Stored};
use crate::topic::Topic;

/// Longest metadata of an offset.
pub const METADATA_BYTES_MAX: usize = 4_096;

/// The id of a topic, and the number of one of its partitions.
pub type PartitionId = (u32, i32);

/// How far a group has come in a partition.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Offset {
    /// The offset of the next record to read.
    pub next: i64,
    /// What its client has said beside it.
    pub metadata: String,
    /// That of the last record read, if the client has named it. It needs cluster version 4.
    pub leader_epoch: Option<i32>,
}

/// As a whole row, which ends before the epoch if there is none.
impl Stored for Offset {
    fn put(&self, out: &mut Vec<u8>) {
        self.next.put(out);
        self.metadata.put(out);
        self.leader_epoch.iter().for_each(|epoch| epoch.put(out));
    }

    fn take(r: &mut Reader) -> Decoded<Offset> {
        let (next, metadata) = Stored::take(r)?;
        Ok(Offset { next, metadata, leader_epoch: (r.remaining() > 0).then(|| i32::take(r)).transpose()? })
    }
}

/// Offsets that wait for their transaction's end.
#[derive(Default, PartialEq, Debug)]
pub(crate) struct Pending(pub BTreeMap<PartitionId, Offset>);

/// As a whole row. The epochs follow the list, if there are any.
impl Stored for Pending {
    fn put(&self, out: &mut Vec<u8>) {
        Vec::from_iter(self.0.iter().map(|(id, offset)| (*id, (offset.next, offset.metadata.clone()))))
            .put(out);
        if self.0.values().any(|offset| offset.leader_epoch.is_some()) {
            self.0.values().for_each(|offset| offset.leader_epoch.put(out));
        }
    }

    fn take(r: &mut Reader) -> Decoded<Pending> {
        let (listed, mut all): (Vec<_>, _) = (Stored::take(r)?, BTreeMap::new());
        let has_epochs = r.remaining() > 0;
        for (id, (next, metadata)) in listed {
            let leader_epoch = if has_epochs { Stored::take(r)? } else { None };
            all.insert(id, Offset { next, metadata, leader_epoch });
        }
        Ok(Pending(all))
    }
}

fn prefix(topic: u32, group: &str) -> Key {
    let mut key = keyspace::index_prefix(topic, 0);
    ordered::put_bytes(&mut key, group.as_bytes());
    key
}

/// Sets or deletes one. The transaction must have checked the group.
pub fn put(
    txn: &mut dyn KvTxn,
    group: &str,
    (topic, partition): PartitionId,
    offset: Option<&Offset>,
) -> Result<()> {
    Ok(txn.put([&prefix(topic, group)[..], &partition.to_be_bytes()].concat(), offset.map(Offset::encode))?)
}

fn partition_in(key: &[u8]) -> i32 {
    key.last_chunk().copied().map_or(0, i32::from_be_bytes)
}

/// The newest offsets of a group in a topic, by partition.
pub async fn of_group(txn: &mut dyn KvTxn, topic: &Topic, group: &str) -> Result<BTreeMap<i32, Offset>> {
    let rows = rows::scan(txn, &prefix(topic.id, group)).await?;
    Ok(rows.into_iter().map(|(key, offset)| (partition_in(&key), offset)).collect())
}

/// Those of all groups, each with its group and its partition.
pub async fn of_topic(txn: &mut dyn KvTxn, topic: &Topic) -> Result<Vec<(String, i32, Offset)>> {
    let mut all = Vec::new();
    for (key, offset) in rows::scan(txn, &keyspace::index_prefix(topic.id, 0)).await? {
        let group = String::from_utf8_lossy(&ordered::take_bytes(&mut &key[..])?).into_owned();
        all.push((group, partition_in(&key), offset));
    }
    Ok(all)
}

/// Checks that this member may commit offsets, in a transaction that fails if the group changes meanwhile.
/// One without a generation may if the group has no members, or in any case with `is_trusted`.
pub(crate) async fn check_member(
    txn: &mut dyn KvTxn,
    caller: &Caller,
    member: &Identity,
    is_trusted: bool,
) -> Result<()> {
    let key = rows::key(caller.database, GROUP, check_name(&member.group)?.as_bytes());
    let stored = rows::get::<Group>(txn, &key, Lock::None).await?;
    let owner = caller.admit(Resource::Group, &member.group, stored.as_ref().map(|group| group.owner))?;
    let Some(group) = stored else {
        txn.put(key, Some(Group::new(owner).encode()))?;
        return if member.generation < 0 { Ok(()) } else { Err(Code::ILLEGAL_GENERATION.into()) };
    };
    if group.owner != owner {
        txn.put(key, Some(Group { owner, ..group.clone() }.encode()))?;
    }
    if member.generation < 0 && (group.members.is_empty() || is_trusted && member.id.is_empty())
        || bank::has("offset-commit-ignores-generation")
    {
        return Ok(());
    }
    group.check_generation(member)?;
    if group.is_assigned || is_trusted { Ok(()) } else { Err(Code::REBALANCE_IN_PROGRESS.into()) }
}

impl Topics {
    /// Stores offsets for a member of a group.
    pub async fn commit_offsets(
        &self,
        caller: &Caller,
        member: &Identity,
        offsets: &[(PartitionId, Offset)],
    ) -> Result<()> {
        transact!(self, |txn| async {
            check_member(txn, caller, member, false).await?;
            offsets
                .iter()
                .try_for_each(|(partition, offset)| put(txn, &member.group, *partition, Some(offset)))
        })
        .map(drop)
    }

    /// Deletes offsets of a group that has no members.
    pub async fn delete_offsets(
        &self,
        caller: &Caller,
        group: &str,
        partitions: &[PartitionId],
    ) -> Result<()> {
        transact!(self, |txn| async {
            self.take_group(txn, caller, group).await?;
            partitions.iter().try_for_each(|partition| put(txn, group, *partition, None))
        })
        .map(drop)
    }

    /// Takes a group that has no members for a transaction, which may then read and [`put`] its offsets. Others
    /// wait for its end. A new group becomes the caller's.
    pub async fn take_group(&self, txn: &mut dyn KvTxn, caller: &Caller, group: &str) -> Result<()> {
        let key = rows::key(caller.database, GROUP, check_name(group)?.as_bytes());
        if bank::has("consume-does-not-take-turns") {
            return Ok(());
        }
        let stored = txn.get_newest(&key, Lock::Exclusive).await?;
        let stored = stored.map(Group::decode).transpose()?;
        let owner = caller.admit(Resource::Group, group, stored.as_ref().map(|group| group.owner))?;
        let stored = Group { owner, ..stored.unwrap_or_default() };
        // Without a broker nobody removes the members that have gone.
        if !stored.members.is_empty() && !self.brokers(caller.database).await?.is_empty() {
            return Err(Code::NON_EMPTY_GROUP.because(format!("group \"{group}\" has members")));
        }
        if !self.unstable_offsets(caller.database, group).await?.is_empty() {
            return Err(Code::NON_EMPTY_GROUP
                .because(format!("an open Kafka transaction has offsets of group \"{group}\"")));
        }
        // A lock may be lost with its leader, but a write is validated.
        Ok(txn.put(key, Some(stored.encode()))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_offset_is_taken_for_a_partial_row() {
        let key = prefix(keyspace::FIRST_USER_TABLE, "group");
        let epochs = (-300..300).chain([i32::MIN, -8_192, -16_384, i32::MAX]).map(Some).chain([None]);
        let texts = (0..=0xff).map(char::from).flat_map(|c| [1, 2, 255].map(|n| c.to_string().repeat(n)));
        for metadata in texts.chain([String::new()]) {
            for leader_epoch in epochs.clone() {
                let offset = Offset { next: 1, metadata: metadata.clone(), leader_epoch };
                assert!(!isochrone_base::row::is_partial(&key, &offset.encode()), "{offset:?}");
            }
        }
    }

    #[test]
    fn offsets_without_a_leader_epoch_have_the_bytes_of_version_3() {
        let offset = |leader_epoch| Offset { next: 1, metadata: "m".into(), leader_epoch };
        let pending = |epoch| Pending([((7, 0), offset(None)), ((7, 1), offset(epoch))].into());
        assert_eq!(offset(None).encode()[..], [2, 1, b'm']);
        assert_eq!(pending(None).encode()[..], [2, 7, 0, 2, 1, b'm', 7, 2, 2, 1, b'm']);
        for epoch in [None, Some(0), Some(9)] {
            assert_eq!(Offset::decode(offset(epoch).encode()).unwrap(), offset(epoch));
            assert_eq!(Pending::decode(pending(epoch).encode()).unwrap(), pending(epoch));
        }
    }
}
