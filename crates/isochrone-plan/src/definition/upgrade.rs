//! Stores definitions in the printed form of older releases until the upgrade is finished.

use isochrone_base::version::BOUND_DEFINITIONS;
use isochrone_catalog::bound::BoundText;
use isochrone_catalog::descriptor::ViewSource;
use isochrone_catalog::{Names, SessionView, stored};
use isochrone_syntax::ast;
use isochrone_syntax::visit::{Visitor, Walk};
use isochrone_types::{Error, upgrade};

use super::{Binds, Node, Purpose, Site, print, qualifying};
use crate::bind::formula::fixed_settings;

/// The text and the sources that the catalog is to have, in the form of the cluster's version.
pub fn stored_form(text: BoundText, site: Site, names: &Names) -> Result<(String, Vec<ViewSource>), Error> {
    if names.db.store().has_version(BOUND_DEFINITIONS) {
        let stored = text.encode();
        return Ok((
            stored,
            text.sources.into_iter().map(|source| ViewSource { places: Vec::new(), ..source }).collect(),
        ));
    }
    let (mut tree, mut named) = (Node::parse(site, &text.sql)?, NamedArguments(&text, false));
    tree.depth().run(|| tree.walk(&mut named));
    if named.1 {
        return Err(upgrade::unsupported("storing named arguments of a built-in function"));
    }
    let names = qualifying(names);
    let sql = print(&text, site, &names, Purpose::Storing)?;
    if site.sources().is_none() {
        let routines =
            text.uses(0).into_iter().filter_map(|used| Some(names.snapshot.routines.get(used.oid)?.oid));
        return Ok((stored::join(&routines.collect(), &sql), Vec::new()));
    }
    let catalog = &SessionView::detached(&names);
    let binds = Binds { catalog, settings: &fixed_settings(catalog), site, old: None };
    let sources = binds.pass(&Node::parse(site, &sql)?, &sql)?.sources;
    Ok((sql, sources))
}

/// Finds a call of a built-in function with named arguments, which cluster version 2 does not know.
struct NamedArguments<'a>(&'a BoundText, bool);

impl Visitor for NamedArguments<'_> {
    fn call(&mut self, call: &mut ast::Call) {
        let is_known = self.0.at(call.name.span).is_some() || call.name.name == "make_interval";
        self.1 |= !is_known && call.args.iter().any(|argument| argument.name.is_some());
    }
}
