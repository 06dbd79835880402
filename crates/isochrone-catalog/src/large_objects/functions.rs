//! The signatures of the functions on large objects.

use isochrone_types::Type::{self, Bytea, Int4, Int8, Oid, Void};

/// A name, the types of the arguments, and that of the result.
pub type Signature = (&'static str, &'static [Type], Type);

/// `obj_description` for the catalog `pg_largeobject`, whose comments are rows.
pub const DESCRIPTION: &str = "obj_description";

const ALL: &[Signature] = &[
    ("lo_close", &[Int4], Int4),
    ("lo_creat", &[Int4], Oid),
    ("lo_create", &[Oid], Oid),
    ("lo_from_bytea", &[Oid, Bytea], Oid),
    ("lo_get", &[Oid], Bytea),
    ("lo_get", &[Oid, Int8, Int4], Bytea),
    ("lo_lseek", &[Int4, Int4, Int4], Int4),
    ("lo_lseek64", &[Int4, Int8, Int4], Int8),
    ("lo_open", &[Oid, Int4], Int4),
    ("lo_put", &[Oid, Int8, Bytea], Void),
    ("lo_tell", &[Int4], Int4),
    ("lo_tell64", &[Int4], Int8),
    ("lo_truncate", &[Int4, Int4], Int4),
    ("lo_truncate64", &[Int4, Int8], Int4),
    ("lo_unlink", &[Oid], Int4),
    ("loread", &[Int4, Int4], Bytea),
    ("lowrite", &[Int4, Bytea], Int4),
];

/// The function of this name with so many arguments.
pub fn find(name: &str, arguments: usize) -> Option<Signature> {
    name.strip_prefix("lo")?;
    ALL.iter().find(|function| function.0 == name && function.1.len() == arguments).copied()
}
