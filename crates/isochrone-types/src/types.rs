//! The types: their oids, names, lengths, modifiers and categories, as in PostgreSQL's `pg_type`.
//!
//! A [`Type`] carries its modifier (`varchar(10)`, `numeric(5,2)`); [`Type::base`] drops it. That of
//! an array is its elements'.

use std::fmt;

use crate::Packed;

pub use interval::{IntervalFields, IntervalModifier};

mod defined;
mod interval;

/// Most digits behind the point of seconds: microseconds.
pub const SECOND_DIGITS_MAX: u8 = 6;

/// Oids of enums (even) and of their arrays (the next one): an oid tells its kind without a catalog.
pub const ENUM_OIDS: std::ops::Range<u32> = 1 << 28..1 << 29;
/// An SQL type with its modifier.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Type {
    /// boolean
    Bool,
    /// smallint
    Int2,
    /// integer
    Int4,
    /// bigint
    Int8,
    /// real
    Float4,
    /// double precision
    Float8,
    /// numeric, numeric(precision, scale)
    Numeric(Option<(u16, i16)>),
    /// text
    Text,
    /// character varying, character varying(n)
    Varchar(Option<u32>),
    /// character(n), blank-padded; `None` is `bpchar` of any length
    Char(Option<u32>),
    /// name: the catalog's identifiers, at most 63 bytes
    Name,
    /// "char": one byte
    InternalChar,
    /// bytea
    Bytea,
    /// date
    Date,
    /// time without time zone, time(p): digits behind the seconds' point
    Time(Option<u8>),
    /// timestamp without time zone, timestamp(p)
    Timestamp(Option<u8>),
    /// timestamp with time zone, timestamptz(p)
    Timestamptz(Option<u8>),
    /// interval, interval(p), interval day to second(p)
    Interval(Option<IntervalModifier>),
    /// uuid
    Uuid,
    /// oid
    Oid,
    /// regclass: the oid of a table; names are resolved by the catalog
    Regclass,
    /// regtype: the oid of a type
    Regtype,
    /// regproc: the oid of a function
    Regproc,
    /// regnamespace: the oid of a schema
    Regnamespace,
    /// regrole: the oid of a role
    Regrole,
    /// regprocedure: the oid of a function, shown with its argument types
    Regprocedure,
    /// regoper: the oid of an operator
    Regoper,
    /// regoperator: the oid of an operator, shown with its argument types
    Regoperator,
    /// regcollation: the oid of a collation
    Regcollation,
    /// regconfig: the oid of a text search configuration
    Regconfig,
    /// regdictionary: the oid of a text search dictionary
    Regdictionary,
    /// int2vector: the catalog's array of smallint, from 0
    Int2Vector,
    /// oidvector: the catalog's array of oid, from 0
    OidVector,
    /// json
    Json,
    /// jsonb
    Jsonb,
    /// time with time zone, timetz(p)
    Timetz(Option<u8>),
    /// inet
    Inet,
    /// cidr
    Cidr,
    /// citext: text that compares without case
    Citext,
    /// bit(n); `None` has any length
    Bit(Option<u32>),
    /// bit varying, bit varying(n)
    Varbit(Option<u32>),
    /// One of the types whose values are kept in their binary form
    Packed(Packed),
    /// vector(n), halfvec(n), sparsevec(n); without dimensions they are [`Type::Packed`]
    Dimensioned(Packed, u32),
    /// record: a row of any fields
    Record,
    /// The enum with this oid; its name and labels are the catalog's
    Enum(u32),
    /// The composite type with this oid; its fields are the catalog's
    Composite(u32),
    /// The domain with this oid. Only declarations have it: values and expressions have its base type
    /// ([`crate::catalog::CurrentCatalog::plain`]), and a conversion to it checks its constraints
    Domain(u32),
    /// The range type with this oid
    Range(u32),
    /// The multirange type with this oid
    Multirange(u32),
    /// An array of the user-defined type with this oid
    UserArray(u32),
    /// An array whose elements have a modifier, such as `varchar(3)[]`: their oid and `atttypmod`
    ModifiedArray(u32, i32),
    /// A literal whose type is not yet known
    Unknown,
    /// No value
    Void,
    /// An array of any dimensions; the element has no modifier
    Array(&'static Type),
}

