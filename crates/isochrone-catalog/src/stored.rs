//! Names in the stored expressions of a table (DEFAULT, CHECK): literals that stand for relations, as in
//! `nextval('orders_id_seq'::regclass)`.
//!
//! Invariants
//!   NS1  Such a name is looked up in the schema of its table, whatever the search path is, and one of another schema is
//!        stored with it. So an expression means the same for everybody, and for ever.
//!   NS2  A text that calls users' routines begins with their oids, as in `/*oids 16390 16391*/ public.f(a)`: all that its
//!        names could mean when it was written. It calls no others, so a later overload does not change it. The types that it
//!        names without a schema are in that list too; earlier releases left out those of the table's schema.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::stored_tokens::Lexer;
use isochrone_syntax::name::Name;
use isochrone_syntax::quote_ident;
use isochrone_types::function::function_exists;
use isochrone_types::{Datum, Error, Type};

use crate::Names;
use crate::calls::Casts;
use crate::routines::Routine;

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

/// NS2: those of a text's routines that a name in it may stand for.
pub fn routines(oids: &BTreeSet<u32>, name: &Name, names: &Names) -> Vec<Arc<Routine>> {
    let schema = name.schema.as_deref().map(|schema| names.snapshot.schema_oid(schema));
    let named = names.snapshot.routines.named(&name.name);
    named.filter(|r| oids.contains(&r.oid) && schema.is_none_or(|s| s == Some(r.schema))).cloned().collect()
}

/// The type among a text's oids that a bare name in it stands for (NS2).
pub fn listed_type(oids: &BTreeSet<u32>, name: &str, names: &Names) -> Option<Type> {
    let listed =
        oids.iter().filter_map(|oid| Type::from_oid(*oid)).filter(|ty| names.type_place(*ty).is_some());
    listed.flat_map(|ty| [Some(ty), ty.array_of()]).flatten().find(|ty| names.type_name(*ty).1 == name)
}

/// A stored expression in which the types of the schema `old` are qualified with its new name.
pub fn with_schema_renamed(text: &str, old: &str, new: &str, names: &Names) -> String {
    Lexer::replace(text, |t| {
        let is_cast = t.at > 0 && (t.is_at(t.at - 1, ":") || t.is_at(t.at - 1, "as"));
        t.ident_at(t.at).filter(|word| word == old)?;
        let name = t.name().ok().filter(|name| name.schema.is_some() && names.find_type(name).is_some())?;
        (is_cast || t.is("(") || t.token(t.at).ends_with(['\'', '$']))
            .then(|| format!("{}.{}", quote_ident(new), quote_ident(&name.name)))
    })
}

/// The names in a text that may be those of functions or types; true: that of a call.
fn objects_named(text: &str) -> Vec<(Name, bool)> {
    let (mut found, mut t) = (Vec::new(), Lexer::new(text));
    while !t.is_done() {
        let from = t.at;
        let Some(name) = t.ident_at(from).and_then(|_| t.name().ok()) else {
            t.at = t.at.max(from + 1);
            continue;
        };
        let is_cast = from > 0 && (t.is_at(from - 1, ":") || t.is_at(from - 1, "as"));
        if t.is("(") || is_cast || t.token(t.at).ends_with(['\'', '$']) {
            found.push((name, t.is("(")));
        }
    }
    found
}

/// NS2: a text with the oids of what its names mean now. One that has oids keeps them.
pub fn with_oids(text: &str, names: &Names) -> String {
    if !split(text).0.is_empty() {
        return text.to_owned();
    }
    let mut oids = BTreeSet::new();
    for (name, is_call) in objects_named(text) {
        if is_call {
            oids.extend(names.routines(&name).iter().map(|r| r.oid));
        }
        if name.schema.is_none()
            && let Some(ty) = names.find_type(&name)
            // A call may be that of a range's constructor.
            && (!is_call || ty.range_family().is_some())
        {
            oids.insert(ty.element().unwrap_or(ty).oid());
        }
    }
    join(&oids, text)
}

/// A text of a backup, with the oids that the routines and types of the same schemas and signatures have now.
pub fn with_present_oids(text: &str, then: &Names, now: &Names) -> String {
    let present = |oid: u32| match then.snapshot.routines.get(oid) {
        Some(old) => {
            let is_same = |new: &&Arc<Routine>| {
                now.routine_schema(new) == then.routine_schema(old) && new.inputs().eq(old.inputs())
            };
            now.snapshot.routines.named(&old.name).find(is_same).map(|new| new.oid)
        }
        None => {
            let (schema, name) = then.type_place(Type::from_oid(oid)?)?;
            now.type_in(schema, name).map(Type::oid)
        }
    };
    let (oids, expression) = split(text);
    join(&oids.into_iter().filter_map(present).collect(), expression)
}

