//! The functions that nodes of cluster version 3 lack, which are called recent. A stored definition may use
//! one only when no such node is left.
//!
//! A recent function is considered only for a call that no other function fits. So it never changes what a
//! call means, and never makes one ambiguous.

use rustc_hash::FxHashMap;

use super::registry::Sig;
use super::{Choice, ResolvedFunction, TABLES, choose, sets};
use crate::{Type, aggregate, cast};

#[cfg(test)]
mod tests;

pub(super) const RECENT: &[&[Sig]] = &[
    super::array_order::RECENT,
    super::dates::RECENT,
    super::digests::RECENT,
    super::json::RECENT,
    super::math::RECENT,
    super::octets::RECENT,
    super::random::RECENT,
    super::strings::RECENT,
    super::unicode::RECENT,
    super::uuids::RECENT,
];

fn choose_in(table: &FxHashMap<&str, Vec<Sig>>, name: &str, args: &[Type]) -> Choice {
    table.get(name).map_or(Choice::None, |sigs| choose(sigs, args))
}

pub(super) fn choose_function(name: &str, args: &[Type]) -> Choice {
    match choose_in(&TABLES.functions, name, args) {
        Choice::None => choose_in(&TABLES.recent, name, args),
        earlier => earlier,
    }
}

/// Does this call mean a function, aggregate or set-returning function that nodes of cluster version 3 lack?
/// The types may be those of the call or the resolved ones. A cast counts as a call of its target's name,
/// such as `int4`.
pub fn is_recent(name: &str, args: &[Type]) -> bool {
    let is_scalar = matches!(choose_in(&TABLES.recent, name, args), Choice::One(_))
        && matches!(choose_in(&TABLES.functions, name, args), Choice::None);
    is_scalar
        || aggregate::is_recent(name, args)
        || sets::is_recent(name, args)
        || matches!((args, Type::from_sql_name(name)), ([from], Some(to)) if cast::is_recent(from, &to))
}

/// Are all functions or aggregates of this name recent? Then a user's routine may have had the name to
/// itself.
pub fn has_recent_name(name: &str) -> bool {
    let is_earlier = TABLES.functions.contains_key(name) || sets::is_set_function(name);
    TABLES.recent.contains_key(name) && !is_earlier || aggregate::RECENT_NAMES.contains(&name)
}

/// Is the function stable for nodes of cluster version 3, but immutable since PostgreSQL 16? It resolves as
/// stable.
pub fn is_recently_immutable(function: &ResolvedFunction) -> bool {
    function.name == "date_trunc" && function.arg_types.len() == 3
}
