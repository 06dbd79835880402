//! COPY FROM STDIN and COPY TO STDOUT, and the options of both.

pub(crate) mod from;
mod parquet;
pub(crate) mod to;
mod values;

use isochrone_exec::copy::CopyOptions;
use isochrone_syntax::ast::{CopyStatement, CopyValue};
use isochrone_syntax::compile::check_list;
use isochrone_types::Error;

pub(crate) fn copy_options(copy: &CopyStatement) -> Result<CopyOptions, Error> {
    check_list(copy.options.len())?;
    let (mut options, mut given) = (CopyOptions::default(), Vec::new());
    for (name, value) in &copy.options {
        let name = name.value.as_str();
        let forced = match name {
            "force_quote" => &mut options.force_quote,
            "force_null" => &mut options.force_null,
            "force_not_null" => &mut options.force_not_null,
            _ => {
                given.push((name.to_owned(), text(name, value)?));
                continue;
            }
        };
        let columns = match value {
            CopyValue::AllColumns => Vec::new(),
            CopyValue::Columns(columns) => columns.clone(),
            CopyValue::Text(column) => vec![column.clone()],
            _ => {
                return Err(Error::invalid_parameter(format!(
                    "argument to option \"{name}\" must be a list of column names"
                )));
            }
        };
        if forced.named.replace(columns).is_some() {
            return Err(Error::syntax("conflicting or redundant options"));
        }
    }
    options.set_all(&given, copy.from).map(|()| options)
}

fn text(name: &str, value: &CopyValue) -> Result<String, Error> {
    match value {
        CopyValue::Text(text) => Ok(text.clone()),
        CopyValue::AllColumns => Ok("*".to_owned()),
        CopyValue::None if matches!(name, "header" | "freeze") => Ok("on".to_owned()),
        CopyValue::None | CopyValue::Columns(_) => Err(Error::syntax(format!("{name} requires a parameter"))),
    }
}
