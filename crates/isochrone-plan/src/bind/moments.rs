//! Literals of dates and times in a definition mean what they meant when it was made, whatever the reader's settings.
//!
//! So the definition keeps each one in ISO form, as PostgreSQL shows it. Likewise, a literal that names a type or a
//! routine is kept with its schema. Only binding tells which strings those are.

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_catalog::Names;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::relation::CatalogView;
use isochrone_syntax::Span;
use isochrone_syntax::stack::Depth;
use isochrone_types::{Category, Datum, Error, Settings, Type, text};

use super::lookup::{follows_path, settings_with};
use super::{Binder, Stored};
use crate::expr::Expr;

/// The strings of a text that is being bound.
#[derive(Default)]
pub(super) struct Moments {
    /// By the address of the value, which copies of a literal share.
    strings: BTreeMap<usize, (Arc<str>, Span)>,
    /// Those that were read as dates, times or names, as they are to be kept.
    read: BTreeMap<(u32, u32), String>,
    /// The text is a stored expression, and no query.
    stored: bool,
}

impl Moments {
    /// The text with these literals in ISO form.
    pub fn fix(&self, text: &str) -> String {
        let (mut out, mut copied) = (String::new(), 0);
        for ((start, end), iso) in &self.read {
            out.extend([&text[copied..*start as usize], "'", iso, "'"]);
            copied = *end as usize;
        }
        out + &text[copied..]
    }
}

/// A DEFAULT or CHECK of a table as it is kept. A bare literal is of type `ty`.
pub fn fix_literals(
    catalog: &dyn CatalogView,
    settings: &Settings,
    table: &Arc<TableDescriptor>,
    text: &str,
    ty: Type,
) -> Result<String, Error> {
    if !text.contains(['\'', '$']) {
        return Ok(text.to_owned());
    }
    Binder::run(catalog, settings, text, &[], Depth::Shallow, |binder| {
        binder.moments = Some(Moments { stored: true, ..Moments::default() });
        let cols = binder.table_cols(table);
        let entries = Binder::table_entries(table, &cols, &table.name.as_str().into());
        let e = binder.stored_expr(text, Stored::of(table, false).yielding(ty), entries)?;
        if e.ty == Type::Unknown {
            binder.coerce(e, ty.base())?;
        }
        Ok(binder.moments.take().unwrap_or_default().fix(text))
    })
}

impl Binder<'_> {
    /// A string without a type.
    pub(super) fn string_literal(&mut self, value: Arc<str>, span: Span) -> Expr {
        // The texts of other definitions have no places.
        if self.is_new_text()
            && let Some(moments) = &mut self.moments
            && span.is_known()
        {
            moments.strings.insert(value.as_ptr().addr(), (value.clone(), span));
        }
        Expr::constant(Datum::Text(value), Type::Unknown)
    }

    /// Is the text at hand that of a definition which the session is creating?
    pub(super) fn is_new_text(&self) -> bool {
        let is_own = |moments: &Moments| moments.stored && self.calls.defaults == 0;
        self.moments.as_ref().is_some_and(|moments| is_own(moments) || !self.source.is_empty())
    }

    /// The string was read as this value.
    pub(super) fn note_literal(&mut self, string: &str, value: &Datum, ty: Type) {
        let Some(moments) = &mut self.moments else { return };
        let Some((_, span)) = moments.strings.get(&string.as_ptr().addr()) else { return };
        let element = ty.element().unwrap_or(ty);
        if element.subtype().unwrap_or(element).category() == Category::DateTime {
            moments.read.insert((span.start, span.end), text::to_text(value, &ty, &Settings::default()));
        } else if let Some(names) = self.catalog.names().filter(|_| follows_path(ty)) {
            let qualified =
                text::to_text(value, &ty, &settings_with(&Names { path: [].into(), ..names.clone() }));
            // What is built in stays as it was written.
            if qualified.contains('.') {
                moments.read.insert((span.start, span.end), qualified.replace('\'', "''"));
            }
        }
    }
}
