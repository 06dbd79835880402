//! What the rows of the computed tables are made of.

use std::time::Duration;

use isochrone_types::{Category, Datum, Error, Interval, Type};

use super::definitions::{index_definition, node};
use super::{Computed, ROLE_OID, Rows, Source, format_type, keys};
use super::{constraints, deparse, opclass};
use crate::catalog::CatalogSnapshot;
use crate::catalog::names::SYSTEM;
use crate::catalog::snapshot::{VIRTUAL_SCHEMAS, index_oid};
use crate::descriptor::{
    ColumnDescriptor, ExtensionDescriptor, Generated, IndexDescriptor, IndexState, SequenceDescriptor,
    TableDescriptor,
};
use crate::session::{EPOCH_2000_US, SessionEntry, kv_error};
use crate::settings::{SERVER_VERSION, Settings};

/// Log records that `isochrone.wal` shows: the newest.
const WAL_ROWS_MAX: usize = 100_000;
const HEAP_AM: u32 = 2;
const BTREE_AM: u32 = 403;
const HASH_AM: u32 = 405;
const DEFAULT_COLLATION: u32 = 100;

pub(super) fn version() -> String {
    format!("PostgreSQL {SERVER_VERSION} on {}, 64-bit", std::env::consts::ARCH)
}

pub(super) fn t(s: impl AsRef<str>) -> Datum {
    Datum::text(s)
}
pub(super) fn b(v: bool) -> Datum {
    Datum::Bool(v)
}
pub(super) fn o(v: u32) -> Datum {
    Datum::Oid(v)
}
pub(super) fn i2(v: i16) -> Datum {
    Datum::Int2(v)
}
pub(super) fn i4(v: i32) -> Datum {
    Datum::Int4(v)
}
fn i8(v: i64) -> Datum {
    Datum::Int8(v)
}
pub(super) fn yes(v: bool) -> Datum {
    t(if v { "YES" } else { "NO" })
}
pub(super) const NULL: Datum = Datum::Null;

pub(super) fn visible_sequences(c: &CatalogSnapshot) -> impl Iterator<Item = &SequenceDescriptor> {
    c.sequences().map(|s| &**s).filter(|s| !c.is_row_id(s.oid))
}

fn collation(ty: Type) -> Datum {
    o(match ty.element().unwrap_or(ty) {
        Type::Name => 950,
        ty if ty.category() == Category::String => DEFAULT_COLLATION,
        _ => 0,
    })
}

fn numbers(t: &TableDescriptor, index: &IndexDescriptor) -> Vec<Datum> {
    index.column_ids().map(|id| i2(attnum(t, id))).collect()
}

/// A column's number as clients see it: its id.
fn attnum(_: &TableDescriptor, id: u32) -> i16 {
    i16::try_from(id).unwrap_or(i16::MAX)
}

pub(super) fn schema_oid(s: &Source, schema: &str) -> Datum {
    o(s.names.snapshot.schema_oid(schema).unwrap_or(0))
}

fn owner(s: &Source) -> Datum {
    t(&s.context.eval.session.current_user)
}

#[allow(
    clippy::too_many_arguments,
    reason = "one argument per column that differs between kinds of relations"
)]
fn class_row(
    oid: u32,
    name: &str,
    schema: Datum,
    kind: &str,
    am: u32,
    rows: f32,
    has_index: bool,
    columns: usize,
    checks: usize,
) -> Vec<Datum> {
    vec![
        o(oid),
        t(name),
        schema,
        o(0),
        o(0),
        o(ROLE_OID),
        o(am),
        o(oid),
        o(0),
        i4(0),
        Datum::Float4(rows),
        i4(0),
        o(0),
        b(has_index),
        b(false),
        t("p"),
        t(kind),
        i2(columns as i16),
        i2(checks as i16),
        b(false),
        b(false),
        b(false),
        b(false),
        b(false),
        b(true),
        t(if kind == "r" { "d" } else { "n" }),
        b(false),
        o(0),
        NULL,
        NULL,
        NULL,
        NULL,
        NULL,
    ]
}

