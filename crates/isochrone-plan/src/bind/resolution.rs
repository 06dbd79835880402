//! What the name of a function or an operator means.
//!
//! Users' routines compete with PostgreSQL's functions, which stand where the search path has `pg_catalog`. Those
//! take part with PostgreSQL's own signatures, whether they are built here or not. The functions of an
//! extension stand last on the path. Without CREATE EXTENSION they are meant only if no routine fits.
//!
//! Invariant
//!   FR1  A call in a text that an earlier release stored means what it meant there.
//!
//! Failure: 42725 when several functions fit equally well.

use std::sync::Arc;

use isochrone_catalog::bound::is_bound;
use isochrone_catalog::builtin::{self, Entry};
use isochrone_catalog::names::no_schema;
use isochrone_catalog::routines::Routine;
use isochrone_catalog::schemas::SYSTEM;
use isochrone_syntax::ast;
use isochrone_syntax::compile::{self, check_list};
use isochrone_syntax::name::Name;
use isochrone_types::function::sets::resolve_set_function;
use isochrone_types::function::{extension_of, extension_of_aggregate, extension_of_operator};
use isochrone_types::text::parse_text;
use isochrone_types::{CastContext, Category, Error, SqlState, Type, aggregate, can_cast, resolve_function};

use super::overloads::{Argument, Candidate, Fit, best, exact, shown_call};
use super::{Binder, log_functions, parameters};
use crate::expr::{Expr, Kind};

/// What a parameter of PostgreSQL's with this type wants of an argument ([`Candidate::wanted`]), if it takes it.
pub(super) fn wanted_by(parameter: u32, given: Type) -> Option<Type> {
    if let Some(ty) = Type::from_oid(parameter) {
        return can_cast(&given, &ty, CastContext::Implicit).then_some(ty);
    }
    let name = builtin::entry("pg_type", parameter)?.text("typname");
    let fits = match name.strip_prefix("any").map(|shape| shape.trim_start_matches("compatible")) {
        Some("array") => given.element().is_some(),
        Some("nonarray") => given.element().is_none(),
        Some("enum") => given.category() == Category::Enum,
        Some("range") => matches!(given, Type::Range(_)),
        Some("multirange") => matches!(given, Type::Multirange(_)),
        shape => shape.is_some(),
    };
    (fits || given == Type::Unknown).then_some(Type::Void)
}

/// Whether the arguments of polymorphic parameters imply one element type. Each pair has the oid of a
/// parameter's type, and the type of its argument.
pub(super) fn agree(pairs: impl Iterator<Item = (u32, Type)>) -> bool {
    let (mut same, mut compatible) = (Vec::new(), Vec::new());
    for (parameter, given) in pairs.filter(|(_, given)| *given != Type::Unknown) {
        match builtin::entry("pg_type", parameter).map_or("", |ty| ty.text("typname")) {
            "anyelement" | "anynonarray" | "anyenum" => same.push(given),
            "anyarray" => same.extend(given.element()),
            "anyrange" | "anymultirange" => same.extend(given.subtype()),
            "anycompatible" | "anycompatiblenonarray" => compatible.push(given),
            "anycompatiblearray" => compatible.extend(given.element()),
            _ => {}
        }
    }
    same.windows(2).all(|two| two[0].same_base(two[1]))
        && (compatible.is_empty() || isochrone_types::common_type(&compatible, "").is_ok())
}

/// A function of PostgreSQL, if it can take the arguments.
fn listed_candidate(function: Entry, arguments: &[Argument], rank: usize) -> Option<Candidate> {
    let (name, element) = (function.text("proname"), function.oid("provariadic"));
    let types = Vec::from_iter(function.oids("proargtypes"));
    let gathers = element != 0 && arguments.iter().all(|a| !a.spread && a.name.is_none());
    let positions = parameters::positions(name, arguments)?;
    if !gathers
        && !agree(arguments.iter().zip(&positions).filter_map(|(a, at)| Some((*types.get(*at)?, a.value.ty))))
    {
        return None;
    }
    let type_at =
        |at: &usize| if gathers && at + 1 >= types.len() { Some(element) } else { types.get(*at).copied() };
    let declared: Vec<u32> = positions.iter().map(type_at).collect::<Option<_>>()?;
    let wanted = arguments.iter().zip(&declared).map(|(a, oid)| wanted_by(*oid, a.value.ty));
    let wanted = wanted.collect::<Option<_>>()?;
    let is_given = |at| positions.contains(&at) || parameters::default(name, at).is_some();
    (0..types.len()).all(is_given).then_some(Candidate { wanted, declared, gathers, rank, fit: None })
}