/// The writer of a text has USAGE of the schemas of its functions and types. Who evaluates it is not asked again.
fn require_usage(text: &str, names: &Names) -> Result<(), Error> {
    objects_named(text).iter().try_for_each(|(name, _)| names.require_usage(name))?;
    // The oids may be the writer's own work.
    let mut routines = split(text).0.into_iter().filter_map(|oid| names.snapshot.routines.get(oid));
    routines.try_for_each(|r| names.require_on_schema(names.routine_schema(r), "U"))
}

/// Functions whose first argument names a relation.
const TAKE_RELATION: [&str; 3] = ["nextval", "currval", "setval"];

/// The text with every literal that names a relation replaced by what `f` makes of it; `None` leaves it.
pub fn map_relations(
    text: &str,
    mut f: impl FnMut(&str) -> Result<Option<String>, Error>,
) -> Result<String, Error> {
    let lower = text.to_ascii_lowercase();
    if !lower.contains("regclass") && !TAKE_RELATION.iter().any(|f| lower.contains(f)) {
        return Ok(text.to_string());
    }
    let tokens = Vec::from_iter(isochrone_syntax::lexer::Lexer::new(text));
let word = |at: Option<usize>| at.and_then(|at| tokens.get(at)).map_or(String::new(), |t| t.text.trim_matches('"').to_ascii_lowercase());
let is = |at: Option<usize>, sign: &str| word(at) == sign;
let (mut out, mut copied) = (String::new(), 0);
for (at, token) in tokens.iter().enumerate().filter(|(_, t)| t.kind == isochrone_syntax::lexer::Kind::String) {
let literal = &isochrone_syntax::lexer::unquote(*token)?;
// 'x'::regclass, CAST('x' AS regclass), with or without pg_catalog
        let cast = is(Some(at + 1), "::") || word(Some(at + 1)) == "as";
        let ty = if word(Some(at + 2)) == "pg_catalog" { at + 4 } else { at + 2 };
        let argument =
            is(at.checked_sub(1), "(") && TAKE_RELATION.contains(&word(at.checked_sub(2)).as_str());
        if !(argument && !cast || cast && word(Some(ty)) == "regclass") {
            continue;
        }
        let std::ops::Range { start: from, end: to } = token.span().range();
        if let Some(new) = f(literal)? {
            out.push_str(&text[copied..from]);
            let cast = if cast { "" } else { "::regclass" };
            out.push_str(&format!("'{}'{cast}", new.replace('\'', "''")));
            copied = to;
            // The parser prints the type in capitals.
            if text[to..].starts_with("::REGCLASS") {
                out.push_str("::regclass");
                copied += "::regclass".len();
            }
        }
    }
    out.push_str(&text[copied..]);
    Ok(out)
}

fn is_number(literal: &str) -> bool {
    literal == "-" || literal.parse::<u32>().is_ok()
}

/// An expression as it is stored (NS1, NS2) for a table of the schema, from one that was written under the session's path.
pub fn to_stored(text: &str, schema: &str, names: &Names) -> Result<String, Error> {
    require_usage(text, names)?;
    let qualified = |found: &[Arc<Routine>]| {
        found.iter().all(|r| r.schema == found[0].schema).then(|| names.qualified_routine(&found[0]))
    };
    let text = &crate::stored::map_calls(&with_oids(text, names), names, qualified);
    map_relations(text, |literal| {
        if is_number(literal) {
            return Ok(None);
        }
        let name = Name::parse(literal)?;
        names.require_usage(&name)?;
        let oid = names.get(&name)?.oid();
        Ok(names.name_of(oid).map(|place| written(&place, schema)))
    })
}

/// The part of a name that every text with that name contains, in lower case.
pub fn search_word(name: &str) -> String {
    // Quotes are doubled in the text, and older releases kept the case that was written.
    name.chars()
        .take_while(|c| c.is_ascii_alphanumeric() || *c == '_')
        .map(|c| c.to_ascii_lowercase())
        .collect()
}

/// A quick test whether a stored expression may name one of these relations.
pub fn may_name(oids: impl Iterator<Item = u32>, names: &Names) -> impl Fn(&str) -> bool {
    /// Looking for more takes longer than reading the expression.
    const NAMES_MAX: usize = 32;
    let words = Vec::from_iter(oids.filter_map(|oid| Some(search_word(names.snapshot.name_of(oid)?.1))));
    move |text| {
        let text = text.to_ascii_lowercase();
        words.len() > NAMES_MAX || words.iter().any(|word| text.contains(word))
    }
}

/// The relations (oids) that a stored expression of a table of the schema names.
pub fn relations(text: &str, schema: &str, names: &Names) -> Vec<u32> {
    let mut found = Vec::new();
    let looked = map_relations(text, |literal| {
        if !is_number(literal) {
            found.extend(names.find(&at_home(literal, schema)?)?.map(|f| f.oid()));
        }
        Ok(None)
    });
    // What cannot be read names nothing.
    looked.map_or_else(|_| Vec::new(), |_| found)
}

