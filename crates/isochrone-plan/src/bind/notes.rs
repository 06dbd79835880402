//! What the binder notes of a definition's own text while it binds it. [`crate::definition`] makes the bound
//! text of that.

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isochrone_catalog::Names;
use isochrone_catalog::bound::{Address, Binding, OWN_TABLE};
use isochrone_syntax::Span;
use isochrone_syntax::ast::{self, Ident, ObjectName, TypeName};
use isochrone_syntax::name::Name;
use isochrone_types::function::{self, extension_of_aggregate, extension_of_operator};
use isochrone_types::{Category, Datum, Error, Type, upgrade};

use super::notation::Notation;
use super::operands::Operands;
use super::{Binder, ColumnOrigin, Entry};
use crate::expr::{ColId, Expr, Function, Kind};

/// The functions that nodes of cluster version 3 lack, apart from those that `isochrone_types` has.
const RECENT_SESSION_FUNCTIONS: &[&str] = &[
    "gateway_region",
    "has_largeobject_privilege",
    "isochrone.key_ranges",
    "isochrone.leader_of",
    "jsonb_populate_record_valid",
    "oidvectortypes",
    "pg_available_extensions",
    "pg_basetype",
    "pg_get_acl",
    "pg_get_sequence_data",
    "pg_index_has_property",
    "pg_indexam_has_property",
    "pg_input_error_info",
    "pg_input_is_valid",
    "pg_jit_available",
    "pg_numa_available",
    "system_user",
    "to_regtypemod",
];

/// Each map is keyed by a byte of the text.
#[derive(Default)]
pub(crate) struct Notes {
    /// The session is creating the definition, so its search path and its settings count.
    pub is_new: bool,
    pub bindings: BTreeMap<u32, Binding>,
    /// What becomes [`Binding::Extension`].
    pub extensions: BTreeMap<u32, &'static str>,
    /// By the start of a column's own name: the qualifier that it is to have.
    pub qualifiers: BTreeMap<u32, Option<Arc<str>>>,
    /// By the end of a `*`: the qualifiers and names that it stands for.
    pub stars: BTreeMap<u32, Vec<Reference>>,
    /// By the start of a function in FROM: the name of its item, and of each column.
    pub aliases: BTreeMap<u32, (Ident, Vec<Ident>)>,
    /// By the start of the right side of a join: the columns that it joins by.
    pub joined: BTreeMap<u32, Vec<Ident>>,
    /// By the start of the routine's name in front of a parameter: the number of that parameter.
    pub parameters: BTreeMap<u32, u32>,
    /// The starts of the strings that were read as several types.
    pub mixed: BTreeSet<u32>,
    /// The ends of the expressions whose LIKE, BETWEEN or IN stands for a user's operator.
    pub implied_operators: BTreeSet<u32>,
    /// By the start of an operator: the built-in type that its untyped left operand is to be cast to.
    pub left_types: BTreeMap<u32, &'static str>,
    /// By the start and end of an operand of IN: the type that it is to be cast to.
    pub list_types: BTreeMap<(u32, u32), TypeName>,
    /// By the start of a name: what its call or column stands for.
    pub notations: BTreeMap<u32, Notation>,
    /// The text maps the case of all letters despite a COLLATE clause, as earlier releases did.
    pub has_unicode_case: bool,
    /// The start and end of each column or subquery whose collation it disregards in that way.
    pub unicode_values: BTreeSet<(u32, u32)>,
    pub operands: Operands,
    /// By their start and end: the types that strings were read as, and that numbers beside an operator were
    /// converted to.
    pub implied_types: BTreeMap<(u32, u32), Type>,
    /// Likewise the expressions that are integers.
    integers: BTreeSet<(u32, u32)>,
    /// The fields of functions' rows that have no use yet, each with the start of its alias.
    unused: BTreeMap<ColId, (u32, Address)>,
    /// The starts of the row constructors, by the address of their function.
    rows: BTreeMap<usize, (Arc<Function>, u32)>,
    /// The strings, by the address of their value, which copies of a literal share. Each has its place, and
    /// the type that it was first read as.
    strings: BTreeMap<usize, (Arc<str>, Span, Option<Type>)>,
}

