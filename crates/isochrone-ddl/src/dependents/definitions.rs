//! The stored definitions of a catalog, whatever they are part of: how to list, name, replace and drop them.

use std::sync::Arc;

use isochrone_catalog::bound::{BoundText, is_bound};
use isochrone_catalog::descriptor::{TableDescriptor, ViewDescriptor, ViewSource};
use isochrone_catalog::links::Link;
use isochrone_catalog::routines::{BodyNames, Routine};
use isochrone_catalog::{CatalogSnapshot, Names};
use isochrone_plan::definition::{self, Site};
use isochrone_types::{Error, Type};

use crate::drop::{described, drop_relations};
use crate::tables::column;
use crate::{Action, DdlContext, routine, types, view};

/// Which part of its table or routine a definition is.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Part<'a> {
    /// The default or the generation expression of the column with this id.
    Column(u32),
    Check(&'a str),
    /// By the index's id, with the number of a key, or else the predicate.
    Index(u32, Option<usize>),
    /// The part of the partition key with this number.
    PartitionKey(usize),
    /// The row filter of this publication.
    Filter(u32),
    Trigger(&'a str),
    /// USING is the first condition, and WITH CHECK the second.
    Policy(&'a str, usize),
    Parameter(usize),
    /// The query of a view, or the body of a routine.
    Whole,
}

#[derive(Clone, Copy)]
pub(crate) struct Definition<'a> {
    pub site: Site<'a>,
    pub part: Part<'a>,
    pub text: &'a str,
}

/// The definitions of the tables, types and routines that have any of these keys, and all that are not bound.
pub(super) fn with<'a>(
    catalog: &'a CatalogSnapshot,
    links: &[Link],
) -> impl Iterator<Item = Definition<'a>> + use<'a> {
    let links = [links, &[Link::Unbound]].concat();
    let tables = catalog.tables_with(&links).chain(catalog.types.with(&links).map(|t| &t.parts));
    tables.flat_map(of_table).chain(catalog.routines.0.with(&links).flat_map(of_routine))
}

/// Those that may use a column of this relation.
pub(super) fn near(catalog: &CatalogSnapshot, relation: u32) -> impl Iterator<Item = Definition<'_>> {
    with(catalog, &[Link::uses(relation)])
}

/// Those that are not bound.
pub(super) fn unbound(catalog: &CatalogSnapshot) -> impl Iterator<Item = Definition<'_>> {
    with(catalog, &[]).filter(|definition| !definition.is_bound())
}

/// Those of one table, domain or routine.
pub(crate) fn of(catalog: &CatalogSnapshot, oid: u32) -> Vec<Definition<'_>> {
    catalog
        .table_or_parts(oid)
        .map(of_table)
        .or_else(|| catalog.routines.get(oid).map(of_routine))
        .unwrap_or_default()
}

fn of_table(table: &Arc<TableDescriptor>) -> Vec<Definition<'_>> {
    let (mut all, condition) = (Vec::new(), Site::Row(table, Type::Bool));
    let mut add = |site, part, text: Option<_>| all.extend(text.map(|text| Definition { site, part, text }));
    for c in &table.columns {
        add(Site::Row(table, c.ty), Part::Column(c.id), c.default.as_deref());
    }
    table.checks.iter().for_each(|check| add(condition, Part::Check(&check.name), Some(&check.expr)));
    for index in &table.indexes {
        add(condition, Part::Index(index.id, None), index.predicate.as_deref());
        for (n, (text, ty)) in index.keys.iter().filter_map(|(n, key)| Some((n, key.expression.as_ref()?))) {
            add(Site::Row(table, *ty), Part::Index(index.id, Some(*n)), Some(text));
        }
    }
    for (n, part) in table.inheritance.key.iter().flat_map(|key| &key.parts).enumerate() {
        add(Site::Row(table, part.ty), Part::PartitionKey(n), part.expression.as_deref());
    }
    for (publication, listing) in &table.replication.listings {
        add(condition, Part::Filter(*publication), listing.filter.as_deref());
    }
    table
        .triggers
        .list
        .iter()
        .for_each(|t| add(Site::Trigger(table), Part::Trigger(&t.name), t.when.as_deref()));
    for policy in &table.row_security.policies {
        for (n, stored) in policy.conditions.iter().map(Option::as_ref).enumerate() {
            add(Site::Policy(table, stored), Part::Policy(&policy.name, n), stored.map(|c| &*c.query));
        }
    }
    add(Site::View(Some(table)), Part::Whole, table.view.as_ref().map(|view| &*view.query));
    debug_assert_eq!(all.len(), table.stored_texts().count(), "LN1: the index knows every definition");
    all
}

