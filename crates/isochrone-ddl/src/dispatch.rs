//! Hands each statement to the module of its object.

use isochrone_catalog::text_search::{CONFIGURATION, DICTIONARY};
use isochrone_kv::BoxFuture;
use isochrone_syntax::ast::{
    Access, AlterRelation, Ddl, DropObjects, ObjectChange, ObjectKind, ObjectRef, RelationAction,
};
use isochrone_types::Error;

use crate::access::policies;
use crate::indexes::index;
use crate::streams::publication;
use crate::tables::create_table;
use crate::trigger::TriggerChange;
use crate::{
    DdlContext, access, comment, database, drop, extension, objects, relation, routine, schema, sequence,
    text_search, trigger, types,
};

/// Runs one statement in the session's transaction. Those that also run or check a query have functions of
/// their own, and the elements of CREATE SCHEMA are the caller's to run.
pub fn run<'a>(ctx: &'a mut DdlContext<'_>, statement: &'a Ddl) -> BoxFuture<'a, Result<(), Error>> {
    match statement {
        Ddl::CreateTable(create) => Box::pin(create_table::run(ctx, create)),
        Ddl::CreateIndex(create) => Box::pin(index::run(ctx, create)),
        Ddl::CreateSequence(new, options) => Box::pin(sequence::create(ctx, new, options)),
        Ddl::CreateTopic(create) => Box::pin(crate::streams::topic::create(ctx, create)),
        Ddl::AlterRelation(alter) => Box::pin(relation::alter(ctx, alter)),
        Ddl::Truncate(truncate) => Box::pin(drop::truncate(ctx, truncate)),
        Ddl::Define(define) if define.kind == ObjectKind::Collation => {
            Box::pin(crate::collation::create(ctx, define))
        }
        Ddl::RefreshCollation(name) => Box::pin(crate::collation::refresh(ctx, name)),
        Ddl::Reindex(reindex) => Box::pin(relation::reindex(ctx, reindex)),
        Ddl::CreateSchema(create) => Box::pin(schema::create(ctx, create)),
        Ddl::CreateExtension(create) => Box::pin(extension::create(ctx, create)),
        Ddl::UpdateExtension(name, version) => Box::pin(extension::update(ctx, name, version.as_deref())),
        Ddl::Cluster(table, index) => {
            Box::pin(crate::tables::tuning::cluster_table(ctx, table, index.as_deref()))
        }
        Ddl::Database(name, action) => Box::pin(database::run(ctx, name, action)),
        Ddl::Publication(name, action) => Box::pin(publication::run(ctx, name, action)),
        Ddl::CreateType(name, definition) => Box::pin(types::create(ctx, name, definition)),
        Ddl::AlterType(name, change) => Box::pin(types::alter(ctx, name, change)),
        Ddl::CreateDomain(create) => Box::pin(types::create_domain(ctx, create)),
        Ddl::AlterDomain(name, change) => Box::pin(types::alter_domain(ctx, name, change)),
        Ddl::AlterRoutine(kind, name, options) => Box::pin(routine::alter(ctx, *kind, name, options)),
        Ddl::Define(define) if matches!(define.kind, CONFIGURATION | DICTIONARY) => {
            Box::pin(text_search::create(ctx, define))
        }
        Ddl::Redefine(object, options) if object.kind() == DICTIONARY => {
            Box::pin(text_search::alter_dictionary(ctx, object, options))
        }
        Ddl::AlterMapping(alter) => Box::pin(text_search::alter_mapping(ctx, alter)),
        Ddl::CreateTrigger(create) => Box::pin(trigger::create(ctx, create)),
        Ddl::Policy(policy) => Box::pin(policies::define(ctx, policy)),
        Ddl::Access(statement) => Box::pin(access::run(ctx, statement)),
        Ddl::AlterObject(object, change) => Box::pin(alter_object(ctx, object, change)),
        Ddl::Drop(statement) => Box::pin(drop_objects(ctx, statement)),
        Ddl::Comment(object, text) => Box::pin(comment::run(ctx, object, text.as_deref())),
        Ddl::CreateAggregate(create) => Box::pin(crate::routine::aggregate::create(ctx, create)),
        Ddl::CreateCast(create) => Box::pin(objects::cast::create(ctx, create)),
        Ddl::CreateStatistics(create) => Box::pin(objects::statistics::create(ctx, create)),
        Ddl::StatisticsTarget { name, if_exists, target } => {
            Box::pin(objects::statistics::set_target(ctx, name, *if_exists, *target))
        }
        Ddl::Define(define) if define.kind == ObjectKind::Operator => {
            Box::pin(objects::operator::create(ctx, define))
        }
        Ddl::Redefine(name @ ObjectRef::Typed(..), attributes) => {
            Box::pin(objects::operator::alter(ctx, name, attributes))
        }
        Ddl::Define(_) | Ddl::Redefine(..) => Box::pin(async { Err(Error::unsupported(statement.tag())) }),
        Ddl::CreateTableAs(_) | Ddl::CreateView(_) | Ddl::Refresh(_) | Ddl::CreateRoutine(_) => {
            Box::pin(async { Err(Error::internal("this statement needs its session")) })
        }
    }
}

