//! Where things live in the one ordered key space.
//!
//!     00 ..          system: placement (the meta range), id counters, node records and epochs (`e`), advisory locks, defaults of settings, index builds,
//!                    notifications (`q`), the global log (`P`)
//!     01 ii ii ii ii xx xx xx xx ..   table `i`, index `x` (0 is the primary key), then the columns
//!     01 ii ii ii ii ff ff ff ff pp pp pp pp ..   partition `p` of topic `i`: a sequence of unversioned rows
//!     02 ..          sequences of unversioned rows: the keys of etcd's API (`k`)
//!
//! Table ids below [`FIRST_USER_TABLE`] are the catalog's own. The system keys and the catalog start in shard 1,
//! all user tables in shard 2 (tables share a shard until size, load or SPLIT AT parts them).

use crate::{Key, KeyRange, NodeId};

/// First byte of system keys.
pub const SYSTEM: u8 = 0x00;
/// First byte of table keys.
pub const TABLE: u8 = 0x01;
/// First byte of the keys of sequences.
pub const SEQUENCE: u8 = 0x02;
/// The sequence that holds the keys and leases of etcd's API.
pub const ETCD: [u8; 2] = [SEQUENCE, b'k'];
/// Prefix of shard descriptors, by the start key of the shard. The first release wrote them; nothing reads them.
pub const META: [u8; 2] = [SYSTEM, b'm'];
/// Prefix of counters (ids of tables, sequences, shards).
pub const COUNTER: [u8; 2] = [SYSTEM, b'c'];
/// Prefix of advisory locks, by class and number.
pub const ADVISORY: [u8; 2] = [SYSTEM, b'a'];
/// Prefix of the records that name the managers of advisory locks, by database. No lock has class 0.
pub const ADVISORY_MANAGERS: [u8; 3] = [SYSTEM, b'a', 0];
/// Prefix of defaults of settings, by name.
pub const DEFAULT: [u8; 2] = [SYSTEM, b'd'];
/// Prefix of the placement settings and of the shards' target replicas.
pub const PLACEMENT: [u8; 2] = [SYSTEM, b'w'];
/// Prefix of the records of nodes, by node id.
pub const NODE: [u8; 2] = [SYSTEM, b'n'];
/// Prefix of who builds an index, by table oid and index id.
pub const BUILD: [u8; 2] = [SYSTEM, b'b'];
/// Prefix of the counters of sequences, by oid.
pub const SEQUENCE_COUNTER: [u8; 5] = [SYSTEM, b'c', b's', b'e', b'q'];
/// Prefix of the leases of sequences' owners.
pub const SEQUENCE_OWNER: [u8; 2] = [SYSTEM, b'o'];
/// Prefix of notifications.
pub const NOTIFICATION: [u8; 2] = [SYSTEM, b'q'];
/// The key that closes the queue of notifications which all databases shared before cluster version 4.
pub const NOTIFICATION_FENCE: [u8; 2] = [SYSTEM, b'Q'];
/// The id of the catalog's table that holds the states of sequences.
pub const SEQUENCE_STATES: u32 = 3;
/// Table ids from here on are the users'.
pub const FIRST_USER_TABLE: u32 = 100;
/// The ids of temporary tables, which each node gives out for itself. Their rows are in no shard.
pub const TEMPORARY_TABLES: std::ops::Range<u32> = 0xa000_0000..LARGE_OBJECTS;
/// The large objects of a database have this table id plus the database's oid, which is below 2^30.
pub const LARGE_OBJECTS: u32 = 0xb000_0000;
/// The table id of transactions' journals. They lie behind all tables, so a small database still has one shard.
pub const JOURNALS: u32 = u32::MAX - 1;
/// Behind its index prefix, a journal's key repeats so many bytes of the key of its first row.
pub const JOURNAL_ROW_BYTES: usize = 9;
/// Stands behind the database in the keys of those parts of journals that lie in the zone of a table.
const JOURNAL_OF_A_TABLE: [u8; 4] = [0xff; 4];
/// The table id of consumer groups and of Kafka's transactions.
pub const COORDINATION: u32 = u32::MAX - 2;
/// Index ids from here on hold a table's statistics, marks or partitions.
const FIRST_RESERVED_INDEX: u32 = REGIONAL_MARKS;
/// The index id of the foreign-key marks of a table that is regional by row. Other tables have theirs under the
/// id of partitions, where no shard can be split.
pub const REGIONAL_MARKS: u32 = u32::MAX - 2;
/// The index id under which the partitions of a topic lie.
const PARTITIONS: u32 = u32::MAX;
/// What follows the key of a partition in the keys of its inbox, where transactions leave records for it.
pub const INBOX: u8 = b'i';

/// Who shall vote in every shard, in cluster version 1.
pub fn target_voters_key() -> Key {
    [&PLACEMENT[..], b"voters"].concat()
}

/// What operators have set: zones, cluster settings, nodes that leave.
pub fn placement_key() -> Key {
    [&PLACEMENT[..], b"settings"].concat()
}

/// The voters that shards are on their way to.
pub fn target_replicas_key() -> Key {
    [&PLACEMENT[..], b"shards"].concat()
}

/// The mark that a shard was merged into another one.
pub fn merged_key(shard: crate::ShardId) -> Key {
    [&PLACEMENT[..], b"merged", &shard.0.to_be_bytes()].concat()
}

/// The common prefix of all rows of an index; index 0 is the primary key, which holds the rows themselves.
pub fn index_prefix(table: u32, index: u32) -> Key {
    let mut key = Vec::with_capacity(32);
    key.push(TABLE);
    key.extend_from_slice(&table.to_be_bytes());
    key.extend_from_slice(&index.to_be_bytes());
    key
}

