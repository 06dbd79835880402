//! Descriptors as bytes: what the catalog's rows hold.
//!
//! First byte: the version of the encoding ([`VERSION`]); second: the kind of descriptor. Then the fields in the
//! order of the structs, varints and length-prefixed strings of `isochrone_base::codec`. A reader that meets a version
//! or a kind it does not know refuses the row (XX001): it never guesses.

mod access;
mod collations;
mod inheritance;
mod objects;
mod records;
mod replication;
mod routines;
mod text_search;

use isochrone_base::Bytes;
use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_u64};
use isochrone_types::catalog::Label;
use isochrone_types::row::{decode_row, encode_row};
use isochrone_types::{Error, Type};

use crate::descriptor::{
    CheckDescriptor, ColumnDescriptor, CommentDescriptor, DatabaseDescriptor, ExtensionDescriptor,
    IndexDescriptor, IndexState, SchemaDescriptor, SequenceDescriptor, TableDescriptor,
};
use crate::roles::RoleDescriptor;
use crate::types::{EnumDescriptor, TypeDescriptor};

pub use access::{encode_grants, encode_role};
pub use objects::encode_object;
pub use replication::encode_publication;
pub use routines::encode_routine;

/// Version of the encoding written today.
pub const VERSION: u8 = 1;
const TABLE: u8 = 1;
const SEQUENCE: u8 = 2;
/// Since cluster version [`isochrone_base::version::CATALOG`], as the next two.
const SCHEMA: u8 = 3;
const EXTENSION: u8 = 4;
const DATABASE: u8 = 5;
const COMMENT: u8 = 8;
const ROUTINE: u8 = 20;
const TYPE: u8 = 40;
const ENUM: u8 = 12;

/// Anything the catalog stores.
#[derive(Clone, PartialEq, Debug)]
#[expect(clippy::large_enum_variant, reason = "one at a time, and taken apart at once")]
pub enum Descriptor {
    /// A table.
    Table(TableDescriptor),
    /// A sequence.
    Sequence(SequenceDescriptor),
    /// A schema.
    Schema(SchemaDescriptor),
    /// An extension.
    Extension(ExtensionDescriptor),
    /// An enum.
    Enum(EnumDescriptor),
    /// A domain, a composite type or a range.
    Type(TypeDescriptor),
    /// A database.
    Database(DatabaseDescriptor),
    /// A publication.
    Publication(crate::publication::Publication),
    /// A comment.
    Comment(CommentDescriptor),
    /// A role.
    Role(RoleDescriptor),
    /// The owner of an object, and privileges on it.
    Grants(crate::grants::Grants),
    /// A function or a procedure.
    Routine(crate::routines::Routine),
    /// An operator, a cast or another small named object.
    Object(crate::objects::SchemaObject),
}

/// Appends a text with its length.
pub fn put_str(out: &mut Vec<u8>, s: &str) {
    put_bytes(out, s.as_bytes());
}

fn put_opt_str(out: &mut Vec<u8>, s: Option<&str>) {
    match s {
        None => out.push(0),
        Some(s) => {
            out.push(1);
            put_str(out, s);
        }
    }
}

fn put_i64(out: &mut Vec<u8>, v: i64) {
    out.extend_from_slice(&v.to_be_bytes());
}

pub(crate) fn put_type(out: &mut Vec<u8>, ty: Type) {
    put_u64(out, u64::from(ty.oid()));
    out.extend_from_slice(&ty.typmod().to_be_bytes());
}

fn put_index(out: &mut Vec<u8>, index: &IndexDescriptor) {
    put_u64(out, u64::from(index.id));
    put_str(out, &index.name);
    let state = match index.state {
        IndexState::Building => 2,
        IndexState::Public | IndexState::Hidden => 0,
    };
    out.push(u8::from(index.unique) | state | (u8::from(index.constraint) << 2));
    put_u64(out, index.columns.len() as u64);
    for (column, descending) in &index.columns {
        put_u64(out, (u64::from(*column) << 1) | u64::from(*descending));
    }
}