/// The qualifier and the name of a column.
pub(crate) type Reference = (Option<Arc<str>>, Arc<str>);

/// The name of a type with its schema, and without a modifier.
pub(crate) fn qualified_type(names: &Names, ty: Type) -> TypeName {
    let element = ty.element().filter(|element| element.array_of() == Some(ty));
    let (schema, name) = names.type_name(element.unwrap_or(ty));
    TypeName { is_array: element.is_some(), ..TypeName::new(Name::qualified(schema, &name).into()) }
}

impl Notes {
    pub fn new(is_new: bool) -> RefCell<Notes> {
        RefCell::new(Notes { is_new, ..Notes::default() })
    }

    /// Adds the notes of another statement of the same text.
    pub fn extend(&mut self, more: Notes) {
        self.is_new = more.is_new;
        self.bindings.extend(more.bindings);
        self.bindings.extend(more.unused.into_values().map(|(at, field)| (at, Binding::Unused(field))));
        self.qualifiers.extend(more.qualifiers);
        self.extensions.extend(more.extensions);
        self.stars.extend(more.stars);
        self.aliases.extend(more.aliases);
        self.joined.extend(more.joined);
        self.parameters.extend(more.parameters);
        self.mixed.extend(more.mixed);
        self.implied_operators.extend(more.implied_operators);
        self.left_types.extend(more.left_types);
        self.list_types.extend(more.list_types);
        self.notations.extend(more.notations);
        self.has_unicode_case |= more.has_unicode_case;
        self.unicode_values.extend(more.unicode_values);
        self.operands.extend(more.operands);
        self.implied_types.extend(more.implied_types);
        let read =
            more.strings.into_values().filter_map(|(_, at, ty)| Some(((at.start, at.end), ty?.base())));
        self.implied_types.extend(read);
    }

    /// Whether the same string could be read as another value on another day.
    fn keeps_value(&self, ty: Type) -> bool {
        let element = ty.element().unwrap_or(ty);
        match element.subtype().unwrap_or(element).category() {
            // Nobody knows the settings that an older definition was written with.
            Category::DateTime | Category::Timespan => self.is_new,
            // Roles and collations have other oids in a restored database.
            _ => {
                element.is_user_defined() || super::lookup::follows_path(ty) || element == Type::Regnamespace
            }
        }
    }
}

