//! SQL-standard bodies, written after `RETURN` or `BEGIN ATOMIC`. Their names are bound when the routine is
//! created, while those of a quoted body are bound when it runs.

use std::sync::Arc;

use isochrone_types::{Datum, Error, Settings, Type};

use super::lexer::Lexer;
use super::variables::{Variable, Variables};
use super::{Call, plpgsql};
use crate::bind::formula::fixed_settings;
use crate::bind::view::define_statement;
use crate::catalog::routines::{BodyNames, Declared, Routine};
use crate::catalog::{Names, SessionView};
use crate::descriptor::ViewDescriptor;
use crate::session::script;
use crate::settings::split_path;

/// What the stored text of `RETURN expression` begins with.
pub(crate) const RETURN_PREFIX: &str = "SELECT ";
/// What follows each statement in the stored text of `BEGIN ATOMIC`.
pub(crate) const STATEMENT_END: &str = ";\n";

/// Is the text after SELECT a single expression, without an alias or a further clause?
fn is_expression(text: &str) -> bool {
    const ENDS: [&str; 10] =
        ["distinct from", ",", "as", "from", "where", "order", "limit", "union", "intersect", "except"];
    let mut tokens = Lexer::new(text);
    loop {
        tokens.skip(&ENDS);
        if !tokens.eat(ENDS[0]) {
            return tokens.is_done();
        }
    }
}

impl Routine {
    /// The schemas of its `SET search_path`.
    pub(crate) fn search_path(&self) -> Option<Vec<String>> {
        self.config.iter().find(|(name, _)| name == "search_path").map(|(_, path)| split_path(path))
    }

    /// How the body is bound if its stored form does not say.
    ///
    /// Cluster version 2 stores a SQL-standard body as a quoted one with a search path and a fixed layout. A quoted
    /// body that looks the same is restricted too, and so is a definer whose path may have been reset.
    /// A body that creates objects must be able to find them.
    pub(crate) fn implied_names(&self) -> BodyNames {
        if self.plpgsql || self.search_path().is_none() && !self.definer {
            return BodyNames::Quoted;
        }
        let statements = Vec::from_iter(script::statements(&self.body).map(|range| &self.body[range]));
        let is_return =
            statements == [&self.body] && self.body.strip_prefix(RETURN_PREFIX).is_some_and(is_expression);
        // An empty statement has left an end of its own.
        let is_atomic = self.body.ends_with(STATEMENT_END)
            && self.body.replace(STATEMENT_END, "") == statements.concat().replace(STATEMENT_END, "");
        let creates = statements.iter().any(|text| script::first_word(text) == "create");
        if (is_return || is_atomic) && !creates { BodyNames::Restricted } else { BodyNames::Quoted }
    }

    /// Can the body be bound before a call? PostgreSQL takes no other SQL-standard body.
    pub(crate) fn can_bind_ahead(&self) -> bool {
        !self.types().any(|ty| matches!(ty, Declared::Any(..)))
            && script::statements(&self.body).all(|range| script::is_query(&self.body[range]))
    }
}

/// The catalog as the statements of a SQL routine see it: with its parameters.
pub(crate) fn scope(
    routine: &Arc<Routine>,
    names: &Names,
    settings: &Settings,
) -> Result<SessionView, Error> {
    let call = Call::new(routine, names, settings, |ty| Ok(ty.or(Type::Record)))?;
    let program = plpgsql::compile(&call, names, settings)?;
    let mut visible = Vec::new();
    for binding in program.bindings.iter().rev() {
        let value = (Datum::Null, settings.catalog.plain(program.slots[binding.slot].ty)?);
        let (label, name) = (binding.label.clone(), binding.name.clone());
        visible.push(Variable { label, name, slot: binding.slot, value });
    }
    let (conflict, routine) = (program.conflict, Some(routine.clone()));
    let variables = Variables { visible, conflict, routine, ..Variables::default() };
    Ok(SessionView::detached(names).within(Some(Arc::new(variables)), false))
}

/// The routine with a record of what the names in its body stand for now.
pub(crate) fn record(routine: &Routine, names: &Names, settings: &Settings) -> Result<Routine, Error> {
    let catalog = scope(&Arc::new(routine.clone()), names, settings)?;
    let end = if routine.body.ends_with(STATEMENT_END) { STATEMENT_END } else { "" };
    let (mut body, mut all) = (String::new(), Vec::new());
    for range in script::statements(&routine.body) {
        let ViewDescriptor { query, mut sources, .. } =
            define_statement(&catalog, settings, &routine.body[range])?;
        for (start, end, _) in sources.iter_mut().flat_map(|source| &mut source.places) {
            (*start, *end) = (*start + body.len() as u32, *end + body.len() as u32);
        }
        all.append(&mut sources);
        body.extend([&query, end]);
    }
    Ok(Routine { body, names: BodyNames::Recorded(all.into()), ..routine.clone() })
}

/// The routine with what can be recorded of its body, for dumps; `None` if the body is shown as a string.
pub(crate) fn as_recorded(routine: &Routine, names: &Names) -> Option<Routine> {
    match routine.names {
        BodyNames::Recorded(_) => Some(routine.clone()),
        // As a string it would be restored as a quoted body, without any restriction.
        BodyNames::Restricted => {
            let settings = fixed_settings(&SessionView::detached(names));
            let recorded = routine.can_bind_ahead().then(|| record(routine, names, &settings).ok()).flatten();
            // PostgreSQL cannot load a body that does not bind ahead, but a definer must not lose its restriction.
            recorded.or_else(|| routine.definer.then(|| routine.clone()))
        }
        BodyNames::Quoted => None,
    }
}
