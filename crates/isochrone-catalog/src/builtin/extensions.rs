//! The functions of extensions as entries of `pg_proc`, and the schemas of what extensions bring.
//!
//! As in PostgreSQL, the oids of these functions may differ between releases.

use std::ops::Range;
use std::sync::LazyLock;

use isochrone_syntax::quote_ident;
use isochrone_types::function::{ExtensionFunction, extension_functions, extension_of_operator};
use isochrone_types::{Type, Volatility};

use super::Entry;
use crate::Names;
use crate::descriptor::ExtensionDescriptor;

const OIDS: Range<u32> = 14_600..15_000;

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

pub(super) fn function(oid: u32) -> Option<Entry> {
    ROWS.get(oid.checked_sub(OIDS.start)? as usize).map(|(columns, values)| Entry(columns, values))
}

impl Names {
    /// The schema of an extension that was created. Earlier releases let that schema go without it.
    pub fn extension_schema(&self, extension: &str) -> Option<&str> {
        self.snapshot.extension_named(extension).map(|e| &*e.schema).filter(|schema| self.has_schema(schema))
    }

    /// The same, unless it is on the search path.
    pub fn extension_qualifier(&self, extension: &str) -> Option<&str> {
        self.extension_schema(extension).filter(|schema| !self.schemas(true).contains(schema))
    }

    /// The functions of the extensions that were created.
    pub fn extension_functions(&self) -> impl Iterator<Item = (Entry, &ExtensionDescriptor)> {
        let all = OIDS.map_while(function);
        all.filter_map(|f| Some((f, self.snapshot.extensions().find(|e| e.name == f.text("extension"))?)))
    }

    /// The oids of those with this name, in a schema or else on the search path.
    pub fn extension_functions_named(&self, schema: Option<&str>, name: &str) -> Vec<u32> {
        let schemas = schema.map_or_else(|| self.schemas(true), |schema| vec![schema]);
        let named = self.extension_functions().filter(|(f, _)| f.text("proname") == name);
        named.filter(|(_, of)| schemas.contains(&&*of.schema)).map(|(f, _)| f.oid("oid")).collect()
    }

    /// The schema of a built-in function, unless it is on the search path.
    pub fn function_qualifier(&self, function: Entry) -> Option<&str> {
        self.extension_qualifier(function.get("extension")?)
    }

    /// Its name with that schema.
    pub fn function_shown(&self, function: Entry) -> String {
        let schema = self.function_qualifier(function).map(|schema| quote_ident(schema) + ".");
        schema.unwrap_or_default() + function.text("proname")
    }

    /// The same for the built-in operator that these operands choose.
    pub fn operator_shown(&self, symbol: &str, left: Option<Type>, right: Type) -> String {
        match extension_of_operator(symbol, left, right).and_then(|name| self.extension_qualifier(name)) {
            Some(schema) => format!("OPERATOR({}.{symbol})", quote_ident(schema)),
            None => symbol.to_owned(),
        }
    }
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