/// The bytes of a table.
pub fn encode_table(t: &TableDescriptor) -> Vec<u8> {
    let mut out = vec![VERSION, TABLE];
    put_u64(&mut out, u64::from(t.oid));
    put_u64(&mut out, u64::from(t.table_id));
    put_str(&mut out, &t.schema);
    put_str(&mut out, &t.name);
    put_u64(&mut out, t.version);
    put_u64(&mut out, t.columns.len() as u64);
    for c in &t.columns {
        put_u64(&mut out, u64::from(c.id));
        put_str(&mut out, &c.name);
        put_type(&mut out, c.ty);
        out.push(u8::from(c.not_null) | (u8::from(c.hidden) << 1) | (u8::from(c.missing.is_some()) << 2));
        put_opt_str(&mut out, c.default.as_deref());
        if let Some(missing) = &c.missing {
            let mut row = Vec::new();
            encode_row(&[(c.id, missing)], &mut row);
            put_bytes(&mut out, &row);
        }
    }
    put_index(&mut out, &t.primary);
    put_u64(&mut out, t.indexes.len() as u64);
    for index in &t.indexes {
        put_index(&mut out, index);
    }
    put_u64(&mut out, t.checks.len() as u64);
    for check in &t.checks {
        put_str(&mut out, &check.name);
        put_str(&mut out, &check.expr);
    }
    put_u64(&mut out, u64::from(t.next_column_id));
    put_u64(&mut out, u64::from(t.next_index_id));
    put_u64(&mut out, t.row_estimate);
    records::put(&mut out, t);
    out
}

/// Does the table need cluster version [`isochrone_base::version::CATALOG`]?
pub fn has_records(t: &TableDescriptor) -> bool {
    let mut out = Vec::new();
    records::put(&mut out, t);
    !out.is_empty()
}

/// The bytes of a comment.
pub fn encode_comment(c: &CommentDescriptor) -> Vec<u8> {
    let mut out = vec![VERSION, COMMENT];
    put_u64(&mut out, u64::from(c.oid));
    put_u64(&mut out, u64::from(c.class));
    put_str(&mut out, &c.text);
    out
}

/// The bytes of a sequence.
pub fn encode_sequence(s: &SequenceDescriptor) -> Vec<u8> {
    let mut out = vec![VERSION, SEQUENCE];
    put_u64(&mut out, u64::from(s.oid));
    put_str(&mut out, &s.schema);
    put_str(&mut out, &s.name);
    for v in [s.start, s.increment, s.min, s.max] {
        put_i64(&mut out, v);
    }
    put_u64(&mut out, u64::from(s.cache));
    match s.owned_by {
        None => out.push(0),
        Some((table, column)) => {
            out.push(1);
            put_u64(&mut out, u64::from(table));
            put_u64(&mut out, u64::from(column));
        }
    }
    // Each part needs those before it. The first two came with cluster version 2, and the last with 3.
    let has_details = s.logged.is_some() || s.ty != s.implied_type();
    if s.cycle || s.counter != s.oid || has_details {
        out.push(s.cycle.into());
    }
    if s.counter != s.oid || has_details {
        put_u64(&mut out, s.counter.into());
    }
    if has_details {
        put_type(&mut out, s.ty);
        records::put_flags(&mut out, [s.logged == Some(false), s.logged == Some(true)]);
    }
    out
}

/// The bytes of a schema.
pub fn encode_schema(s: &SchemaDescriptor) -> Vec<u8> {
    let mut out = vec![VERSION, SCHEMA];
    put_u64(&mut out, u64::from(s.oid));
    put_opt_str(&mut out, s.name.as_deref());
    out
}

/// The bytes of a database.
pub fn encode_database(d: &DatabaseDescriptor) -> Vec<u8> {
    let mut out = vec![VERSION, DATABASE];
    put_u64(&mut out, u64::from(d.oid));
    put_str(&mut out, &d.name);
    out
}

/// The bytes of an enum.
pub fn encode_enum(e: &EnumDescriptor) -> Vec<u8> {
    let mut out = vec![VERSION, ENUM];
    put_u64(&mut out, e.oid.into());
    put_u64(&mut out, e.schema.into());
    put_str(&mut out, &e.name);
    put_u64(&mut out, e.labels.len() as u64);
    for label in &*e.labels {
        put_u64(&mut out, label.oid.into());
        put_u64(&mut out, label.order.to_bits().into());
        put_str(&mut out, &label.name);
    }
    out
}

/// The bytes of a domain, a composite type or a range.
pub fn encode_type(t: &TypeDescriptor) -> Vec<u8> {
    let mut out = vec![VERSION, TYPE];
    put_type(&mut out, t.ty);
    put_u64(&mut out, t.schema.into());
    put_str(&mut out, &t.name);
    put_opt_str(&mut out, t.difference.as_deref());
    out.extend(&encode_table(&t.parts)[2..]);
    out
}