impl Binder<'_> {
    /// The routines of users that a call may mean.
    pub(super) fn routines_for(&self, call: &ast::Call) -> Vec<Arc<Routine>> {
        // Earlier releases had no syntax of its own for `normalize`.
        let is_plain = !call.special || call.name.name == "normalize" && self.is_earlier_text();
        let names = self.catalog.names().filter(|n| is_plain && n.snapshot.routines.all().next().is_some());
        names.map(|names| self.present_routines(&call.name, names)).unwrap_or_default()
    }

    /// What a built-in function of this name would be registered as; `None` if its schema has none. Those of
    /// extensions may be called by any schema.
    pub(super) fn built_in_name(&self, Name { schema, name, .. }: &Name) -> Result<Option<String>, Error> {
        match schema.as_deref() {
            None | Some(SYSTEM) => Ok(Some(name.clone())),
            Some("information_schema") if name.starts_with("_pg_") => Ok(Some(name.clone())),
            _ if extension_of(name).is_some() => Ok(Some(name.clone())),
            Some(schema) if self.is_schema_of(name.strip_suffix("_reset"), schema) => Ok(Some(name.clone())),
            Some(schema) if self.is_schema_of(extension_of_aggregate(name), schema) => Ok(Some(name.clone())),
            Some(schema) if let Some(f) = log_functions::find(&format!("{schema}.{name}")) => {
                Ok(Some(f.name.to_owned()))
            }
            Some(schema) if !self.catalog.has_schema(schema) => Err(no_schema(schema)),
            Some(_) => Ok(None),
        }
    }

    fn is_schema_of(&self, extension: Option<&str>, schema: &str) -> bool {
        extension.and_then(|extension| self.catalog.names()?.extension_schema(extension)) == Some(schema)
    }

    /// The routine that a call means; `None` if none fits, or a built-in function fits better.
    pub(super) fn choose_routine(
        &self,
        name: &ast::ObjectName,
        routines: Vec<Arc<Routine>>,
        arguments: &[Argument],
        procedure: bool,
    ) -> Result<Option<Fit>, Error> {
        check_list(arguments.len())?;
        let is_earlier = self.is_earlier_text();
        let names = self.catalog.names().filter(|_| !is_earlier);
        let path = names.map(|names| names.schemas(true)).unwrap_or_default();
        let rank = |schema| path.iter().position(|s| *s == schema).unwrap_or(0);
        let mut all = Vec::new();
        for routine in routines {
            compile::step();
            let rank = names.and_then(|names| names.schema_name(routine.schema)).map_or(0, rank);
            let Some(fit) = Fit::new(routine, arguments, self) else { continue };
            all.push(Candidate {
                wanted: fit.wanted().collect(),
                declared: fit.places.iter().map(|place| place.1.oid()).collect(),
                gathers: fit.gathers,
                rank,
                fit: Some(fit),
            });
        }
        if !is_earlier && !procedure && name.meaning == ast::Meaning::Unknown {
            if self.is_literal_cast(name, arguments) {
                return Ok(None);
            }
            all.extend(self.built_in_candidates(name, arguments, rank(SYSTEM)));
        }
        // A domain counts only where all types match exactly.
        let is_exact =
            |c: &Candidate| arguments.iter().zip(&c.wanted).all(|(a, ty)| a.declared.same_base(*ty));
        if !is_earlier && all.iter().any(is_exact) {
            all.retain(is_exact);
        }
        let mut left = best(all, arguments);
        if left.len() > 1
            && let Some(fit) = left.iter().find_map(|c| c.fit.as_ref())
        {
            let call = shown_call(&name.parts.to_string(), arguments);
            let message = format!("{} {call} is not unique", fit.routine.kind());
            return Err(Error::new(SqlState::AMBIGUOUS_FUNCTION, message)
                .with_hint("You might need to add explicit type casts."));
        }
        let may_be_hidden = is_earlier && !procedure;
        let fit = left.pop().and_then(|candidate| candidate.fit);
        Ok(fit.filter(|fit| !(may_be_hidden && self.was_hidden(name, arguments, fit))))
    }

    /// Is the call `type('literal')`? That is a cast, whatever functions have the name. A string that is no
    /// value of the type is left to them, as in earlier releases.
    fn is_literal_cast(&self, name: &Name, arguments: &[Argument]) -> bool {
        let [Argument { name: None, spread: false, value, .. }] = arguments else { return false };
        let (Kind::Const(literal), Type::Unknown, None) = (&value.kind, value.ty, &name.schema) else {
            return false;
        };
        let is_built_in =
            |ty: &Type| ty.category() != Category::Pseudo && builtin::entry("pg_type", ty.oid()).is_some();
        let ty = Type::all_scalar().find(|ty| ty.name() == name.name).filter(is_built_in);
        ty.is_some_and(|ty| literal.as_str().is_none_or(|text| parse_text(&ty, text, self.settings).is_ok()))
    }

    fn built_in_candidates(
        &self,
        Name { schema, name, .. }: &Name,
        arguments: &[Argument],
        rank: usize,
    ) -> Vec<Candidate> {
        let listed = builtin::functions_named(name);
        if schema.as_ref().is_some_and(|schema| !self.is_schema_of(extension_of(name), schema)) {
            return Vec::new();
        } else if schema.is_none() && !listed.is_empty() {
            let functions = listed.iter().filter_map(|oid| builtin::entry("pg_proc", *oid));
            return functions.filter_map(|f| listed_candidate(f, arguments, rank)).collect();
        }
        let mut created = self.catalog.names().into_iter().flat_map(|names| names.snapshot.extensions());
        let rank = match extension_of(name) {
            Some(extension) if created.any(|e| e.name == extension) => usize::MAX,
            // The list of PostgreSQL's functions leaves out some of the system's.
            None if name.starts_with("pg_") => rank,
            _ => return Vec::new(),
        };
        let wanted = self.registered_types(name, arguments).filter(|types| types.len() == arguments.len());
        Vec::from_iter(wanted.map(|wanted| Candidate {
            declared: wanted.iter().map(|ty| ty.oid()).collect(),
            wanted,
            gathers: false,
            rank,
            fit: None,
        }))
    }

    /// The types that a built-in function of this name would convert the arguments to.
    fn registered_types(&self, name: &str, arguments: &[Argument]) -> Option<Vec<Type>> {
        let types: Vec<Type> =
            arguments.iter().map(|a| a.name.is_none().then_some(a.value.ty)).collect::<Option<_>>()?;
        resolve_function(name, &types)
            .map(|f| f.arg_types)
            .or_else(|_| resolve_set_function(name, &types).map(|f| f.arg_types))
            .ok()
            .or_else(|| aggregate::aggregate(name, &types).ok().flatten().map(|a| a.arg_types))
            .or_else(|| self.catalog.function(name, &types).map(|f| f.args.clone()))
    }

    /// Could an earlier release have stored the text at hand (FR1)?
    pub(super) fn is_earlier_text(&self) -> bool {
        match (&self.stored, self.innermost_view().and_then(|holder| holder.view.as_ref())) {
            (Some(stored), _) => !stored.is_bound && !self.is_new_text(),
            (_, Some(view)) => !is_bound(&view.query),
            _ => self.standard_body().is_some_and(|routine| !is_bound(&routine.body)),
        }
    }

    /// In earlier releases, a column went before these two keywords.
    pub(super) fn was_column(&self, call: &ast::Call) -> bool {
        call.special
            && matches!(&*call.name.name, "current_role" | "current_schema")
            && self.is_earlier_text()
            && self.resolve(None, None, &call.name.name).is_ok()
    }

    /// FR1: a built-in function went first unless more arguments had exactly the routine's types. In the
    /// expressions of a table it always did.
    fn was_hidden(&self, name: &Name, arguments: &[Argument], fit: &Fit) -> bool {
        name.schema.is_none()
            && builtin::was_function(&name.name)
            && self.registered_types(&name.name, arguments).is_some_and(|types| {
                self.stored.is_some() || exact(arguments, types.into_iter()) >= exact(arguments, fit.wanted())
            })
    }

    /// Applies the schema of `OPERATOR(schema.op)` to the operands of a built-in operator. Those of
    /// extensions may be named by any schema.
    pub(super) fn qualify_operands(
        &mut self,
        op: &ast::Operator,
        operands: &mut [&mut Expr],
    ) -> Result<(), Error> {
        let Some(schema) = op.schema.as_deref().filter(|_| !self.is_earlier_text()) else { return Ok(()) };
        let element = |e: &Expr| e.ty.element().unwrap_or(e.ty);
        if schema == SYSTEM {
            for e in operands.iter_mut().filter(|e| e.ty == Type::Citext) {
                **e = self.cast_to(e.clone(), Type::Text, CastContext::Explicit)?;
            }
            return Ok(());
        } else if !self.catalog.has_schema(schema) {
            return Err(no_schema(schema));
        }
        let types = Vec::from_iter(operands.iter().map(|e| element(e)));
        let (left, right) = ((operands.len() > 1).then(|| operands[0].ty), operands[operands.len() - 1].ty);
        // `intarray` has its own of these.
        let compares_integers = matches!(&*op.symbol, "&&" | "@>" | "<@") && types.contains(&Type::Int4);
        if types.iter().any(|ty| ty.extension().is_some())
            || extension_of_operator(&op.symbol, left, right).is_some()
            || compares_integers && self.is_schema_of(Some("intarray"), schema)
            || matches!(types[..], [l, r] if Self::is_trigram_operation(&op.symbol, [l, r]))
        {
            return Ok(());
        }
        let mut words = Vec::from_iter(operands.iter().map(|e| self.type_name(e.ty)));
        words.insert(words.len() - 1, format!("{schema}.{}", op.symbol));
        Err(Error::new(SqlState::UNDEFINED_FUNCTION, format!("operator does not exist: {}", words.join(" "))))
    }
}
