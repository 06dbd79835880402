//! What a setting is: its type, who may change it, and which values it takes.

use std::ops::RangeInclusive;

use isochrone_types::{Error, SqlState};

use super::units::{Malformed, Unit, parse_integer, parse_real, show_integer, show_real};
use crate::setting_text::parse_bool;

/// The greatest value of an integer setting.
pub(super) const MAX: i32 = i32::MAX;

/// A heading of `pg_settings`, and the settings under it.
pub(super) type Category = (&'static str, &'static [Setting]);

/// A further rule of one setting. It takes the old and the new value, and returns the value to show.
type Check = fn(&Setting, &str, &str) -> Result<String, Error>;

#[derive(Clone, Copy)]
pub(super) enum Kind {
    Bool,
    Integer { min: i32, max: i32 },
    Real { min: f64, max: f64 },
    Enum(&'static [&'static str]),
    String,
}

/// Who may change a setting and when, by PostgreSQL's names.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Context {
    User,
    Superuser,
    /// Only the start-up packet sets it.
    Backend,
    SuperuserBackend,
    Sighup,
    Postmaster,
    Internal,
}

/// What Isochrone does with the value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Applied,
    /// The value is only checked and shown. No result of a query may depend on such a setting in PostgreSQL.
    Ignored,
    /// Other values than these would change results, and are refused with 0A000.
    Only(&'static [&'static str]),
}

pub(super) struct Setting {
    pub name: &'static str,
    /// The default, as SHOW prints it.
    pub default: &'static str,
    pub description: &'static str,
    pub kind: Kind,
    pub unit: Option<Unit>,
    pub context: Context,
    pub effect: Effect,
    /// It is sent to the client as ParameterStatus.
    pub is_reported: bool,
    /// SHOW ALL and `pg_settings` leave it out.
    pub is_hidden: bool,
    /// SHOW prints the number without its unit.
    is_bare: bool,
    /// Further words of an enum, each with the word that is shown for it.
    aliases: &'static [(&'static str, &'static str)],
    check: Option<Check>,
}

pub(super) const fn string(name: &'static str, default: &'static str, description: &'static str) -> Setting {
    Setting {
        name,
        default,
        description,
        kind: Kind::String,
        unit: None,
        context: Context::User,
        effect: Effect::Applied,
        is_reported: false,
        is_hidden: false,
        is_bare: false,
        aliases: &[],
        check: None,
    }
}

pub(super) const fn boolean(name: &'static str, default: &'static str, description: &'static str) -> Setting {
    Setting { kind: Kind::Bool, ..string(name, default, description) }
}

pub(super) const fn integer(
    name: &'static str,
    default: &'static str,
    range: RangeInclusive<i32>,
    description: &'static str,
) -> Setting {
    Setting {
        kind: Kind::Integer { min: *range.start(), max: *range.end() },
        ..string(name, default, description)
    }
}

pub(super) const fn real(
    name: &'static str,
    default: &'static str,
    range: RangeInclusive<f64>,
    description: &'static str,
) -> Setting {
    Setting {
        kind: Kind::Real { min: *range.start(), max: *range.end() },
        ..string(name, default, description)
    }
}

pub(super) const fn choice(
    name: &'static str,
    default: &'static str,
    words: &'static [&'static str],
    description: &'static str,
) -> Setting {
    Setting { kind: Kind::Enum(words), ..string(name, default, description) }
}

impl Setting {
    pub const fn unit(self, unit: Unit) -> Setting {
        Setting { unit: Some(unit), ..self }
    }

    pub const fn context(self, context: Context) -> Setting {
        Setting { context, ..self }
    }

    pub const fn no_effect(self) -> Setting {
        Setting { effect: Effect::Ignored, ..self }
    }

