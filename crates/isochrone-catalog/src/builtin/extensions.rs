//! The functions of extensions as entries of `pg_proc`.
//!
//! As in PostgreSQL, the oids of these functions may differ between releases.

use std::ops::Range;
use std::sync::LazyLock;

use isochrone_types::Volatility;
use isochrone_types::function::{ExtensionFunction, extension_functions};

use super::Entry;

pub(crate) const OIDS: Range<u32> = 14_600..15_000;

/// The columns of an entry, with their values.
fn cells((oid, f): (u32, ExtensionFunction)) -> Vec<(&'static str, String)> {
    let flag = |is_set| if is_set { "t" } else { "f" };
    let volatility = match f.volatility {
        Volatility::Immutable => "i",
        Volatility::Stable => "s",
        Volatility::Volatile => "v",
    };
    let words = [
        ("extension", f.extension),
        ("proname", f.name),
        ("prokind", "f"),
        ("proisstrict", flag(f.strict)),
        ("proretset", flag(f.set)),
        ("provolatile", volatility),
        ("provariadic", "0"),
        ("procost", "1"),
        ("prorows", if f.set { "1000" } else { "0" }),
        ("proparallel", "s"),
        ("pronargdefaults", "0"),
    ];
    let absent = ["proallargtypes", "proargmodes", "proargnames", "proargdefaults"].map(|name| (name, "\\N"));
    let oids = [
        ("oid", oid.to_string()),
        ("prorettype", f.result.oid().to_string()),
        ("proargtypes", Vec::from_iter(f.args.iter().map(|ty| ty.oid().to_string())).join(" ")),
    ];
    words.into_iter().chain(absent).map(|(name, value)| (name, value.to_owned())).chain(oids).collect()
}

static CELLS: LazyLock<Vec<Vec<(&str, String)>>> =
    LazyLock::new(|| OIDS.zip(extension_functions()).map(cells).collect());

/// The same in the form that an [`Entry`] borrows.
static ROWS: LazyLock<Vec<(Vec<&str>, Vec<&str>)>> = LazyLock::new(|| {
    CELLS.iter().map(|row| row.iter().map(|(name, value)| (*name, value.as_str())).unzip()).collect()
});

pub(crate) fn function(oid: u32) -> Option<Entry> {
    ROWS.get(oid.checked_sub(OIDS.start)? as usize).map(|(columns, values)| Entry(columns, values))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_function_has_an_oid_and_the_columns_of_the_list() {
        assert_eq!(ROWS.len(), extension_functions().count());
        for column in &crate::builtin::LISTS["pg_proc"].columns {
            assert!(function(OIDS.start).unwrap().get(column).is_some(), "{column}");
        }
    }
}