pub(super) fn pg_class(s: &Source) -> Rows {
    const RELHASTRIGGERS: usize = 20;
    let mut out = Vec::new();
    for table in s.names.snapshot.tables() {
        let n = last_attnum(table) as usize;
        let estimate = if table.row_estimate == 0 { -1.0 } else { table.row_estimate as f32 };
        let has_index = table.named_indexes().next().is_some();
        let mut row = class_row(
            table.oid,
            &table.name,
            schema_oid(s, &table.schema),
            "r",
            HEAP_AM,
            estimate,
            has_index,
            n,
            table.checks.len(),
        );
        super::views::amend_class(&mut row, table);
        // Tools look for foreign keys only where there are triggers, as PostgreSQL makes them of those.
        row[RELHASTRIGGERS] =
            b(!table.foreign_keys.is_empty() || s.names.snapshot.referring(table.oid).next().is_some());
        out.push(row);
        for i in table.named_indexes() {
            let oid = index_oid(table.oid, i.id);
            out.push(class_row(
                oid,
                &i.name,
                schema_oid(s, &table.schema),
                "i",
                if i.hash { HASH_AM } else { BTREE_AM },
                0.0,
                false,
                i.column_ids().count(),
                0,
            ));
        }
    }
    for q in visible_sequences(&s.names.snapshot) {
        out.push(class_row(q.oid, &q.name, schema_oid(s, &q.schema), "S", 0, 1.0, false, 3, 0));
    }
    for v in s.names.db.virtual_tables().all() {
        let kind = if v.is_catalog() { "r" } else { "v" };
        out.push(class_row(
            v.oid,
            v.name,
            schema_oid(s, v.schema),
            kind,
            0,
            0.0,
            false,
            v.visible().count(),
            0,
        ));
    }
    Ok(out)
}

pub(super) fn pg_namespace(s: &Source) -> Rows {
    // Where `public` lacks its usual rights, pg_dump writes a REVOKE.
    let role = super::quote_ident(&s.context.eval.session.current_user);
    let usual = || Datum::array(Type::Text, vec![t(format!("{role}=UC/{role}")), t(format!("=U/{role}"))]);
    let rights = |name: &str| if name == "public" { usual() } else { NULL };
    Ok(s.names
        .snapshot
        .schemas()
        .map(|(name, oid)| vec![o(oid), t(name), o(ROLE_OID), rights(name)])
        .collect())
}

pub(super) fn pg_type(s: &Source) -> Rows {
    let mut out = Vec::new();
    let schema = schema_oid(s, SYSTEM);
    let mut add = |ty: Type| {
        let array = matches!(ty, Type::Array(_));
        let len = ty.typlen();
        let by_value = !array && matches!(len, 1 | 2 | 4 | 8);
        let align = match len {
            1 => "c",
            2 => "s",
            8 => "d",
            _ => "i",
        };
        let element = match ty {
            Type::Array(e) => e.oid(),
            Type::Name => Type::InternalChar.oid(),
            _ => 0,
        };

        let kind = if ty.category() == Category::Pseudo || ty == Type::Unknown { "p" } else { "b" };
        out.push(vec![
            o(ty.oid()),
            t(ty.name()),
            schema.clone(),
            o(ROLE_OID),
            i2(len),
            b(by_value),
            t(kind),
            t(ty.category().letter().to_string()),
            b(ty.is_preferred()),
            b(true),
            t(","),
            o(0),
            o(0),
            o(element),
            o(ty.array_oid()),
            o(0),
            o(0),
            o(0),
            o(0),
            o(0),
            o(0),
            o(0),
            t(align),
            t(if len == -1 { "x" } else { "p" }),
            b(false),
            o(0),
            i4(-1),
            i4(0),
            collation(ty),
            NULL,
            NULL,
            NULL,
        ]);
    };
    for ty in Type::all_scalar() {
        add(ty);
        if let Some(a) = ty.array_of() {
            add(a);
        }
    }
    Ok(out)
}

fn attribute(rel: u32, name: &str, ty: Type, num: i16, not_null: bool, default: bool) -> Vec<Datum> {
    vec![
        o(rel),
        t(name),
        o(ty.oid()),
        i4(-1),
        i2(ty.typlen()),
        i2(num),
        i4(i32::from(ty.element().is_some())),
        i4(-1),
        i4(ty.typmod()),
        b(false),
        t("i"),
        t(if ty.typlen() == -1 { "x" } else { "p" }),
        t(""),
        b(not_null),
        b(default),
        b(false),
        t(""),
        t(""),
        b(false),
        b(true),
        i4(0),
        collation(ty),
        NULL,
        NULL,
        NULL,
        NULL,
    ]
}

fn last_attnum(table: &TableDescriptor) -> u32 {
    table.columns.iter().rfind(|c| !c.hidden).map_or(0, |c| c.id)
}

