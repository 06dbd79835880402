//! The library's own copies of the engine's types that grow (ADR 34).
//!
//! Programs match these enums in full and write these structs as literals, so they never get another variant
//! or field. `to_engine` and `from_engine` convert at the boundary, where a later SQL type becomes text.

/// Defines `shared_to_engine` and `shared_from_engine` for the variants that have the same fields in an enum
/// and in the engine's enum of that name. Both hand any other variant back as the error.
macro_rules! shared_variants {
    ($name:ident: $($variant:ident $(($($field:ident),*))?),* $(,)?) => {
        impl $name {
            fn shared_to_engine(self) -> Result<engine::$name, $name> {
                match self {
                    $($name::$variant $(($($field),*))? => Ok(engine::$name::$variant $(($($field),*))?),)*
                    other => Err(other),
                }
            }

            fn shared_from_engine(value: engine::$name) -> Result<$name, engine::$name> {
                match value {
                    $(engine::$name::$variant $(($($field),*))? => Ok($name::$variant $(($($field),*))?),)*
                    other => Err(other),
                }
            }
        }
    };
}

mod config;
mod datum;
mod nested;
mod packed;
mod types;

pub use config::{NodeConfig, Storage};
pub use datum::Datum;
pub use types::{OutputColumn, Type};
