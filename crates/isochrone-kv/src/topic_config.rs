//! The settings of a topic, under Kafka's names. The catalog checks and stores them, and partitions obey
//! them.

/// Partitions of a topic.
pub const PARTITIONS_MAX: i32 = 10_000;
/// The most that `max.message.bytes` can be.
pub const BATCH_BYTES_MAX: usize = 8 << 20;
/// Longest value of a setting.
const VALUE_BYTES_MAX: usize = 256;
const NEVER: &str = "9223372036854775807";

/// Names and defaults. Those that [`Config`] lacks are only kept and shown.
pub const SETTINGS: &[(&str, &str)] = &[
    ("cleanup.policy", "delete"),
    ("compression.gzip.level", "-1"),
    ("compression.lz4.level", "9"),
    ("compression.type", "producer"),
    ("compression.zstd.level", "3"),
    ("delete.retention.ms", "86400000"),
    ("file.delete.delay.ms", "60000"),
    ("flush.messages", "1"),
    ("flush.ms", "0"),
    ("follower.replication.throttled.replicas", ""),
    ("index.interval.bytes", "4096"),
    ("leader.replication.throttled.replicas", ""),
    ("local.retention.bytes", "-2"),
    ("local.retention.ms", "-2"),
    ("max.compaction.lag.ms", NEVER),
    ("max.message.bytes", "1048588"),
    ("message.downconversion.enable", "false"),
    ("message.format.version", "3.0-IV1"),
    ("message.timestamp.after.max.ms", "3600000"),
    ("message.timestamp.before.max.ms", NEVER),
    ("message.timestamp.difference.max.ms", NEVER),
    ("message.timestamp.type", "CreateTime"),
    ("min.cleanable.dirty.ratio", "0.5"),
    ("min.compaction.lag.ms", "0"),
    ("min.insync.replicas", "1"),
    ("preallocate", "false"),
    ("remote.log.copy.disable", "false"),
    ("remote.log.delete.on.disable", "false"),
    ("remote.storage.enable", "false"),
    ("retention.bytes", "-1"),
    ("retention.ms", "604800000"),
    ("segment.bytes", "1073741824"),
    ("segment.index.bytes", "10485760"),
    ("segment.jitter.ms", "0"),
    ("segment.ms", "604800000"),
    ("unclean.leader.election.enable", "false"),
];

/// Why settings were refused.
#[derive(Debug)]
pub struct InvalidConfig(pub String);

/// What the settings mean. `docs/kafka.md` explains each.
#[derive(Clone, PartialEq, Debug)]
pub struct Config {
    /// `cleanup.policy` includes `compact`.
    pub compacts: bool,
    /// It includes `delete`.
    pub deletes: bool,
    /// `retention.ms`, if it applies.
    pub retention_ms: Option<i64>,
    /// `retention.bytes`, if it applies.
    pub retention_bytes: Option<u64>,
    /// `segment.ms`.
    pub segment_ms: i64,
    /// `segment.bytes`.
    pub segment_bytes: u64,
    /// `min.cleanable.dirty.ratio`.
    pub dirty_ratio_min: f64,
    /// `min.compaction.lag.ms` and `max.compaction.lag.ms`.
    pub compaction_lag_ms: (i64, i64),
    /// `delete.retention.ms`.
    pub delete_retention_ms: i64,
    /// `max.message.bytes`.
    pub batch_bytes_max: usize,
    /// `message.timestamp.type` is `LogAppendTime`.
    pub uses_append_time: bool,
    /// How far a timestamp may lie before the clock, and after it.
    pub timestamp_window_ms: (i64, i64),
}

impl Config {
    /// Of these names and values, and the defaults of the others.
    pub fn parse(settings: &[(String, String)]) -> Result<Config, InvalidConfig> {
        if let Some((name, _)) =
            settings.iter().find(|(name, _)| SETTINGS.iter().all(|known| known.0 != name))
        {
            return Err(InvalidConfig(format!("unrecognized setting \"{name}\" of a topic")));
        }
        let text = |name: &str| {
            let given = settings.iter().map(|(name, value)| (&**name, &**value));
            given.chain(SETTINGS.iter().copied()).find(|pair| pair.0 == name).unwrap_or_default().1.trim()
        };
        let invalid = |name: &str, expected: &str| {
            let value = &text(name)[..text(name).floor_char_boundary(VALUE_BYTES_MAX)];
            InvalidConfig(format!("invalid value \"{value}\" for \"{name}\": expected {expected}"))
        };
        let within = |name: &str, min: i64, max: i64| {
            let number = text(name).parse().ok().filter(|number| (min..=max).contains(number));
            number.ok_or_else(|| invalid(name, &format!("a whole number from {min} to {max}")))
        };
        let from = |name: &str, min: i64| within(name, min, i64::MAX);
        for (name, value) in settings {
            if value.len() > VALUE_BYTES_MAX {
                return Err(invalid(name, "a shorter one"));
            } else if let Some((_, default)) = SETTINGS.iter().find(|known| known.0 == name)
                && let Ok(default) = default.parse::<i64>()
            {
                from(name, default.min(-1))?;
            }
        }
        let policies = Vec::from_iter(text("cleanup.policy").split(',').map(str::trim));
        if policies.iter().any(|policy| !matches!(*policy, "delete" | "compact")) {
            return Err(invalid("cleanup.policy", "delete, compact or both"));
        }
        let retention = |name| from(name, -1).map(|n| (n >= 0 && policies.contains(&"delete")).then_some(n));
        let ratio =
            text("min.cleanable.dirty.ratio").parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
        let lag_min = from("min.compaction.lag.ms", 0)?;
        Ok(Config {
            compacts: policies.contains(&"compact"),
            deletes: policies.contains(&"delete"),
            retention_ms: retention("retention.ms")?,
            retention_bytes: retention("retention.bytes")?.map(i64::cast_unsigned),
            segment_ms: from("segment.ms", 1)?,
            segment_bytes: from("segment.bytes", 14)? as u64,
            dirty_ratio_min: ratio
                .ok_or_else(|| invalid("min.cleanable.dirty.ratio", "a number from 0 to 1"))?,
            compaction_lag_ms: (lag_min, from("max.compaction.lag.ms", lag_min.max(1))?),
            delete_retention_ms: from("delete.retention.ms", 0)?,
            batch_bytes_max: within("max.message.bytes", 0, BATCH_BYTES_MAX as i64)? as usize,
            uses_append_time: match &*text("message.timestamp.type").to_ascii_lowercase() {
                "createtime" => false,
                "logappendtime" => true,
                _ => return Err(invalid("message.timestamp.type", "CreateTime or LogAppendTime")),
            },
            timestamp_window_ms: (
                from("message.timestamp.before.max.ms", 0)?,
                from("message.timestamp.after.max.ms", 0)?,
            ),
        })
    }
}