/// PostgreSQL's categories (`pg_type.typcategory`), for choosing among casts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Category {
    /// `A`
    Array,
    /// `B`
    Boolean,
    /// `C`
    Composite,
    /// `R`
    Range,
    /// `D`
    DateTime,
    /// `E`
    Enum,
    /// `G`
    Geometric,
    /// `V`
    BitString,
    /// `I`
    Network,
    /// `N`
    Numeric,
    /// `P`
    Pseudo,
    /// `S`
    String,
    /// `T`
    Timespan,
    /// `U`
    User,
    /// `X`
    Unknown,
    /// `Z`
    Internal,
}

impl Category {
    /// The letter in `pg_type.typcategory`.
    pub fn letter(self) -> char {
        match self {
            Category::Array => 'A',
            Category::Boolean => 'B',
            Category::Composite => 'C',
            Category::Range => 'R',
            Category::DateTime => 'D',
            Category::Enum => 'E',
            Category::Geometric => 'G',
            Category::BitString => 'V',
            Category::Network => 'I',
            Category::Numeric => 'N',
            Category::Pseudo => 'P',
            Category::String => 'S',
            Category::Timespan => 'T',
            Category::User => 'U',
            Category::Unknown => 'X',
            Category::Internal => 'Z',
        }
    }
}

/// type without modifier, oid, array oid, typlen, pg_type name, SQL name
type Row = (Type, u32, u32, i16, &'static str, &'static str);

