//! The settings of a topic, under Kafka's names. The catalog checks and stores them, and partitions obey
//! them.

/// Partitions of a topic.
pub const PARTITIONS_MAX: i32 = 10_000;
/// The most that `max.message.bytes` can be, and could be before cluster version 4.
pub const BATCH_BYTES_MAX: usize = 30 << 20;
/// See [`BATCH_BYTES_MAX`].
pub const BATCH_BYTES_MAX_BEFORE_4: usize = 8 << 20;
/// Longest value of a setting.
const VALUE_BYTES_MAX: usize = 256;
const NEVER: &str = "9223372036854775807";

/// The values that Kafka takes for a setting.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// `true` or `false`.
    Boolean,
    /// One of these, or any if there are none.
    Text(&'static [&'static str]),
    /// A whole number from the first to the second.
    Int(i32, i32),
    /// A whole number from this one on.
    Long(i64),
    /// A fraction.
    Double,
    /// Items between commas.
    List,
}

/// A setting of topics.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// Its name.
    pub name: &'static str,
    /// Its default.
    pub default: &'static str,
    /// Its values.
    pub kind: Kind,
    /// Otherwise it is only kept and shown.
    pub has_effect: bool,
}

const fn obeyed(name: &'static str, default: &'static str, kind: Kind) -> Setting {
    Setting { name, default, kind, has_effect: true }
}

const fn ignored(name: &'static str, default: &'static str, kind: Kind) -> Setting {
    Setting { name, default, kind, has_effect: false }
}

/// All of them, by name.
pub const SETTINGS: &[Setting] = &[
    obeyed("cleanup.policy", "delete", Kind::List),
    ignored("compression.gzip.level", "-1", Kind::Int(-1, 9)),
    ignored("compression.lz4.level", "9", Kind::Int(1, 17)),
    ignored(
        "compression.type",
        "producer",
        Kind::Text(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]),
    ),
    ignored("compression.zstd.level", "3", Kind::Int(-1, 22)),
    obeyed("delete.retention.ms", "86400000", Kind::Long(0)),
    ignored("file.delete.delay.ms", "60000", Kind::Long(0)),
    ignored("flush.messages", "1", Kind::Long(1)),
    ignored("flush.ms", "0", Kind::Long(0)),
    ignored("follower.replication.throttled.replicas", "", Kind::List),
    ignored("index.interval.bytes", "4096", Kind::Int(0, i32::MAX)),
    ignored("leader.replication.throttled.replicas", "", Kind::List),
    ignored("local.retention.bytes", "-2", Kind::Long(-2)),
    ignored("local.retention.ms", "-2", Kind::Long(-2)),
    obeyed("max.compaction.lag.ms", NEVER, Kind::Long(1)),
    obeyed("max.message.bytes", "1048588", Kind::Int(0, BATCH_BYTES_MAX as i32)),
    ignored("message.downconversion.enable", "false", Kind::Boolean),
    ignored("message.format.version", "3.0-IV1", Kind::Text(&[])),
    obeyed("message.timestamp.after.max.ms", "3600000", Kind::Long(0)),
    obeyed("message.timestamp.before.max.ms", NEVER, Kind::Long(0)),
    ignored("message.timestamp.difference.max.ms", NEVER, Kind::Long(0)),
    obeyed("message.timestamp.type", "CreateTime", Kind::Text(&[])),
    obeyed("min.cleanable.dirty.ratio", "0.5", Kind::Double),
    obeyed("min.compaction.lag.ms", "0", Kind::Long(0)),
    ignored("min.insync.replicas", "1", Kind::Int(1, i32::MAX)),
    ignored("preallocate", "false", Kind::Boolean),
    ignored("remote.log.copy.disable", "false", Kind::Boolean),
    ignored("remote.log.delete.on.disable", "false", Kind::Boolean),
    ignored("remote.storage.enable", "false", Kind::Boolean),
    obeyed("retention.bytes", "-1", Kind::Long(-1)),
    obeyed("retention.ms", "604800000", Kind::Long(-1)),
    obeyed("segment.bytes", "1073741824", Kind::Int(14, i32::MAX)),
    ignored("segment.index.bytes", "10485760", Kind::Int(4, i32::MAX)),
    ignored("segment.jitter.ms", "0", Kind::Long(0)),
    obeyed("segment.ms", "604800000", Kind::Long(1)),
    ignored("unclean.leader.election.enable", "false", Kind::Boolean),
];

