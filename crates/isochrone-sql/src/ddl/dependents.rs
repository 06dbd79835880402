//! After each DDL statement: do the stored definitions still mean what they meant?
//!
//! Definitions are text. If a name in one stopped resolving, whoever took that name next would decide what the
//! definition means.
//!
//! Invariants
//!   DP1  What a SQL-standard body has recorded exists, and the columns that it uses keep their types.
//!   DP2  A definition that could be bound before a statement can be bound after it. A drop that would break it is
//!        2BP01, or with CASCADE drops it too. A rename that would break it is 0A000.
//!   DP3  No role gives an old object a name that another role's restricted body ([`BodyNames::Restricted`]) has.

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_types::{Error, Settings, Type};

use super::access::policies;
use super::drop::{depended_on, described, drop_relations};
use super::{DdlContext, routine, stored};
use crate::bind::formula::{Formula, Yields, fixed_settings};
use crate::bind::routine::check_default;
use crate::bind::{Binder, view};
use crate::catalog::permissions::denied;
use crate::catalog::{CatalogSnapshot, Names, SessionView};
use crate::descriptor::{ColumnDescriptor, Generated, Policy, TableDescriptor, ViewDescriptor};
use crate::plan::triggers::bind_when;
use crate::routine::lexer::Lexer;
use crate::routine::{BodyNames, Routine, Trigger, body};
use crate::stack::Depth;