const TABLE: &[Row] = &[
    (Type::Bool, 16, 1000, 1, "bool", "boolean"),
    (Type::Int2, 21, 1005, 2, "int2", "smallint"),
    (Type::Int4, 23, 1007, 4, "int4", "integer"),
    (Type::Int8, 20, 1016, 8, "int8", "bigint"),
    (Type::Float4, 700, 1021, 4, "float4", "real"),
    (Type::Float8, 701, 1022, 8, "float8", "double precision"),
    (Type::Numeric(None), 1700, 1231, -1, "numeric", "numeric"),
    (Type::Text, 25, 1009, -1, "text", "text"),
    (Type::Varchar(None), 1043, 1015, -1, "varchar", "character varying"),
    (Type::Char(None), 1042, 1014, -1, "bpchar", "character"),
    (Type::Name, 19, 1003, 64, "name", "name"),
    (Type::InternalChar, 18, 1002, 1, "char", "\"char\""),
    (Type::Bytea, 17, 1001, -1, "bytea", "bytea"),
    (Type::Date, 1082, 1182, 4, "date", "date"),
    (Type::Time(None), 1083, 1183, 8, "time", "time without time zone"),
    (Type::Timestamp(None), 1114, 1115, 8, "timestamp", "timestamp without time zone"),
    (Type::Timestamptz(None), 1184, 1185, 8, "timestamptz", "timestamp with time zone"),
    (Type::Interval(None), 1186, 1187, 16, "interval", "interval"),
    (Type::Uuid, 2950, 2951, 16, "uuid", "uuid"),
    (Type::Oid, 26, 1028, 4, "oid", "oid"),
    (Type::Regclass, 2205, 2210, 4, "regclass", "regclass"),
    (Type::Regtype, 2206, 2211, 4, "regtype", "regtype"),
    (Type::Regproc, 24, 1008, 4, "regproc", "regproc"),
    (Type::Regnamespace, 4089, 4090, 4, "regnamespace", "regnamespace"),
    (Type::Regrole, 4096, 4097, 4, "regrole", "regrole"),
    (Type::Regprocedure, 2202, 2207, 4, "regprocedure", "regprocedure"),
    (Type::Regoper, 2203, 2208, 4, "regoper", "regoper"),
    (Type::Regoperator, 2204, 2209, 4, "regoperator", "regoperator"),
    (Type::Regcollation, 4191, 4192, 4, "regcollation", "regcollation"),
    (Type::Regconfig, 3734, 3735, 4, "regconfig", "regconfig"),
    (Type::Regdictionary, 3769, 3770, 4, "regdictionary", "regdictionary"),
    (Type::Int2Vector, 22, 1006, -1, "int2vector", "int2vector"),
    (Type::OidVector, 30, 1013, -1, "oidvector", "oidvector"),
    (Type::Json, 114, 199, -1, "json", "json"),
    (Type::Jsonb, 3802, 3807, -1, "jsonb", "jsonb"),
    (Type::Timetz(None), 1266, 1270, 12, "timetz", "time with time zone"),
    (Type::Inet, 869, 1041, -1, "inet", "inet"),
    (Type::Cidr, 650, 651, -1, "cidr", "cidr"),
    (Type::Citext, 13_600, 13_601, -1, "citext", "citext"),
    (Type::Range(3904), 3904, 3905, -1, "int4range", "int4range"),
    (Type::Multirange(4451), 4451, 6150, -1, "int4multirange", "int4multirange"),
    (Type::Range(3906), 3906, 3907, -1, "numrange", "numrange"),
    (Type::Multirange(4532), 4532, 6151, -1, "nummultirange", "nummultirange"),
    (Type::Range(3908), 3908, 3909, -1, "tsrange", "tsrange"),
    (Type::Multirange(4533), 4533, 6152, -1, "tsmultirange", "tsmultirange"),
    (Type::Range(3910), 3910, 3911, -1, "tstzrange", "tstzrange"),
    (Type::Multirange(4534), 4534, 6153, -1, "tstzmultirange", "tstzmultirange"),
    (Type::Range(3912), 3912, 3913, -1, "daterange", "daterange"),
    (Type::Multirange(4535), 4535, 6155, -1, "datemultirange", "datemultirange"),
    (Type::Range(3926), 3926, 3927, -1, "int8range", "int8range"),
    (Type::Multirange(4536), 4536, 6157, -1, "int8multirange", "int8multirange"),
    (Type::Bit(None), 1560, 1561, -1, "bit", "bit"),
    (Type::Varbit(None), 1562, 1563, -1, "varbit", "bit varying"),
    (Type::Packed(Packed::Macaddr), 829, 1040, 6, "macaddr", "macaddr"),
    (Type::Packed(Packed::Macaddr8), 774, 775, 8, "macaddr8", "macaddr8"),
    (Type::Packed(Packed::Money), 790, 791, 8, "money", "money"),
    (Type::Packed(Packed::PgLsn), 3220, 3221, 8, "pg_lsn", "pg_lsn"),
    (Type::Packed(Packed::Tid), 27, 1010, 6, "tid", "tid"),
    (Type::Packed(Packed::Xid8), 5069, 271, 8, "xid8", "xid8"),
    (Type::Packed(Packed::Hstore), 13602, 13603, -1, "hstore", "hstore"),
    (Type::Packed(Packed::Tsvector), 3614, 3643, -1, "tsvector", "tsvector"),
    (Type::Packed(Packed::Tsquery), 3615, 3645, -1, "tsquery", "tsquery"),
    (Type::Packed(Packed::Vector), 13610, 13611, -1, "vector", "vector"),
    (Type::Packed(Packed::Halfvec), 13612, 13613, -1, "halfvec", "halfvec"),
    (Type::Packed(Packed::Sparsevec), 13614, 13615, -1, "sparsevec", "sparsevec"),
    (Type::Packed(Packed::Ltree), 13620, 13621, -1, "ltree", "ltree"),
    (Type::Packed(Packed::Lquery), 13622, 13623, -1, "lquery", "lquery"),
    (Type::Packed(Packed::Ltxtquery), 13624, 13625, -1, "ltxtquery", "ltxtquery"),
    (Type::Packed(Packed::Cube), 13630, 13631, -1, "cube", "cube"),
    (Type::Packed(Packed::Xid), 28, 1011, 4, "xid", "xid"),
    (Type::Packed(Packed::Cid), 29, 1012, 4, "cid", "cid"),
    (Type::Packed(Packed::Jsonpath), 4072, 4073, -1, "jsonpath", "jsonpath"),
    (Type::Packed(Packed::Point), 600, 1017, 16, "point", "point"),
    (Type::Packed(Packed::Line), 628, 629, 24, "line", "line"),
    (Type::Packed(Packed::Lseg), 601, 1018, 32, "lseg", "lseg"),
    (Type::Packed(Packed::Box), 603, 1020, 32, "box", "box"),
    (Type::Packed(Packed::Path), 602, 1019, -1, "path", "path"),
    (Type::Packed(Packed::Polygon), 604, 1027, -1, "polygon", "polygon"),
    (Type::Packed(Packed::Circle), 718, 719, 24, "circle", "circle"),
    (Type::Record, 2249, 2287, -1, "record", "record"),
    (Type::Unknown, 705, 0, -2, "unknown", "unknown"),
    (Type::Void, 2278, 0, 4, "void", "void"),
];