fn get_enum(r: &mut Reader) -> Result<EnumDescriptor, DecodeError> {
    let (oid, schema, name, n) = (r.u32()?, r.u32()?, get_str(r)?, r.u32()?);
    let label = |_| Ok(Label { oid: r.u32()?, order: f32::from_bits(r.u32()?), name: get_str(r)? });
    Ok(EnumDescriptor { oid, schema, name, labels: (0..n).map(label).collect::<Result<_, DecodeError>>()? })
}
/// The bytes of an extension.
pub fn encode_extension(e: &ExtensionDescriptor) -> Vec<u8> {
    let mut out = vec![VERSION, EXTENSION];
    put_u64(&mut out, u64::from(e.oid));
    for s in [&e.name, &e.schema, &e.version].into_iter().chain(&e.immutable) {
        put_str(&mut out, s);
    }
    out
}

/// Reads what [`put_str`] wrote.
pub fn get_str(r: &mut Reader) -> Result<String, DecodeError> {
    String::from_utf8(r.bytes()?.to_vec()).map_err(|_| DecodeError::Invalid("text"))
}

fn get_opt_str(r: &mut Reader) -> Result<Option<String>, DecodeError> {
    match r.u8()? {
        0 => Ok(None),
        1 => get_str(r).map(Some),
        _ => Err(DecodeError::Invalid("option")),
    }
}

fn get_i64(r: &mut Reader) -> Result<i64, DecodeError> {
    Ok(r.ts()?.0 as i64)
}

pub(crate) fn get_type(r: &mut Reader) -> Result<Type, DecodeError> {
    let oid = r.u32()?;
    let bytes = r.take(4)?;
    let typmod = i32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]);
    Type::from_oid_typmod(oid, typmod).ok_or(DecodeError::Invalid("type oid"))
}

fn get_index(r: &mut Reader) -> Result<IndexDescriptor, DecodeError> {
    let id = r.u32()?;
    let name = get_str(r)?;
    let flags = r.u8()?;
    let n = r.count(1)?;
    let mut columns = Vec::with_capacity(n);
    for _ in 0..n {
        let v = r.u64()?;
        let column = u32::try_from(v >> 1).map_err(|_| DecodeError::Invalid("column id"))?;
        columns.push((column, v & 1 == 1));
    }
    Ok(IndexDescriptor {
        id,
        name,
        unique: flags & 1 != 0,
        columns,
        state: if flags & 2 != 0 { IndexState::Building } else { IndexState::Public },
        constraint: flags & 4 != 0,
        ..Default::default()
    })
}

fn get_column(r: &mut Reader) -> Result<ColumnDescriptor, Error> {
    let id = r.u32()?;
    let name = get_str(r)?;
    let ty = get_type(r)?;
    let flags = r.u8()?;
    let default = get_opt_str(r)?;
    let missing = if flags & 4 != 0 {
        let row = r.bytes()?;
        let mut into = [isochrone_types::Datum::Null];
        decode_row(&row, &[(id, 0)], &mut into)?;
        let [value] = into;
        Some(value)
    } else {
        None
    };
    Ok(ColumnDescriptor {
        not_null: flags & 1 != 0,
        default,
        missing,
        hidden: flags & 2 != 0,
        ..ColumnDescriptor::new(id, name, ty)
    })
}

fn get_table(r: &mut Reader) -> Result<TableDescriptor, Error> {
    let oid = r.u32()?;
    let table_id = r.u32()?;
    let schema = get_str(r)?;
    let name = get_str(r)?;
    let version = r.u64()?;
    let columns = (0..r.count(8)?).map(|_| get_column(r)).collect::<Result<_, _>>()?;
    let primary = get_index(r)?;
    let indexes = (0..r.count(4)?).map(|_| get_index(r)).collect::<Result<_, _>>()?;
    let checks = (0..r.count(2)?)
        .map(|_| Ok(CheckDescriptor { name: get_str(r)?, expr: get_str(r)?, ..Default::default() }))
        .collect::<Result<_, DecodeError>>()?;
    Ok(TableDescriptor {
        oid,
        table_id,
        schema,
        name,
        version,
        columns,
        primary,
        indexes,
        checks,
        next_column_id: r.u32()?,
        next_index_id: r.u32()?,
        row_estimate: r.u64()?,
        foreign_keys: Vec::new(),
        view: None,
        topic: None,
        replication: Default::default(),
        triggers: Default::default(),
        row_security: Default::default(),
        inheritance: Default::default(),
        locality: Default::default(),
        parameters: Vec::new(),
    })
}

