//! The definitions that cluster version 2 has stored as text with names in it, until they are migrated.
//!
//! If such a name stopped resolving, whoever took it next would decide what the definition means.
//!
//! Invariants
//!   DN2  No rename changes what such a definition means. It is bound in the catalog before the statement, and
//!        stored again. A restricted body is never rewritten: it may lose what it names, labels aside, but it
//!        does not fall to an object of another role (0A000).
//!   DN3  No role creates, renames or replaces an object so that another role's definition begins to use it
//!        (42501).

use std::collections::BTreeSet;

use isochrone_catalog::bound::Address;
use isochrone_catalog::permissions::denied;
use isochrone_catalog::stored::search_word;
use isochrone_catalog::{CatalogSnapshot, Names};
use isochrone_plan::definition::trial;
use isochrone_types::Error;

use super::definitions::{self, Definition};
use super::lost::{COLUMN, LABEL, LostName, lost_names};
use crate::DdlContext;

/// A quick test whether a definition that is not bound may have one of these names.
pub(super) fn may_name(lost: &[LostName]) -> impl Fn(Definition) -> bool {
    /// Looking for more takes longer than binding.
    const WORDS_MAX: usize = 64;
    // Escapes can spell a label in many ways, so only binding tells whether a text has it.
    let words = Vec::from_iter(
        lost.iter().map(|l| if l.kind == LABEL { String::new() } else { search_word(&l.name) }),
    );
    move |definition| {
        !definition.is_bound() && {
            let text = definition.text.to_ascii_lowercase();
            // The schema of its table is where its own names are looked up.
            words.len() > WORDS_MAX
                || words.iter().any(|word| text.contains(word))
                || lost.iter().any(|l| l.oid == definition.site.holder())
        }
    }
}

/// Stores the definitions again whose names no longer mean the same (DN2).
pub(super) fn follow_renames(
    ctx: &mut DdlContext<'_>,
    before: &Names,
    lost: &[LostName],
) -> Result<(), Error> {
    let (catalog, may_name) = (ctx.catalog(), may_name(lost));
    if definitions::unbound(&catalog).next().is_none() {
        return Ok(());
    }
    // Aliases and the literals of rows rely on the positions of columns that they do not name.
    let gained = lost_names(&catalog, &before.snapshot);
    let has_new_layout = lost.iter().chain(&gained).any(|name| name.kind == COLUMN && !name.is_renamed);
    if !has_new_layout && !lost.iter().any(|name| name.is_renamed) {
        return Ok(());
    }
    for definition in
        definitions::unbound(&catalog).filter(|d| needs_migration(d) && (has_new_layout || may_name(*d)))
    {
        ctx.settings.interrupt.check()?;
        if definition.is_in_reach(ctx)
            && let Some(Ok(meant)) = definition.within(&before.snapshot).map(|old| old.bound(before))
            && definition.bound(&ctx.names()).ok().is_none_or(|now| now != meant)
        {
            definition.replace(ctx, meant)?;
        }
    }
    Ok(())
}

/// Holds DN2 for a restricted body. Gives the dropped object that it cannot do without.
pub(super) fn check_restricted(
    ctx: &DdlContext<'_>,
    before: &Names,
    lost: &[LostName],
    body: Definition,
) -> Result<Option<Address>, Error> {
    let (used, Ok(())) = trial(before, body.site, body.text) else { return Ok(None) };
    let Some(cause) = lost.iter().find(|name| name.kind != COLUMN && used.contains(&name.oid)) else {
        return Ok(None);
    };
    let names = ctx.names();
    let (uses, result) = trial(&names, body.site, body.text);
    let owner = names.snapshot.origin(body.owned(&names.snapshot)).ageless();
    if (result.is_ok() || cause.kind != LABEL)
        && uses.difference(&used).all(|oid| names.snapshot.admits(owner, *oid))
    {
        Ok(None)
    } else if cause.is_renamed {
        let (LostName { kind, name, .. }, dependent) = (cause, body.describe(ctx));
        Err(Error::unsupported(format!("this change of {kind} \"{name}\", which {dependent} names,"))
            .with_hint("Drop that definition first, and create it again afterwards."))
    } else {
        Ok(Some(Address::of(cause.oid)))
    }
}

/// Refuses a statement after which another role's definition would use an object that it did not use (DN3).
pub(super) fn check_captures(ctx: &DdlContext<'_>, before: &Names) -> Result<(), Error> {
    let names = ctx.names();
    if names.is_superuser() || ctx.state.overlay.is_none() {
        return Ok(());
    }
    for taken in lost_names(&names.snapshot, &before.snapshot)
        .iter()
        .filter(|name| ![LABEL, COLUMN].contains(&name.kind))
    {
        let word = search_word(&taken.name);
        for definition in definitions::unbound(&names.snapshot) {
            ctx.settings.interrupt.check()?;
            let has_it = |names, d: Definition| trial(names, d.site, d.text).0.contains(&taken.oid);
            if definition.text.to_ascii_lowercase().contains(&word)
                && !names.snapshot.owns(names.role, definition.owned(&names.snapshot))
                && has_it(&names, definition)
                // The text may have followed a rename, so all earlier texts of its table or routine count.
                && !definitions::of(&before.snapshot, definition.site.holder()).into_iter().any(|d| has_it(before, d))
            {
                let (LostName { kind, name, .. }, dependent) = (taken, definition.describe(ctx));
                return Err(denied(format!("{kind} \"{name}\" would change the meaning of {dependent}"))
                    .with_hint("Choose another name, or ask the owner to create that definition again."));
            }
        }
    }
    ctx.settings.interrupt.check()
}

fn needs_migration(definition: &Definition) -> bool {
    !definition.is_bound() && !definition.is_restricted()
}

/// The tables, domains and routines that have definitions for [`migrate`].
pub fn to_migrate(catalog: &CatalogSnapshot) -> BTreeSet<u32> {
    definitions::unbound(catalog).filter(needs_migration).map(|definition| definition.site.holder()).collect()
}

/// Binds the definitions of one of them. One that has lost what it names stays as it is, with a warning.
pub async fn migrate(ctx: &mut DdlContext<'_>, holder: u32) -> Result<(), Error> {
    ctx.begin().await?;
    let names = ctx.names();
    for definition in definitions::of(&names.snapshot, holder).into_iter().filter(needs_migration) {
        ctx.settings.interrupt.check()?;
        match definition.bound(&names) {
            Ok(text) => definition.replace(ctx, text)?,
            Err(error) => tracing::warn!(
                database_oid = names.snapshot.database,
                object = ?definition.describe(ctx),
                error = ?error.message,
                "a stored definition cannot be migrated; create it again"
            ),
        }
    }
    Ok(())
}
