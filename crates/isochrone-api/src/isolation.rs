//! The flag `--default-isolation`, and the call by which `isochrone init` hands it to a node: 0x61, then the
//! flag's value. The answer is a [`Response`](crate::Response): `Lines` when the level holds, `NotYet` or `Error`.

use isochrone_base::Bytes;

const PREFIX: u8 = 0x61;

/// The values of the flag.
pub const LEVELS: [&str; 4] = ["serializable", "repeatable-read", "read-committed", "read-uncommitted"];

/// Asks a node to make this, one of [`LEVELS`], the cluster's default isolation level.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DefaultIsolation(pub String);

impl DefaultIsolation {
    /// The level as SQL spells it.
    pub fn in_sql(&self) -> String {
        self.0.replace('-', " ")
    }

    /// The payload.
    pub fn encode(&self) -> Bytes {
        [&[PREFIX], self.0.as_bytes()].concat().into()
    }

    /// `None`: the payload is something else.
    pub fn decode(payload: &[u8]) -> Option<DefaultIsolation> {
        let level = payload.strip_prefix(&[PREFIX])?;
        LEVELS.iter().find(|known| known.as_bytes() == level).map(|known| DefaultIsolation(known.to_string()))
    }
}
