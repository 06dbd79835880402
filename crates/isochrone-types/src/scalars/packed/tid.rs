//! Values of `tid` that stand for a primary key.
//!
//! Clients see 48 bits, and most keys have more. So inside the server a *wide* tid holds the whole key, and
//! compares exactly. A client gets a *handle* for it, which its session remembers and turns back into the
//! key.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use isochrone_base::hash::fnv64;
use isochrone_base::memory::Account;

use super::{Packed, bytes, number};
use crate::{Datum, Error, Result, Settings, SqlState};

/// The integers that are their own tids, in two's complement.
const INTEGERS: Range<i64> = -(1 << 46)..1 << 47;
/// The numbers that they leave free.
const HANDLES: Range<u64> = 1 << 47..3 << 46;
/// What a wide tid begins with. It sorts in the first page, so that a walk over ranges of pages finds it.
const WIDE: [u8; 6] = [0, 0, 0, 0, 0, 1];
/// A session keeps two generations of handles. When the newer one has this size, the older one is forgotten.
const GENERATION_BYTES: usize = 8 << 20;
/// What a handle takes in memory beside its key, about.
const HANDLE_BYTES: usize = 56;

/// What a tid stands for.
#[derive(PartialEq, Eq, Debug)]
pub enum Address<'a> {
    /// A key that is one integer.
    Integer(i64),
    /// Any other, in key encoding.
    Key(&'a [u8]),
}

/// The tid of a key that is one integer, if it is small enough.
pub fn of_integer(key: i64) -> Option<Datum> {
    INTEGERS.contains(&key).then(|| Packed::Tid.numbered(key as u64))
}

/// The tid of an encoded key.
pub fn wide(key: &[u8]) -> Datum {
    Packed::Tid.value([&WIDE[..], key].concat())
}

/// Reads a tid that is not NULL. 55000 for a handle that the session does not know.
pub fn address(tid: &Datum) -> Result<Address<'_>> {
    match bytes(tid).get(WIDE.len()..) {
        Some(key @ [_, ..]) => Ok(Address::Key(key)),
        _ if HANDLES.contains(&number(bytes(tid))) => Err(Error::new(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            "this ctid was read by another session, or has expired",
        )
        .with_hint("Read it again in this session, or use the primary key.")),
        _ => Ok(Address::Integer((number(bytes(tid)) << 16) as i64 >> 16)),
    }
}

#[derive(Debug)]
struct Generation {
    tids: BTreeMap<u64, Arc<[u8]>>,
    memory: Account,
}

/// The handles that a session has shown, the newer generation first.
#[derive(Default, Debug)]
pub struct Handles(Mutex<Vec<Generation>>);

fn find(generations: &[Generation], handle: u64) -> Option<&Arc<[u8]>> {
    generations.iter().find_map(|generation| generation.tids.get(&handle))
}

/// The 48 bits that a client sees of a tid.
pub(super) fn export(tid: &Arc<[u8]>, settings: &Settings) -> Result<u64> {
    if tid.len() <= WIDE.len() {
        return Ok(number(tid));
    }
    let mut generations = settings.tids.0.lock().unwrap_or_else(PoisonError::into_inner);
    // A hash, so that a row keeps its handle. PostgreSQL's clients take item 0 for no row.
    let handle_of = |hash: u64| HANDLES.start | (hash.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 18) | 1;
    let mut hash = fnv64(tid);
    while find(&generations, handle_of(hash)).is_some_and(|other| other != tid) {
        hash = hash.wrapping_add(1);
    }
    let bytes_max = GENERATION_BYTES.min(settings.memory.share() / 8);
    if generations.first().is_none_or(|newer| newer.memory.held() >= bytes_max) {
        generations.truncate(1);
        generations.insert(0, Generation { tids: BTreeMap::new(), memory: settings.memory.account() });
    }
    if generations[0].tids.insert(handle_of(hash), tid.clone()).is_none() {
        generations[0].memory.grow(tid.len() + HANDLE_BYTES)?;
    }
    Ok(handle_of(hash))
}

/// The tid that a client means by these 48 bits.
pub(super) fn import(shown: u64, settings: &Settings) -> Datum {
    let generations = settings.tids.0.lock().unwrap_or_else(PoisonError::into_inner);
    find(&generations, shown)
        .map_or_else(|| Packed::Tid.numbered(shown), |tid| Packed::Tid.value(tid.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn handle(key: &[u8], settings: &Settings) -> u64 {
        export(&bytes(&wide(key)).into(), settings).unwrap()
    }

    #[test]
    fn small_integers_are_their_own_tids() {
        for key in [INTEGERS.start, -1, 0, 1, INTEGERS.end - 1] {
            assert_eq!(address(&of_integer(key).unwrap()).unwrap(), Address::Integer(key));
        }
        assert!(of_integer(INTEGERS.start - 1).is_none() && of_integer(INTEGERS.end).is_none());
    }

    #[test]
    fn keys_with_one_hash_get_two_handles() {
        let settings = Settings::default();
        let taken = handle(b"a", &settings);
        settings.tids.0.lock().unwrap()[0].tids.insert(taken, bytes(&wide(b"b")).into());
        assert_eq!(import(handle(b"a", &settings), &settings), wide(b"a"));
        assert_eq!(import(taken, &settings), wide(b"b"));
    }

    #[test]
    fn foreign_and_expired_handles_are_refused() {
        let settings = Settings::default();
        let first = handle(b"a", &settings);
        assert!(address(&import(first, &Settings::default())).is_err());
        for byte in 0..3 {
            handle(&vec![byte; GENERATION_BYTES], &settings);
        }
        assert!(address(&import(first, &settings)).is_err());
    }
}
