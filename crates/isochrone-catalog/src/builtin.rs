//! PostgreSQL's built-in types, functions, operators, casts and operator classes, with their oids.
//!
//! `crates/isochrone-pg-catalog/src/data/generate.sql` writes the list.

pub(crate) mod extensions;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use isochrone_types::function;

struct List {
    columns: Vec<&'static str>,
    /// By their first column, an oid.
    rows: BTreeMap<u32, Vec<&'static str>>,
}

static LISTS: LazyLock<BTreeMap<&str, List>> = LazyLock::new(|| parse(include_str!("data/builtin.txt")));

/// The functions of PostgreSQL 18 that [`LISTS`] lacks. They are apart because a user's routine goes before them
/// (ADR 113). A few have the oid of an earlier one.
static LISTS_18: LazyLock<BTreeMap<&str, List>> =
    LazyLock::new(|| parse(include_str!("data/builtin_18.txt")));

fn parse(text: &'static str) -> BTreeMap<&'static str, List> {
    let list = |section: &'static str| {
        let mut lines = section.lines().map(|line| line.split('\t').collect::<Vec<_>>());
        let (name, columns) = (lines.next()?[0], lines.next()?);
        let rows = lines.map(|row| (row[0].parse().expect("a row begins with an oid"), row)).collect();
        Some((name, List { columns, rows }))
    };
    text.split("\n\n").filter_map(list).collect()
}

/// A row of the list.
#[derive(Clone, Copy)]
pub struct Entry(&'static [&'static str], &'static [&'static str]);

impl Entry {
    /// The value of a column, if the list has that column.
    pub fn get(self, column: &str) -> Option<&'static str> {
        self.0.iter().position(|c| *c == column).map(|at| self.1[at])
    }

    /// The value of a column that the list has.
    pub fn text(self, column: &str) -> &'static str {
        self.get(column).expect("the list has the column")
    }

    /// The value of a column as an oid, or 0.
    pub fn oid(self, column: &str) -> u32 {
        self.text(column).parse().unwrap_or(0)
    }

    /// The value of a column as a list of oids.
    pub fn oids(self, column: &str) -> impl Iterator<Item = u32> + use<> {
        self.text(column).split(' ').filter_map(|oid| oid.parse().ok())
    }
}

/// The names of the catalogs that have entries.
pub fn catalogs() -> impl Iterator<Item = &'static str> {
    LISTS.keys().copied()
}

/// The entries of one of [`catalogs`], ordered by oid.
pub fn entries(catalog: &str) -> impl Iterator<Item = Entry> + use<> {
    let list = &LISTS[catalog];
    list.rows.values().map(|row| Entry(&list.columns, row))
}

/// The entries that a catalog has in addition under PostgreSQL 18, ordered by oid.
pub fn added_entries(catalog: &str) -> impl Iterator<Item = Entry> + use<> {
    LISTS_18.get(catalog).zip(LISTS.get(catalog)).into_iter().flat_map(|(list, earlier)| {
        let added = list.rows.iter().filter(|(oid, _)| !earlier.rows.contains_key(oid));
        added.map(|(_, row)| Entry(&list.columns, row))
    })
}

/// The oids of the functions of a name among [`added_entries`].
pub fn added_functions_named(name: &str) -> Vec<u32> {
    added_entries("pg_proc").filter(|f| f.text("proname") == name).map(|f| f.oid("oid")).collect()
}

/// The functions of a name in either version of PostgreSQL.
pub fn overloads(name: &str) -> impl Iterator<Item = Entry> {
    let later = &LISTS_18["pg_proc"];
    let later = later.rows.values().map(|row| Entry(&later.columns, row));
    let earlier = functions_named(name).iter().filter_map(|oid| entry("pg_proc", *oid));
    earlier.chain(later.filter(move |f| f.text("proname") == name))
}

/// The entry of a catalog with this oid. It may be among [`added_entries`], or a function of an extension.
pub fn entry(catalog: &str, oid: u32) -> Option<Entry> {
    let find = |list: &'static List| list.rows.get(&oid).map(|row| Entry(&list.columns, row));
    find(LISTS.get(catalog)?)
        .or_else(|| find(LISTS_18.get(catalog)?))
        .or_else(|| (catalog == "pg_proc").then(|| extensions::function(oid))?)
}

/// The oids of the built-in functions of a name.
pub fn functions_named(name: &str) -> &'static [u32] {
    static BY_NAME: LazyLock<BTreeMap<&str, Vec<u32>>> = LazyLock::new(|| {
        let mut by_name = BTreeMap::<_, Vec<_>>::new();
        entries("pg_proc").for_each(|f| by_name.entry(f.text("proname")).or_default().push(f.oid("oid")));
        by_name
    });
    BY_NAME.get(name).map_or(&[], Vec::as_slice)
}

/// Calls that PostgreSQL's grammar knows, whatever their arguments.
const SPECIAL_FORMS: [&str; 11] = [
    "array",
    "coalesce",
    "current_time",
    "current_timestamp",
    "greatest",
    "grouping",
    "least",
    "localtime",
    "localtimestamp",
    "nullif",
    "row",
];

/// Is this the name of a built-in function or of a special form?
pub fn is_function_name(name: &str) -> bool {
    SPECIAL_FORMS.contains(&name) || function::function_exists(name) || !functions_named(name).is_empty()
}

/// Had cluster version 2 a function of this name? A later one must not capture the calls in its stored texts.
pub fn was_function(name: &str) -> bool {
    include_str!("data/functions_of_version_2.txt").split_ascii_whitespace().any(|known| known == name)
}

/// Is there a built-in function of this name with these input types (oids), or a special form?
pub(crate) fn has_function(name: &str, inputs: impl Iterator<Item = u32>) -> bool {
    let inputs = Vec::from_iter(inputs);
    let mut named = functions_named(name).iter().filter_map(|oid| entry("pg_proc", *oid));
    SPECIAL_FORMS.contains(&name) || named.any(|f| f.oids("proargtypes").eq(inputs.iter().copied()))
}

/// The oid of `=` between two types.
pub fn equality(types: [u32; 2]) -> Option<u32> {
    static BY_TYPES: LazyLock<BTreeMap<[u32; 2], u32>> = LazyLock::new(|| {
        entries("pg_operator")
            .filter(|o| o.text("oprname") == "=")
            .map(|o| ([o.oid("oprleft"), o.oid("oprright")], o.oid("oid")))
            .collect()
    });
    BY_TYPES.get(&types).copied()
}

/// Extensions whose functions are built in, and their versions in PostgreSQL 15.
pub const EXTENSIONS: &[(&str, &str)] = &[
    ("btree_gin", "1.3"),
    ("btree_gist", "1.7"),
    ("citext", "1.6"),
    ("cube", "1.5"),
    ("earthdistance", "1.1"),
    ("fuzzystrmatch", "1.1"),
    ("hstore", "1.8"),
    ("intarray", "1.5"),
    ("ltree", "1.2"),
    ("moddatetime", "1.0"),
    ("pg_stat_statements", "1.10"),
    ("pg_trgm", "1.6"),
    ("pgcrypto", "1.3"),
    ("tablefunc", "1.0"),
    ("tsm_system_rows", "1.0"),
    ("unaccent", "1.1"),
    ("uuid-ossp", "1.1"),
    ("vector", "0.8.1"),
];