/// Column numbers have no gaps: those of dropped columns, and of the hidden row id, are shown as dropped.
fn table_attribute(table: &TableDescriptor, id: u32) -> Vec<Datum> {
    const ATTTYPID: usize = 2;
    const ATTIDENTITY: usize = 16;
    const ATTGENERATED: usize = 17;
    const ATTISDROPPED: usize = 18;
    let Some(c) = table.column(id).filter(|c| !c.hidden) else {
        let mut row = attribute(
            table.oid,
            &format!("........pg.dropped.{id}........"),
            Type::Int4,
            attnum(table, id),
            false,
            false,
        );
        (row[ATTTYPID], row[ATTISDROPPED]) = (o(0), b(true));
        return row;
    };
    let mut row = attribute(
        table.oid,
        &c.name,
        c.ty,
        attnum(table, id),
        c.not_null,
        c.default.is_some() && !c.is_identity(),
    );
    match c.generated {
        Generated::Never => {}
        Generated::ByDefault => row[ATTIDENTITY] = t("d"),
        Generated::Always => row[ATTIDENTITY] = t("a"),
        Generated::Stored => row[ATTGENERATED] = t("s"),
    }
    row
}

pub(super) fn pg_attribute(s: &Source) -> Rows {
    let mut out = Vec::new();
    for table in s.names.snapshot.tables() {
        out.extend((1..=last_attnum(table)).map(|id| table_attribute(table, id)));
        for i in table.named_indexes() {
            for (n, id) in i.column_ids().enumerate() {
                let column = table
                    .column(id)
                    .map(|c| (c.name.as_str(), c.ty))
                    .or(i.expression(n).map(|e| ("expr", e.1)));
                out.extend(column.map(|(name, ty)| {
                    attribute(index_oid(table.oid, i.id), name, ty, n as i16 + 1, false, false)
                }));
            }
        }
    }
    for q in visible_sequences(&s.names.snapshot) {
        for (n, (name, ty)) in
            [("last_value", Type::Int8), ("log_cnt", Type::Int8), ("is_called", Type::Bool)]
                .iter()
                .enumerate()
        {
            out.push(attribute(q.oid, name, *ty, n as i16 + 1, true, false));
        }
    }
    for v in s.names.db.virtual_tables().all() {
        for c in v.visible() {
            out.push(attribute(v.oid, &c.name, c.ty, c.id as i16, false, false));
        }
    }
    Ok(out)
}

pub(super) fn default_oid(table: u32, column: u32) -> u32 {
    (1 << 31) | ((table.wrapping_sub(16_384) & 0xf_ffff) << 11) | (column & 0x7ff)
}

pub(super) fn pg_attrdef(s: &Source) -> Rows {
    let mut out = Vec::new();
    for table in s.names.snapshot.tables() {
        for c in table.columns.iter().filter(|c| !c.hidden) {
            if c.default.is_some() && !c.is_identity() {
                out.push(vec![
                    o(default_oid(table.oid, c.id)),
                    o(table.oid),
                    i2(attnum(table, c.id)),
                    node("DEFAULT", table.oid, c.id),
                ]);
            }
        }
    }
    Ok(out)
}

pub(super) fn pg_index(s: &Source) -> Rows {
    let known = opclass::all();
    let mut out = Vec::new();
    for table in s.names.snapshot.tables() {
        for i in table.named_indexes() {
            let n = i.columns.len();
            let public = i.state == IndexState::Public;
            let collations = table.key_types(i).map(collation).collect();
            let class = |(n, ty)| {
                let named = i
                    .keys
                    .get(&n)
                    .and_then(|k| k.class.as_ref())
                    .and_then(|name| known.iter().find(|c| c.name == *name));
                o(named.map_or_else(|| opclass::default_of(ty).oid, |c| c.oid))
            };
            let classes = table.key_types(i).enumerate().map(class).collect();
            let option = |n: usize| {
                let descending = i.columns[n].1;
                i2(i16::from(descending)
                    + 2 * i16::from(descending != i.keys.get(&n).is_some_and(|k| k.nulls_flipped)))
            };
            let options = (0..n).map(option).collect();
            out.push(vec![
                o(index_oid(table.oid, i.id)),
                o(table.oid),
                i2((n + i.include.len()) as i16),
                i2(n as i16),
                b(i.unique),
                b(i.nulls_equal),
                b(i.id == 0),
                b(false),
                b(true),
                b(false),
                b(public),
                b(false),
                b(true),
                b(true),
                b(false),
                Datum::array(Type::Int2, numbers(table, i)),
                Datum::array(Type::Oid, collations),
                Datum::array(Type::Oid, classes),
                Datum::array(Type::Int2, options),
                if i.column_ids().any(|id| id == 0) { node("KEYS", table.oid, i.id) } else { NULL },
                i.predicate.as_ref().map_or(NULL, |_| node("PREDICATE", table.oid, i.id)),
            ]);
        }
    }
    Ok(out)
}