fn of_routine(routine: &Arc<Routine>) -> Vec<Definition<'_>> {
    let defaults = routine.parameters.iter().enumerate().filter_map(|(n, p)| {
        let site = Site::Parameter(routine, p.ty.or(Type::Unknown));
        Some(Definition { site, part: Part::Parameter(n), text: p.default.as_ref()? })
    });
    let body = Definition { site: Site::Body(routine), part: Part::Whole, text: &routine.body };
    defaults.chain((routine.names != BodyNames::Quoted).then_some(body)).collect()
}

impl<'a> Definition<'a> {
    /// Whether it is a body that may have been written as a quoted one. Such a body is never bound (ADR 31).
    pub fn is_restricted(self) -> bool {
        matches!(self.site, Site::Body(routine) if routine.names == BodyNames::Restricted)
    }

    /// A statement without an overlay changes only temporary objects. All else is the work of other sessions.
    pub fn is_in_reach(self, ctx: &DdlContext<'_>) -> bool {
        ctx.state.overlay.is_some() || ctx.is_temporary(self.site.holder())
    }

    pub fn is_bound(self) -> bool {
        is_bound(self.text) && !self.is_restricted()
    }

    pub fn bound(self, names: &Names) -> Result<BoundText, Error> {
        definition::bound(names, self.site, self.text)
    }

