//! The parameters of built-in functions, as `pg_get_function_arguments` shows them.

use isochrone_catalog::builtin::{Entry, entry};
use isochrone_syntax::quote_ident;

/// The elements of an array in the list. None of them contains a comma.
fn elements(function: Entry, column: &str) -> Vec<&'static str> {
    let inner = function.text(column).strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
    inner.into_iter().flat_map(|inner| inner.split(',')).map(|item| item.trim_matches('"')).collect()
}

/// The default of the parameter at this position. The inputs of built-in functions precede their outputs.
pub(crate) fn default(function: Entry, at: usize) -> Option<&'static str> {
    let later_inputs = function.oids("proargtypes").count().checked_sub(at + 1)?;
    function.text("proargdefaults").rsplit(", ").nth(later_inputs).filter(|text| *text != "\\N")
}

/// The parameters with their modes, names and types.
pub(crate) fn shown(function: Entry, with_defaults: bool, type_name: impl Fn(u32) -> String) -> String {
    let [types, modes, names] =
        ["proallargtypes", "proargmodes", "proargnames"].map(|c| elements(function, c));
    let types: Vec<u32> = if types.is_empty() {
        function.oids("proargtypes").collect()
    } else {
        types.iter().filter_map(|oid| oid.parse().ok()).collect()
    };
    let parameter = |(at, ty): (usize, u32)| {
        let mode = match modes.get(at) {
            Some(&"o") => "OUT ",
            Some(&"b") => "INOUT ",
            Some(&"v") => "VARIADIC ",
            _ => "",
        };
        let name = names.get(at).filter(|name| !name.is_empty()).map(|name| quote_ident(name) + " ");
        let default = default(function, at).filter(|_| with_defaults).map(|text| format!(" DEFAULT {text}"));
        format!("{mode}{}{}{}", name.unwrap_or_default(), type_name(ty), default.unwrap_or_default())
    };
    let all = Vec::from_iter(types.into_iter().enumerate().map(parameter));
    match entry("pg_aggregate", function.oid("oid")).filter(|a| a.text("aggkind") != "n") {
        None => all.join(", "),
        Some(aggregate) => {
            let (direct, ordered) = all.split_at(aggregate.oid("aggnumdirectargs") as usize);
            // One variadic parameter can stand for both lists.
            let ordered = if ordered.is_empty() { direct } else { ordered };
            format!("{} ORDER BY {}", direct.join(", "), ordered.join(", ")).trim_start().to_owned()
        }
    }
}