pub(super) fn pg_opclass(s: &Source) -> Rows {
    let row = |c: opclass::Class| {
        vec![
            o(c.oid),
            o(BTREE_AM),
            t(c.name),
            schema_oid(s, SYSTEM),
            o(ROLE_OID),
            o(0),
            o(c.ty.oid()),
            b(c.default),
            o(0),
        ]
    };
    Ok(opclass::all().into_iter().map(row).collect())
}

pub(super) fn pg_extension(s: &Source) -> Rows {
    let row = |e: &ExtensionDescriptor| {
        let schema = schema_oid(s, &e.schema);
        vec![o(e.oid), t(&e.name), o(ROLE_OID), schema, b(false), t(&e.version), NULL, NULL]
    };
    Ok(s.names.snapshot.extensions().map(row).collect())
}

pub(super) fn pg_database(s: &Source) -> Rows {
    let row = |name: &str, oid: u32, template: bool, connect: bool| {
        let (template, connect) = (b(template), b(connect));
        let (collate, ctype) = (t("C"), t("C"));
        vec![
            o(oid),
            t(name),
            o(ROLE_OID),
            i4(6),
            t("c"),
            template,
            connect,
            i4(-1),
            NULL,
            NULL,
            o(1663),
            collate,
            ctype,
            NULL,
            NULL,
            NULL,
        ]
    };
    let known = s.names.databases().into_iter();
    let mut out: Vec<_> = known.map(|(name, oid)| row(&name, oid, *name == *"template1", true)).collect();
    out.push(row("template0", 4, true, false));
    Ok(out)
}

pub(super) fn pg_roles(s: &Source) -> Rows {
    Ok(vec![vec![
        owner(s),
        b(true),
        b(true),
        b(true),
        b(true),
        b(true),
        b(true),
        i4(-1),
        NULL,
        NULL,
        b(true),
        NULL,
        o(ROLE_OID),
    ]])
}

pub(super) fn pg_authid(s: &Source) -> Rows {
    Ok(vec![vec![o(ROLE_OID), owner(s), b(true), b(true)]])
}

pub(super) fn pg_user(s: &Source) -> Rows {
    Ok(vec![vec![owner(s), o(ROLE_OID), b(true), b(true), b(true), b(true), NULL, NULL, NULL]])
}

pub(super) fn pg_am(_: &Source) -> Rows {
    Ok(vec![
        vec![o(HEAP_AM), t("heap"), o(0), t("t")],
        vec![o(BTREE_AM), t("btree"), o(0), t("i")],
        vec![o(HASH_AM), t("hash"), o(0), t("i")],
    ])
}

pub(super) fn pg_collation(s: &Source) -> Rows {
    let row = |oid: u32, name: &str, provider: &str| {
        vec![
            o(oid),
            t(name),
            schema_oid(s, SYSTEM),
            o(ROLE_OID),
            t(provider),
            b(true),
            i4(-1),
            t("C"),
            t("C"),
            NULL,
            NULL,
        ]
    };
    Ok(vec![row(DEFAULT_COLLATION, "default", "d"), row(950, "C", "c"), row(951, "POSIX", "c")])
}

pub(super) fn pg_tables(s: &Source) -> Rows {
    let mut out: Vec<Vec<Datum>> = s
        .names
        .snapshot
        .tables()
        .filter(|x| x.view.is_none())
        .map(|x| {
            let has = x.named_indexes().next().is_some();
            vec![t(&x.schema), t(&x.name), owner(s), NULL, b(has), b(false), b(false), b(false)]
        })
        .collect();
    for v in s.names.db.virtual_tables().all().filter(|v| v.is_catalog()) {
        let no = || b(false);
        out.push(vec![t(v.schema), t(v.name), owner(s), NULL, no(), no(), no(), no()]);
    }
    Ok(out)
}

pub(super) fn pg_indexes(s: &Source) -> Rows {
    let mut out = Vec::new();
    for x in s.names.snapshot.tables() {
        for i in x.named_indexes() {
            out.push(vec![
                t(&x.schema),
                t(&x.name),
                t(&i.name),
                NULL,
                t(index_definition(s.context.catalog, x, i, false)),
            ]);
        }
    }
    Ok(out)
}

fn sequence_type(q: &SequenceDescriptor) -> Type {
    match q.max {
        m if m == i64::from(i16::MAX) => Type::Int2,
        m if m == i64::from(i32::MAX) => Type::Int4,
        _ => Type::Int8,
    }
}

pub(super) async fn pg_sequences(s: &Source<'_>) -> Rows {
    let sequences: Vec<&SequenceDescriptor> = visible_sequences(&s.names.snapshot).collect();
    let stand = s.names.db.sequences().positions(&sequences).await?;
    let row = |(q, (last, called)): (&SequenceDescriptor, (i64, bool))| {
        vec![
            t(&q.schema),
            t(&q.name),
            owner(s),
            o(sequence_type(q).oid()),
            i8(q.start),
            i8(q.min),
            i8(q.max),
            i8(q.increment),
            b(q.cycle),
            i8(i64::from(q.cache)),
            if called { i8(last) } else { NULL },
        ]
    };
    Ok(sequences.into_iter().zip(stand).map(row).collect())
}