    /// The same definition in another catalog, unless it has been replaced.
    pub fn within(self, catalog: &'a CatalogSnapshot) -> Option<Definition<'a>> {
        of(catalog, self.site.holder()).into_iter().find(|d| d.part == self.part && d.text == self.text)
    }

    /// The oid under which its owner is known.
    pub fn owned(self, catalog: &CatalogSnapshot) -> u32 {
        let holder = self.site.holder();
        Some(Type::nth_domain(holder).oid()).filter(|oid| catalog.types.contains_key(oid)).unwrap_or(holder)
    }

    pub fn describe(self, ctx: &DdlContext<'_>) -> String {
        let (names, oid) = (ctx.names(), self.site.holder());
        let holder = match names.snapshot.routines.get(oid) {
            Some(routine) => format!("{} {}", routine.kind(), names.signature(routine)),
            None if ctx.table(oid).is_ok() => described(ctx, oid),
            None => format!("type {}", names.type_name(Type::nth_domain(oid)).1),
        };
        match (self.part, self.site.table()) {
            (Part::Column(id), Some(table))
                if let Some(c) = table.column(id).filter(|_| !table.name.is_empty()) =>
            {
                let part = if c.is_generated() { "column" } else { "default value for column" };
                format!("{part} {} of {holder}", c.name)
            }
            (Part::Index(id, _), Some(table))
                if let Some(index) = table.indexes.iter().find(|i| i.id == id) =>
            {
                format!("index {}", index.name)
            }
            (Part::Check(name), _) => format!("constraint {name} on {holder}"),
            (Part::Filter(_), _) => format!("publication of {holder}"),
            (Part::Trigger(name), _) => format!("trigger {name} on {holder}"),
            (Part::Policy(name, _), _) => format!("policy {name} on {holder}"),
            _ => holder,
        }
    }

    /// Stores a text that means the same in its place. Running transactions need not notice that.
    pub fn replace(self, ctx: &mut DdlContext<'_>, text: BoundText) -> Result<(), Error> {
        let (names, oid) = (ctx.names(), self.site.holder());
        let (text, sources) = definition::stored_form(text, self.site, &names)?;
        if let Some(routine) = names.snapshot.routines.get(oid) {
            let mut routine = Routine::clone(routine);
            match self.part {
                Part::Parameter(n) => routine.parameters[n].default = Some(text),
                _ => (routine.body, routine.names) = (text, BodyNames::Recorded(sources.into())),
            }
            return routine::put(ctx, routine);
        }
        let mut table = TableDescriptor::clone(names.snapshot.table_or_parts(oid).ok_or_else(gone)?);
        self.part.set(&mut table, (text, sources))?;
        if ctx.table(oid).is_ok() { ctx.annotate(table) } else { types::put_parts(ctx, table) }
    }

    /// Drops it, for CASCADE. A generated column goes with its expression, and a domain with its default.
    pub async fn remove(self, ctx: &mut DdlContext<'_>) -> Result<(), Error> {
        let old = match (self.site, self.site.table()) {
            (Site::Parameter(r, _) | Site::Body(r), _) => return routine::remove(ctx, r.clone(), true).await,
            (Site::View(_), _) | (_, None) => return drop_relations(ctx, &[self.site.holder()], true).await,
            (_, Some(table)) => table,
        };
        let (mut table, is_domain) = (TableDescriptor::clone(old), ctx.table(old.oid).is_err());
        if !is_domain {
            ctx.lock(old.oid).await?;
        }
        match self.part {
            Part::Column(_) if is_domain => {
                return types::remove(ctx, [Type::nth_domain(old.oid)].into(), true).await;
            }
            Part::Column(id) if let Some(c) = old.column(id).filter(|c| c.is_generated()) => {
                view::drop_readers(ctx, old.oid, id).await?;
                return column::remove(ctx, old, &c.name, false, true).await;
            }
            Part::Column(id) => {
                table.columns.iter_mut().filter(|c| c.id == id).for_each(|c| c.default = None)
            }
            Part::Check(name) => table.checks.retain(|check| check.name != name),
            Part::Index(id, _) => {
                table.indexes.retain(|index| index.id != id);
                ctx.state.on_commit.push(Action::ClearIndex(table.table_id, id));
            }
            Part::PartitionKey(_) => return drop_relations(ctx, &[old.oid], true).await,
            Part::Filter(publication) => _ = table.replication.listings.remove(&publication),
            Part::Trigger(name) => table.triggers.list.retain(|trigger| trigger.name != name),
            Part::Policy(name, _) => table.row_security.policies.retain(|policy| policy.name != name),
            Part::Parameter(_) | Part::Whole => return Err(Error::internal("this is no part of a table")),
        }
        if is_domain { types::put_parts(ctx, table) } else { ctx.put_table(table) }
    }
}

impl Part<'_> {
    /// Gives this part of a table another stored text, with its sources.
    pub fn set(self, table: &mut TableDescriptor, stored: (String, Vec<ViewSource>)) -> Result<(), Error> {
        match query_mut(table, self) {
            Some(query) => (query.query, query.sources) = stored,
            None => *expression_mut(table, self).ok_or_else(gone)? = stored.0,
        }
        Ok(())
    }
}

fn gone() -> Error {
    Error::internal("a definition is missing in the catalog")
}

fn query_mut<'t>(table: &'t mut TableDescriptor, part: Part) -> Option<&'t mut ViewDescriptor> {
    let query = match part {
        Part::Whole => &mut table.view,
        Part::Policy(name, n) => {
            &mut table.row_security.policies.iter_mut().find(|p| p.name == name)?.conditions[n]
        }
        _ => return None,
    };
    query.as_mut().map(Arc::make_mut)
}

fn expression_mut<'t>(table: &'t mut TableDescriptor, part: Part) -> Option<&'t mut String> {
    match part {
        Part::Column(id) => table.columns.iter_mut().find(|c| c.id == id)?.default.as_mut(),
        Part::Check(name) => Some(&mut table.checks.iter_mut().find(|check| check.name == name)?.expr),
        Part::Index(id, key) => {
            let index = table.indexes.iter_mut().find(|index| index.id == id)?;
            key.map_or(index.predicate.as_mut(), |n| {
                Some(&mut index.keys.get_mut(&n)?.expression.as_mut()?.0)
            })
        }
        Part::PartitionKey(n) => {
            Arc::make_mut(table.inheritance.key.as_mut()?).parts.get_mut(n)?.expression.as_mut()
        }
        Part::Filter(publication) => table.replication.listings.get_mut(&publication)?.filter.as_mut(),
        Part::Trigger(name) => table.triggers.list.iter_mut().find(|t| t.name == name)?.when.as_mut(),
        Part::Policy(..) | Part::Parameter(_) | Part::Whole => None,
    }
}