/// The oids of the objects that a stored expression of a table of the schema names, and the other schemas that it
/// names them in.
pub fn objects_in(text: &str, schema: &str, names: &Names) -> (BTreeSet<u32>, BTreeSet<String>) {
    let (mut oids, mut schemas) = (split(text).0, BTreeSet::new());
    for oid in relations(text, schema, names) {
        oids.insert(oid);
        schemas.extend(names.snapshot.name_of(oid).map(|(schema, _)| schema.to_owned()));
    }
    for (name, _) in objects_named(text).into_iter().filter(|(name, _)| name.schema.is_some()) {
        oids.extend(names.find_type(&name).map(Type::oid));
        schemas.extend(name.schema);
    }
    (oids, schemas)
}

/// A stored expression after relations (oids) got other schemas and names, and its table perhaps another schema.
pub fn relocated(
    text: &str,
    (from, to): (&str, &str),
    names: &Names,
    moved: &BTreeMap<u32, (String, String)>,
) -> Result<String, Error> {
    map_relations(text, |literal| {
        if is_number(literal) {
            return Ok(None);
        }
        let Some(oid) = names.find(&at_home(literal, from)?)?.map(|f| f.oid()) else { return Ok(None) };
        let place = moved.get(&oid).cloned().or_else(|| names.name_of(oid));
        Ok(place.map(|place| written(&place, to)))
    })
}

/// A relation as it is written for a table of the schema.
fn written((schema, name): &(String, String), home: &str) -> String {
    if schema == home { quote_ident(name) } else { format!("{}.{}", quote_ident(schema), quote_ident(name)) }
}

fn at_home(literal: &str, schema: &str) -> Result<Name, Error> {
    let mut name = Name::parse(literal)?;
    name.schema.get_or_insert_with(|| schema.to_string());
    Ok(name)
}

/// The text with [`Casts`] in the calls that can mean only one of its routines.
fn with_casts(text: &str, names: &Names) -> String {
    let (oids, mut t, mut casts) = (split(text).0, Lexer::new(text), Casts::default());
    while !oids.is_empty() && !t.is_done() {
        let from = t.at;
        let name = t.ident_at(from).and_then(|_| t.name().ok()).filter(|name| name.schema.is_some());
        let next = t.at.max(from + 1);
        if let Some([only]) = name.map(|name| routines(&oids, &name, names)).as_deref() {
            casts.add(&mut t, only, names);
        }
        t.at = next;
    }
    casts.apply(text, 0..text.len())
}

/// A stored expression of a table of the schema as one reads it under the session's path.
pub fn to_shown(text: &str, schema: &str, names: &Names) -> String {
    let text = crate::stored::map_calls(&with_casts(text, names), names, |found| {
        Some(names.routine_name(&found[0]))
    });
    let text = split(&text).1;
    let shown = map_relations(text, |literal| {
        if is_number(literal) {
            return Ok(None);
        }
        Ok(names.find(&at_home(literal, schema)?)?.and_then(|found| names.shown(found.oid())))
    });
    shown.unwrap_or_else(|_| text.to_string())
}

/// What stands in a column of type `pg_node_tree`: where `pg_get_expr` finds the expression.
pub fn node(kind: &str, table: u32, part: u32) -> Datum {
    format!("{kind} {table} {part}").into()
}

/// The text with the name in each call of a user's routine replaced by what `f` makes of the routines that it may mean.
/// A bare name that a built-in function has is left alone.
pub fn map_calls(text: &str, names: &Names, mut f: impl FnMut(&[Arc<Routine>]) -> Option<String>) -> String {
    if names.snapshot.routines.all().next().is_none() {
        return text.to_owned();
    }
    let oids = split(text).0;
    Lexer::replace(text, |t| {
        t.ident_at(t.at).filter(|_| t.at == 0 || !matches!(t.token(t.at - 1), "." | ":"))?;
        let name = t
            .name()
            .ok()
            .filter(|name| t.is("(") && (name.schema.is_some() || !function_exists(&name.name)))?;
        Some(routines(&oids, &name, names)).filter(|found| !found.is_empty()).and_then(|found| f(&found))
    })
}

/// Oids of the routines that a stored expression may call (NS2).
pub fn named_in(text: &str, names: &Names) -> BTreeSet<u32> {
    let mut oids = split(text).0;
    oids.retain(|oid| names.snapshot.routines.get(*oid).is_some());
    map_calls(text, names, |found| {
        oids.extend(found.iter().map(|r| r.oid));
        None
    });
    oids
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_that_name_relations() {
        let map = |text: &str| map_relations(text, |l| Ok(Some(format!("s.{l}")))).unwrap();
        for (text, want) in [
            ("nextval('a')", "nextval('s.a'::regclass)"),
            ("1 + nextval('a''b'::regclass)", "1 + nextval('s.a''b'::regclass)"),
            ("setval('a'::pg_catalog.regclass, 'a')", "setval('s.a'::pg_catalog.regclass, 'a')"),
            ("CAST('a' AS regclass) || 'nextval'", "CAST('s.a' AS regclass) || 'nextval'"),
            ("nextval('a'::text)", "nextval('a'::text)"),
            ("upper('a')", "upper('a')"),
        ] {
            assert_eq!(map(text), want);
        }
    }
}