pub(super) fn pg_sequence(s: &Source) -> Rows {
    Ok(visible_sequences(&s.names.snapshot)
        .map(|q| {
            vec![
                o(q.oid),
                o(sequence_type(q).oid()),
                i8(q.start),
                i8(q.increment),
                i8(q.max),
                i8(q.min),
                i8(i64::from(q.cache)),
                b(q.cycle),
            ]
        })
        .collect())
}

pub(super) fn pg_settings(s: &Source) -> Rows {
    let settings = s.context.catalog.settings().into_iter();
    Ok(settings
        .map(|(name, value)| {
            let default = Settings::default_of(&name);
            vec![
                t(&name),
                t(&value),
                NULL,
                t("Isochrone"),
                t(""),
                NULL,
                t("user"),
                t("string"),
                t("default"),
                NULL,
                NULL,
                NULL,
                default.map_or(NULL, t),
                default.map_or(NULL, t),
                NULL,
                NULL,
                b(false),
            ]
        })
        .collect())
}

pub(super) fn pg_stat_activity(s: &Source) -> Rows {
    let at = |us: Option<i64>| us.map_or(NULL, Datum::Timestamptz);
    let row = |e: SessionEntry| {
        let wait = e.wait.map(|(wait, _)| wait.names());
        vec![
            s.names.database_oid(&e.database).map_or(NULL, o),
            t(&e.database),
            i4(e.pid),
            NULL,
            o(ROLE_OID),
            t(&e.user),
            t(&e.application),
            e.client.map_or(NULL, |c| t(c.ip().to_string())),
            NULL,
            e.client.map_or(NULL, |c| i4(c.port().into())),
            Datum::Timestamptz(e.started),
            at(e.transaction_started),
            at(e.query_started),
            Datum::Timestamptz(e.state_changed),
            wait.map_or(NULL, |w| t(w.0)),
            wait.map_or(NULL, |w| t(w.1)),
            t(e.state),
            NULL,
            NULL,
            NULL,
            t(&*e.query),
            t("client backend"),
        ]
    };
    Ok(s.names.db.sessions().into_iter().map(row).collect())
}

/// The sessions of this node, with what they hold and what they wait for.
pub(super) fn sessions(s: &Source) -> Rows {
    let (node, now) = (s.context.store.node(), s.names.db.now());
    let long = |d: Duration| span(i64::try_from(d.as_micros()).unwrap_or(i64::MAX));
    let row = |e: SessionEntry| {
        let wait = e.wait.map(|(wait, _)| wait.names());
        vec![
            i4(node.0 as i32),
            i4(e.pid),
            t(&e.user),
            t(&e.application),
            e.client.map_or(NULL, |c| t(c.to_string())),
            t(e.state),
            count(e.memory as u64),
            long(e.processor),
            wait.map_or(NULL, |w| t(w.0)),
            wait.map_or(NULL, |w| t(w.1)),
            e.wait.map_or(NULL, |(_, waited)| long(waited)),
            e.transaction_started.map_or(NULL, |began| span(now - began)),
            t(&*e.query),
        ]
    };
    Ok(s.names.db.sessions().into_iter().map(row).collect())
}

pub(super) fn pg_tablespace(_: &Source) -> Rows {
    Ok(vec![vec![o(1663), t("pg_default"), o(ROLE_OID), NULL, NULL]])
}

pub(super) fn pg_depend(s: &Source) -> Rows {
    Ok([constraints::dependencies(s), super::views::dependencies(s)].concat())
}

/// Statistics views name their objects; counters that are not kept are NULL.
pub(super) fn table_statistics(s: &Source) -> Rows {
    Ok(s.names
        .snapshot
        .tables()
        .filter(|x| x.plain_view().is_none())
        .map(|x| vec![o(x.oid), t(&x.schema), t(&x.name)])
        .collect())
}

pub(super) fn index_statistics(s: &Source) -> Rows {
    Ok(s.names
        .snapshot
        .tables()
        .flat_map(|x| {
            x.named_indexes()
                .map(|i| vec![o(x.oid), o(index_oid(x.oid, i.id)), t(&x.schema), t(&x.name), t(&i.name)])
        })
        .collect())
}

