//! Types that users define.

use std::sync::Arc;

use isochrone_types::catalog::Label;
use isochrone_types::{Error, SqlState, Type};

use crate::descriptor::{ColumnDescriptor, TableDescriptor};

/// An enum.
#[derive(Clone, PartialEq, Debug)]
pub struct EnumDescriptor {
    /// An even one of [`isochrone_types::types::ENUM_OIDS`].
    pub oid: u32,
    /// The oid of its schema.
    pub schema: u32,
    /// Its name there.
    pub name: String,
    /// In order.
    pub labels: Arc<[Label]>,
}

/// A domain, a composite type, a range or a multirange.
#[derive(Clone, PartialEq, Debug)]
pub struct TypeDescriptor {
    /// Its kind and oid.
    pub ty: Type,
    /// The oid of its schema.
    pub schema: u32,
    /// Its name there.
    pub name: String,
    /// Of a range: the function named as `subtype_diff`. No index here needs it; dumps show it.
    pub difference: Option<String>,
    /// As a table without a name or rows: the attributes of a composite type, or the one column `value` of a domain, with its
    /// default and constraints.
    pub parts: Arc<TableDescriptor>,
}

/// Does the column have this type, or an array of it?
pub fn is_of(column: &ColumnDescriptor, ty: Type) -> bool {
    let declared = column.declared();
    declared.element().unwrap_or(declared).base() == ty
}

/// 42704.
pub fn no_type(name: &str) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, format!("type \"{name}\" does not exist"))
}
