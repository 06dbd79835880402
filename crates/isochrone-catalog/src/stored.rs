//! Stored expressions as cluster version 2 has them: text with names in it. Later ones are [`crate::bound`].
//!
//! Invariants
//!   NS1  A literal that names a relation, as in `nextval('orders_id_seq'::regclass)`, is looked up in the
//!        schema of its table, whatever the search path is. One of another schema is stored with it.
//!   NS2  A text that calls users' routines begins with their oids, as in `/*oids 16390 16391*/ public.f(a)`.
//!        It calls no others, so a later overload does not change it. The types that it names without a
//!        schema may be in that list too.

use std::collections::BTreeSet;

use isochrone_types::Datum;

/// What begins the list of NS2.
const OIDS: &str = "/*oids ";

/// NS2: the oids that a stored text begins with, and the expression.
pub fn split(text: &str) -> (BTreeSet<u32>, &str) {
    match text.strip_prefix(OIDS).and_then(|rest| rest.split_once("*/ ")) {
        Some((oids, rest)) => (oids.split(' ').filter_map(|oid| oid.parse().ok()).collect(), rest),
        None => (BTreeSet::new(), text),
    }
}

/// The inverse of [`split`].
pub fn join(oids: &BTreeSet<u32>, expression: &str) -> String {
    if oids.is_empty() {
        return expression.to_owned();
    }
    format!("{OIDS}{}*/ {expression}", Vec::from_iter(oids.iter().map(u32::to_string)).join(" "))
}

/// The part of a name that every text with that name contains, in lower case.
pub fn search_word(name: &str) -> String {
    // Quotes are doubled in the text, and older releases kept the case that was written.
    name.chars()
        .take_while(|c| c.is_ascii_alphanumeric() || *c == '_')
        .map(|c| c.to_ascii_lowercase())
        .collect()
}

/// What stands in a column of type `pg_node_tree`: where `pg_get_expr` finds the expression.
pub fn node(kind: &str, table: u32, part: u32) -> Datum {
    format!("{kind} {table} {part}").into()
}
