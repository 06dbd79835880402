//! The stored texts of a catalog, whatever they are part of: how to list, bind, name and drop them.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_catalog::descriptor::{ColumnDescriptor, Generated, Policy, TableDescriptor, ViewDescriptor};
use isochrone_catalog::routines::{BodyNames, Routine, Trigger};
use isochrone_catalog::{CatalogSnapshot, Names, SessionView, stored};
use isochrone_plan::bind::formula::{Yields, fixed_settings};
use isochrone_plan::bind::routine::check_default;
use isochrone_plan::bind::{Binder, body};
use isochrone_plan::triggers::bind_when;
use isochrone_syntax::script;
use isochrone_syntax::stack::Depth;
use isochrone_types::{Error, Settings, Type};

use crate::drop::{described, drop_relations};
use crate::{DdlContext, routine, types};

/// What a stored text is part of.
#[derive(Clone, Copy)]
pub(super) enum Definition<'a> {
    /// The default of this column, or else a check or an index, of a table or a domain.
    Expression(&'a Arc<TableDescriptor>, Option<&'a ColumnDescriptor>),
    Trigger(&'a Arc<TableDescriptor>, &'a Trigger),
    Policy(&'a Arc<TableDescriptor>, &'a Policy, &'a Arc<ViewDescriptor>),
    View(&'a Arc<TableDescriptor>),
    Parameter(&'a Arc<Routine>, Type),
    Body(&'a Arc<Routine>),
}

/// Every text that PostgreSQL would have bound at its creation.
pub(super) fn definitions(catalog: &CatalogSnapshot) -> Vec<(Definition<'_>, &String)> {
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
        if routine.names != BodyNames::Quoted {
            all.push((Definition::Body(routine), &routine.body));
        }
    }
    all
}

impl Definition<'_> {
    /// The oid of its table or routine.
    pub fn holder(self) -> u32 {
        match self {
            Self::Expression(t, _) | Self::Trigger(t, _) | Self::Policy(t, ..) | Self::View(t) => t.oid,
            Self::Parameter(r, _) | Self::Body(r) => r.oid,
        }
    }

    pub fn describe(self, ctx: &DdlContext<'_>, text: &str) -> String {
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

    /// The oid under which its owner is known.
    pub fn owned(self, catalog: &CatalogSnapshot) -> u32 {
        Some(Type::nth_domain(self.holder()).oid())
            .filter(|oid| catalog.types.contains_key(oid))
            .unwrap_or(self.holder())
    }

    /// Binds the text. Gives the objects that were looked up, also if it fails.
    pub fn bind(self, text: &str, names: &Names, settings: &Settings) -> (BTreeSet<u32>, Result<(), Error>) {
        let (catalog, objects) = (&SessionView::detached(names), RefCell::default());
        let settings = &Settings { catalog: fixed_settings(catalog).catalog, ..settings.clone() };
        let run = |catalog: &SessionView, bind: &dyn Fn(&mut Binder<'_>) -> Result<(), Error>| {
            Binder::run(catalog, settings, text, &[], Depth::Shallow, |binder| binder.trial(&objects, bind))
        };
        let result = match self {
            Self::Expression(table, column) => {
                let yields = column.map_or(Yields::Any(Type::Text), Yields::Column);
                run(catalog, &|b| b.formula(table, text, yields).map(drop))
            }
            Self::Trigger(table, _) => run(catalog, &|b| bind_when(b, table, text).map(drop)),
            Self::Policy(table, _, condition) => run(catalog, &|b| b.check_policy(table, condition)),
            Self::View(table) => run(catalog, &|b| b.check_view(table)),
            Self::Parameter(routine, ty) => run(catalog, &|b| check_default(b, routine, names, text, ty)),
            Self::Body(routine) => body::scope(routine, names, settings).and_then(|scope| {
                let mut queries =
                    script::statements(text).map(|range| &text[range]).filter(|s| script::is_query(s));
                queries.try_for_each(|query| run(&scope, &|b| b.statement_text(query)))
            }),
        };
        (objects.into_inner(), result)
    }

    /// Drops it, for CASCADE.
    pub async fn remove(self, ctx: &mut DdlContext<'_>, text: &str) -> Result<(), Error> {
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
        types::put_table_or_parts(ctx, table).await
    }
}
