//! The options of COPY FROM for rows with bad values: ON_ERROR, REJECT_LIMIT and LOG_VERBOSITY.

use isochrone_types::text::parse_text;
use isochrone_types::{Datum, Error, Settings, Type};

/// What the client is told of the rows that are left out.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Verbosity {
    /// Nothing.
    Silent,
    /// Their number.
    #[default]
    Default,
    /// Their number, and the line and column of each.
    Verbose,
}

/// What becomes of a row with a value that its column's type does not take.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct OnError {
    /// The row is left out. Otherwise the statement fails.
    pub ignores: bool,
    /// The statement fails if more rows than this are left out.
    pub reject_limit: Option<u64>,
    /// LOG_VERBOSITY.
    pub verbosity: Verbosity,
}

fn unknown(option: &str, value: &str) -> Error {
    Error::invalid_parameter(format!("COPY {option} \"{value}\" not recognized"))
}

fn reject_limit(text: &str) -> Result<u64, Error> {
    match parse_text(&Type::Int8, text, &Settings::default())? {
        Datum::Int8(limit @ 1..) => Ok(limit.unsigned_abs()),
        _ => Err(Error::invalid_parameter(format!("REJECT_LIMIT ({text}) must be greater than zero"))),
    }
}

impl OnError {
    /// From the values of the three options, as written.
    pub(super) fn new(
        action: Option<&str>,
        limit: Option<&str>,
        verbosity: Option<&str>,
        from: bool,
    ) -> Result<OnError, Error> {
        let ignores = match action.map(str::to_ascii_lowercase).as_deref() {
            Some(_) if !from => {
                return Err(Error::invalid_parameter("COPY ON_ERROR cannot be used with COPY TO"));
            }
            None | Some("stop") => false,
            Some("ignore") => true,
            Some(other) => return Err(unknown("ON_ERROR", other)),
        };
        let verbosity = match verbosity.map(str::to_ascii_lowercase).as_deref() {
            Some("silent") => Verbosity::Silent,
            None | Some("default") => Verbosity::Default,
            Some("verbose") => Verbosity::Verbose,
            Some(other) => return Err(unknown("LOG_VERBOSITY", other)),
        };
        let reject_limit = limit.map(reject_limit).transpose()?;
        if reject_limit.is_some() && !ignores {
            return Err(Error::invalid_parameter("COPY REJECT_LIMIT requires ON_ERROR to be set to IGNORE"));
        }
        Ok(OnError { ignores, reject_limit, verbosity })
    }
}