impl Binder<'_> {
    /// The notes, unless the text at hand is that of another definition.
    pub(super) fn notes(&self) -> Option<RefMut<'_, Notes>> {
        self.notes.as_ref().filter(|_| !self.source.is_empty()).map(RefCell::borrow_mut)
    }

    /// Is the text at hand that of a definition which the session is creating?
    pub(super) fn is_new_text(&self) -> bool {
        self.notes().is_some_and(|notes| notes.is_new)
    }

    /// Is a definition bound only to learn what its names mean?
    pub(super) fn is_defining(&self) -> bool {
        self.notes.is_some()
    }

    /// V1: a new definition has no value of a type that the older nodes of the cluster lack.
    pub(super) fn check_type_version(&self, ty: Type) -> Result<(), Error> {
        let is_early = ty.since() >= isochrone_base::version::SCHEMA_FEATURES
            && self.is_new_text()
            && self.catalog.names().is_some_and(|names| !names.db.store().has_version(ty.since()));
        if is_early {
            return Err(upgrade::refusal(&format!("type {ty}")));
        }
        Ok(())
    }

    /// V1: nor does it use what PostgreSQL 16 to 18 added, which those nodes could not read.
    pub(super) fn require_postgres_18(&self, what: &str) -> Result<(), Error> {
        match self.catalog.names().filter(|_| self.is_new_text()) {
            Some(names) => upgrade::require(&**names.db.store(), isochrone_base::version::POSTGRES_18, what),
            None => Ok(()),
        }
    }

    /// The same for a call of a built-in function.
    pub(super) fn check_function_version(&self, name: &str, types: &[Type]) -> Result<(), Error> {
        let is_recent = || RECENT_SESSION_FUNCTIONS.contains(&name) || function::is_recent(name, types);
        if self.is_new_text() && is_recent() {
            self.require_postgres_18(&format!("function {name}"))
        } else {
            Ok(())
        }
    }

    pub(super) fn note(&self, span: Span, binding: Binding) {
        if let Some(mut notes) = self.notes().filter(|_| span.is_known()) {
            notes.bindings.insert(span.start, binding);
        }
    }

    /// Notes the extension that has a built-in operator for each of these right operands, if one does.
    pub(super) fn note_operator(
        &self,
        at: u32,
        symbol: &str,
        left: Option<Type>,
        right: impl IntoIterator<Item = Type>,
    ) {
        let Some(mut notes) = self.notes() else { return };
        let mut each = right.into_iter().map(|right| extension_of_operator(symbol, left, right));
        let shared = each.next().flatten().filter(|first| each.all(|other| other == Some(first)));
        notes.extensions.extend(shared.map(|extension| (at, extension)));
    }

    /// The same for a built-in aggregate.
    pub(super) fn note_aggregate(&self, name: &ObjectName, arguments: &[Type]) {
        if let (Some(mut notes), [ty]) = (self.notes(), arguments)
            && let Some(extension) = extension_of_aggregate(&name.name)
            && ty.element().is_none()
            && ty.extension() == Some(extension)
        {
            notes.extensions.insert(name.span.start, extension);
        }
    }

    pub(super) fn note_implied_operator(&self, subject: Span) {
        self.notes().into_iter().for_each(|mut notes| _ = notes.implied_operators.insert(subject.end));
    }

    pub(super) fn note_left_type(&self, operator: Span, name: &'static str) {
        if let Some(mut notes) = self.notes().filter(|_| operator.is_known()) {
            notes.left_types.insert(operator.start, name);
        }
    }

    pub(super) fn note_list_type(&self, operand: Span, ty: Type) {
        if let Some(mut notes) = self.notes().filter(|_| operand.is_known())
            && let Some(names) = self.catalog.names()
        {
            notes.list_types.insert((operand.start, operand.end), qualified_type(names, ty));
        }
    }

    /// Notes the integers that an operator takes as numbers of another kind, as in `price / 2`.
    pub(super) fn note_widening(&self, written: &ast::Expr, bound: &Expr) {
        let Some(mut notes) = self.notes().filter(|_| written.span.is_known()) else { return };
        let place = |e: &ast::Expr| (e.span.start, e.span.end);
        notes.integers.extend(bound.ty.is_integer().then_some(place(written)));
        if let (ast::ExprKind::Binary(left, _, right), Kind::Call(_, operands)) = (&written.kind, &bound.kind)
        {
            for (at, operand) in [place(left), place(right)].into_iter().zip(operands) {
                let is_wider = matches!(operand.ty, Type::Numeric(_) | Type::Float4 | Type::Float8);
                if is_wider && notes.integers.contains(&at) {
                    notes.implied_types.insert(at, operand.ty.base());
                }
            }
        }
    }

    pub(super) fn note_notation(&self, name: Span, notation: Notation) {
        if let Some(mut notes) = self.notes().filter(|_| name.is_known()) {
            notes.notations.insert(name.start, notation);
        }
    }

    pub(super) fn note_unicode_case(&self, implied_by: Option<Span>) {
        if let Some(mut notes) = self.notes() {
            notes.has_unicode_case = true;
            notes.unicode_values.extend(implied_by.filter(|at| at.is_known()).map(|at| (at.start, at.end)));
        }
    }

    /// Notes a string that has no type yet.
    pub(super) fn note_string(&self, value: &Arc<str>, span: Span) {
        if let Some(mut notes) = self.notes().filter(|_| span.is_known()) {
            notes.strings.insert(value.as_ptr().addr(), (value.clone(), span, None));
        }
    }

    /// Notes the value that such a string was read as. One that is read as several types stays a string.
    pub(super) fn note_literal(&self, string: &str, value: &Datum, ty: Type) {
        let Some(mut notes) = self.notes.as_ref().map(RefCell::borrow_mut) else { return };
        let Some((_, span, first)) = notes.strings.get_mut(&string.as_ptr().addr()) else { return };
        let (start, is_first, is_same) = (span.start, first.is_none(), *first.get_or_insert(ty) == ty);
        // Our own system tables keep their names, but not their oids.
        let is_system_table = matches!((ty, value), (Type::Regclass, Datum::Oid(oid))
            if self.catalog.names().is_none_or(|names| names.snapshot.name_of(*oid).is_none()));
        if !is_same {
            notes.bindings.remove(&start);
            notes.mixed.insert(start);
        } else if is_first && notes.keeps_value(ty) && !is_system_table {
            notes.bindings.insert(start, Binding::Constant(ty.base(), value.clone()));
        }
    }

    /// Makes a row constructor, and notes where the text has it.
    pub(super) fn noted_row(&self, items: Vec<Expr>, span: Span) -> Result<Expr, Error> {
        let row = super::rows::construct(items)?;
        if let (Some(mut notes), Kind::Call(f, _)) = (self.notes().filter(|_| span.is_known()), &row.kind) {
            notes.rows.insert(Arc::as_ptr(f).addr(), (f.clone(), span.start));
        }
        Ok(row)
    }

    /// Notes the named type that such a row is converted to.
    pub(super) fn note_row_type(&self, row: &Expr, ty: Type) {
        if let (Some(mut notes), Kind::Call(f, _)) = (self.notes.as_ref().map(RefCell::borrow_mut), &row.kind)
            && let Some(&(_, start)) = notes.rows.get(&Arc::as_ptr(f).addr())
            && let Some(parts) = self.catalog.names().and_then(|names| names.parts_of(ty))
        {
            let fields = parts.columns.iter().filter(|c| !c.hidden).map(|c| c.id);
            notes.bindings.insert(start, Binding::Row(parts.oid, fields.collect()));
        }
    }

    /// The shortest reference to an entry that has a qualifier where it can, if any reference finds it.
    fn reference(&self, entry: &Entry) -> Option<Reference> {
        let finds = |table: &Option<Arc<str>>| {
            table.as_deref() != Some("")
                && self.resolve(None, table.as_deref(), &entry.name).is_ok_and(|col| col == entry.col)
        };
        [entry.qualifier.clone(), None].into_iter().find(finds).map(|table| (table, entry.name.clone()))
    }

    /// Notes that these names were found to be a column.
    pub(super) fn note_reference(&self, front: &[Ident], name: &Ident, col: ColId) {
        if self.notes().is_none() {
            return;
        }
        let is_meant = |e: &&Entry| {
            e.col == col
                && *e.name == **name
                && front.last().map_or(e.bare, |table| e.qualifier.as_deref() == Some(table))
        };
        let Some(entry) = self.scopes.iter().rev().flat_map(|scope| &scope.entries).find(is_meant) else {
            return;
        };
        self.note_merged_use(name.span, entry);
        let origin = entry.origin.map(|origin| self.as_own(origin));
        let is_own = origin.is_some_and(|origin| origin.address.oid == OWN_TABLE);
        let stands_alone =
            is_own && self.scopes.len() == 1 || self.scopes.last().is_some_and(|scope| scope.hides_variables);
        let qualifier = match stands_alone && self.resolve(None, None, name).is_ok() {
            true => Some(None),
            false => self.reference(entry).map(|(table, _)| table),
        };
        if let Some((mut notes, qualifier)) = self.notes().zip(qualifier) {
            notes.qualifiers.insert(name.span.start, qualifier);
        }
        origin.into_iter().for_each(|origin| self.note(name.span, origin.binding()));
        front.last().into_iter().for_each(|table| self.note_table(table));
    }

    /// Every column in a stored expression is one of its own table.
    fn as_own(&self, mut origin: ColumnOrigin) -> ColumnOrigin {
        if self.stored.is_some() {
            origin.address.oid = OWN_TABLE;
        }
        origin
    }

    /// Notes a qualifier or a whole row, if it is the name of the definition's own table.
    pub(super) fn note_table(&self, name: &Ident) {
        if self.notes().is_some()
            && let Some(entry) = self.entries_of(name).map(|entries| entries[0])
            && let Some(origin) = entry.origin.map(|origin| self.as_own(origin))
            && origin.address.oid == OWN_TABLE
            // OLD and NEW have no schema.
            && entry.schema.is_some()
        {
            self.note(name.span, ColumnOrigin { address: Address::of(OWN_TABLE), ..origin }.binding());
        }
    }

    /// Is this the row type of a system table, in a definition? The session decides which fields it has (ADR 113).
    pub(super) fn defines_with_system_row(&self, row: Type) -> bool {
        self.is_defining()
            && self.catalog.names().is_some_and(|names| names.registry().row_parts(row).is_some())
    }

    /// The field of this name in a row of this type. That of a system table is known only by its name.
    pub(super) fn field_origin(&self, row: Type, name: &str) -> Option<ColumnOrigin> {
        let is_noted = self.is_defining() && !self.defines_with_system_row(row);
        let parts = self.catalog.names().filter(|_| is_noted)?.parts_of(row)?;
        Some(ColumnOrigin::of(parts, parts.columns[parts.position_of(name)?].id))
    }

    /// Notes the name of a field, or of a column that is assigned.
    pub(super) fn note_field(&self, row: Type, name: &Ident) {
        self.field_origin(row, name).into_iter().for_each(|origin| self.note(name.span, origin.binding()));
    }

    /// Notes the routine's name in front of a parameter, and a field after one.
    pub(super) fn note_variable(&self, parts: &[Ident]) {
        let (Some(all), [.., before, last]) = (self.variables().filter(|_| self.is_defining()), parts) else {
            return;
        };
        let row = all.visible.iter().find(|variable| variable.name == **before && variable.value.1.is_row());
        row.into_iter().for_each(|row| self.note_field(row.value.1, last));
        if let Some(routine) = all.routine.as_ref().filter(|_| row.is_none() || parts.len() > 2) {
            let mut inputs = routine.parameters.iter().filter(|p| p.mode.is_input()).zip(1..);
            if let Some((mut notes, (_, number))) =
                self.notes().zip(inputs.find(|(p, _)| p.name == *parts[1]))
            {
                notes.parameters.insert(parts[0].span.start, number);
            }
        }
    }

    /// Notes the names that an item of functions has ([`super::positional`]).
    pub(super) fn note_aliases(&self, call: Span, name: &str, entries: &[Entry]) {
        if let Some(mut notes) = self.notes() {
            let columns = entries.iter().map(|entry| Ident::new(&*entry.name)).collect();
            notes.aliases.insert(call.start, (Ident::new(name), columns));
        }
    }

    /// Notes the alias of a field of a function's row.
    pub(super) fn note_field_alias(&self, alias: &Ident, col: ColId, field: Address) {
        if let Some(mut notes) = self.notes() {
            notes.unused.insert(col, (alias.span.start, field));
        }
    }

    /// If the column is such a field, the definition comes to depend on it.
    pub(super) fn note_field_use(&self, col: ColId) {
        if let Some(mut notes) = self.notes()
            && let Some((at, field)) = notes.unused.remove(&col)
        {
            notes.bindings.insert(at, Binding::Column(field));
        }
    }

    pub(super) fn note_joined(&self, right: Span, columns: &[&str]) {
        if let Some(mut notes) = self.notes().filter(|_| right.is_known()) {
            notes.joined.insert(right.start, columns.iter().copied().map(Ident::new).collect());
        }
    }

    /// Notes the fields of `parameter.*`.
    pub(super) fn note_variable_star<T>(&self, span: Span, name: &str, fields: &[(String, T)]) {
        if let Some(mut notes) = self.notes() {
            notes
                .stars
                .insert(span.end, fields.iter().map(|f| (Some(name.into()), f.0.as_str().into())).collect());
        }
    }

    /// Notes the columns of a `*`, if each of them can be named.
    pub(super) fn note_star<'e>(&self, span: Span, entries: impl Iterator<Item = &'e Entry>) {
        if self.is_defining()
            && let Some(all) = entries.map(|entry| self.reference(entry)).collect()
            && let Some(mut notes) = self.notes()
        {
            notes.stars.insert(span.end, all);
        }
    }

    /// Notes the fields of `(row).*`. Those of a named type can change.
    pub(super) fn note_all_fields(&self, span: Span, row: Type) {
        if let Some(mut notes) = self.notes()
            && let Ok(fields) = self.settings.catalog.fields(row)
        {
            notes.stars.insert(span.end, fields.iter().map(|(name, _)| (None, name.clone())).collect());
        }
    }
}
