//! Prints a bound definition as SQL that means the same today, under the reader's search path.
//!
//! Objects, columns and constants get their present names. A relation whose present columns would change the
//! meaning of the text, as in a NATURAL JOIN, is printed as a subquery with the columns that it had.

use std::collections::BTreeSet;

use isochrone_catalog::bound::{Address, Binding, BoundText, OWN_TABLE};
use isochrone_catalog::descriptor::{SourceColumn, TableDescriptor, ViewSource};
use isochrone_catalog::names::SYSTEM;
use isochrone_catalog::routines::{Declared, Mode, Routine};
use isochrone_catalog::type_names::extension_of;
use isochrone_catalog::{Names, SessionView, builtin};
use isochrone_syntax::ast::{
    Argument, Call, Dml, Expr, ExprKind, FromItem, Ident, JoinCondition, Literal, ObjectName, Query,
    QueryBody, Select, SelectItem, Source, Target, TypeName,
};
use isochrone_syntax::builder::{cast, column};
use isochrone_syntax::name::Name;
use isochrone_syntax::visit::{Visitor, Walk};
use isochrone_syntax::{compile, quote_ident};
use isochrone_types::{Error, Settings, Type, text};

use super::{Node, Site};
use crate::bind::formula::fixed_settings;
use crate::bind::is_expanded;

/// Who will read the SQL.
#[derive(Clone, Copy, PartialEq)]
pub enum Purpose {
    /// A person or a dump. Constants and the arguments of overloaded routines get their types.
    Showing,
    /// [`super::bind_new`], for another table or other types of columns.
    Rebinding,
    /// A node of cluster version 2.
    Storing,
}

/// See the module.
pub fn print(text: &BoundText, site: Site, names: &Names, purpose: Purpose) -> Result<String, Error> {
    let (mut tree, settings) =
        (Node::parse(site, &text.sql)?, &fixed_settings(&SessionView::detached(names)));
    let depth = tree.depth();
    let print = || {
        let mut survey = Survey::default();
        tree.walk(&mut survey);
        let changed = text.sources.iter().filter(|source| survey.is_changed_by(source, names));
        let frozen = changed.map(|source| source.oid).collect();
        tree.walk(&mut Renamer { text, site, names, settings, purpose, survey: &survey, frozen });
        if let (Node::Statements { list, .. }, Site::View(Some(view)), Purpose::Showing) =
            (&mut *tree, site, purpose)
            && let [Dml::Query(query)] = &mut list[..]
        {
            name_outputs(query, view, &survey);
        }
        tree.walk(&mut NeedlessAliases);
        Ok(if purpose == Purpose::Showing { laid_out(&tree, site) } else { Node::to_string(&tree) })
    };
    depth.run(|| compile::bounded(&text.sql, settings, print))
}

/// An expression with brackets around each of its conditions, as PostgreSQL shows it.
fn enclosed(expr: &Expr) -> String {
    let joined =
        |items: &[Expr], word| format!("({})", Vec::from_iter(items.iter().map(enclosed)).join(word));
    match &expr.kind {
        ExprKind::And(items) => joined(items, " AND "),
        ExprKind::Or(items) => joined(items, " OR "),
        ExprKind::Literal(_)
        | ExprKind::Parameter(_)
        | ExprKind::Column(_)
        | ExprKind::Call(_)
        | ExprKind::Cast(..)
        | ExprKind::Subquery(_) => expr.to_string(),
        _ => format!("({expr})"),
    }
}

/// A query in lines, and a body with its RETURN or BEGIN ATOMIC.
fn laid_out(node: &Node, site: Site) -> String {
    let (list, is_block) = match node {
        Node::Expr(condition) if matches!(site, Site::Policy(..) | Site::Trigger(_)) => {
            return enclosed(condition);
        }
        Node::Expr(expr) => return expr.to_string(),
        Node::Statements { list, is_block } => (list, is_block),
    };
    match (&list[..], site) {
        ([query], Site::View(_)) => format!(" {query:#};"),
        ([Dml::Query(query)], _)
            if let QueryBody::Select(select) = &query.body
                && let ([item], false) = (&select.items[..], is_block) =>
        {
            format!("RETURN {}", enclosed(&item.expr))
        }
        _ => format!("BEGIN ATOMIC\n{}END", String::from_iter(list.iter().map(|s| format!(" {s:#};\n")))),
    }
}

