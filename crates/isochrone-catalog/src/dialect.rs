//! The version of PostgreSQL that a session is shown (ADR 113).
//!
//! It decides the version that the server reports, the shape of the system catalogs, and the default isolation
//! level. It does not decide which SQL is understood. Where 18 refuses or inherits more than 15 in the definition of a
//! table, it decides whose rule holds.

/// The setting that chooses it. A session keeps the value that it began with.
pub const SETTING: &str = "postgres_version";

/// The values of that setting.
pub const VALUES: [&str; 2] = ["15", "18"];

/// A major version of PostgreSQL.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Dialect {
    /// That of all earlier releases.
    #[default]
    Postgres15,
    /// PostgreSQL 18.
    Postgres18,
}

impl Dialect {
    /// All of them, in the order of [`VALUES`].
    pub const ALL: [Dialect; 2] = [Dialect::Postgres15, Dialect::Postgres18];

    /// For a value of the setting, or for none.
    pub fn named(value: Option<&str>) -> Dialect {
        Dialect::ALL.into_iter().find(|dialect| Some(dialect.major()) == value).unwrap_or_default()
    }

    /// Its value of the setting.
    pub const fn major(self) -> &'static str {
        VALUES[self as usize]
    }

    /// The setting `server_version`.
    pub const fn server_version(self) -> &'static str {
        match self {
            Dialect::Postgres15 => concat!("15.0 (Isochrone ", env!("CARGO_PKG_VERSION"), ")"),
            Dialect::Postgres18 => concat!("18.0 (Isochrone ", env!("CARGO_PKG_VERSION"), ")"),
        }
    }

    /// The setting `server_version_num`.
    pub const fn server_version_num(self) -> &'static str {
        match self {
            Dialect::Postgres15 => "150000",
            Dialect::Postgres18 => "180000",
        }
    }

    /// The isolation level of a session for which nobody has chosen one.
    pub fn isolation(self) -> &'static str {
        match self {
            Dialect::Postgres15 => "serializable",
            Dialect::Postgres18 => "read committed",
        }
    }
}
