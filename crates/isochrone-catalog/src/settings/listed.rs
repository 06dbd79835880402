//! A setting as `pg_settings` describes it.

use super::{Kind, SETTINGS, Settings, parse_ms};

/// What kind of value a setting has.
pub struct Listed {
    /// `bool`, `integer`, `real`, `enum` or `string`.
    pub ty: &'static str,
    /// Of a duration.
    pub unit: Option<&'static str>,
    /// The least and the greatest integer.
    pub range: Option<(i64, i64)>,
    /// The values of an enum.
    pub choices: Option<&'static [&'static str]>,
    /// It cannot be set.
    pub fixed: bool,
}

impl Listed {
    /// A value as a number of the unit, if there is one.
    pub fn in_unit(&self, value: &str) -> String {
        self.unit.and(parse_ms(value)).map_or_else(|| value.to_owned(), |ms| ms.to_string())
    }
}

impl Settings {
    /// `None` for a name that a session made up.
    pub fn listed(name: &str) -> Option<Listed> {
        let setting = SETTINGS.iter().find(|s| s.name == name)?;
        let plain = Listed {
            ty: "string",
            unit: None,
            range: None,
            choices: None,
            fixed: setting.kind == Kind::Fixed,
        };
        Some(match setting.kind {
            Kind::Int { min, max } => Listed { ty: "integer", range: Some((min, max)), ..plain },
            Kind::Duration => {
                Listed { ty: "integer", unit: Some("ms"), range: Some((0, i32::MAX.into())), ..plain }
            }
            Kind::Tcp(unit) => {
                Listed { ty: "integer", unit: unit.name(), range: Some((0, i32::MAX.into())), ..plain }
            }
            Kind::Float => Listed { ty: "real", ..plain },
            Kind::Enum(choices) => Listed { ty: "enum", choices: Some(choices), ..plain },
            _ if matches!(setting.default, "on" | "off") => Listed { ty: "bool", ..plain },
            _ if setting.default.parse::<i64>().is_ok() => Listed { ty: "integer", ..plain },
            _ => plain,
        })
    }
}