    pub const fn only(self, values: &'static [&'static str]) -> Setting {
        Setting { effect: Effect::Only(values), ..self }
    }

    pub const fn reported(self) -> Setting {
        Setting { is_reported: true, ..self }
    }

    pub const fn hidden(self) -> Setting {
        Setting { is_hidden: true, ..self }
    }

    pub const fn bare(self) -> Setting {
        Setting { is_bare: true, ..self }
    }

    pub const fn aliases(self, aliases: &'static [(&'static str, &'static str)]) -> Setting {
        Setting { aliases, ..self }
    }

    pub const fn check(self, check: Check) -> Setting {
        Setting { check: Some(check), ..self }
    }

    /// Fails with 55P02 unless a session may change the setting at this point.
    pub fn require_changeable(&self, at_login: bool) -> Result<(), Error> {
        let refusal = match self.context {
            Context::User | Context::Superuser => return Ok(()),
            Context::Backend | Context::SuperuserBackend if at_login => return Ok(()),
            Context::Backend | Context::SuperuserBackend => "cannot be set after connection start",
            Context::Sighup => "cannot be changed now",
            Context::Postmaster => "cannot be changed without restarting the server",
            Context::Internal => "cannot be changed",
        };
        Err(Error::new(SqlState::CANT_CHANGE_RUNTIME_PARAM, format!("parameter \"{}\" {refusal}", self.name)))
    }

    /// The value as it will be shown, or why it cannot be taken.
    pub fn normalise(&self, old: &str, value: &str) -> Result<String, Error> {
        let mut shown = self.parse(value)?;
        if let Some(check) = self.check {
            shown = check(self, old, &shown)?;
        }
        match self.effect {
            Effect::Only(values) if !values.iter().any(|one| one.eq_ignore_ascii_case(&shown)) => {
                Err(Error::unsupported(format_args!("value \"{shown}\" for parameter \"{}\"", self.name)))
            }
            _ => Ok(shown),
        }
    }

    fn parse(&self, value: &str) -> Result<String, Error> {
        let malformed = |why: Malformed| why.hint().into_iter().fold(self.invalid(value), Error::with_hint);
        match self.kind {
            Kind::String => Ok(value.to_owned()),
            Kind::Bool => on_or_off(value).map(str::to_owned).ok_or_else(|| {
                Error::invalid_parameter(format!("parameter \"{}\" requires a Boolean value", self.name))
            }),
            Kind::Integer { min, max } => match parse_integer(value, self.unit).map_err(malformed)? {
                number if (min..=max).contains(&number) => {
                    Ok(show_integer(number, self.unit.filter(|_| !self.is_bare)))
                }
                number => Err(self.out_of_range([number, min, max].map(|n| n.to_string()))),
            },
            Kind::Real { min, max } => match parse_real(value, self.unit).map_err(malformed)? {
                number if (min..=max).contains(&number) => Ok(show_real(number, self.unit)),
                number => Err(self.out_of_range([number, min, max].map(|n| show_real(n, None)))),
            },
            Kind::Enum(words) => {
                let word = on_or_off(value).unwrap_or(value);
                let mut known = self.aliases.iter().copied().chain(words.iter().map(|word| (*word, *word)));
                match known.find(|(known, _)| known.eq_ignore_ascii_case(word)) {
                    Some((_, shown)) => Ok(shown.to_owned()),
                    None => {
                        Err(self.invalid(value).with_hint(format!("Available values: {}.", words.join(", "))))
                    }
                }
            }
        }
    }

    pub fn invalid(&self, value: &str) -> Error {
        Error::invalid_parameter(format!("invalid value for parameter \"{}\": \"{value}\"", self.name))
    }

    fn out_of_range(&self, [number, min, max]: [String; 3]) -> Error {
        let unit = self.unit.map(|unit| format!(" {}", unit.name)).unwrap_or_default();
        Error::invalid_parameter(format!(
            "{number}{unit} is outside the valid range for parameter \"{}\" ({min} .. {max})",
            self.name
        ))
    }
}

fn on_or_off(value: &str) -> Option<&'static str> {
    parse_bool(value).map(|on| if on { "on" } else { "off" })
}
