//! COMMENT ON. The comment on a part of a table is in the table's descriptor; any other has a row of its own. Either way it
//! follows its object through renames, and goes with it.

use isochrone_base::version::{CATALOG, POSTGRES_18};
use isochrone_catalog::descriptor::{CommentDescriptor, TableDescriptor};
use isochrone_catalog::grants::Kind;
use isochrone_catalog::names::no_schema;
use isochrone_catalog::oids::{PG_CLASS, PG_DATABASE, PG_EXTENSION, PG_NAMESPACE, PG_PROC, PG_TYPE};
use isochrone_catalog::{Object, codec, store};
use isochrone_syntax::ast::{ObjectKind, ObjectRef};
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState};

use crate::streams::publication::PG_PUBLICATION;
use crate::tables::column::column_at;
use crate::tables::constraints::no_constraint;
use crate::trigger::TriggerChange;
use crate::types::{comment_on_attribute, comment_on_constraint};
use crate::{DdlContext, routine, trigger, wrong_kind};

/// Every gateway keeps all comments in memory; a longer one is 54000.
const COMMENT_BYTES_MAX: usize = 64 << 10;

pub(crate) async fn run(
    ctx: &mut DdlContext<'_>,
    object: &ObjectRef,
    text: Option<&str>,
) -> Result<(), Error> {
    let (kind, name, text) =
        (object.kind(), object.name(), text.filter(|text| !text.is_empty()).map(str::to_owned));
    let bytes = text.as_ref().map_or(0, String::len);
    if kind.is_routine() || kind == ObjectKind::Trigger {
        routine::check_size(bytes)?;
    } else if bytes > COMMENT_BYTES_MAX {
        let message = format!("a comment can have at most {COMMENT_BYTES_MAX} bytes");
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    match kind.is_relation() || matches!(kind, ObjectKind::Column | ObjectKind::Constraint) {
        true => ctx.begin_on(name).await?,
        false => ctx.begin().await?,
    }
    ctx.require_version(CATALOG, "COMMENT")?;
    let (class, oid) = match (object, kind) {
        (ObjectRef::Part(_, of, part), _) => return on_part(ctx, kind, of, part, text).await,
        (ObjectRef::Routine(_, routine), _) => (PG_PROC, routine::named(ctx, kind, routine)?.oid),
        (_, ObjectKind::Type | ObjectKind::Domain) => {
            (PG_TYPE, crate::types::named(ctx, name, kind == ObjectKind::Domain)?.oid())
        }
        (_, ObjectKind::Schema) => {
            (PG_NAMESPACE, ctx.catalog().schema_oid(&name.name).ok_or_else(|| no_schema(&name.name))?)
        }
        (_, ObjectKind::Database) if *name.name == *ctx.database.name => (PG_DATABASE, ctx.database.oid),
        (_, ObjectKind::Database) => {
            ctx.names().database_oid(&name.name).ok_or_else(|| crate::database::missing(&name.name))?;
            return Err(Error::unsupported("COMMENT ON DATABASE from another database"));
        }
        (_, ObjectKind::LargeObject) => {
            return crate::access::large_objects::comment(ctx, object, text).await;
        }
        (_, ObjectKind::Extension) => (PG_EXTENSION, crate::extension::named(ctx, &name.name)?.oid),
        (_, ObjectKind::Publication) => (PG_PUBLICATION, ctx.catalog().publication(&name.name)?.oid),
        _ if kind.is_defined() => {
            crate::objects::owned(ctx, object).map(|o| (o.definition.class(), o.oid))?
        }
        _ if !kind.is_relation() => return Err(Error::unsupported(format!("COMMENT ON {kind}"))),
        _ => match (kind, ctx.find(name)?.ok_or_else(|| ctx.names().missing(name))?) {
            (_, Object::Table(oid)) if ctx.table(oid)?.kind() == kind.word() => (PG_CLASS, oid),
            (ObjectKind::Sequence, Object::Sequence(oid)) => (PG_CLASS, oid),
            (ObjectKind::Index, Object::Index(oid, id)) => {
                let mut table = TableDescriptor::clone(&*ctx.table(oid)?);
                table.named_indexes_mut().filter(|i| i.id == id).for_each(|i| i.comment.clone_from(&text));
                return ctx.annotate(table);
            }
            _ => return Err(wrong_kind(name, kind)),
        },
    };
    match class {
        PG_CLASS | PG_TYPE | PG_PROC => {}
        _ if kind.is_defined() => {}
        PG_NAMESPACE => ctx.names().require_owner(oid, Kind::Schema)?,
        _ if ctx.catalog().owns(ctx.names().role, ctx.database.oid)
            && matches!(class, PG_EXTENSION | PG_DATABASE) => {}
        _ => ctx.names().require_attribute("superuser", "comment on this object")?,
    }
    ctx.put_comment(oid, text.map(|text| CommentDescriptor { oid, class, text }))
}

async fn on_part(
    ctx: &mut DdlContext<'_>,
    kind: ObjectKind,
    of: &Name,
    name: &str,
    text: Option<String>,
) -> Result<(), Error> {
    match kind {
        ObjectKind::Trigger => trigger::change(ctx, of, name, TriggerChange::Comment(text)).await,
        ObjectKind::DomainConstraint => comment_on_constraint(ctx, of, name, text),
        ObjectKind::Column if ctx.find(of)?.is_none() && ctx.names().find_type(of).is_some() => {
            comment_on_attribute(ctx, of, name, text)
        }
        ObjectKind::Column => {
            let mut table = TableDescriptor::clone(&*ctx.named(of)?);
            let at = column_at(&table, name)?;
            table.columns[at].comment = text;
            ctx.annotate(table)
        }
        ObjectKind::Constraint => {
            let mut table = TableDescriptor::clone(&*ctx.named(of)?);
            let missing = no_constraint(&table, name);
            match table.not_null_at(name) {
                Some(at) => {
                    ctx.require_version(POSTGRES_18, "a comment on a NOT NULL constraint")?;
                    table.columns[at].not_null_constraint.comment = text;
                }
                None => *table.constraint_mut(name).ok_or(missing)?.1 = text,
            }
            ctx.annotate(table)
        }
        _ => Err(Error::unsupported(format!("COMMENT ON {kind}"))),
    }
}

impl DdlContext<'_> {
    /// Writes or removes the comment on an object (DDL2).
    pub(crate) fn put_comment(&mut self, oid: u32, comment: Option<CommentDescriptor>) -> Result<(), Error> {
        if comment.is_some() || self.catalog().comments().get(&oid).is_some() {
            let (key, row) =
                (store::comment_key(self.database.oid, oid), comment.as_ref().map(codec::encode_comment));
            self.put_row(key, row, self.is_temporary(oid), |c| c.put_comment(oid, comment))?;
        }
        Ok(())
    }
}
