//! Operator classes by access method: PostgreSQL's own, and those of extensions.
//!
//! A type has one order, so in an ordered index a class is only a name that the index remembers. In an
//! inverted index it decides the terms of a key.

use std::sync::LazyLock;

use isochrone_types::{Error, SqlState, Type};

use crate::builtin;
use crate::descriptor::AccessMethod::{self, Btree, Gin, Gist, Hash};
use crate::descriptor::{IndexDescriptor, TableDescriptor};

/// The class of `pg_trgm` for GIN indexes.
pub const TRIGRAMS: &str = "gin_trgm_ops";

const ANYARRAY: u32 = 2277;
const ANYENUM: u32 = 3500;
const ANYRANGE: u32 = 3831;
const ANYMULTIRANGE: u32 = 4537;

/// The classes of extensions take their oids from here, in the order of [`OF_EXTENSIONS`].
const FIRST_EXTENSION_OID: u32 = 14_200;

/// An extension, a method, and classes as `name:type`. A `?` marks one that is not its type's default.
const OF_EXTENSIONS: &[(&str, AccessMethod, &str)] = &[
    ("pg_trgm", Gin, "gin_trgm_ops:text?"),
    ("pg_trgm", Gist, "gist_trgm_ops:text?"),
    ("citext", Btree, "citext_ops:citext citext_pattern_ops:citext?"),
    ("citext", Hash, "citext_ops:citext"),
    ("hstore", Btree, "btree_hstore_ops:hstore"),
    ("hstore", Hash, "hash_hstore_ops:hstore"),
    ("hstore", Gin, "gin_hstore_ops:hstore"),
    ("hstore", Gist, "gist_hstore_ops:hstore"),
    ("ltree", Btree, "ltree_ops:ltree"),
    ("ltree", Gist, "gist_ltree_ops:ltree gist__ltree_ops:_ltree"),
    (
        "btree_gin",
        Gin,
        "bit_ops:bit bool_ops:bool bpchar_ops:bpchar bytea_ops:bytea char_ops:char cidr_ops:cidr \
         date_ops:date enum_ops:anyenum float4_ops:float4 float8_ops:float8 inet_ops:inet int2_ops:int2 \
         int4_ops:int4 int8_ops:int8 interval_ops:interval macaddr8_ops:macaddr8 macaddr_ops:macaddr \
         money_ops:money name_ops:name numeric_ops:numeric oid_ops:oid text_ops:text time_ops:time \
         timestamp_ops:timestamp timestamptz_ops:timestamptz timetz_ops:timetz uuid_ops:uuid \
         varbit_ops:varbit varchar_ops:varchar",
    ),
    (
        "btree_gist",
        Gist,
        "gist_bit_ops:bit gist_bool_ops:bool gist_bpchar_ops:bpchar gist_bytea_ops:bytea \
         gist_cash_ops:money gist_cidr_ops:cidr gist_date_ops:date gist_enum_ops:anyenum \
         gist_float4_ops:float4 gist_float8_ops:float8 gist_inet_ops:inet gist_int2_ops:int2 \
         gist_int4_ops:int4 gist_int8_ops:int8 gist_interval_ops:interval gist_macaddr8_ops:macaddr8 \
         gist_macaddr_ops:macaddr gist_numeric_ops:numeric gist_oid_ops:oid gist_text_ops:text \
         gist_time_ops:time gist_timestamp_ops:timestamp gist_timestamptz_ops:timestamptz \
         gist_timetz_ops:timetz gist_uuid_ops:uuid gist_vbit_ops:varbit",
    ),
    ("vector", Btree, "vector_ops:vector halfvec_ops:halfvec sparsevec_ops:sparsevec"),
    (
        "vector",
        AccessMethod::Hnsw,
        "vector_l2_ops:vector? vector_ip_ops:vector? vector_cosine_ops:vector? vector_l1_ops:vector? \
         halfvec_l2_ops:halfvec? halfvec_ip_ops:halfvec? halfvec_cosine_ops:halfvec? halfvec_l1_ops:halfvec? \
         sparsevec_l2_ops:sparsevec? sparsevec_ip_ops:sparsevec? sparsevec_cosine_ops:sparsevec? \
         sparsevec_l1_ops:sparsevec? bit_hamming_ops:bit? bit_jaccard_ops:bit?",
    ),
    (
        "vector",
        AccessMethod::Ivfflat,
        "vector_l2_ops:vector vector_ip_ops:vector? vector_cosine_ops:vector? halfvec_l2_ops:halfvec? \
         halfvec_ip_ops:halfvec? halfvec_cosine_ops:halfvec? bit_hamming_ops:bit?",
    ),
    ("cube", Gist, "gist_cube_ops:cube"),
    ("intarray", Gin, "gin__int_ops:_int4?"),
    ("intarray", Gist, "gist__int_ops:_int4 gist__intbig_ops:_int4?"),
];

/// An operator class.
#[derive(Debug)]
pub struct Class {
    /// Its oid.
    pub oid: u32,
    /// Its access method.
    pub method: AccessMethod,
    /// Its name.
    pub name: &'static str,
    /// The oid of the type that it takes, which may be polymorphic.
    pub input: u32,
    /// A key of its type gets it unless the key names another.
    pub is_default: bool,
    /// The extension that provides it.
    pub extension: Option<&'static str>,
}

