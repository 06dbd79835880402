//! The scalar functions and operators that PostgreSQL has in extensions.

use super::registry::Sig;
use super::{digests, fuzzy, hstore, ltree, passwords, text_analysis, trigrams, vector};

/// The name of an extension, some of its functions, and some of its operators.
pub(super) const EXTENSIONS: &[(&str, &[Sig], &[Sig])] = &[
    ("fuzzystrmatch", fuzzy::FUNCTIONS, &[]),
    ("hstore", hstore::FUNCTIONS, hstore::OPERATORS),
    ("ltree", ltree::FUNCTIONS, ltree::OPERATORS),
    ("pg_trgm", trigrams::FUNCTIONS, trigrams::OPERATORS),
    ("pgcrypto", digests::OF_PGCRYPTO, &[]),
    ("pgcrypto", passwords::FUNCTIONS, &[]),
    ("unaccent", text_analysis::UNACCENT, &[]),
    ("uuid-ossp", digests::OF_UUID_OSSP, &[]),
    ("vector", vector::FUNCTIONS, vector::OPERATORS),
];

/// The extension that has a function of this name. Such a name may follow any schema.
pub fn extension_of(function: &str) -> Option<&'static str> {
    if function == "set_limit" {
        return Some("pg_trgm");
    }
    let scalar = EXTENSIONS.iter().find(|(_, functions, _)| functions.iter().any(|f| f.name == function));
    scalar.map(|row| row.0).or_else(|| hstore::SETS.iter().any(|set| set.0 == function).then_some("hstore"))
}

/// The extension that has this function or operator.
pub(super) fn owner(sig: &Sig) -> Option<&'static str> {
    let has = |sigs: &[Sig]| sigs.iter().any(|s| (s.name, s.args) == (sig.name, sig.args));
    let row = EXTENSIONS.iter().find(|(_, functions, operators)| has(functions) || has(operators));
    row.map(|row| row.0).or(sig.extension())
}
