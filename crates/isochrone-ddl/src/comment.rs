//! COMMENT ON. The comment on a part of a table is in the table's descriptor; any other has a row of its own. Either way it
//! follows its object through renames, and goes with it.

use isochrone_catalog::descriptor::{CommentDescriptor, TableDescriptor};
use isochrone_catalog::grants::Kind;
use isochrone_catalog::names::no_schema;
use isochrone_catalog::oids::{PG_CLASS, PG_DATABASE, PG_EXTENSION, PG_NAMESPACE, PG_TYPE};
use isochrone_catalog::{Object, codec, store};
use isochrone_kv::BoxFuture;
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState};

use crate::alter::no_constraint;
use crate::column::column_at;
use crate::types::{comment_on_attribute, comment_on_constraint};
use crate::{DdlContext, schema};

/// Every gateway keeps all comments in memory; a longer one is 54000.
const COMMENT_BYTES_MAX: usize = 64 << 10;

/// COMMENT ON.
#[derive(Clone, Debug)]
pub struct Comment {
    /// The object.
    pub on: CommentOn,
    /// `None` removes the comment.
    pub text: Option<String>,
}

/// What can have a comment.
#[derive(Clone, Debug)]
pub enum CommentOn {
    /// A relation, and its kind in lower case.
    Relation(String, Name),
    /// A column of a table.
    Column(Name, String),
    /// A constraint of a table.
    Constraint(Name, String),
    /// A type; true: it must be a domain.
    Type(Name, bool),
    /// A constraint of a domain.
    DomainConstraint(Name, String),
    /// A schema.
    Schema(String),
    /// A database.
    Database(String),
    /// An extension.
    Extension(String),
}

/// Runs it.
pub fn run<'a>(ctx: &'a mut DdlContext<'_>, comment: &'a Comment) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let text = comment.text.clone();
        if text.as_ref().is_some_and(|text| text.len() > COMMENT_BYTES_MAX) {
            return Err(Error::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                format!("a comment can have at most {COMMENT_BYTES_MAX} bytes"),
            ));
        }
        match &comment.on {
            CommentOn::Relation(_, name) | CommentOn::Column(name, _) | CommentOn::Constraint(name, _) => {
                ctx.begin_on(name).await?
            }
            _ => ctx.begin().await?,
        }
        schema::check_version(ctx, "COMMENT")?;
        let (class, oid) = match &comment.on {
            CommentOn::Type(name, is_domain) => (PG_TYPE, crate::types::named(ctx, name, *is_domain)?.oid()),
            CommentOn::DomainConstraint(domain, name) => {
                return comment_on_constraint(ctx, domain, name, text);
            }
            CommentOn::Column(of, name) if ctx.find(of)?.is_none() && ctx.names().find_type(of).is_some() => {
                return comment_on_attribute(ctx, of, name, text);
            }
            CommentOn::Schema(name) => {
                (PG_NAMESPACE, ctx.catalog().schema_oid(name).ok_or_else(|| no_schema(name))?)
            }
            CommentOn::Database(name) if **name == *ctx.database.name => (PG_DATABASE, ctx.database.oid),
            CommentOn::Database(name) => {
                ctx.names().database_oid(name).ok_or_else(|| crate::database::missing(name))?;
                return Err(Error::unsupported("COMMENT ON DATABASE from another database"));
            }
            CommentOn::Extension(name) => {
                let oid = ctx.catalog().extensions().find(|e| e.name == *name).map(|e| e.oid);
                (
                    PG_EXTENSION,
                    oid.ok_or_else(|| {
                        Error::new(SqlState::UNDEFINED_OBJECT, format!("extension \"{name}\" does not exist"))
                    })?,
                )
            }
            CommentOn::Relation(kind, name) => {
                match (kind.as_str(), ctx.find(name)?.ok_or_else(|| ctx.names().missing(name))?) {
                    (kind, Object::Table(oid)) if ctx.table(oid)?.kind() == kind => (PG_CLASS, oid),
                    ("sequence", Object::Sequence(oid)) => (PG_CLASS, oid),
                    ("index", Object::Index(oid, id)) => {
                        let mut table = TableDescriptor::clone(&*ctx.table(oid)?);
                        table
                            .named_indexes_mut()
                            .filter(|i| i.id == id)
                            .for_each(|i| i.comment.clone_from(&text));
                        return ctx.annotate(table);
                    }
                    _ => {
                        return Err(Error::new(
                            SqlState::WRONG_OBJECT_TYPE,
                            format!(
                                "\"{}\" is not {} {kind}",
                                name.name,
                                if kind == "index" { "an" } else { "a" }
                            ),
                        ));
                    }
                }
            }
            CommentOn::Column(table, name) => {
                let mut table = TableDescriptor::clone(&*ctx.named(table)?);
                let at = column_at(&table, name)?;
                table.columns[at].comment = text;
                return ctx.annotate(table);
            }
            CommentOn::Constraint(table, name) => {
                let mut table = TableDescriptor::clone(&*ctx.named(table)?);
                let missing = no_constraint(&table, name);
                *table.constraint_mut(name).ok_or(missing)?.1 = text;
                return ctx.annotate(table);
            }
        };
        match class {
            PG_CLASS | PG_TYPE => {}
            PG_NAMESPACE => ctx.names().require_owner(oid, Kind::Schema)?,
            _ if ctx.catalog().owns(ctx.names().role, ctx.database.oid)
                && matches!(class, PG_EXTENSION | PG_DATABASE) => {}
            _ => ctx.names().require_attribute("superuser", "comment on this object")?,
        }
        ctx.put_comment(oid, text.map(|text| CommentDescriptor { oid, class, text }))
    })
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