pub(super) fn pg_stat_database(s: &Source) -> Rows {
    let sessions = s.names.db.sessions();
    Ok(s.names
        .databases()
        .iter()
        .map(|(name, oid)| {
            vec![o(*oid), t(name), i4(sessions.iter().filter(|e| *e.database == **name).count() as i32)]
        })
        .collect())
}

pub(super) fn pg_stat_user_tables(s: &Source) -> Rows {
    Ok(s.names
        .snapshot
        .tables()
        .map(|x| {
            let mut row = vec![o(x.oid), t(&x.schema), t(&x.name)];
            row.extend(std::iter::repeat_n(i8(0), 7));
            row.push(i8(x.row_estimate as i64));
            row.push(i8(0));
            row
        })
        .collect())
}

pub(super) fn schemata(s: &Source) -> Rows {
    let row = |(name, _)| vec![t(&*s.names.database), t(name), owner(s), NULL, NULL, NULL, NULL];
    Ok(s.names.snapshot.schemas().map(row).collect())
}

pub(super) fn info_tables(s: &Source) -> Rows {
    let row = |schema: &str, name: &str, kind: &str| {
        let insertable = if kind == "BASE TABLE" { "YES" } else { "NO" };
        vec![
            t(&*s.names.database),
            t(schema),
            t(name),
            t(kind),
            NULL,
            NULL,
            NULL,
            NULL,
            NULL,
            t(insertable),
            t("NO"),
            NULL,
        ]
    };
    let mut out: Vec<Vec<Datum>> = s
        .names
        .snapshot
        .tables()
        .filter(|x| x.kind() != "materialized view")
        .map(|x| row(&x.schema, &x.name, if x.view.is_some() { "VIEW" } else { "BASE TABLE" }))
        .collect();
    out.extend(
        s.names.db.virtual_tables().all().map(|v: &std::sync::Arc<Computed>| row(v.schema, v.name, "VIEW")),
    );
    Ok(out)
}

fn info_column(s: &Source, schema: &str, table: &str, n: usize, c: &ColumnDescriptor) -> Vec<Datum> {
    let catalog = &s.names.snapshot;
    let stored = catalog.table(schema, table).map(|e| &e.table);
    let expression = |generated| {
        c.default
            .as_ref()
            .zip(stored)
            .filter(|_| c.generated == generated)
            .map_or(NULL, |(text, table)| t(deparse::shown(s.context.catalog, table, text, c.ty, false)))
    };
    let identity = c.default.as_ref().filter(|_| c.is_identity()).and_then(|text| {
        catalog.sequence_by_oid(crate::ddl::stored::relations(text, schema, s.names).pop()?)
    });
    let option = |get: fn(&SequenceDescriptor) -> i64| identity.map_or(NULL, |q| t(get(q).to_string()));
    let octets = match c.ty {
        Type::Varchar(Some(n)) | Type::Char(Some(n)) => i4(4 * n as i32),
        Type::Text | Type::Varchar(None) | Type::Char(None) => i4(1 << 30),
        _ => NULL,
    };
    let length = match c.ty {
        Type::Varchar(Some(n)) | Type::Char(Some(n)) => i4(n as i32),
        _ => NULL,
    };
    let (precision, radix, scale) = match c.ty {
        Type::Int2 => (i4(16), i4(2), i4(0)),
        Type::Int4 => (i4(32), i4(2), i4(0)),
        Type::Int8 => (i4(64), i4(2), i4(0)),
        Type::Float4 => (i4(24), i4(2), NULL),
        Type::Float8 => (i4(53), i4(2), NULL),
        Type::Numeric(Some((p, s))) => (i4(i32::from(p)), i4(10), i4(i32::from(s))),
        Type::Numeric(None) => (NULL, i4(10), NULL),
        _ => (NULL, NULL, NULL),
    };
    let time = match c.ty {
        Type::Date => i4(0),
        Type::Time(p) | Type::Timestamp(p) | Type::Timestamptz(p) => i4(i32::from(p.unwrap_or(6))),
        Type::Interval(m) => i4(i32::from(m.and_then(|m| m.digits()).unwrap_or(6))),
        _ => NULL,
    };
    let data_type = if c.ty.element().is_some() {
        "ARRAY".to_string()
    } else if c.ty.is_user_defined() || c.ty == Type::Citext {
        "USER-DEFINED".to_string()
    } else {
        format_type(c.ty.base().oid(), None)
    };
    let data_type = if data_type == "bpchar" { "character".to_string() } else { data_type };
    vec![
        t(&*s.names.database),
        t(schema),
        t(table),
        t(&c.name),
        i4(n as i32),
        expression(Generated::Never),
        t(if c.not_null { "NO" } else { "YES" }),
        t(data_type),
        length,
        octets,
        precision,
        radix,
        scale,
        time,
        t(&*s.names.database),
        t(s.names.type_name(c.ty).0),
        t(s.names.type_name(c.ty).1),
        t(n.to_string()),
        yes(false),
        yes(c.is_identity()),
        identity.map_or(NULL, |_| t(if c.generated == Generated::Always { "ALWAYS" } else { "BY DEFAULT" })),
        option(|q| q.start),
        option(|q| q.increment),
        option(|q| q.max),
        option(|q| q.min),
        yes(identity.is_some_and(|q| q.cycle)),
        t(if c.generated == Generated::Stored { "ALWAYS" } else { "NEVER" }),
        expression(Generated::Stored),
        t(if VIRTUAL_SCHEMAS.contains(&schema) { "NO" } else { "YES" }),
    ]
}

