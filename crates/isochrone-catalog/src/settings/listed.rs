//! A setting as `pg_settings` describes it.

use super::definition::{Context, Effect, Kind, Setting};
use super::units::{parse_integer, parse_real, show_real};
use super::{Settings, table};

/// A row of `pg_settings`. Numbers are bare, and count the setting's unit.
pub struct Listed {
    /// The name.
    pub name: &'static str,
    /// The value that holds now.
    pub value: String,
    /// The value that RESET goes back to.
    pub reset_value: String,
    /// The built-in default.
    pub default: String,
    /// Where the initial value comes from, or `session` if the setting has another value now.
    pub source: &'static str,
    /// The heading that it is listed under.
    pub category: &'static str,
    /// What it means.
    pub description: &'static str,
    /// Says so if the setting has no effect, or if only some values are supported.
    pub limitation: Option<String>,
    /// Who may change it and when.
    pub context: &'static str,
    /// `bool`, `integer`, `real`, `enum` or `string`.
    pub ty: &'static str,
    /// The unit of memory or time.
    pub unit: Option<&'static str>,
    /// The least and the greatest number.
    pub range: Option<(String, String)>,
    /// The values of an enum.
    pub choices: Option<&'static [&'static str]>,
}

/// The settings that EXPLAIN shows although they are not listed under query tuning.
const ALSO_EXPLAINED: [&str; 10] = [
    "effective_io_concurrency",
    "force_parallel_mode",
    "hash_mem_multiplier",
    "maintenance_io_concurrency",
    "max_parallel_workers",
    "max_parallel_workers_per_gather",
    "parallel_leader_participation",
    "search_path",
    "temp_buffers",
    "work_mem",
];

impl Settings {
    /// For `EXPLAIN (SETTINGS)`: the settings of planning that differ from their defaults, sorted by name.
    pub fn explained(&self) -> Vec<(&'static str, String)> {
        let of_planning = table::ALL.iter().filter(|(setting, category)| {
            category.starts_with("Query Tuning") && setting.name != "default_statistics_target"
                || ALSO_EXPLAINED.contains(&setting.name)
        });
        of_planning
            .filter(|(setting, _)| self.value(setting) != setting.default)
            .map(|(setting, _)| (setting.name, self.value(setting).to_owned()))
            .collect()
    }

    /// The rows of `pg_settings`, sorted by name.
    pub fn listed(&self) -> Vec<Listed> {
        let shown = table::ALL.iter().filter(|(setting, _)| !setting.is_hidden);
        shown.map(|(setting, category)| self.describe(setting, category)).collect()
    }

    fn describe(&self, setting: &Setting, category: &'static str) -> Listed {
        let (ty, range, choices) = match setting.kind {
            Kind::Bool => ("bool", None, None),
            Kind::Integer { min, max } => ("integer", Some((min.to_string(), max.to_string())), None),
            Kind::Real { min, max } => ("real", Some((show_real(min, None), show_real(max, None))), None),
            Kind::Enum(words) => ("enum", None, Some(words)),
            Kind::String => ("string", None, None),
        };
        let value = self.value(setting);
        let initial = self.initial.get(setting.name).map_or(setting.default, String::as_str);
        let is_initial =
            value == initial && !self.is_assigned(setting.name) || setting.require_changeable(true).is_err();
        Listed {
            name: setting.name,
            value: in_unit(setting, value),
            reset_value: in_unit(setting, initial),
            default: in_unit(setting, setting.default),
            source: if is_initial { self.sources.get(setting.name).unwrap_or(&"default") } else { "session" },
            category,
            description: setting.description,
            limitation: match setting.effect {
                Effect::Applied => None,
                Effect::Ignored => Some("It has no effect in Isochrone.".to_owned()),
                Effect::Only(values) => Some(format!("Isochrone supports only '{}'.", values.join("', '"))),
            },
            context: match setting.context {
                Context::User => "user",
                Context::Superuser => "superuser",
                Context::Backend => "backend",
                Context::SuperuserBackend => "superuser-backend",
                Context::Sighup => "sighup",
                Context::Postmaster => "postmaster",
                Context::Internal => "internal",
            },
            ty,
            unit: setting.unit.map(|unit| unit.name),
            range,
            choices,
        }
    }
}

fn in_unit(setting: &Setting, shown: &str) -> String {
    let number = match (setting.kind, setting.unit) {
        (_, None) => None,
        (Kind::Real { .. }, unit) => parse_real(shown, unit).ok().map(|number| show_real(number, None)),
        (_, unit) => parse_integer(shown, unit).ok().map(|number| number.to_string()),
    };
    number.unwrap_or_else(|| shown.to_owned())
}
