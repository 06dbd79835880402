//! The frozen copies of the SQL type and of a result's column. Methods ask the engine's type.

use std::fmt;
use std::sync::{Arc, LazyLock};

use isochrone_types::{self as engine, Category, IntervalModifier, output};

use super::packed::Packed;

/// A column of a result.
#[derive(Clone, PartialEq, Debug)]
pub struct OutputColumn {
    /// Name.
    pub name: String,
    /// Type with its modifier.
    pub ty: Type,
    /// Oid of the table it comes from, 0 if none.
    pub table_oid: u32,
    /// Number of the column in that table, 0 if none.
    pub attnum: i16,
}

impl OutputColumn {
    pub(crate) fn from_engine(columns: &[output::OutputColumn]) -> Arc<[OutputColumn]> {
        let convert = |column: &output::OutputColumn| OutputColumn {
            name: column.name.clone(),
            ty: Type::from_engine(column.ty),
            table_oid: column.table_oid,
            attnum: column.attnum,
        };
        columns.iter().map(convert).collect()
    }
}

/// An SQL type with its modifier. It gets no more variants: later types appear as [`Type::Text`].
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
    /// record: a row of any fields
    Record,
    /// The enum with this oid; its name and labels are the catalog's
    Enum(u32),
    /// The composite type with this oid; its fields are the catalog's
    Composite(u32),
    /// The domain with this oid. Only declarations have it: values and expressions have its base type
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

shared_variants! {
    Type: Bool, Int2, Int4, Int8, Float4, Float8, Numeric(a), Text, Varchar(a), Char(a), Name,
    InternalChar, Bytea, Date, Time(a), Timestamp(a), Timestamptz(a), Interval(a), Uuid, Oid, Regclass,
    Regtype, Regproc, Regnamespace, Regrole, Regprocedure, Regoper, Regoperator, Regcollation, Regconfig,
    Regdictionary, Int2Vector, OidVector, Json, Jsonb, Timetz(a), Inet, Cidr, Citext, Bit(a), Varbit(a),
    Record, Enum(a), Composite(a), Domain(a), Range(a), Multirange(a), UserArray(a), ModifiedArray(a, b),
    Unknown, Void,
}

impl Type {
    pub(crate) fn to_engine(self) -> engine::Type {
        self.shared_to_engine().unwrap_or_else(|ty| match ty {
            Type::Packed(kind) => engine::Type::Packed(kind.to_engine()),
            Type::Array(element) => element.to_engine().array_of().unwrap_or(engine::Type::Unknown),
            _ => unreachable!("the other variants are shared"),
        })
    }

    /// `None` for a later type, and for an array of one.
    pub(super) fn known(ty: engine::Type) -> Option<Type> {
        static ELEMENTS: LazyLock<Vec<Type>> = LazyLock::new(|| Type::all_scalar().collect());
        match ty {
            engine::Type::Packed(kind) => Packed::from_engine(kind).map(Type::Packed),
            engine::Type::Array(element) => {
                let element = Type::known(*element)?;
                ELEMENTS.iter().find(|scalar| **scalar == element).map(Type::Array)
            }
            engine::Type::ModifiedArray(..) if Type::known(ty.base()).is_none() => None,
            _ => Type::shared_from_engine(ty).ok(),
        }
    }

    pub(super) fn from_engine(ty: engine::Type) -> Type {
        Type::known(ty).unwrap_or(Type::Text)
    }

    /// Every type that is not an array, without modifiers.
    pub fn all_scalar() -> impl Iterator<Item = Type> {
        engine::Type::all_scalar().filter_map(Type::known)
    }

    /// The type without its modifier.
    pub fn base(self) -> Type {
        Type::from_engine(self.to_engine().base())
    }

    /// Are the two the same but for modifiers?
    pub fn same_base(self, other: Type) -> bool {
        self.to_engine().same_base(other.to_engine())
    }

    /// Is it a type whose name only a catalog knows?
    pub fn is_user_defined(self) -> bool {
        self.to_engine().is_user_defined()
    }

    /// `pg_type.typdelim`: what parts its values in the text form of an array.
    pub fn delimiter(self) -> u8 {
        self.to_engine().delimiter()
    }

    /// Is it an oid that is shown as a name, such as `regclass`?
    pub fn is_reg(self) -> bool {
        self.to_engine().is_reg()
    }

    /// The cluster version from which columns may have this type.
    pub fn since(self) -> u32 {
        self.to_engine().since()
    }