pub(super) fn info_columns(s: &Source) -> Rows {
    let mut out = Vec::new();
    for x in s.names.snapshot.tables() {
        for c in x.columns.iter().filter(|c| !c.hidden) {
            out.push(info_column(s, &x.schema, &x.name, c.id as usize, c));
        }
    }
    for v in s.names.db.virtual_tables().all() {
        for (n, c) in v.visible().enumerate() {
            out.push(info_column(s, v.schema, v.name, n + 1, c));
        }
    }
    Ok(out)
}

pub(super) fn info_sequences(s: &Source) -> Rows {
    Ok(visible_sequences(&s.names.snapshot)
        .filter(|q| !s.names.snapshot.is_identity(q))
        .map(|q| {
            vec![
                t(&*s.names.database),
                t(&q.schema),
                t(&q.name),
                t(format_type(sequence_type(q).oid(), None)),
                t(q.start.to_string()),
                t(q.min.to_string()),
                t(q.max.to_string()),
                t(q.increment.to_string()),
                t(if q.cycle { "YES" } else { "NO" }),
            ]
        })
        .collect())
}

fn count(v: u64) -> Datum {
    i8(i64::try_from(v).unwrap_or(i64::MAX))
}

pub(super) async fn wal(s: &Source<'_>) -> Rows {
    let rows = s.context.store.wal(WAL_ROWS_MAX).await.map_err(kv_error)?;
    Ok(rows
        .into_iter()
        .map(|r| {
            vec![
                i4(r.node.0 as i32),
                count(r.shard.0),
                count(r.log_index),
                count(r.term),
                t(r.file),
                count(r.offset),
                t(r.kind),
                r.txn.map_or(NULL, |x| t(x.to_string())),
                r.commit_ts.map_or(NULL, |x| t(x.to_string())),
                i4(r.keys as i32),
                count(r.bytes),
            ]
        })
        .collect())
}

pub(super) async fn shards(s: &Source<'_>) -> Rows {
    let shards = s.context.store.shards(isochrone_base::KeyRange::all()).await.map_err(kv_error)?;
    let show = |key: &[u8]| keys::show(key, &s.names.snapshot, s.context.eval.settings);
    let mut out = Vec::with_capacity(shards.len());
    for x in shards {
        // Tables share shards: named is the one the shard begins in, if a table does.
        let table = isochrone_base::keyspace::table_of(&x.range.start)
            .and_then(|id| s.names.snapshot.table_by_key_id(id))
            .map_or(NULL, |e| t(&e.table.name));
        let replicas: Vec<String> = x.replicas.iter().map(|n| n.to_string()).collect();
        out.push(vec![
            count(x.shard.0),
            table,
            t(show(&x.range.start)),
            if x.range.end.is_empty() { t("/max") } else { t(show(&x.range.end)) },
            x.leader.map_or(NULL, |n| i4(n.0 as i32)),
            t(format!("{{{}}}", replicas.join(","))),
            count(x.first_index),
            count(x.last_index),
            count(x.bytes),
        ]);
    }
    Ok(out)
}

fn moment(ts: isochrone_base::Timestamp) -> Datum {
    Datum::Timestamptz(ts.micros() as i64 - EPOCH_2000_US)
}

fn span(micros: i64) -> Datum {
    Datum::Interval(Interval { months: 0, days: 0, micros })
}

pub(super) async fn replicas(s: &Source<'_>) -> Rows {
    let rows = s.context.store.replicas().await.map_err(kv_error)?;
    let row = |r: isochrone_txn::kv::ReplicaInfo| {
        let (shard, node) = (count(r.shard.0), i4(r.node.0 as i32));
        vec![shard, node, t(r.role), count(r.applied), count(r.lag), count(r.last_index)]
    };
    Ok(rows.into_iter().map(row).collect())
}

