//! The publisher's tables, and the statements that pgoutput's messages about them become.

use std::sync::Arc;

use isochrone_base::Key;
use isochrone_catalog::CatalogSnapshot;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::rows::RowCodec;
use isochrone_changes::publisher::{Fields, malformed};
use isochrone_syntax::ast::{
    self, Assignment, Delete, Dml, Expr, ExprKind, IsTest, Literal, TypeName, Update,
};
use isochrone_syntax::builder;
use isochrone_types::text::parse_text;
use isochrone_types::{Datum, Error, Settings, SqlState, Type};

/// A table of the publisher.
pub(super) struct Relation {
    pub schema: String,
    pub name: String,
    /// Its identity is the whole row.
    full: bool,
    /// Names, and whether they are of the identity.
    columns: Vec<(String, bool)>,
}

/// `None`: a large value that has not changed. `Some(None)`: NULL.
pub(super) type Tuple = Vec<Option<Option<String>>>;
pub(super) type Parameters<'a> = Vec<(Type, Option<&'a str>)>;

/// The table here that has the name of one there.
pub(super) fn target(
    catalog: &CatalogSnapshot,
    schema: &str,
    name: &str,
) -> Result<Arc<TableDescriptor>, Error> {
    let found =
        catalog.table(schema, name).map(|entry| entry.table.clone()).filter(|table| table.is_logged());
    found.ok_or_else(|| {
        Error::new(SqlState::UNDEFINED_TABLE, format!("table \"{schema}.{name}\" does not exist"))
    })
}

/// Names a table with its partitions. Children by INHERITS get messages of their own.
pub(super) fn own_rows(table: &TableDescriptor) -> ast::Relation {
    ast::Relation { name: builder::qualified(&table.schema, &table.name), only: !table.is_partitioned() }
}

impl Relation {
    pub(super) fn read(m: &mut Fields) -> Result<Relation, Error> {
        let (schema, name, full, count) = (m.name()?, m.name()?, m.byte()? == b'f', m.number(2)?);
        let column = |_| {
            let (flags, name, _type) = (m.byte()?, m.name()?, m.number(8)?);
            Ok((name, flags & 1 == 1))
        };
        Ok(Relation { schema, name, full, columns: (0..count).map(column).collect::<Result<_, Error>>()? })
    }

    /// The next row of a message, if it has one of these tags.
    fn tuple(&self, m: &mut Fields, tags: &[u8]) -> Result<Option<Tuple>, Error> {
        if !m.0.first().is_some_and(|tag| tags.contains(tag)) {
            return Ok(None);
        }
        if m.byte().and(m.number(2))? != self.columns.len() as u64 {
            return Err(malformed());
        }
        let value = |_| match m.byte()? {
            b'u' => Ok(None),
            b'n' => Ok(Some(None)),
            b't' => Ok(Some(Some(m.value()?))),
            _ => Err(malformed()),
        };
        (0..self.columns.len()).map(value).collect::<Result<_, _>>().map(Some)
    }

    /// The rows before and after an Insert, Update or Delete message. The second is its only one, if so.
    pub(super) fn rows(&self, m: &mut Fields) -> Result<(Option<Tuple>, Tuple), Error> {
        match (self.tuple(m, b"KO")?, self.tuple(m, b"N")?) {
            (old, Some(new)) => Ok((old, new)),
            (old, None) => Ok((None, old.ok_or_else(malformed)?)),
        }
    }

    /// The primary key that a row has in the table here, if the message tells it.
    pub(super) fn key(&self, codec: &RowCodec, row: &Tuple, settings: &Settings) -> Option<Key> {
        let table = codec.table();
        let mut values = vec![Datum::Null; table.columns.len()];
        for at in table.key_positions(&table.primary) {
            let column = &table.columns[at];
            let sent = self.columns.iter().position(|(name, _)| *name == column.name)?;
            values[at] = parse_text(&column.ty.base(), row[sent].as_ref()?.as_ref()?, settings).ok()?;
        }
        codec.key(&values).ok()
    }