/// Other spellings that [`Type::from_sql_name`] accepts.
const ALIASES: &[(&str, Type)] = &[
    ("int", Type::Int4),
    ("decimal", Type::Numeric(None)),
    ("dec", Type::Numeric(None)),
    ("float", Type::Float8),
    ("char varying", Type::Varchar(None)),
    ("time", Type::Time(None)),
    ("timestamp", Type::Timestamp(None)),
];

impl Type {
    /// Every type that is not an array, without modifiers.
    pub fn all_scalar() -> impl Iterator<Item = Type> {
        TABLE.iter().map(|r| r.0)
    }

    /// The type without its modifier.
    pub fn base(self) -> Type {
        match self {
            Type::Numeric(_) => Type::Numeric(None),
            Type::Varchar(_) => Type::Varchar(None),
            Type::Char(_) => Type::Char(None),
            Type::Bit(_) => Type::Bit(None),
            Type::Varbit(_) => Type::Varbit(None),
            Type::Dimensioned(kind, _) => Type::Packed(kind),
            Type::Time(_) => Type::Time(None),
            Type::Timetz(_) => Type::Timetz(None),
            Type::ModifiedArray(oid, _) => {
                Type::from_oid(oid).and_then(Type::array_of).unwrap_or(Type::Unknown)
            }
            Type::Timestamp(_) => Type::Timestamp(None),
            Type::Timestamptz(_) => Type::Timestamptz(None),
            Type::Interval(_) => Type::Interval(None),
            other => other,
        }
    }

    /// Are the two the same but for modifiers?
    pub fn same_base(self, other: Type) -> bool {
        self.base() == other.base()
    }