fn type_oid(name: &str) -> Option<u32> {
    let named = |name| Type::all_scalar().find(|ty| ty.name() == name);
    match name.strip_prefix('_') {
        Some(element) => named(element).map(Type::array_oid),
        None if name == "anyenum" => Some(ANYENUM),
        None => named(name).map(Type::oid),
    }
}

/// All classes, also those of extensions that a database has not created.
pub fn all() -> &'static [Class] {
    static ALL: LazyLock<Vec<Class>> = LazyLock::new(|| {
        let built_in = builtin::entries("pg_opclass").filter_map(|row| {
            Some(Class {
                oid: row.oid("oid"),
                method: AccessMethod::ALL.into_iter().find(|method| method.oid() == row.oid("opcmethod"))?,
                name: row.text("opcname"),
                input: row.oid("opcintype"),
                is_default: row.text("opcdefault") == "t",
                extension: None,
            })
        });
        let listed = OF_EXTENSIONS.iter().flat_map(|&(extension, method, classes)| {
            classes.split_whitespace().map(move |class| (Some(extension), method, class))
        });
        let added = listed.zip(FIRST_EXTENSION_OID..).filter_map(|((extension, method, class), oid)| {
            let (name, ty) = class.trim_end_matches('?').split_once(':')?;
            Some(Class {
                oid,
                method,
                name,
                input: type_oid(ty)?,
                is_default: !class.ends_with('?'),
                extension,
            })
        });
        built_in.chain(added).collect()
    });
    &ALL
}

/// The input types of the classes that take a type, the best first.
fn inputs(ty: Type) -> Vec<u32> {
    let (text, bpchar) = (Type::Text.oid(), Type::Char(None).oid());
    let others = match ty {
        Type::Text | Type::Varchar(_) | Type::Citext => vec![text, Type::Varchar(None).oid(), bpchar],
        Type::Cidr => vec![Type::Inet.oid()],
        Type::Bit(_) | Type::Varbit(_) => vec![Type::Varbit(None).oid(), Type::Bit(None).oid()],
        Type::Composite(_) => vec![Type::Record.oid()],
        Type::Enum(_) => vec![ANYENUM],
        Type::Range(_) => vec![ANYRANGE],
        Type::Multirange(_) => vec![ANYMULTIRANGE],
        _ if ty.is_reg() => vec![Type::Oid.oid()],
        _ if ty.element().is_some_and(Type::is_ordered) => vec![ANYARRAY],
        _ => Vec::new(),
    };
    [vec![ty.oid()], others].concat()
}

/// The class with this name, or without a name the default for the type.
pub fn find(method: AccessMethod, name: Option<&str>, ty: Type) -> Option<&'static Class> {
    let own = || all().iter().filter(move |class| class.method == method);
    match name {
        Some(name) => own().find(|class| class.name == name),
        None => inputs(ty).iter().find_map(|oid| own().find(|class| class.is_default && class.input == *oid)),
    }
}

/// The classes of the keys of an index.
pub fn of(table: &TableDescriptor, index: &IndexDescriptor) -> impl Iterator<Item = &'static Class> {
    table.key_types(index).enumerate().filter_map(|(n, ty)| find(index.method, index.class(n), ty))
}

/// The class of a key, among those available. 42704 if there is none, 42804 if it is for another type.
pub fn resolve(
    method: AccessMethod,
    name: Option<&str>,
    ty: Type,
    is_available: impl Fn(&Class) -> bool,
) -> Result<&'static Class, Error> {
    let found = find(method, name, ty).filter(|class| is_available(class));
    let (method, shown) = (method.name(), ty.base());
    match (found, name) {
        (Some(class), _) if inputs(ty).contains(&class.input) => Ok(class),
        (Some(class), _) => Err(Error::new(
            SqlState::DATATYPE_MISMATCH,
            format!("operator class \"{}\" does not accept data type {shown}", class.name),
        )),
        (None, Some(name)) => Err(Error::new(
            SqlState::UNDEFINED_OBJECT,
            format!("operator class \"{name}\" does not exist for access method \"{method}\""),
        )),
        (None, None) => Err(Error::new(
            SqlState::UNDEFINED_OBJECT,
            format!("data type {shown} has no default operator class for access method \"{method}\""),
        )
        .with_hint("Name an operator class, or create the extension btree_gin or btree_gist.")),
    }
}

/// The order of a type, as an ordered index names it.
pub struct Ordering {
    /// The name of the class.
    pub name: String,
    /// A type that it takes.
    pub ty: Type,
}

/// The class that an ordered index on this type gets.
pub fn default_of(ty: Type) -> Ordering {
    let (name, ty) = match ty {
        Type::Varchar(_) => ("text", Type::Text),
        Type::Composite(_) => ("record", Type::Record),
        Type::Range(_) => ("range", Type::Range(3904)),
        Type::Multirange(_) => ("multirange", Type::Multirange(4451)),
        Type::Enum(_) => ("enum", Type::Enum(0)),
        Type::Array(_) | Type::ModifiedArray(..) | Type::UserArray(_) => ("array", Type::Array(&Type::Text)),
        _ => (ty.name(), ty.base()),
    };
    Ordering { name: format!("{name}_ops"), ty }
}