/// The common prefix of a table and its indexes.
pub fn table_prefix(table: u32) -> Key {
    let mut key = vec![TABLE];
    key.extend_from_slice(&table.to_be_bytes());
    key
}

/// All keys of a table and its indexes.
pub fn table_range(table: u32) -> KeyRange {
    KeyRange::prefix(&table_prefix(table))
}

/// The table a key belongs to, if it is a table key.
pub fn table_of(key: &[u8]) -> Option<u32> {
    match key {
        [TABLE, a, b, c, d, ..] => Some(u32::from_be_bytes([*a, *b, *c, *d])),
        _ => None,
    }
}

/// The temporary table that a key belongs to.
#[inline]
pub fn temporary_table_of(key: &[u8]) -> Option<u32> {
    table_of(key).filter(|table| TEMPORARY_TABLES.contains(table))
}

/// The rows of a user's table and the entries of its secondary indexes.
pub fn user_indexes(table: u32) -> KeyRange {
    KeyRange::new(index_prefix(table, 0), index_prefix(table, FIRST_RESERVED_INDEX))
}

/// The table and index of a key in [`user_indexes`].
pub fn user_index_of(key: &[u8]) -> Option<(u32, u32)> {
    let table = table_of(key).filter(|table| (FIRST_USER_TABLE..LARGE_OBJECTS).contains(table))?;
    let index = u32::from_be_bytes(*key[5..].first_chunk()?);
    (index < FIRST_RESERVED_INDEX).then_some((table, index))
}

/// The key of a topic's partition. All keys that begin with it lie in one shard.
pub fn partition_key(topic: u32, partition: u32) -> Key {
    [&index_prefix(topic, PARTITIONS)[..], &partition.to_be_bytes()].concat()
}

/// The key of the partition that a key belongs to, if it belongs to one.
#[inline]
pub fn partition_of(key: &[u8]) -> Option<&[u8]> {
    matches!(key, [TABLE, _, _, _, _, 0xff, 0xff, 0xff, 0xff, _, _, _, _, ..]).then(|| &key[..13])
}

/// The same, for a key in the partition's inbox.
#[inline]
pub fn inbox_of(key: &[u8]) -> Option<&[u8]> {
    partition_of(key).filter(|partition| key.get(partition.len()) == Some(&INBOX))
}

/// The common prefix of a database's journals. With the oid of a table, it is that of the parts in the table's
/// zone. The oid of one of its partitions, or 0, may follow.
pub fn journal_prefix(database: u32, oids: &[u32]) -> Key {
    let mut key = index_prefix(JOURNALS, database);
    if !oids.is_empty() {
        key.extend(JOURNAL_OF_A_TABLE);
        key.extend(oids.iter().flat_map(|oid| oid.to_be_bytes()));
    }
    key
}

/// The database of a key among the journals, and the table in whose zone it lies.
pub fn journal_of(key: &[u8]) -> Option<(u32, Option<u32>)> {
    let (database, rest) = key.get(5..).filter(|_| table_of(key) == Some(JOURNALS))?.split_first_chunk()?;
    let table = rest.strip_prefix(&JOURNAL_OF_A_TABLE).and_then(<[u8]>::first_chunk);
    Some((u32::from_be_bytes(*database), table.map(|oid| u32::from_be_bytes(*oid))))
}

/// The length of a key's [`index_prefix`], or of its whole [`journal_prefix`]. Bytes of columns follow.
pub fn prefix_bytes(key: &[u8]) -> usize {
    let oids = if matches!(journal_of(key), Some((_, Some(_)))) { JOURNAL_OF_A_TABLE.len() + 8 } else { 0 };
    key.len().min(crate::limits::INDEX_PREFIX_BYTES + oids)
}

/// The key that parts system and catalog (shard 1) from user tables (shard 2).
pub fn first_user_key() -> Key {
    table_prefix(FIRST_USER_TABLE)
}

/// The system keys that applications write at their own pace. They leave the meta range when they are busy,
/// or when some of them follow their table or database to a region.
pub const MOVABLE_SYSTEM_KEYS: [&[u8]; 5] = [
    &ADVISORY_MANAGERS,
    &SEQUENCE_COUNTER,
    &SEQUENCE_OWNER,
    &NOTIFICATION,
    &[TABLE, 0, 0, 0, SEQUENCE_STATES as u8],
];

/// The key of an advisory lock: its class (one number, or two) and its number.
pub fn advisory_key(class: u8, number: u64) -> Key {
    let mut key = ADVISORY.to_vec();
    key.push(class);
    key.extend_from_slice(&number.to_be_bytes());
    key
}

/// The key of who builds an index.
pub fn build_key(table_oid: u32, index: u32) -> Key {
    let mut key = BUILD.to_vec();
    key.extend_from_slice(&table_oid.to_be_bytes());
    key.extend_from_slice(&index.to_be_bytes());
    key
}

/// The key of a setting's default.
pub fn default_key(setting: &str) -> Key {
    let mut key = DEFAULT.to_vec();
    key.extend_from_slice(setting.as_bytes());
    key
}

/// The key of the epoch by which a node closes its quiet shards.
pub fn epoch_key(node: NodeId) -> Key {
    [&[SYSTEM, b'e'][..], &node.0.to_be_bytes()].concat()
}

/// The key of a node's record.
pub fn node_key(node: NodeId) -> Key {
    let mut key = NODE.to_vec();
    key.extend_from_slice(&node.0.to_be_bytes());
    key
}
