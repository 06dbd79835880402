//! The flags that are stored as cluster settings, and the call by which `isochrone init` hands one to a node: 0x61
//! for `--default-isolation` or 0x63 for `--postgres`, then the flag's value. The answer is a
//! [`Response`](crate::Response): `Lines` when the value holds, `NotYet` or `Error`.

use isochrone_base::Bytes;

/// The values of `--default-isolation`.
pub const ISOLATION_LEVELS: [&str; 4] =
    ["serializable", "repeatable-read", "read-committed", "read-uncommitted"];
/// The values of `--postgres`.
pub const POSTGRES_VERSIONS: [&str; 2] = ["15", "18"];

/// One of those flags.
#[derive(PartialEq, Eq, Debug)]
pub struct Flag {
    /// As it is typed.
    pub name: &'static str,
    /// The cluster setting that stores it.
    pub setting: &'static str,
    /// What that is called in a sentence.
    pub meaning: &'static str,
    values: &'static [&'static str],
    prefix: u8,
}

static FLAGS: [Flag; 2] = [
    Flag {
        name: "--default-isolation",
        setting: "default_transaction_isolation",
        meaning: "default isolation level",
        values: &ISOLATION_LEVELS,
        prefix: 0x61,
    },
    Flag {
        name: "--postgres",
        setting: "postgres_version",
        meaning: "version of PostgreSQL",
        values: &POSTGRES_VERSIONS,
        prefix: 0x63,
    },
];

/// Asks a node to store a flag.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoreFlag {
    /// Which.
    pub flag: &'static Flag,
    /// As it is typed.
    pub value: String,
}

impl StoreFlag {
    /// The requests for those that a command has been given.
    pub fn given(default_isolation: Option<String>, postgres: Option<String>) -> Vec<StoreFlag> {
        let all = FLAGS.iter().zip([default_isolation, postgres]);
        all.filter_map(|(flag, value)| Some(StoreFlag { flag, value: value? })).collect()
    }

    /// The value as SQL spells it.
    pub fn in_sql(&self) -> String {
        self.value.replace('-', " ")
    }

    /// The payload.
    pub fn encode(&self) -> Bytes {
        [&[self.flag.prefix], self.value.as_bytes()].concat().into()
    }

    /// `None`: the payload is something else.
    pub fn decode(payload: &[u8]) -> Option<StoreFlag> {
        let (prefix, value) = payload.split_first()?;
        let flag = FLAGS.iter().find(|flag| flag.prefix == *prefix)?;
        let value = flag.values.iter().find(|known| known.as_bytes() == value)?;
        Some(StoreFlag { flag, value: value.to_string() })
    }
}

impl std::fmt::Display for StoreFlag {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.flag.name, self.value)
    }
}