/// What a stored text is part of.
#[derive(Clone, Copy)]
enum Definition<'a> {
    /// The default of this column, or else a check or an index, of a table or a domain.
    Expression(&'a Arc<TableDescriptor>, Option<&'a ColumnDescriptor>),
    Trigger(&'a Arc<TableDescriptor>, &'a Trigger),
    Policy(&'a Arc<TableDescriptor>, &'a Policy, &'a Arc<ViewDescriptor>),
    View(&'a Arc<TableDescriptor>),
    Parameter(&'a Arc<Routine>, Type),
    Body(&'a Arc<Routine>),
}

/// Every text that PostgreSQL would have bound at its creation.
fn definitions(catalog: &CatalogSnapshot) -> Vec<(Definition<'_>, &String)> {
    let mut all = Vec::new();
    for table in catalog.tables_and_parts() {
        for column in &table.columns {
            all.extend(column.default.iter().map(|text| (Definition::Expression(table, Some(column)), text)));
        }
        let others = table.checks.iter().map(|c| &c.expr).chain(table.indexes.iter().flat_map(|i| i.texts()));
        all.extend(others.map(|text| (Definition::Expression(table, None), text)));
        for trigger in &table.triggers.list {
            all.extend(trigger.when.iter().map(|text| (Definition::Trigger(table, trigger), text)));
        }
        for policy in &table.row_security.policies {
            let conditions = policy.conditions.iter().flatten();
            all.extend(conditions.map(|c| (Definition::Policy(table, policy, c), &c.query)));
        }
        all.extend(table.view.iter().map(|view| (Definition::View(table), &view.query)));
    }
    for routine in catalog.routines.all() {
        for p in &routine.parameters {
            let definition = Definition::Parameter(routine, p.ty.or(Type::Unknown));
            all.extend(p.default.iter().map(|text| (definition, text)));
        }
        if let BodyNames::Recorded(_) = routine.names {
            all.push((Definition::Body(routine), &routine.body));
        }
    }
    all
}

impl Definition<'_> {
    /// The oid of its table or routine.
    fn holder(self) -> u32 {
        match self {
            Self::Expression(t, _) | Self::Trigger(t, _) | Self::Policy(t, ..) | Self::View(t) => t.oid,
            Self::Parameter(r, _) | Self::Body(r) => r.oid,
        }
    }

    fn describe(self, ctx: &DdlContext<'_>, text: &str) -> String {
        match self {
            Self::Expression(table, _) => {
                let holder = match ctx.table(table.oid) {
                    Ok(_) => described(ctx, table.oid),
                    Err(_) => format!("type {}", ctx.names().type_name(Type::nth_domain(table.oid)).1),
                };
                format!("expression {} of {holder}", stored::split(text).1)
            }
            Self::Trigger(table, t) => format!("trigger {} on {}", t.name, described(ctx, table.oid)),
            Self::Policy(table, p, _) => format!("policy {} on {}", p.name, described(ctx, table.oid)),
            Self::View(view) => described(ctx, view.oid),
            Self::Parameter(r, _) | Self::Body(r) => format!("{} {}", r.kind(), ctx.names().signature(r)),
        }
    }

    fn bind(self, text: &str, names: &Names, settings: &Settings) -> Result<(), Error> {
        let catalog = &SessionView::detached(names);
        let settings = &Settings { catalog: fixed_settings(catalog).catalog, ..settings.clone() };
        let run = |bind: &dyn Fn(&mut Binder<'_>) -> Result<(), Error>| {
            Binder::run(catalog, settings, "", &[], Depth::Shallow, bind)
        };
        match self {
            Self::Expression(table, column) => {
                let yields = column.map_or(Yields::Any(Type::Text), Yields::Column);
                Formula::new(catalog, settings, table, text, yields).map(drop)
            }
            Self::Trigger(table, _) => run(&|b| bind_when(b, table, text).map(drop)),
            Self::Policy(table, _, condition) => run(&|b| b.check_policy(table, condition)),
            Self::View(table) => run(&|b| b.check_view(table)),
            Self::Parameter(routine, ty) => run(&|b| check_default(b, routine, names, text, ty)),
            Self::Body(routine) => {
                let scope = body::scope(routine, names, settings)?;
                crate::session::script::statements(text)
                    .try_for_each(|range| view::check_statement(&scope, settings, &text[range]))
            }
        }
    }

    /// Drops it, for CASCADE.
    async fn remove(self, ctx: &mut DdlContext<'_>, text: &str) -> Result<(), Error> {
        let mut table = match self {
            Self::Parameter(r, _) | Self::Body(r) => return routine::remove(ctx, r.clone(), true).await,
            Self::View(view) => return drop_relations(ctx, &[view.oid], true).await,
            Self::Expression(t, _) | Self::Trigger(t, _) | Self::Policy(t, ..) => TableDescriptor::clone(t),
        };
        match self {
            Self::Trigger(_, trigger) => table.triggers.list.retain(|t| t.oid != trigger.oid),
            Self::Policy(_, policy, _) => table.row_security.policies.retain(|p| p.oid != policy.oid),
            _ => {
                table.checks.retain(|check| check.expr != text);
                for column in table.columns.iter_mut().filter(|c| c.generated == Generated::Never) {
                    column.default.take_if(|default| default == text);
                }
            }
        }
        if ctx.catalog().table_or_parts(table.oid).is_some_and(|old| **old == table) {
            return Err(Error::unsupported(format!("dropping {} by CASCADE", self.describe(ctx, text))));
        }
        super::types::put_table_or_parts(ctx, table).await
    }
}

/// A name that a statement has taken away from an object.
struct LostName {
    oid: u32,
    /// The kind of the object, for messages.
    kind: &'static str,
    name: String,
    /// The schema and name that it has now; `None` if it was dropped.
    now: Option<(String, String)>,
}

const LABEL: &str = "enum label";

fn lost_names(before: &CatalogSnapshot, after: &CatalogSnapshot) -> Vec<LostName> {
    let mut lost = Vec::new();
    let mut compare = |oid, kind, was: (&str, &str), is: Option<(&str, &str)>| {
        if Some(was) != is {
            let now = is.map(|(schema, name)| (schema.to_owned(), name.to_owned()));
            lost.push(LostName { oid, kind, name: was.1.to_owned(), now });
        }
    };
    for (oid, was) in before.relations_unlike(after).filter_map(|oid| Some((oid, before.name_of(oid)?))) {
        compare(oid, "relation", was, after.name_of(oid));
    }
    let schemas = [before, after].map(|c| BTreeMap::from_iter(c.schemas().map(|(name, oid)| (oid, name))));
    let [old, new] = schemas.each_ref().map(|all| move |oid: u32| all.get(&oid).copied().unwrap_or_default());
    for (&oid, t) in &before.types {
        compare(
            oid,
            "type",
            (old(t.schema), &t.name),
            after.types.get(&oid).map(|t| (new(t.schema), &*t.name)),
        );
    }
    for r in before.routines.all() {
        let now = after.routines.get(r.oid).map(|r| (new(r.schema), &*r.name));
        compare(r.oid, r.kind(), (old(r.schema), &r.name), now);
    }
    for (&oid, e) in &before.enums {
        let now = after.enums.get(&oid);
        compare(oid, "type", (old(e.schema), &e.name), now.map(|e| (new(e.schema), &*e.name)));
        if let Some(now) = now.filter(|now| !Arc::ptr_eq(e, now) && e.labels.len() == now.labels.len()) {
            for (was, is) in e.labels.iter().zip(&*now.labels) {
                compare(oid, LABEL, ("", &was.name), Some(("", &is.name)));
            }
        }
    }
    lost
}

/// Does the text have this identifier?
fn has_identifier(text: &str, name: &str) -> bool {
    let mut tokens = Lexer::new(text);
    while !tokens.is_done() && tokens.ident_at(tokens.at).is_none_or(|word| word != name) {
        tokens.at += 1;
    }
    !tokens.is_done()
}

/// Without the catalog's lock a statement changes only temporary objects. All else is the work of other sessions.
fn is_in_reach(ctx: &DdlContext<'_>, oid: u32) -> bool {
    ctx.state.overlay.is_some() || ctx.is_temporary(oid)
}

/// Holds the invariants of this file, and drops the policies that have lost what they use.
pub async fn settle(ctx: &mut DdlContext<'_>, cascade: bool) -> Result<(), Error> {
    let Some(snapshot) = ctx.state.settled.clone() else {
        return policies::drop_dependent(ctx, cascade).await;
    };
    let before = Names { snapshot, ..ctx.names() };
    // Each round but the last drops a definition, which others may depend on.
    loop {
        ctx.settings.interrupt.check()?;
        if drop_bodies(ctx, &before, cascade).await? {
            continue;
        }
        policies::drop_dependent(ctx, cascade).await?;
        let lost = lost_names(&before.snapshot, &ctx.catalog());
        if lost.is_empty() || !drop_unbound(ctx, &before, &lost, cascade).await? {
            return check_captures(ctx, &lost);
        }
    }
}

/// Drops the routines whose bodies have lost a source (DP1). True if there was one.
async fn drop_bodies(ctx: &mut DdlContext<'_>, before: &Names, cascade: bool) -> Result<bool, Error> {
    let (names, mut dropped) = (ctx.names(), false);
    for routine in names.snapshot.routines.all() {
        if let Some(lost) = routine.sources().iter().find(|s| !names.has_source(s) && before.has_source(s))
            && is_in_reach(ctx, routine.oid)
            && ctx.catalog().routines.get(routine.oid).is_some()
        {
            let what = if ctx.table(lost.oid).is_ok() { "a column of " } else { "" }.to_owned() + &lost.name;
            let dependent = Definition::Body(routine).describe(ctx, "");
            depended_on(ctx, &what, &dependent, cascade)?;
            routine::remove(ctx, routine.clone(), true).await?;
            dropped = true;
        }
    }
    Ok(dropped)
}

/// Finds a definition that the loss of these names has broken, and drops it or refuses (DP2). True if there was one.
async fn drop_unbound(
    ctx: &mut DdlContext<'_>,
    before: &Names,
    lost: &[LostName],
    cascade: bool,
) -> Result<bool, Error> {
    let (names, words) = (ctx.names(), Vec::from_iter(lost.iter().map(|l| stored::search_word(&l.name))));
    for (definition, text) in definitions(&names.snapshot) {
        ctx.settings.interrupt.check()?;
        let lower = text.to_ascii_lowercase();
        // Escapes can spell a label in many ways, so only binding tells whether a text has it.
        let found = lost.iter().zip(&words).filter(|(l, word)| l.kind == LABEL || lower.contains(*word));
        let Some((cause, _)) = found.max_by_key(|(_, word)| word.len()) else { continue };
        if !is_in_reach(ctx, definition.holder()) {
            continue;
        }
        let Err(error) = definition.bind(text, &names, ctx.settings) else { continue };
        if definition.bind(text, before, ctx.settings).is_err() {
            continue;
        }
        let (what, dependent) =
            (format!("{} \"{}\"", cause.kind, cause.name), definition.describe(ctx, text));
        if cause.now.is_some() {
            return Err(Error::unsupported(format!("renaming or moving {what}, which {dependent} names,"))
                .with_detail(error.message.clone())
                .with_hint("Drop that definition first, and create it again afterwards."));
        }
        depended_on(ctx, &what, &dependent, cascade)?;
        return definition.remove(ctx, text).await.map(|()| true);
    }
    ctx.settings.interrupt.check().map(|()| false)
}

/// Refuses a rename after which an old object would take over a name in another role's routine (DP3).
fn check_captures(ctx: &DdlContext<'_>, lost: &[LostName]) -> Result<(), Error> {
    let names = ctx.names();
    let catalog = &names.snapshot;
    for renamed in lost.iter().filter(|l| l.kind != LABEL && ctx.state.overlay.is_some()) {
        let Some((schema, name)) = &renamed.now else { continue };
        let is_captured = |r: &&Arc<Routine>| {
            r.names == BodyNames::Restricted
                && !catalog.owns(names.role, r.oid)
                && catalog.admits(catalog.origin(r.oid), renamed.oid)
                && has_identifier(&r.body, name)
                && (r.restricted_names(&names).path.contains(schema) || has_identifier(&r.body, schema))
        };
        if let Some(routine) = catalog.routines.all().find(is_captured) {
            let routine = Definition::Body(routine).describe(ctx, "");
            return Err(denied(format!(
                "the name \"{schema}.{name}\" could change the meaning of {routine}"
            ))
            .with_hint("Its owner can define it again with CREATE OR REPLACE."));
        }
    }
    Ok(())
}

/// May this descriptor take the place of the present one, given the bodies that use the table (DP1)?
pub(super) fn check_change(ctx: &DdlContext<'_>, new: &TableDescriptor) -> Result<(), Error> {
    let (Ok(old), catalog) = (ctx.table(new.oid), ctx.catalog()) else { return Ok(()) };
    for routine in catalog.routines.all() {
        for source in routine.sources().iter().filter(|source| source.oid == new.oid) {
            let refuse = |change: String| {
                let user = Definition::Body(routine).describe(ctx, "");
                Err(Error::unsupported(format!("{change}, which {user} uses,")))
            };
            for (was, is) in old.columns.iter().filter_map(|c| Some((c, new.column(c.id)?))) {
                if was.declared() != is.declared() && source.uses(was.id) {
                    return refuse(format!("changing the type of column \"{}\"", was.name));
                }
                // The columns that a body assigns are found by their names.
                if was.name != is.name && source.is_target && has_identifier(&routine.body, &was.name) {
                    return refuse(format!("renaming column \"{}\"", was.name));
                }
            }
        }
    }
    Ok(())
}
