//! From a SET or RESET clause to the text that its setting takes.

use isochrone_base::version;
use isochrone_catalog::dialect;
use isochrone_gateway::defaults::Change;
use isochrone_plan::bind::types::data_type;
use isochrone_syntax::ast::{SettingChange, SettingValue};
use isochrone_syntax::quote_ident;
use isochrone_types::text::{parse_text, to_text};
use isochrone_types::{Error, Settings, upgrade};

use crate::DdlContext;

/// Settings that are lists of identifiers. Each value of a SET is one of them, whatever it contains.
const NAME_LISTS: [&str; 4] =
    ["search_path", "temp_tablespaces", "local_preload_libraries", "session_preload_libraries"];

/// The values of a SET as the one text that its setting takes.
pub fn setting_text(name: &str, values: &[SettingValue]) -> Result<String, Error> {
    let has_names = NAME_LISTS.iter().any(|list| list.eq_ignore_ascii_case(name));
    let text = |value: &SettingValue| match value {
        SettingValue::Text(text) if has_names => Ok(quote_ident(text)),
        SettingValue::Text(text) | SettingValue::Number(text) => Ok(text.clone()),
        SettingValue::Interval(text, ty) => {
            let (ty, settings) = (data_type(ty)?, Settings::default());
            Ok(format!("INTERVAL '{}'", to_text(&parse_text(&ty, text, &settings)?, &ty, &settings)))
        }
    };
    Ok(values.iter().map(text).collect::<Result<Vec<_>, Error>>()?.join(", "))
}

/// The clause of a database, a role or a routine.
pub(crate) fn resolve(ctx: &DdlContext<'_>, change: &SettingChange) -> Result<Change, Error> {
    if let SettingChange::Set(name, _) | SettingChange::FromCurrent(name) = change
        && let Some(name) =
            [dialect::SETTING, "createrole_self_grant"].into_iter().find(|new| name.eq_ignore_ascii_case(new))
    {
        upgrade::require(&**ctx.db.store(), version::POSTGRES_18, name)?;
    }
    Ok(match change {
        SettingChange::Set(name, values) => Change::Set(name.clone(), setting_text(name, values)?),
        SettingChange::FromCurrent(name) => Change::Set(name.clone(), ctx.session_settings.get(name)?),
        SettingChange::Default(name) | SettingChange::Reset(name) => Change::Reset(name.clone()),
        SettingChange::ResetAll => Change::ResetAll,
    })
}