/// What in a text relies on the names or the number of columns without saying of which relation.
#[derive(Default)]
struct Survey {
    /// It has a `*`, a NATURAL JOIN, an alias of a join, or one of a table's columns.
    takes_all_columns: bool,
    /// The names without a qualifier.
    bare: BTreeSet<String>,
    /// The columns of USING.
    joined: BTreeSet<String>,
    with_queries: BTreeSet<String>,
    /// The names by which its items of FROM are known.
    aliases: BTreeSet<String>,
}

impl Visitor for Survey {
    fn items(&mut self, items: &mut Vec<SelectItem>) {
        self.takes_all_columns |= items.iter().any(|item| matches!(item.expr.kind, ExprKind::Star(_)));
    }

    fn expr(&mut self, expr: &mut Expr) {
        self.bare.extend(expr.as_ident().map(|name| name.value.clone()));
    }

    fn with_query(&mut self, name: &Ident) {
        self.with_queries.insert(name.value.clone());
    }

    fn table(&mut self, item: &mut FromItem) {
        self.aliases
            .extend(item.alias.as_deref().or(implied_alias(item).map(|name| &*name.name)).map(str::to_owned));
        match &item.source {
            Source::Table(..) => self.takes_all_columns |= !item.columns.is_empty(),
            Source::Join(join) => {
                self.takes_all_columns |= item.alias.is_some() || join.condition == JoinCondition::Natural;
                if let JoinCondition::Using { columns, .. } = &join.condition {
                    self.joined.extend(columns.iter().map(|name| name.value.clone()));
                }
            }
            _ => {}
        }
    }
}

impl Survey {
    /// Would the text mean something else with the present columns of this source?
    fn is_changed_by(&self, source: &ViewSource, names: &Names) -> bool {
        // No subquery can stand for the target of a change.
        let Some(entry) = names.snapshot.table_by_oid(source.oid).filter(|_| !source.is_target) else {
            return false;
        };
        let then = BTreeSet::from_iter(source.columns.iter().map(|c| (c.id, &c.name)));
        let now =
            BTreeSet::from_iter(entry.table.columns.iter().filter(|c| !c.hidden).map(|c| (c.id, &c.name)));
        then.symmetric_difference(&now).any(|(_, name)| self.takes_all_columns || self.joined.contains(*name))
            || now.difference(&then).any(|(_, name)| self.bare.contains(*name))
    }
}

/// The name that an item of FROM has without an alias.
fn implied_alias(item: &FromItem) -> Option<&ObjectName> {
    match &item.source {
        Source::Table(relation, _) => Some(&relation.name),
        Source::Functions { functions, .. } if let ExprKind::Call(call) = &functions.first()?.call.kind => {
            Some(&call.name)
        }
        _ => None,
    }
}

fn select_from(items: Vec<SelectItem>, from: FromItem) -> Query {
    QueryBody::Select(Box::new(Select { items, from: vec![from], ..Select::default() })).into()
}

struct Renamer<'a> {
    text: &'a BoundText,
    site: Site<'a>,
    names: &'a Names,
    settings: &'a Settings,
    purpose: Purpose,
    survey: &'a Survey,
    /// The relations that are printed as subqueries.
    frozen: BTreeSet<u32>,
}

impl<'a> Renamer<'a> {
    fn object(&self, name: &ObjectName) -> Option<u32> {
        if let Some(Binding::Object(oid)) = self.text.at(name.span) { Some(*oid) } else { None }
    }

    /// The present name of an object, with its schema unless the reader finds it without.
    fn present_name(&self, oid: u32) -> Option<Name> {
        let names = self.names;
        let ((schema, name), is_visible) = if let Some(routine) = names.snapshot.routines.get(oid) {
            let is_visible = names.is_routine_visible(routine) && !builtin::is_function_name(&routine.name);
            ((names.routine_schema(routine), &*routine.name), is_visible)
        } else if let Some((schema, name)) = names.snapshot.name_of(oid) {
            ((schema, name), names.is_visible(name, oid) && !self.survey.with_queries.contains(name))
        } else {
            let ty = Type::from_oid(oid)?;
            (names.type_place(ty)?, names.is_type_visible(ty))
        };
        Some(if is_visible { Name::bare(name) } else { Name::qualified(schema, name) })
    }

    /// The first name of something that has another now, and that the text may use as a qualifier.
    fn old_name(&self, name: &ObjectName) -> Option<Ident> {
        (self.present_name(self.object(name)?)?.name != name.name).then(|| Ident::new(&name.name))
    }