    /// The statement for an Insert, Update or Delete message; `None`: it changes nothing.
    pub(super) fn statement<'a>(
        &self,
        tag: u8,
        table: &TableDescriptor,
        old: &'a Tuple,
        new: &'a Tuple,
    ) -> Result<Option<(Dml, Parameters<'a>)>, Error> {
        let primary =
            Vec::from_iter(table.key_positions(&table.primary).into_iter().map(|at| &table.columns[at].name));
        let by_primary =
            primary.iter().all(|name| self.columns.iter().any(|(there, is_key)| there == *name && *is_key));
        let (mut parameters, mut set, mut conditions) = (Parameters::new(), Vec::new(), Vec::new());
        for ((name, is_key), (old, new)) in self.columns.iter().zip(old.iter().zip(new)) {
            let lacks = || {
                Error::new(
                    SqlState::UNDEFINED_COLUMN,
                    format!("table {} lacks the replicated column \"{name}\"", table.sql_name()),
                )
            };
            let column = &table.columns[table.position_of(name).ok_or_else(lacks)?];
            let mut parameter = |value: &'a Option<String>| {
                parameters.push((column.ty, value.as_deref()));
                Expr::from(ExprKind::Parameter(parameters.len() as u32))
            };
            // For triggers, every column that was sent counts as updated.
            let stays = *is_key && old == new && table.triggers.list.is_empty();
            if let Some(new) = new.as_ref().filter(|_| tag == b'I' || tag == b'U' && !stays) {
                set.push((builder::target_column(name), parameter(new)));
            }
            if tag != b'I' && *is_key && (!by_primary || primary.contains(&name)) {
                let old = old.as_ref().ok_or_else(malformed)?;
                let is_null =
                    |expr| ExprKind::Is { expr: Box::new(expr), negated: false, test: IsTest::Null }.into();
                conditions.push(match (old, builder::column(name)) {
                    (Some(_), value) => builder::equals(value, parameter(old)),
                    // IS NULL also holds for a row of NULLs.
                    (None, value) if column.ty.is_row() => {
                        is_null(builder::cast(value, TypeName::built_in("text")))
                    }
                    (None, value) => is_null(value),
                });
            }
        }
        let name = builder::qualified(&table.schema, &table.name);
        let mut condition = match conditions.len() {
            _ if tag == b'I' => return Ok(Some((builder::insert_row(name, set), parameters))),
            0 => return Err(malformed()),
            1 => conditions.remove(0),
            _ => ExprKind::And(conditions).into(),
        };
        if self.full && !by_primary {
            // One of several equal rows.
            let mut items = match table.is_partitioned() && table.has_row_id() {
                true => vec![builder::column("tableoid"), builder::column("ctid")],
                false => Vec::from_iter(primary.iter().map(|name| builder::column(name))),
            };
            let mut first = builder::select_from(items.clone(), Some(own_rows(table)), Some(condition));
            first.limit = Some(ExprKind::Literal(Literal::Number("1".to_owned())).into());
            let key = if items.len() == 1 {
                items.remove(0)
            } else {
                ExprKind::Row { items, explicit: false }.into()
            };
            condition = builder::equals(key, ExprKind::Subquery(first).into());
        }
        let target = ast::Target { relation: own_rows(table), alias: None };
        let (filter, returning) = (Some(condition), Default::default());
        let statement = match tag {
            b'U' if set.is_empty() => return Ok(None),
            b'U' => {
                let assignments =
                    set.into_iter().map(|(column, value)| Assignment::Column(column, value)).collect();
                Dml::Update(Box::new(Update {
                    with: None,
                    target,
                    assignments,
                    from: Vec::new(),
                    filter,
                    returning,
                }))
            }
            _ => Dml::Delete(Box::new(Delete { with: None, target, using: Vec::new(), filter, returning })),
        };
        Ok(Some((statement, parameters)))
    }
}
