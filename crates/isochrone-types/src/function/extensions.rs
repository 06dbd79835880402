//! The scalar functions and operators that PostgreSQL has in extensions.

use super::Volatility;
use super::registry::{P, Sig};
use super::{
    cube, digests, distances, earth, fuzzy, hstore, intarray, ltree, passwords, text_analysis, trigrams,
    vector,
};
use crate::Type;

/// The name of an extension, some of its functions, and some of its operators.
pub(super) const EXTENSIONS: &[(&str, &[Sig], &[Sig])] = &[
    ("btree_gist", &[], distances::OPERATORS),
    ("cube", cube::FUNCTIONS, cube::OPERATORS),
    ("earthdistance", earth::FUNCTIONS, earth::OPERATORS),
    ("fuzzystrmatch", fuzzy::FUNCTIONS, &[]),
    ("hstore", hstore::FUNCTIONS, hstore::OPERATORS),
    ("intarray", intarray::FUNCTIONS, intarray::OPERATORS),
    ("ltree", ltree::FUNCTIONS, ltree::OPERATORS),
    ("pg_trgm", trigrams::FUNCTIONS, trigrams::OPERATORS),
    ("pgcrypto", digests::OF_PGCRYPTO, &[]),
    ("pgcrypto", passwords::FUNCTIONS, &[]),
    ("unaccent", text_analysis::UNACCENT, &[]),
    ("uuid-ossp", digests::OF_UUID_OSSP, &[]),
    ("vector", vector::FUNCTIONS, vector::OPERATORS),
];

/// A function of an extension, as `pg_proc` describes it.
pub struct ExtensionFunction {
    /// The name of the extension.
    pub extension: &'static str,
    /// Its own name.
    pub name: &'static str,
    /// The types of its arguments.
    pub args: Vec<Type>,
    /// The type of its result, or of each row.
    pub result: Type,
    /// It returns a set.
    pub set: bool,
    /// NULL in, NULL out.
    pub strict: bool,
    /// May it be folded?
    pub volatility: Volatility,
}

/// The functions of all extensions.
pub fn extension_functions() -> impl Iterator<Item = ExtensionFunction> {
    // The only polymorphic ones take rows.
    let type_of = |place: &P| if let P::T(ty) = place { *ty } else { Type::Record };
    let plain = move |extension, name, args: &[P], result| ExtensionFunction {
        extension,
        name,
        args: args.iter().map(type_of).collect(),
        result,
        set: false,
        strict: true,
        volatility: Volatility::Immutable,
    };
    let scalar = EXTENSIONS.iter().flat_map(move |(extension, functions, _)| {
        functions.iter().map(move |f| ExtensionFunction {
            strict: f.strict,
            volatility: f.volatility,
            ..plain(*extension, f.name, f.args, type_of(&f.result))
        })
    });
    let sets = hstore::SETS.iter().map(move |f| {
        let result = if let [(_, only)] = f.2 { type_of(only) } else { Type::Record };
        ExtensionFunction { set: true, ..plain("hstore", f.0, f.1, result) }
    });
    let set_limit = plain("pg_trgm", "set_limit", &[P::T(Type::Float4)], Type::Float4);
    scalar.chain(sets).chain([ExtensionFunction { volatility: Volatility::Volatile, ..set_limit }])
}

/// The extension that has a function of this name. Such a name may follow any schema.
pub fn extension_of(function: &str) -> Option<&'static str> {
    // The binder makes these.
    match function {
        "crosstab" => return Some("tablefunc"),
        "populate_record" => return Some("hstore"),
        "set_limit" => return Some("pg_trgm"),
        _ => {}
    }
    let scalar = EXTENSIONS.iter().find(|(_, functions, _)| functions.iter().any(|f| f.name == function));
    scalar.map(|row| row.0).or_else(|| hstore::SETS.iter().any(|set| set.0 == function).then_some("hstore"))
}

/// The extension that adds its types to PostgreSQL's aggregate of this name.
pub fn extension_of_aggregate(name: &str) -> Option<&'static str> {
    match name {
        "min" | "max" => Some("citext"),
        "avg" | "sum" => Some("vector"),
        _ => None,
    }
}

/// The extension that has the operator which is meant for these operands.
pub fn extension_of_operator(symbol: &str, left: Option<Type>, right: Type) -> Option<&'static str> {
    let meant = super::resolve_operator(symbol, left.as_ref(), &right).ok()?;
    let is_meant = |sig: &&Sig| {
        sig.takes(meant.arg_types.len())
            && meant.arg_types.iter().zip(sig.args).all(|(ty, p)| super::exact(*ty, *p))
    };
    super::TABLES.operators.get(meant.name)?.iter().find(is_meant).and_then(owner)
}

/// The extension that has this function or operator.
pub(super) fn owner(sig: &Sig) -> Option<&'static str> {
    let has = |sigs: &[Sig]| sigs.iter().any(|s| (s.name, s.args) == (sig.name, sig.args));
    let row = EXTENSIONS.iter().find(|(_, functions, operators)| has(functions) || has(operators));
    row.map(|row| row.0).or(sig.extension())
}
