//! Operator classes of B-trees. Every type has one order here, so a class is a name that an index remembers.

use isochrone_types::Type;

/// The oid of a default class is this and that of its type.
const DEFAULTS: u32 = 6_000;

/// An operator class.
pub struct Class {
    /// Its oid.
    pub oid: u32,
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
        Type::Enum(_) => ("enum", Type::Enum(0)),
        Type::Array(_) | Type::ModifiedArray(..) | Type::EnumArray(_) => ("array", Type::Array(&Type::Text)),
        _ => (ty.name(), ty.base()),
    };
    Class { oid: DEFAULTS + ty.oid(), name: format!("{name}_ops"), ty, default: true }
}

/// All classes.
pub fn all() -> Vec<Class> {
    let others = [
        (4217, "text_pattern_ops", Type::Text),
        (4218, "varchar_pattern_ops", Type::Text),
        (4219, "bpchar_pattern_ops", Type::Char(None)),
        (4220, "varchar_ops", Type::Text),
    ];
    let types = Type::all_scalar()
        .filter(|ty| ty.is_ordered() && !matches!(ty, Type::Varchar(_)))
        .chain(Type::Text.array_of())
        .chain([Type::Enum(0)]);
    types
        .map(default_of)
        .chain(others.map(|(oid, name, ty)| Class { oid, name: name.to_string(), ty, default: false }))
        .collect()
}