    fn type_name_of(&self, ty: Type) -> TypeName {
        let element =
            if matches!(ty, Type::Int2Vector | Type::OidVector) { ty } else { ty.element().unwrap_or(ty) };
        let name = self.present_name(element.oid()).unwrap_or_else(|| {
            let (schema, name) =
                (extension_of(self.names, element).map_or(SYSTEM, |e| &e.schema), element.name());
            // The printer spells these with SQL's keywords.
            let is_spelled = !TypeName::built_in(name).to_string().starts_with(SYSTEM);
            if is_spelled || schema != SYSTEM { Name::qualified(schema, name) } else { Name::bare(name) }
        });
        TypeName { is_array: element != ty, ..TypeName::new(name.into()) }
    }

    /// Gives a string that was bound to a value the present text of that value. Returns its type.
    fn constant(&self, expr: &mut Expr) -> Option<Type> {
        let Binding::Constant(ty, value) = expr.as_string().and(self.text.at(expr.span))? else {
            return None;
        };
        let relation = value.as_i64().and_then(|oid| self.names.snapshot.name_of(oid as u32));
        let is_old_expression = self.purpose == Purpose::Storing && self.site.sources().is_none();
        let text = match relation.filter(|_| is_old_expression && *ty == Type::Regclass) {
            // Such an expression finds the relations of its own schema (NS1).
            Some((schema, name)) if schema == self.site.schema(self.names) => quote_ident(name),
            _ => text::to_text(value, ty, self.settings),
        };
        *expr = ExprKind::Literal(Literal::String(text)).into();
        Some(*ty)
    }

    /// Casts the arguments of a call, so that no overload fits them better.
    fn pin_arguments(&self, call: &mut Call, routine: &Routine) {
        let given =
            Vec::from_iter(routine.parameters.iter().filter(|p| routine.procedure || p.mode.is_input()));
        if let Some(last) = given.last().filter(|p| p.mode == Mode::Variadic && !call.variadic)
            && matches!(last.ty, Declared::Type(_))
            && call.args.len() >= given.len()
        {
            let gathered = call.args.drain(given.len() - 1..).map(|argument| argument.value).collect();
            call.args.push(Argument { name: None, value: ExprKind::Array(gathered).into() });
            call.variadic = true;
        }
        for (n, Argument { name, value }) in call.args.iter_mut().enumerate() {
            let parameter =
                name.as_ref().map_or(given.get(n), |name| given.iter().find(|p| p.name == **name));
            let Some(Declared::Type(ty)) = parameter.map(|p| p.ty) else { continue };
            let name = self.type_name_of(ty);
            let is_cast = matches!(&value.kind, ExprKind::Cast(_, to) if to.is_array == name.is_array
                && self.object(&to.name).map_or(**to == name, |oid| oid == ty.element().unwrap_or(ty).oid()));
            if ty != Type::Record && !is_cast {
                *value = cast(std::mem::replace(value, ExprKind::Default.into()), name);
            }
        }
    }

    /// The relation with the columns that it had.
    fn frozen_query(&self, mut from: FromItem, oid: u32) -> Query {
        let sources = || self.text.sources.iter().filter(|source| source.oid == oid);
        let item = |then: &SourceColumn| {
            compile::build(2);
            let now = self
                .names
                .name_at(Address { oid, column: then.id })
                .filter(|_| sources().any(|s| s.uses(then.id)));
            SelectItem {
                expr: now.map_or(ExprKind::Literal(Literal::Null).into(), column),
                alias: Some(Ident::new(&then.name)),
            }
        };
        if let (Source::Table(relation, _), Some(name)) = (&mut from.source, self.present_name(oid)) {
            relation.name = name.into();
        }
        select_from(sources().take(1).flat_map(|source| &source.columns).map(item).collect(), from)
    }
}