fn get_sequence(r: &mut Reader) -> Result<SequenceDescriptor, DecodeError> {
    let mut sequence = SequenceDescriptor {
        oid: r.u32()?,
        schema: get_str(r)?,
        name: get_str(r)?,
        start: get_i64(r)?,
        increment: get_i64(r)?,
        min: get_i64(r)?,
        max: get_i64(r)?,
        cache: r.u32()?,
        owned_by: match r.u8()? {
            0 => None,
            1 => Some((r.u32()?, r.u32()?)),
            _ => return Err(DecodeError::Invalid("option")),
        },
        cycle: false,
        ty: Type::Int8,
        logged: None,
        counter: 0,
    };
    if r.remaining() > 0 {
        sequence.cycle = r.u8()? == 1;
    }
    sequence.counter = if r.remaining() > 0 { r.u32()? } else { sequence.oid };
    let (ty, [is_unlogged, is_logged]) = match r.remaining() {
        0 => (sequence.implied_type(), [false; 2]),
        _ => (get_type(r)?, records::get_flags(r)?),
    };
    (sequence.ty, sequence.logged) = (ty, (is_unlogged || is_logged).then_some(is_logged));
    Ok(sequence)
}

/// The descriptor in a row of the catalog; XX001 when it is not one.
pub fn decode(bytes: Bytes) -> Result<Descriptor, Error> {
    let mut r = Reader::new(bytes);
    let (version, kind) = (r.u8()?, r.u8()?);
    if version != VERSION {
        return Err(Error::corrupted(format!("descriptor of unknown version {version}")));
    }
    let d = match kind {
        TABLE => Descriptor::Table(records::get(get_table(&mut r)?, &mut r)?),
        COMMENT => {
            Descriptor::Comment(CommentDescriptor { oid: r.u32()?, class: r.u32()?, text: get_str(&mut r)? })
        }
        access::ROLE => Descriptor::Role(access::get_role(&mut r)?),
        access::GRANTS => Descriptor::Grants(access::get_grants(&mut r)?),
        replication::PUBLICATION => Descriptor::Publication(replication::get_publication(&mut r)?),
        objects::OBJECT => Descriptor::Object(objects::get_object(&mut r)?),
        ROUTINE => Descriptor::Routine(routines::get_routine(&mut r)?),
        SEQUENCE => Descriptor::Sequence(get_sequence(&mut r)?),
        SCHEMA => Descriptor::Schema(SchemaDescriptor { oid: r.u32()?, name: get_opt_str(&mut r)? }),
        DATABASE => Descriptor::Database(DatabaseDescriptor { oid: r.u32()?, name: get_str(&mut r)? }),
        TYPE => Descriptor::Type(TypeDescriptor {
            ty: get_type(&mut r)?,
            schema: r.u32()?,
            name: get_str(&mut r)?,
            difference: get_opt_str(&mut r)?,
            parts: records::get(get_table(&mut r)?, &mut r)?.into(),
        }),
        ENUM => Descriptor::Enum(get_enum(&mut r)?),
        EXTENSION => Descriptor::Extension(ExtensionDescriptor {
            oid: r.u32()?,
            name: get_str(&mut r)?,
            schema: get_str(&mut r)?,
            version: get_str(&mut r)?,
            immutable: std::iter::from_fn(|| (r.remaining() > 0).then(|| get_str(&mut r)))
                .collect::<Result<_, _>>()?,
        }),
        other => return Err(Error::corrupted(format!("descriptor of unknown kind {other}"))),
    };
    r.finish()?;
    Ok(d)
}

#[cfg(test)]
mod tests {
    use super::*;
    use isochrone_types::Datum;
    use proptest::prelude::*;