/// Whether a statement drops what depends on the objects that it drops.
pub fn cascades(statement: &Ddl) -> bool {
    match statement {
        Ddl::Drop(DropObjects { cascade, .. }) | Ddl::Access(Access::DropOwned { cascade, .. }) => *cascade,
        Ddl::AlterRelation(alter) => alter_cascades(alter),
        _ => false,
    }
}

/// [`cascades`] for ALTER of a relation.
pub fn alter_cascades(alter: &AlterRelation) -> bool {
    alter.actions.iter().any(|action| {
        matches!(
            action,
            RelationAction::DropColumn { cascade: true, .. }
                | RelationAction::DropConstraint { cascade: true, .. }
        )
    })
}

async fn alter_object(
    ctx: &mut DdlContext<'_>,
    object: &ObjectRef,
    change: &ObjectChange,
) -> Result<(), Error> {
    use ObjectChange::{Depends, Owner, Rename};
    use ObjectKind::{Database, Domain, Policy, Publication, Schema, Trigger, Type};
    use ObjectRef::{Named, Part, Routine};
    ctx.begin().await?;
    match (object, change) {
        (_, Depends(..)) => Err(Error::unsupported("DEPENDS ON EXTENSION")),
        (Named(Publication, name), _) => publication::alter(ctx, &name.name, change),
        _ if object.kind().is_defined() => objects::alter(ctx, object, change),
        (Named(ObjectKind::LargeObject, _), Owner(role)) => {
            access::large_objects::owner_to(ctx, object, role).await
        }
        (Named(kind, _), Owner(role)) if access::kafka_resources::covers(*kind) => {
            access::kafka_resources::owner_to(ctx, object, role).await
        }
        (_, Owner(role)) => {
            let (oid, kind) = access::resolve(ctx, object)?;
            access::owner_to(ctx, oid, kind, role)
        }
        (Routine(kind, name), _) => routine::relocate(ctx, *kind, name, change).await,
        (Named(kind @ (Type | Domain), name), _) => {
            let ty = types::named(ctx, name, *kind == Domain)?;
            extension::check_independent(ctx, ty)?;
            types::relocate(ctx, ty, change)
        }
        (Named(ObjectKind::Extension, name), ObjectChange::SetSchema(new)) => {
            extension::relocate(ctx, &name.name, new)
        }
        (Named(Schema, name), Rename(new)) => schema::alter(ctx, &name.name, new).await,
        (Named(Database, name), Rename(new)) => database::rename(ctx, &name.name, new).await,
        (Part(Trigger, table, name), Rename(new)) => {
            trigger::change(ctx, table, name, TriggerChange::Rename(new)).await
        }
        (Part(Policy, table, name), Rename(new)) => policies::rename(ctx, table, name, new).await,
        _ => Err(Error::unsupported(format!("ALTER {} .. {change}", object.kind()))),
    }
}

async fn drop_objects(ctx: &mut DdlContext<'_>, statement: &DropObjects) -> Result<(), Error> {
    let &DropObjects { kind, if_exists, ref objects, cascade, .. } = statement;
    if kind.is_relation() {
        return drop::run(ctx, statement).await;
    }
    ctx.begin().await?;
    let names = Vec::from_iter(objects.iter().map(|object| object.name().name.as_str()));
    match kind {
        ObjectKind::Schema => return schema::drop(ctx, if_exists, &names, cascade).await,
        ObjectKind::Extension => return extension::drop(ctx, statement).await,
        ObjectKind::Type | ObjectKind::Domain => return types::drop_types(ctx, statement).await,
        _ => {}
    }
    for object in objects {
        ctx.settings.interrupt.check()?;
        match object {
            ObjectRef::Routine(_, name) => routine::drop_named(ctx, name, statement).await?,
            ObjectRef::Part(ObjectKind::Trigger, table, name) => {
                trigger::change(ctx, table, name, TriggerChange::Drop { if_exists }).await?
            }
            ObjectRef::Part(ObjectKind::Policy, table, name) => {
                policies::remove(ctx, table, name, if_exists).await?
            }
            ObjectRef::Named(ObjectKind::Publication, name) => {
                publication::remove(ctx, &name.name, if_exists)?
            }
            _ if access::kafka_resources::covers(kind) => {
                access::kafka_resources::remove(ctx, object, if_exists).await?
            }
            _ if kind.is_defined() => objects::drop_named(ctx, object, statement).await?,
            _ => return Err(Error::unsupported(format!("DROP {kind}"))),
        }
    }
    Ok(())
}