    /// `pg_type.oid`.
    pub fn oid(self) -> u32 {
        self.to_engine().oid()
    }

    /// The oid of the array type over this one; 0 where there is none.
    pub fn array_oid(self) -> u32 {
        self.to_engine().array_oid()
    }

    /// The type with this oid, without modifier.
    pub fn from_oid(oid: u32) -> Option<Type> {
        engine::Type::from_oid(oid).and_then(Type::known)
    }

    /// The type with this oid and `atttypmod`.
    pub fn from_oid_typmod(oid: u32, typmod: i32) -> Option<Type> {
        engine::Type::from_oid_typmod(oid, typmod).and_then(Type::known)
    }

    /// The array type over this one (its modifier is dropped); `None` for arrays and pseudo types.
    pub fn array_of(self) -> Option<Type> {
        self.to_engine().array_of().and_then(Type::known)
    }

    /// The element type of an array.
    pub fn element(self) -> Option<Type> {
        self.to_engine().element().and_then(Type::known)
    }

    /// `pg_type.typlen`: bytes, -1 for variable length, -2 for C strings.
    pub fn typlen(self) -> i16 {
        self.to_engine().typlen()
    }

    /// `pg_type.typname`, such as `int4` or `_int4`.
    pub fn name(self) -> &'static str {
        self.to_engine().name()
    }

    /// The name with modifier as `format_type` prints it: `character varying(10)`, `integer[]`.
    pub fn sql_name(self) -> String {
        self.to_engine().sql_name()
    }

    /// The name without modifier as PostgreSQL's messages print it, such as `character varying`.
    pub fn base_sql_name(self) -> String {
        self.to_engine().base_sql_name()
    }

    /// `pg_attribute.atttypmod`: -1 without modifier.
    pub fn typmod(self) -> i32 {
        self.to_engine().typmod()
    }

    /// This type with the modifier that `atttypmod` says; types without modifiers ignore it.
    pub fn with_typmod(self, typmod: i32) -> Type {
        Type::from_engine(self.to_engine().with_typmod(typmod))
    }

    /// The type of this SQL name, in lower case and without modifier: `integer`, `int4`, `double precision`,
    /// `timestamp with time zone`, `"char"`, `text[]`, `_text`. `char` and `character` are `character(1)`;
    /// `bpchar` has any length.
    pub fn from_sql_name(name: &str) -> Option<Type> {
        engine::Type::from_sql_name(name).and_then(Type::known)
    }

    /// `pg_type.typcategory`.
    pub fn category(self) -> Category {
        self.to_engine().category()
    }

    /// `pg_type.typispreferred`: the type of its category that resolution leans to.
    pub fn is_preferred(self) -> bool {
        self.to_engine().is_preferred()
    }

    /// Is it text, varchar or char?
    pub fn is_string(self) -> bool {
        self.to_engine().is_string()
    }

    /// Is it smallint, integer or bigint?
    pub fn is_integer(self) -> bool {
        self.to_engine().is_integer()
    }

    /// Can values be part of a key?
    pub fn is_ordered(self) -> bool {
        self.to_engine().is_ordered()
    }

    /// The type of the rows of the relation with this oid.
    pub fn row_of(relation: u32) -> Type {
        Type::from_engine(engine::Type::row_of(relation))
    }

    /// The inverse of [`Type::row_of`].
    pub fn relation(self) -> Option<u32> {
        self.to_engine().relation()
    }

    /// The domain with this serial number.
    pub fn nth_domain(n: u32) -> Type {
        Type::from_engine(engine::Type::nth_domain(n))
    }

    /// The range with this serial number; `None` for a subtype that ranges cannot have.
    pub fn nth_range(n: u32, subtype: Type) -> Option<Type> {
        engine::Type::nth_range(n, subtype.to_engine()).and_then(Type::known)
    }

    /// Of a range or multirange: the range, the multirange, and the type of the bounds.
    pub fn range_family(self) -> Option<(Type, Type, Type)> {
        let (range, multirange, bound) = self.to_engine().range_family()?;
        Some((Type::known(range)?, Type::known(multirange)?, Type::known(bound)?))
    }

    /// The type of the bounds of a range or multirange.
    pub fn subtype(self) -> Option<Type> {
        self.to_engine().subtype().and_then(Type::known)
    }

    /// Is it a domain or an array of one?
    pub fn has_domain(self) -> bool {
        self.to_engine().has_domain()
    }

    /// Is it `record` or a composite type?
    pub fn is_row(self) -> bool {
        self.to_engine().is_row()
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_engine().fmt(f)
    }
}
