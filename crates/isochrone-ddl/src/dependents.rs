//! After each DDL statement: do the stored definitions still mean what they meant?
//!
//! Definitions are text. If a name in one stopped resolving, whoever took that name next would decide what the
//! definition means.
//!
//! Invariants
//!   DN1  What a SQL-standard body has recorded exists, and the columns that it uses keep their types.
//!   DN2  No definition stops binding, or falls to an object of another role, because a relation, a type, a routine
//!        or an enum label loses its name. Such a drop is 2BP01, or with CASCADE drops the definition too. Such a
//!        rename is 0A000.
//!   DN3  No role creates, renames or replaces an object so that another role's definition begins to use it (42501).
//!
//! A restricted body ([`BodyNames::Restricted`]) may be a quoted one, so it may lose what it names, labels aside.

mod definitions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::permissions::denied;
use isochrone_catalog::routines::BodyNames;
use isochrone_catalog::stored_tokens::Lexer;
use isochrone_catalog::{CatalogSnapshot, Names, stored};
use isochrone_kv::BoxFuture;
use isochrone_types::Error;

use self::definitions::{Definition, definitions};
use crate::access::{self, policies};
use crate::drop::depended_on;
use crate::{DdlContext, routine};

/// A name that an object has in one catalog and not in another.
struct LostName {
    oid: u32,
    /// The kind of the object, for messages.
    kind: &'static str,
    name: String,
    /// The object is in both, and was renamed or moved.
    is_renamed: bool,
}

const LABEL: &str = "enum label";

fn lost_names(before: &CatalogSnapshot, after: &CatalogSnapshot) -> Vec<LostName> {
    let mut lost = Vec::new();
    let mut compare = |oid, kind, was: (&str, &str), is: Option<(&str, &str)>| {
        if Some(was) != is {
            lost.push(LostName { oid, kind, name: was.1.to_owned(), is_renamed: is.is_some() });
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
        // With other defaults or names of parameters, it takes other calls.
        let now = after
            .routines
            .get(r.oid)
            .map(|is| (new(is.schema), if is.parameters == r.parameters { &*is.name } else { "" }));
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
pub fn settle<'a>(ctx: &'a mut DdlContext<'_>, cascade: bool) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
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
                // New objects need their owners first.
                return access::settle(ctx).and_then(|()| check_captures(ctx, &before));
            }
        }
    })
}

/// Drops the routines whose bodies have lost a source (DN1). True if there was one.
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

/// Finds a definition that the loss of these names has broken, and drops it or refuses (DN2). True if there was one.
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
        let suspects: Vec<_> =
            lost.iter().zip(&words).filter(|(l, word)| l.kind == LABEL || lower.contains(*word)).collect();
        if suspects.is_empty() || !is_in_reach(ctx, definition.holder()) {
            continue;
        }
        let (used, Ok(())) = definition.bind(text, before, ctx.settings) else { continue };
        let Some((cause, _)) = suspects.iter().find(|(l, _)| l.kind == LABEL || used.contains(&l.oid)) else {
            continue;
        };
        let (uses, result) = definition.bind(text, &names, ctx.settings);
        let owner = names.snapshot.origin(definition.owned(&names.snapshot)).ageless();
        let may_fail = matches!(definition, Definition::Body(r) if r.names == BodyNames::Restricted)
            && cause.kind != LABEL;
        if (result.is_ok() || may_fail)
            && uses.difference(&used).all(|oid| names.snapshot.admits(owner, *oid))
        {
            continue;
        }
        let (what, dependent) =
            (format!("{} \"{}\"", cause.kind, cause.name), definition.describe(ctx, text));
        if cause.is_renamed {
            return Err(Error::unsupported(format!("this change of {what}, which {dependent} names,"))
                .with_hint("Drop that definition first, and create it again afterwards."));
        }
        depended_on(ctx, &what, &dependent, cascade)?;
        return definition.remove(ctx, text).await.map(|()| true);
    }
    ctx.settings.interrupt.check().map(|()| false)
}

/// Refuses a statement after which another role's definition would use an object that it did not use (DN3).
fn check_captures(ctx: &DdlContext<'_>, before: &Names) -> Result<(), Error> {
    let names = ctx.names();
    if names.is_superuser() || ctx.state.overlay.is_none() {
        return Ok(());
    }
    for taken in lost_names(&names.snapshot, &before.snapshot).iter().filter(|name| name.kind != LABEL) {
        let word = stored::search_word(&taken.name);
        for (definition, text) in definitions(&names.snapshot) {
            ctx.settings.interrupt.check()?;
            if !text.to_ascii_lowercase().contains(&word)
                || names.snapshot.owns(names.role, definition.owned(&names.snapshot))
                || !definition.bind(text, &names, ctx.settings).0.contains(&taken.oid)
            {
                continue;
            }
            // The text may have followed a rename, so the earlier texts of its table or routine are bound.
            let earlier =
                definitions(&before.snapshot).into_iter().filter(|(d, _)| d.holder() == definition.holder());
            let used =
                BTreeSet::from_iter(earlier.flat_map(|(d, text)| d.bind(text, before, ctx.settings).0));
            if !used.contains(&taken.oid) {
                let (LostName { kind, name, .. }, dependent) = (taken, definition.describe(ctx, text));
                return Err(denied(format!("{kind} \"{name}\" would change the meaning of {dependent}"))
                    .with_hint("Choose another name, or ask the owner to create that definition again."));
            }
        }
    }
    ctx.settings.interrupt.check()
}

/// May this descriptor take the place of the present one, given the bodies that use the table (DN1)?
pub(crate) fn check_change(ctx: &DdlContext<'_>, new: &TableDescriptor) -> Result<(), Error> {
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