impl Visitor for Renamer<'_> {
    fn table(&mut self, item: &mut FromItem) {
        let Some(name) = implied_alias(item).cloned() else { return };
        match (self.object(&name), &mut item.source) {
            (Some(oid), source) if self.frozen.contains(&oid) => {
                *source = Source::Query(Box::new(self.frozen_query(source.clone().into(), oid)));
                item.alias.get_or_insert(Ident::new(&name.name));
            }
            (Some(_), _) => item.alias = item.alias.take().or(self.old_name(&name)),
            // A system table has no oid to keep, and its source has its schema.
            (None, Source::Table(relation, _))
                if !self.survey.with_queries.contains(&name.name)
                    && let Some(source) =
                        self.text.sources.iter().find(|s| s.oid == 0 && s.is_written(None, &name.name))
                    && source.schema != SYSTEM =>
            {
                relation.name.parts.schema.get_or_insert(source.schema.clone());
            }
            (None, _) => {}
        }
    }

    fn target(&mut self, target: &mut Target) {
        target.alias = target.alias.take().or(self.old_name(&target.relation.name));
    }

    fn expr(&mut self, expr: &mut Expr) {
        match &mut expr.kind {
            ExprKind::Cast(operand, _) => _ = self.constant(operand),
            // The table of a policy cannot have an alias. Its schema tells it from one in a subquery.
            ExprKind::Column(parts)
                if let ([qualifier, _], Some(table)) = (&parts[..], self.site.table())
                    && self.text.at(qualifier.span) == Some(&Binding::Input(Address::of(OWN_TABLE)))
                    && qualifier.value != table.name
                    && self.survey.aliases.contains(&table.name) =>
            {
                parts.insert(0, Ident::new(&table.schema));
            }
            _ => {
                if let Some(ty) =
                    self.constant(expr).filter(|ty| self.purpose == Purpose::Showing || ty.is_reg())
                {
                    *expr = cast(expr.clone(), self.type_name_of(ty));
                }
            }
        }
    }

    fn call(&mut self, call: &mut Call) {
        let routines = &self.names.snapshot.routines;
        match self.object(&call.name).map(|oid| routines.get(oid)) {
            Some(Some(routine)) if routines.named(&routine.name).nth(1).is_some() => {
                self.pin_arguments(call, routine)
            }
            None if !call.special
                && !builtin::functions_named(&call.name.name).is_empty()
                && !self.names.routines(&call.name).is_empty() =>
            {
                call.name.parts.schema.get_or_insert(SYSTEM.to_owned());
            }
            _ => {}
        }
    }

    fn type_name(&mut self, name: &mut TypeName) {
        // An array may have been written by its own name, as in `_mood`.
        name.is_array |=
            self.object(&name.name).and_then(Type::from_oid).is_some_and(|ty| ty.element().is_some());
    }

    fn name(&mut self, name: &mut ObjectName) {
        if let Some(present) = self.object(name).and_then(|oid| self.present_name(oid)) {
            name.parts = present;
        }
    }

    fn ident(&mut self, ident: &mut Ident) {
        let address = match self.text.at(ident.span) {
            Some(Binding::Input(address)) if !self.frozen.contains(&address.oid) => *address,
            Some(Binding::Column(address)) => *address,
            Some(Binding::Object(oid)) => Address::of(*oid),
            _ => return,
        };
        let present = match (address, self.site.table()) {
            (Address { oid: OWN_TABLE, column: 0 }, Some(table)) => Some(&*table.name),
            (Address { oid: OWN_TABLE, column }, Some(table)) => table.column(column).map(|c| &*c.name),
            _ => self.names.name_at(address),
        };
        present.into_iter().for_each(|name| name.clone_into(&mut ident.value));
    }
}

/// Gives the query of a view the present names of the view's columns.
fn name_outputs(query: &mut Query, view: &TableDescriptor, survey: &Survey) {
    let now = Vec::from_iter(view.columns.iter().filter(|c| !c.hidden).map(|c| &c.name));
    let then = view.view.iter().flat_map(|view| &view.outputs);
    let changed = Vec::from_iter(
        now.iter().zip(then).filter(|(now, then)| *now != then).flat_map(|(now, then)| [*now, then]),
    );
    match &mut query.body {
        _ if changed.is_empty() => {}
        // ORDER BY and GROUP BY may refer to an output by its name.
        QueryBody::Select(select)
            if !changed.iter().any(|name| survey.bare.contains(*name))
                && !select.items.iter().any(|item| is_expanded(&item.expr)) =>
        {
            select.items.iter_mut().zip(now).for_each(|(item, name)| item.alias = Some(Ident::new(name)));
        }
        _ => {
            let (alias, columns) = (Ident::new(&view.name), Vec::from_iter(now.into_iter().map(Ident::new)));
            let item = |name: &Ident| SelectItem {
                expr: ExprKind::Column(vec![alias.clone(), name.clone()]).into(),
                alias: None,
            };
            let items = columns.iter().map(item).collect();
            *query = select_from(
                items,
                FromItem { alias: Some(alias), columns, ..Source::Query(Box::new(query.clone())).into() },
            );
        }
    }
}

/// Leaves out the alias in `t.a AS a`.
struct NeedlessAliases;

impl Visitor for NeedlessAliases {
    fn items(&mut self, items: &mut Vec<SelectItem>) {
        for SelectItem { expr, alias } in items {
            alias.take_if(
                |alias| matches!(&expr.kind, ExprKind::Column(parts) if parts.last() == Some(alias)),
            );
        }
    }
}