    fn row(self) -> &'static Row {
        match self.base() {
            Type::Enum(_) => &(Type::Enum(0), 0, 0, 4, "enum", "enum"),
            Type::UserArray(_) => &(Type::UserArray(0), 0, 0, -1, "anyarray", "anyarray"),
            Type::Composite(_) => &(Type::Composite(0), 0, 0, -1, "record", "record"),
            Type::REFCURSOR => &(Type::REFCURSOR, 1790, 0, -1, "refcursor", "refcursor"),
            Type::Domain(_) => &(Type::Domain(0), 0, 0, -1, "domain", "domain"),
            t @ Type::Range(_) if t.is_user_defined() => &(Type::Range(0), 0, 0, -1, "range", "range"),
            t @ Type::Multirange(_) if t.is_user_defined() => {
                &(Type::Multirange(0), 0, 0, -1, "multirange", "multirange")
            }
            base => TABLE.iter().find(|r| r.0 == base).expect("every scalar type has a row in the table"),
        }
    }

    /// Is it a type whose name only a catalog knows?
    pub fn is_user_defined(self) -> bool {
        matches!(self, Type::UserArray(_)) || self.defined_oid().is_some()
    }

    /// The extension that PostgreSQL has this type in, or the type of its elements.
    pub fn extension(self) -> Option<&'static str> {
        match self.element().unwrap_or(self) {
            Type::Citext => Some("citext"),
            Type::Packed(kind) | Type::Dimensioned(kind, _) if kind.has_dimensions() => Some("vector"),
            Type::Packed(Packed::Cube) => Some("cube"),
            Type::Packed(Packed::Hstore) => Some("hstore"),
            Type::Packed(Packed::Ltree | Packed::Lquery | Packed::Ltxtquery) => Some("ltree"),
            _ => None,
        }
    }

    /// `pg_type.typdelim`: what parts its values in the text form of an array.
    pub fn delimiter(self) -> u8 {
        if self.element().unwrap_or(self) == Type::Packed(Packed::Box) { b';' } else { b',' }
    }

    /// Is it an oid that is shown as a name, such as `regclass`?
    pub fn is_reg(self) -> bool {
        matches!(self, reg_types!())
    }

    /// The cluster version from which columns may have this type.
    pub fn since(self) -> u32 {
        match self {
            Type::Array(e) => e.since(),
            Type::ModifiedArray(..) => self.base().since().max(isochrone_base::version::CATALOG),
            Type::Packed(kind) | Type::Dimensioned(kind, _) => kind.since(),
            t if (Type::Regnamespace..Type::Unknown).contains(&t) => isochrone_base::version::CATALOG,
            _ => isochrone_base::version::OLDEST,
        }
    }

    /// `pg_type.oid`.
    pub fn oid(self) -> u32 {
        match self.base() {
            Type::Array(e) => e.row().2,
            t if let Some(oid) = t.defined_oid() => oid,
            Type::UserArray(oid) => oid + 1,
            Type::Int4 => 23,
            Type::Int8 => 20,
            Type::Text => 25,
            other => other.row().1,
        }
    }

    /// The oid of the array type over this one; 0 where there is none.
    pub fn array_oid(self) -> u32 {
        match self.base() {
            Type::Array(_) => 0,
            t if let Some(oid) = t.defined_oid() => oid + 1,
            other => other.row().2,
        }
    }

    /// The type with this oid, without modifier.
    pub fn from_oid(oid: u32) -> Option<Type> {
        if oid == 0 {
            return None;
        }
        if Type::Domain(oid) == Type::REFCURSOR {
            return Some(Type::REFCURSOR);
        }
        if oid >= ENUM_OIDS.start {
            return defined::from_oid(oid);
        }
        TABLE.iter().find_map(|r| {
            if r.1 == oid {
                Some(r.0)
            } else if r.2 == oid {
                Some(Type::Array(&r.0))
            } else {
                None
            }
        })
    }

    /// The type with this oid and `atttypmod`.
    pub fn from_oid_typmod(oid: u32, typmod: i32) -> Option<Type> {
        Some(Type::from_oid(oid)?.with_typmod(typmod))
    }

    /// The array type over this one (its modifier is dropped); `None` for arrays and pseudo types.
    pub fn array_of(self) -> Option<Type> {
        match self.base() {
            Type::Array(_) => None,
            t if let Some(oid) = t.defined_oid() => Some(Type::UserArray(oid)),
            other => {
                let row = other.row();
                (row.2 != 0).then_some(Type::Array(&row.0))
            }
        }
    }

    /// Is it `int2vector` or `oidvector`? These are the only arrays that can be elements of another.
    pub fn is_vector(self) -> bool {
        matches!(self, Type::Int2Vector | Type::OidVector)
    }

    /// The element type of an array.
    pub fn element(self) -> Option<Type> {
        match self {
            Type::Array(e) => Some(*e),
            Type::UserArray(oid) => defined::from_oid(oid),
            Type::ModifiedArray(oid, typmod) => Type::from_oid_typmod(oid, typmod),
            Type::Int2Vector => Some(Type::Int2),
            Type::OidVector => Some(Type::Oid),
            _ => None,
        }
    }

    /// `pg_type.typlen`: bytes, -1 for variable length, -2 for C strings.
    pub fn typlen(self) -> i16 {
        match self.base() {
            Type::Array(_) => -1,
            other => other.row().3,
        }
    }

    /// `pg_type.typname`, such as `int4` or `_int4`.
    pub fn name(self) -> &'static str {
        static ARRAYS: std::sync::LazyLock<Vec<String>> =
            std::sync::LazyLock::new(|| TABLE.iter().map(|r| format!("_{}", r.4)).collect());
        match self.base() {
            Type::Array(e) => TABLE.iter().position(|r| r.0 == e.base()).map_or("anyarray", |i| &ARRAYS[i]),
            other => other.row().4,
        }
    }

    /// The name with modifier as `format_type` prints it: `character varying(10)`, `integer[]`.
    pub fn sql_name(self) -> String {
        match self {
            Type::Numeric(Some((p, s))) => format!("numeric({p},{s})"),
            Type::Varchar(Some(n)) => format!("character varying({n})"),
            Type::Char(Some(n)) => format!("character({n})"),
            Type::Bit(Some(n)) | Type::Varbit(Some(n)) | Type::Dimensioned(_, n) => {
                format!("{}({n})", self.row().5)
            }
            Type::Char(None) => "bpchar".to_owned(),
            Type::Time(Some(p)) => format!("time({p}) without time zone"),
            Type::Timestamp(Some(p)) => format!("timestamp({p}) without time zone"),
            Type::Timestamptz(Some(p)) => format!("timestamp({p}) with time zone"),
            Type::Timetz(Some(p)) => format!("time({p}) with time zone"),
            Type::Interval(Some(m)) => m.sql_name(),
            Type::ModifiedArray(..) | Type::UserArray(_) if let Some(e) = self.element() => format!("{e}[]"),
            Type::Array(e) => match *e {
                Type::Char(None) => "character[]".to_owned(),
                e => format!("{}[]", e.sql_name()),
            },
            other => other.row().5.to_owned(),
        }
    }

    /// The name without modifier as PostgreSQL's messages print it, such as `character varying`.
    pub fn base_sql_name(self) -> String {
        match self.base() {
            Type::Char(_) => "character".to_owned(),
            other => other.sql_name(),
        }
    }

    /// `pg_attribute.atttypmod`: -1 without modifier.
    pub fn typmod(self) -> i32 {
        match self {
            Type::Numeric(Some((p, s))) => (((p as i32) << 16) | (s as i32 & 0x7ff)) + 4,
            Type::Varchar(Some(n)) | Type::Char(Some(n)) => n as i32 + 4,
            Type::Time(Some(p))
            | Type::Timetz(Some(p))
            | Type::Timestamp(Some(p))
            | Type::Timestamptz(Some(p)) => i32::from(p),
            Type::Bit(Some(n)) | Type::Varbit(Some(n)) | Type::Dimensioned(_, n) => n as i32,
            Type::Interval(Some(m)) => m.typmod(),
            Type::ModifiedArray(_, typmod) => typmod,
            _ => -1,
        }
    }

    /// This type with the modifier that `atttypmod` says; types without modifiers ignore it.
    pub fn with_typmod(self, typmod: i32) -> Type {
        let length = (typmod >= 4).then(|| (typmod - 4) as u32);
        let digits = u8::try_from(typmod).ok().filter(|p| *p <= SECOND_DIGITS_MAX);
        match self.base() {
            Type::Array(e) if e.with_typmod(typmod) != *e => Type::ModifiedArray(e.oid(), typmod),
            Type::Numeric(_) => Type::Numeric(length.map(|m| {
                let scale = (m & 0x7ff) as i16;
                let scale = if scale >= 1024 { scale - 2048 } else { scale };
                ((m >> 16) as u16, scale)
            })),
            Type::Varchar(_) => Type::Varchar(length),
            Type::Char(_) => Type::Char(length),
            Type::Bit(_) => Type::Bit(typmod.try_into().ok()),
            Type::Varbit(_) => Type::Varbit(typmod.try_into().ok()),
            Type::Packed(kind) if kind.has_dimensions() && typmod > 0 => {
                Type::Dimensioned(kind, typmod as u32)
            }
            Type::Time(_) => Type::Time(digits),
            Type::Timetz(_) => Type::Timetz(digits),
            Type::Timestamp(_) => Type::Timestamp(digits),
            Type::Timestamptz(_) => Type::Timestamptz(digits),
            Type::Interval(_) => Type::Interval(IntervalModifier::from_typmod(typmod)),
            other => other,
        }
    }

    /// The type of this SQL name, in lower case and without modifier: `integer`, `int4`, `double precision`,
    /// `timestamp with time zone`, `"char"`, `text[]`, `_text`. `char` and `character` are `character(1)`; `bpchar`
    /// has any length.
    pub fn from_sql_name(name: &str) -> Option<Type> {
        if let Some(element) = name.strip_suffix("[]") {
            return Type::from_sql_name(element.trim_end())?.base().array_of();
        }
        if let Some(element) = name.strip_prefix('_') {
            return TABLE.iter().find(|r| r.4 == element)?.0.array_of();
        }
        match name {
            "char" | "character" => return Some(Type::Char(Some(1))),
            "pg_catalog.char" => return Some(Type::InternalChar),
            _ => {}
        }
        let name = name.strip_prefix("pg_catalog.").unwrap_or(name);
        TABLE
            .iter()
            .find(|r| r.5 == name || (r.4 == name && r.0 != Type::InternalChar))
            .map(|r| r.0)
            .or_else(|| ALIASES.iter().find(|a| a.0 == name).map(|a| a.1))
    }

    /// `pg_type.typcategory`.
    pub fn category(self) -> Category {
        match self {
            Type::Bool => Category::Boolean,
            Type::Int2
            | Type::Int4
            | Type::Int8
            | Type::Float4
            | Type::Float8
            | Type::Numeric(_)
            | Type::Oid
            | reg_types!() => Category::Numeric,
            Type::Text | Type::Varchar(_) | Type::Char(_) | Type::Name | Type::Citext => Category::String,
            Type::InternalChar => Category::Internal,
            Type::Date | Type::Time(_) | Type::Timetz(_) | Type::Timestamp(_) | Type::Timestamptz(_) => {
                Category::DateTime
            }
            Type::Interval(_) => Category::Timespan,
            Type::Bytea | Type::Uuid | Type::Json | Type::Jsonb => Category::User,
            Type::Inet | Type::Cidr => Category::Network,
            Type::Enum(_) => Category::Enum,
            Type::Bit(_) | Type::Varbit(_) => Category::BitString,
            Type::Packed(Packed::Money) => Category::Numeric,
            Type::Packed(kind) if kind >= Packed::Point => Category::Geometric,
            Type::Packed(_) | Type::Dimensioned(..) => Category::User,
            Type::Composite(_) => Category::Composite,
            Type::Domain(_) => Category::User,
            Type::Range(_) | Type::Multirange(_) => Category::Range,
            Type::Unknown => Category::Unknown,
            Type::Void | Type::Record => Category::Pseudo,
            Type::Array(_)
            | Type::ModifiedArray(..)
            | Type::UserArray(_)
            | Type::Int2Vector
            | Type::OidVector => Category::Array,
        }
    }

    /// `pg_type.typispreferred`: the type of its category that resolution leans to.
    pub fn is_preferred(self) -> bool {
        matches!(
            self,
            Type::Bool
                | Type::Float8
                | Type::Text
                | Type::Timestamptz(_)
                | Type::Interval(_)
                | Type::Oid
                | Type::Inet
                | Type::Varbit(_)
        )
    }

    /// Is it text, varchar or char?
    pub fn is_string(self) -> bool {
        self.category() == Category::String
    }

    /// Is it smallint, integer or bigint?
    pub fn is_integer(self) -> bool {
        matches!(self, Type::Int2 | Type::Int4 | Type::Int8)
    }

    /// Can values be part of a key?
    pub fn is_ordered(self) -> bool {
        match self {
            Type::Array(e) => e.is_ordered(),
            Type::Packed(kind) => kind < Packed::Xid,
            t => !matches!(
                t,
                Type::Void | Type::Unknown | Type::Json | Type::Record | Type::Int2Vector | Type::OidVector
            ),
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.sql_name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_oids_and_modifiers_agree() {
        for t in Type::all_scalar() {
            assert_eq!(Type::from_oid(t.oid()), Some(t));
            if t != Type::InternalChar {
                assert_eq!(Type::from_sql_name(t.name()).map(Type::base), Some(t), "{t:?}");
            }
            if let Some(a) = t.array_of() {
                assert_eq!(Type::from_oid(a.oid()), Some(a));
                assert_eq!(Type::from_sql_name(a.name()), Some(a));
                assert_eq!(a.name()[1..], *t.name());
                assert_eq!(a.oid(), t.array_oid());
            }
            assert_eq!(t.typmod(), -1);
        }
        assert_eq!(Type::Varchar(Some(10)).typmod(), 14);
        assert_eq!(Type::Numeric(Some((5, 2))).typmod(), 327686);
        for t in [
            Type::Numeric(Some((5, 2))),
            Type::Numeric(Some((3, -2))),
            Type::Char(Some(3)),
            Type::Time(Some(0)),
            Type::Timestamp(Some(3)),
            Type::Timestamptz(Some(6)),
            Type::Interval(IntervalModifier::new(None, Some(0))),
            Type::Interval(IntervalModifier::new(Some(IntervalFields::DayToSecond), Some(2))),
            Type::Interval(IntervalModifier::new(Some(IntervalFields::Year), None)),
        ] {
            assert_eq!(Type::from_oid_typmod(t.oid(), t.typmod()), Some(t));
        }
        assert_eq!(Type::from_sql_name("character varying"), Some(Type::Varchar(None)));
        assert_eq!(Type::from_sql_name("\"char\""), Some(Type::InternalChar));
        assert_eq!(Type::from_sql_name("timestamp with time zone"), Some(Type::Timestamptz(None)));
        assert_eq!(Type::from_sql_name("int4[]"), Some(Type::Array(&Type::Int4)));
        assert_eq!(Type::from_sql_name("nonsense"), None);
        assert_eq!(Type::Array(&Type::Int4).sql_name(), "integer[]");
        assert!(size_of::<Type>() <= 16);
    }
}