impl Setting {
    /// The one with this name.
    pub fn named(name: &str) -> Result<&'static Setting, InvalidConfig> {
        let found = SETTINGS.iter().find(|setting| setting.name == name);
        found.ok_or_else(|| InvalidConfig(format!("unrecognized setting \"{name}\" of a topic")))
    }

    /// Checks a new value of a setting without effect, as Kafka would. [`Config::parse`] checks the others. It
    /// cannot check these, because earlier releases have stored any.
    pub fn check(&self, value: &str) -> Result<(), InvalidConfig> {
        let (value, number) = (value.trim(), value.trim().parse::<i64>().ok());
        let expected = match self.kind {
            _ if self.has_effect => return Ok(()),
            Kind::Boolean if !["true", "false"].iter().any(|word| word.eq_ignore_ascii_case(value)) => {
                "true or false".to_owned()
            }
            Kind::Text(words) if !words.is_empty() && !words.contains(&value) => {
                format!("one of {}", words.join(", "))
            }
            Kind::Int(min, max) if number.is_none_or(|n| n < min.into() || n > max.into()) => {
                format!("a whole number from {min} to {max}")
            }
            Kind::Long(min) if number.is_none_or(|n| n < min) => format!("a whole number from {min} on"),
            _ => return Ok(()),
        };
        Err(invalid_value(self.name, value, &expected))
    }
}

fn invalid_value(name: &str, value: &str, expected: &str) -> InvalidConfig {
    let value = &value[..value.floor_char_boundary(VALUE_BYTES_MAX)];
    InvalidConfig(format!("invalid value \"{value}\" for \"{name}\": expected {expected}"))
}

/// The names and values in the cluster setting `kafka_topic_defaults`.
pub fn parse_defaults(text: &str) -> Result<Vec<(String, String)>, InvalidConfig> {
    let mut settings = Vec::new();
    for item in text.split(';').filter(|item| !item.trim().is_empty()) {
        let (name, value) =
            item.split_once('=').ok_or_else(|| InvalidConfig("expected name=value;..".into()))?;
        Setting::named(name.trim())?.check(value)?;
        settings.retain(|(other, _): &(String, String)| other != name.trim());
        settings.push((name.trim().to_owned(), value.trim().to_owned()));
    }
    Config::parse(&settings).map(|_| settings)
}

/// Why settings were refused.
#[derive(Debug)]
pub struct InvalidConfig(pub String);

/// What the settings mean. `docs/guides/kafka.md` explains each.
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
        let text = |name: &str| {
            let given = settings.iter().map(|(name, value)| (&**name, &**value));
            let defaults = SETTINGS.iter().map(|setting| (setting.name, setting.default));
            given.chain(defaults).find(|pair| pair.0 == name).unwrap_or_default().1.trim()
        };
        let invalid = |name: &str, expected: &str| invalid_value(name, text(name), expected);
        let within = |name: &str, min: i64, max: i64| {
            let number = text(name).parse().ok().filter(|number| (min..=max).contains(number));
            number.ok_or_else(|| invalid(name, &format!("a whole number from {min} to {max}")))
        };
        let from = |name: &str, min: i64| within(name, min, i64::MAX);
        for (name, value) in settings {
            let setting = Setting::named(name)?;
            if value.len() > VALUE_BYTES_MAX {
                return Err(invalid(name, "a shorter one"));
            } else if !setting.has_effect
                && let Ok(default) = setting.default.parse::<i64>()
                && let Err(refusal) = from(name, default.min(-1))
            {
                // A stored value may lie in a wider range than a new one. The error names that of a new one.
                return setting.check(value).and(Err(refusal));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_range_of_its_setting() {
        for (name, range) in [("max.message.bytes", "0 to 31457280"), ("compression.lz4.level", "1 to 17")] {
            for value in ["large", "-5"] {
                let InvalidConfig(why) = Config::parse(&[(name.into(), value.into())]).unwrap_err();
                assert!(why.ends_with(&format!("expected a whole number from {range}")), "{why}");
            }
        }
    }

    #[test]
    fn no_number_takes_a_word() {
        for setting in SETTINGS.iter().filter(|setting| setting.default.parse::<i64>().is_ok()) {
            assert!(Config::parse(&[(setting.name.into(), "large".into())]).is_err(), "{}", setting.name);
        }
    }
}
