//! Operator classes. Every type has one order here, so a class is a name that an index remembers.

use isochrone_types::Type;

/// The class of `pg_trgm` for GIN indexes.
pub const TRIGRAMS: &str = "gin_trgm_ops";

/// An operator class.
pub struct Class {
    /// Its name.
    pub name: String,
    /// A type that it takes.
    pub ty: Type,
    /// An index gets it unless it names another.
    pub default: bool,
}

/// The class that an index on this type gets.
pub fn default_of(ty: Type) -> Class {
    let (name, ty) = match ty {
        Type::Varchar(_) => ("text", Type::Text),
        Type::Composite(_) => ("record", Type::Record),
        Type::Range(_) => ("range", Type::Range(3904)),
        Type::Multirange(_) => ("multirange", Type::Multirange(4451)),
        Type::Enum(_) => ("enum", Type::Enum(0)),
        Type::Array(_) | Type::ModifiedArray(..) | Type::UserArray(_) => ("array", Type::Array(&Type::Text)),
        _ => (ty.name(), ty.base()),
    };
    Class { name: format!("{name}_ops"), ty, default: true }
}

/// All classes.
pub fn all() -> Vec<Class> {
    let others = [
        ("text_pattern_ops", Type::Text),
        ("varchar_pattern_ops", Type::Text),
        ("bpchar_pattern_ops", Type::Char(None)),
        ("varchar_ops", Type::Text),
    ];
    let types = Type::all_scalar()
        .filter(|ty| ty.is_ordered() && !matches!(ty, Type::Varchar(_)))
        .chain(Type::Text.array_of())
        .chain([Type::Enum(0)]);
    types
        .map(default_of)
        .chain(others.map(|(name, ty)| Class { name: name.to_string(), ty, default: false }))
        .collect()
}
