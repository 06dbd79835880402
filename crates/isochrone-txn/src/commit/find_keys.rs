//! The keys by which the pieces of a commit are found. The records of other pieces store them (R11, R28).
//!
//! Invariant
//!   CM9  A piece whose rows may not be stored where another piece lies is found by a key that has none of their
//!        columns, or by the start of its shard's range. Other pieces are found by their first written key.
//!
//! A shard cannot be split between the key that finds a prepared piece and its writes. So the first form is
//! used only where it is needed.

use isochrone_base::{Key, bank, keyspace};

use crate::coordinator::Coordinator;

/// The keys that find the pieces which begin with these. The empty key stands for pieces that are not known yet.
pub(crate) fn find_keys(coordinator: &Coordinator, first_keys: &[&[u8]]) -> impl Iterator<Item = Key> {
    let is_shared = first_keys.len() > 1 && !bank::has("piece-found-by-its-row");
    let gateway = coordinator.gateway.get().filter(|_| is_shared);
    let mut confined =
        gateway.map(|gateway| gateway.confined_keys(first_keys)).unwrap_or_default().into_iter();
    first_keys.iter().map(move |key| {
        let is_of_a_user = keyspace::table_of(key).is_some_and(|table| table >= keyspace::FIRST_USER_TABLE);
        match confined.next() == Some(true) && is_of_a_user {
            true => coordinator.client.route_key(key).start.max(key[..keyspace::prefix_bytes(key)].to_vec()),
            false => key.to_vec(),
        }
    })
}
