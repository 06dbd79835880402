//! The functions and operators that nodes of cluster version 3 lack, which are called recent. A stored
//! definition may use one only when no such node is left.
//!
//! A recent function is considered only for a call that no other function fits. So it never changes what a
//! call means, and never makes one ambiguous.

use rustc_hash::FxHashMap;

use super::registry::Sig;
use super::{Choice, ResolvedFunction, TABLES, choose, choose_for_operands, sets};
use crate::{Type, aggregate, cast};

#[cfg(test)]
mod tests;

pub(super) const RECENT: &[&[Sig]] = &[
    super::array_order::RECENT,
    super::bytes::RECENT,
    super::compare::RECENT_OPERATORS,
    super::dates::RECENT,
    super::digests::RECENT,
    super::geometry::FUNCTIONS,
    super::geometry::OPERATORS,
    super::json::RECENT,
    super::math::RECENT,
    super::network::RECENT,
    super::octets::RECENT,
    super::packed::RECENT,
    super::random::RECENT,
    super::strings::RECENT,
    super::unicode::RECENT,
    super::uuids::RECENT,
];

/// The choice among the earlier signatures, or else among the recent ones. True: it is among those.
fn choose_in_turn(
    earlier: &FxHashMap<&str, Vec<Sig>>,
    name: &str,
    choose: impl Fn(&[Sig]) -> Choice,
) -> (Choice, bool) {
    let among = |table: &FxHashMap<&str, Vec<Sig>>| table.get(name).map_or(Choice::None, |sigs| choose(sigs));
    match among(earlier) {
        Choice::None => (among(&TABLES.recent), true),
        choice => (choice, false),
    }
}

pub(super) fn choose_function(name: &str, args: &[Type]) -> (Choice, bool) {
    match choose_in_turn(&TABLES.functions, name, |sigs| choose(sigs, args)) {
        // `pg_lsn('0/1')` is a cast.
        (_, true) if args == [Type::Unknown] && Type::from_sql_name(name).is_some() => (Choice::None, false),
        choice => choice,
    }
}

pub(super) fn choose_operator(symbol: &str, args: &[Type]) -> (Choice, bool) {
    choose_in_turn(&TABLES.operators, symbol, |sigs| choose_for_operands(sigs, args))
}

/// Does this call mean a function, operator, aggregate or set-returning function that nodes of cluster version 3
/// lack? The types may be those of the call or the resolved ones. A cast counts as a call of its target's name,
/// such as `int4`.
pub fn is_recent(name: &str, args: &[Type]) -> bool {
    let is_symbol = !name.contains(|c: char| c.is_ascii_alphabetic());
    let choice = if is_symbol { choose_operator(name, args) } else { choose_function(name, args) };
    matches!(choice, (Choice::One(_), true))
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
