//! SQL-standard bodies, written after `RETURN` or `BEGIN ATOMIC`. Their names are bound when the routine is
//! created, while those of a quoted body are bound when it runs.

use std::sync::Arc;

use isochrone_catalog::descriptor::ViewDescriptor;
use isochrone_catalog::routines::body::STATEMENT_END;
use isochrone_catalog::routines::call::Call;
use isochrone_catalog::routines::{BodyNames, Routine};
use isochrone_catalog::{Names, SessionView};
use isochrone_syntax::script;
use isochrone_types::{Error, Settings, Type};

use crate::bind::formula::fixed_settings;
use crate::bind::view::define_statement;

/// The catalog as the statements of a SQL routine see it: with its parameters.
pub fn scope(routine: &Arc<Routine>, names: &Names, settings: &Settings) -> Result<SessionView, Error> {
    let call = Call::new(routine, names, settings, |ty| Ok(ty.or(Type::Record)))?;
    let variables = names.db.interpreter().variables(&call, settings)?;
    Ok(SessionView::detached(names).within(Some(Arc::new(variables)), false))
}

/// The routine with a record of what the names in its body stand for now.
pub fn record(routine: &Routine, names: &Names, settings: &Settings) -> Result<Routine, Error> {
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
pub fn as_recorded(routine: &Routine, names: &Names) -> Option<Routine> {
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