    fn table() -> TableDescriptor {
        TableDescriptor {
            oid: 16384,
            table_id: 101,
            schema: "public".into(),
            name: "accounts".into(),
            version: 7,
            columns: vec![
                ColumnDescriptor {
                    is_relabeled: false,
                    domain: None,
                    id: 1,
                    name: "id".into(),
                    ty: Type::Int8,
                    not_null: true,
                    default: Some("nextval('s')".into()),
                    missing: None,
                    hidden: false,
                    generated: crate::descriptor::Generated::Never,
                    collation: None,
                    tuning: Default::default(),
                    not_null_constraint: Default::default(),
                    comment: None,
                },
                ColumnDescriptor {
                    is_relabeled: false,
                    domain: None,
                    id: 4,
                    name: "note".into(),
                    ty: Type::Varchar(Some(10)),
                    not_null: false,
                    default: None,
                    missing: Some(Datum::text("x")),
                    hidden: true,
                    generated: crate::descriptor::Generated::Never,
                    collation: None,
                    tuning: Default::default(),
                    not_null_constraint: Default::default(),
                    comment: None,
                },
            ],
            primary: IndexDescriptor {
                id: 0,
                name: "accounts_pkey".into(),
                unique: true,
                columns: vec![(1, true)],
                state: IndexState::Public,
                constraint: true,
                ..Default::default()
            },
            indexes: vec![IndexDescriptor {
                id: 3,
                name: "i".into(),
                unique: false,
                columns: vec![(4, false), (1, false)],
                state: IndexState::Building,
                constraint: false,
                ..Default::default()
            }],
            checks: vec![CheckDescriptor { name: "c".into(), expr: "id > 0".into(), ..Default::default() }],
            next_column_id: 5,
            next_index_id: 4,
            row_estimate: 12,
            ..Default::default()
        }
    }

    #[test]
    fn roundtrip() {
        let t = table();
        assert_eq!(decode(encode_table(&t).into()).unwrap(), Descriptor::Table(t.clone()));
        let s = SequenceDescriptor {
            oid: 9,
            schema: "public".into(),
            name: "s".into(),
            start: -4,
            increment: -1,
            min: i64::MIN,
            max: -1,
            cycle: false,
            ty: Type::Int8,
            logged: None,
            counter: 0,
            cache: 64,
            owned_by: Some((16384, 1)),
        };
        assert_eq!(decode(encode_sequence(&s).into()).unwrap(), Descriptor::Sequence(s.clone()));
        let typed =
            SequenceDescriptor { counter: 9, min: -9, ty: Type::Int2, logged: Some(true), ..s.clone() };
        assert_eq!(decode(encode_sequence(&typed).into()).unwrap(), Descriptor::Sequence(typed));
        let mut tuned = table();
        (tuned.primary.clustered, tuned.indexes[0].statistics) = (true, [(0, 0)].into());
        tuned.columns[0].tuning.statistics = Some(0);
        (tuned.columns[1].tuning.storage, tuned.columns[1].tuning.compression) = (Some(b'e'), Some(b'l'));
        assert_eq!(decode(encode_table(&tuned).into()).unwrap(), Descriptor::Table(tuned));
        let s = SequenceDescriptor { cycle: true, ..s };
        assert_eq!(decode(encode_sequence(&s).into()).unwrap(), Descriptor::Sequence(s));
        for name in [Some("app".to_string()), None] {
            let s = SchemaDescriptor { oid: 2_200, name };
            assert_eq!(decode(encode_schema(&s).into()).unwrap(), Descriptor::Schema(s));
        }
        let d = DatabaseDescriptor { oid: 16_400, name: "app".into() };
        assert_eq!(decode(encode_database(&d).into()).unwrap(), Descriptor::Database(d));
        let e = ExtensionDescriptor {
            oid: 1,
            name: "uuid-ossp".into(),
            schema: "app".into(),
            version: "1.1".into(),
            immutable: vec!["f 25".into()],
        };
        assert_eq!(decode(encode_extension(&e).into()).unwrap(), Descriptor::Extension(e));
        let bytes = encode_table(&t);
        for cut in 0..bytes.len() {
            assert!(decode(bytes[..cut].to_vec().into()).is_err(), "cut at {cut}");
        }
        let mut other = bytes.clone();
        other[0] = 99;
        assert!(decode(other.into()).is_err());
    }

    proptest! {
        #[test]
        fn garbage_never_panics(b: Vec<u8>, at: usize, to: u8) {
            let _ = decode(b.into());
            let mut t = encode_table(&table());
            let at = at % t.len();
            t[at] = to;
            let _ = decode(t.into());
        }
    }
}
