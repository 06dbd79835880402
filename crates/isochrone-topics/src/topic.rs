//! A topic as its partitions need to know it, and which partition a key belongs to.

use isochrone_base::{Key, keyspace};
use isochrone_kv::topic_config::Config;

use crate::error::{Code, Result};

/// The longest name of a topic.
pub const TOPIC_NAME_BYTES_MAX: usize = 249;

/// See the module.
#[derive(Clone, PartialEq, Debug)]
pub struct Topic {
    /// The table id in its keys. It is never used again.
    pub id: u32,
    /// Its name.
    pub name: String,
    /// How many partitions it has.
    pub partitions: i32,
    /// When it was made or restored, in milliseconds since 1970.
    pub created_ms: i64,
    /// It holds the changes of a table, and takes no other records.
    pub has_source: bool,
    /// Its settings.
    pub config: Config,
}

/// Refuses a name that Kafka would refuse.
pub fn check_name(name: &str) -> Result<()> {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if (1..=TOPIC_NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(is_legal)
        && !matches!(name, "." | "..")
    {
        return Ok(());
    }
    let rule = format!(
        "the name of a topic has 1 to {TOPIC_NAME_BYTES_MAX} letters, digits, dots, hyphens and underscores"
    );
    Err(Code::INVALID_TOPIC.because(rule))
}

impl Topic {
    /// The key of a partition that it has.
    pub(crate) fn key(&self, partition: i32) -> Result<Key> {
        if !(0..self.partitions).contains(&partition) {
            let why = format!("topic \"{}\" has no partition {partition}", self.name);
            return Err(Code::UNKNOWN_TOPIC_OR_PARTITION.because(why));
        }
        Ok(keyspace::partition_key(self.id, partition as u32))
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = Key> {
        (0..self.partitions as u32).map(|partition| keyspace::partition_key(self.id, partition))
    }

    /// Refuses the records of clients for a change topic.
    pub fn check_writable(&self) -> Result<()> {
        if self.has_source {
            let why =
                format!("topic \"{}\" holds the changes of a table, and takes no other records", self.name);
            return Err(Code::INVALID_TOPIC.because(why));
        }
        Ok(())
    }

    /// Refuses to delete the records of a topic that is only compacted, since it holds state.
    pub fn check_deletable(&self) -> Result<()> {
        let why = || format!("the cleanup.policy of topic \"{}\" does not include delete", self.name);
        self.config.deletes.then_some(()).ok_or_else(|| Code::POLICY_VIOLATION.because(why()))
    }

    /// The partition that Java's client gives a key.
    pub fn partition_of(&self, key: &[u8]) -> i32 {
        (murmur2(key) & 0x7fff_ffff) as i32 % self.partitions
    }
}

/// MurmurHash2, with Kafka's seed.
fn murmur2(bytes: &[u8]) -> u32 {
    let mix = |n: u32| n.wrapping_mul(0x5bd1_e995);
    let (words, tail) = bytes.as_chunks();
    let mut hash = words.iter().fold(0x9747_b28c ^ bytes.len() as u32, |hash, word| {
        let word = mix(u32::from_le_bytes(*word));
        mix(hash) ^ mix(word ^ word >> 24)
    });
    if !tail.is_empty() {
        hash = mix(hash ^ tail.iter().rev().fold(0, |word, byte| word << 8 | u32::from(*byte)));
    }
    hash = mix(hash ^ hash >> 13);
    hash ^ hash >> 15
}

#[cfg(test)]
mod tests {
    #[test]
    fn keys_hash_as_in_the_java_client() {
        for (key, hash) in [("21", -973_932_308), ("foobar", -790_332_482), ("abc", 479_470_107)] {
            assert_eq!(super::murmur2(key.as_bytes()) as i32, hash);
        }
    }
}