pub(super) async fn nodes(s: &Source<'_>) -> Rows {
    let rows = s.context.store.nodes().await.map_err(kv_error)?;
    let row = |n: isochrone_txn::kv::NodeInfo| {
        vec![
            i4(n.node.0 as i32),
            t(n.address),
            t(n.sql_address),
            Datum::Bool(n.live),
            count(n.epoch),
            n.expires.map_or(NULL, moment),
            i4(n.leaders as i32),
            i4(n.replicas as i32),
            Datum::Bool(n.draining),
            n.uptime.map_or(NULL, |d| span(i64::try_from(d.as_micros()).unwrap_or(i64::MAX))),
        ]
    };
    Ok(rows.into_iter().map(row).collect())
}

pub(super) async fn clocks(s: &Source<'_>) -> Rows {
    let rows = s.context.store.clocks().await.map_err(kv_error)?;
    let us = |n: u64| span(i64::try_from(n).unwrap_or(i64::MAX));
    let row = |c: isochrone_txn::kv::ClockInfo| {
        vec![
            i4(c.node.0 as i32),
            t(c.source),
            us(c.error_us),
            c.peer.map_or(NULL, |n| i4(n.0 as i32)),
            c.offset_us.map_or(NULL, span),
            c.offset_error_us.map_or(NULL, us),
            b(c.in_service),
            c.reason.map_or(NULL, t),
        ]
    };
    Ok(rows.into_iter().map(row).collect())
}

/// Those of the whole cluster, as far as its nodes answer.
pub(super) async fn transactions(s: &Source<'_>) -> Rows {
    let rows = s.context.store.transactions().await.map_err(kv_error)?;
    let now = s.context.store.now();
    Ok(rows
        .into_iter()
        .map(|x| {
            let age = |since: isochrone_base::Timestamp| now.micros().saturating_sub(since.micros()) as i64;
            vec![
                t(x.txn.to_string()),
                t(x.state),
                i4(x.pieces as i32),
                x.anchor.map_or(NULL, |a| count(a.0)),
                x.started.map_or(NULL, moment),
                x.started.map_or(NULL, |ts| span(age(ts))),
            ]
        })
        .collect::<Vec<_>>())
    .map_err(|e: Error| e)
}

fn lock_table<'s>(s: &'s Source<'_>, key: &[u8]) -> Option<&'s crate::catalog::TableEntry> {
    isochrone_base::keyspace::table_of(key).and_then(|id| s.names.snapshot.table_by_key_id(id))
}

/// Row locks in the memory of all leaseholders, held and waited for.
pub(super) async fn locks(s: &Source<'_>) -> Rows {
    let rows = s.context.store.locks().await.map_err(kv_error)?;
    let now = s.context.store.now();
    let row = |l: isochrone_txn::kv::LockRow| {
        let waited = |since: isochrone_base::Timestamp| now.micros().saturating_sub(since.micros()) as i64;
        vec![
            l.shard.map_or(NULL, |s| count(s.0)),
            i4(l.node.0 as i32),
            lock_table(s, &l.key).map_or(NULL, |e| t(&e.table.name)),
            t(keys::show(&l.key, &s.names.snapshot, s.context.eval.settings)),
            t(l.txn.to_string()),
            i4(l.gateway.0 as i32),
            t(mode_words(l.mode)),
            Datum::Bool(l.waiting_since.is_none()),
            l.waiting_since.map_or(NULL, moment),
            l.waiting_since.map_or(NULL, |ts| span(waited(ts))),
        ]
    };
    Ok(rows.into_iter().map(row).collect())
}

fn mode_words(mode: isochrone_txn::kv::LockMode) -> &'static str {
    use isochrone_txn::kv::LockMode;
    match mode {
        LockMode::KeyShare => "FOR KEY SHARE",
        LockMode::Share => "FOR SHARE",
        LockMode::NoKeyUpdate => "FOR NO KEY UPDATE",
        LockMode::Update => "FOR UPDATE",
    }
}

/// The same as far as PostgreSQL's view has room for it: no transaction here has a number of 32 bits.
pub(super) async fn pg_locks(s: &Source<'_>) -> Rows {
    let rows = s.context.store.locks().await.map_err(kv_error)?;
    let row = |l: isochrone_txn::kv::LockRow| {
        let mut row = vec![NULL; 16];
        row[0] = t("tuple");
        row[2] = lock_table(s, &l.key).map_or(NULL, |e| o(e.table.oid));
        row[10] = t(l.txn.to_string());
        row[12] = t(mode_words(l.mode));
        row[13] = Datum::Bool(l.waiting_since.is_none());
        row[14] = Datum::Bool(false);
        row[15] = l.waiting_since.map_or(NULL, moment);
        row
    };
    Ok(rows.into_iter().map(row).collect())
}
