//! Binds definitions once, and prints them with the names of today.
//!
//!     SQL --[bind_new]--> BoundText --[print]--> SQL
//!                          |     ^
//!               [stored_form]   [bound]
//!                          v     |
//!                        the catalog
//!
//! A text is bound twice. The first pass tells how to spell it out (`spelling`), and the second gives the
//! bindings of that spelling. Until the upgrade to cluster version 3 is finished, the catalog gets the printed
//! SQL instead, and [`bound`] binds that again by the rules of earlier releases (ADR 51).

mod citext;
pub(crate) mod extensions;
mod printing;
mod spelling;
mod trigger_rows;
mod typing;
mod upgrade;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};
use std::sync::Arc;

use isochrone_catalog::bound::{Address, Binding, BoundText, is_bound, sql_of};
use isochrone_catalog::call::Call;
use isochrone_catalog::descriptor::{TableDescriptor, ViewDescriptor, ViewSource};
use isochrone_catalog::oids::FIRST_USER_OID;
use isochrone_catalog::relation::CatalogView;
use isochrone_catalog::roles::SUPERUSER;
use isochrone_catalog::routines::body::STATEMENT_END;
use isochrone_catalog::routines::{BodyNames, Routine};
use isochrone_catalog::{Names, SessionView};
use isochrone_syntax::lexer::Lexer;
use isochrone_syntax::parser::{parse_stored_expression, parse_stored_statements};
use isochrone_syntax::print::{separated, when};
use isochrone_syntax::stack::Tree;
use isochrone_syntax::visit::{Visitor, Walk};
use isochrone_syntax::{ast, compile, script};
use isochrone_types::{Error, Settings, Type};

pub use self::printing::{Purpose, print};
pub use self::typing::{Comparison, with_types};
pub use self::upgrade::stored_form;
use crate::bind::formula::fixed_settings;
use crate::bind::notes::Notes;
use crate::bind::opening::with_quoted_rows;
use crate::bind::view::ViewColumn;
use crate::bind::{Binder, Stored};

/// Where a definition stands, which says what its names can refer to.
#[derive(Clone, Copy)]
pub enum Site<'a> {
    /// The default of a column or a domain of this type.
    Default(&'a Arc<TableDescriptor>, Type),
    /// An expression over a table's row, such as a check. A bare literal is of this type.
    Row(&'a Arc<TableDescriptor>, Type),
    /// The condition of a trigger.
    Trigger(&'a Arc<TableDescriptor>),
    /// The default of a parameter of this type.
    Parameter(&'a Arc<Routine>, Type),
    /// A condition of a policy, with its descriptor if it is stored.
    Policy(&'a Arc<TableDescriptor>, Option<&'a Arc<ViewDescriptor>>),
    /// The query of a view, with the view if it is stored.
    View(Option<&'a Arc<TableDescriptor>>),
    /// A SQL-standard body.
    Body(&'a Arc<Routine>),
}

impl<'a> Site<'a> {
    /// The table, view or domain that the definition is a part of.
    pub fn table(self) -> Option<&'a Arc<TableDescriptor>> {
        match self {
            Site::Default(table, _) | Site::Row(table, _) | Site::Trigger(table) | Site::Policy(table, _) => {
                Some(table)
            }
            Site::View(view) => view,
            Site::Parameter(..) | Site::Body(_) => None,
        }
    }

    /// The oid of that, or of the routine.
    pub fn holder(self) -> u32 {
        match self {
            Site::Parameter(routine, _) | Site::Body(routine) => routine.oid,
            _ => self.table().map_or(0, |table| table.oid),
        }
    }

    /// The schema of the holder.
    pub fn schema(self, names: &'a Names) -> &'a str {
        match self {
            Site::Parameter(routine, _) | Site::Body(routine) => names.routine_schema(routine),
            _ => self.table().map_or("", |table| &table.schema),
        }
    }

    /// The stored sources. It is `None` for the sites that cannot have a query.
    pub fn sources(self) -> Option<&'a [ViewSource]> {
        match self {
            Site::Policy(_, condition) => Some(condition.map_or(&[], |condition| &condition.sources)),
            Site::View(view) => Some(view.map_or(&[], |view| view.sources())),
            Site::Body(routine) => Some(routine.sources()),
            _ => None,
        }
    }
}

/// The tree of a definition.
enum Node {
    Expr(ast::Expr),
    Statements { list: Vec<ast::Dml>, is_block: bool },
}

impl Node {
    fn parse(site: Site, sql: &str) -> Result<Tree<Node>, Error> {
        let is_block = sql.ends_with(STATEMENT_END);
        Ok(match site {
            Site::View(_) | Site::Body(_) => {
                parse_stored_statements(sql)?.map(|list| Node::Statements { list, is_block })
            }
            Site::Trigger(table) => {
                trigger_rows::unqualified(parse_stored_expression(sql)?, table).map(Node::Expr)
            }
            _ => parse_stored_expression(sql)?.map(Node::Expr),
        })
    }
}

impl Walk for Node {
    fn walk(&mut self, visitor: &mut dyn Visitor) {
        match self {
            Node::Expr(expr) => expr.walk(visitor),
            Node::Statements { list, .. } => list.walk(visitor),
        }
    }
}

impl Display for Node {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Node::Expr(expr) => expr.fmt(f),
            Node::Statements { list, is_block } => {
                write!(f, "{}{}", separated(list, STATEMENT_END), when(*is_block, STATEMENT_END))
            }
        }
    }
}

/// One definition that is being bound.
struct Binds<'a> {
    catalog: &'a dyn CatalogView,
    settings: &'a Settings,
    site: Site<'a>,
    /// The text that an earlier release stored. Without one, names are looked up as the session sees them.
    old: Option<&'a str>,
}

/// What one pass finds.
#[derive(Default)]
struct Found {
    notes: Notes,
    sources: Vec<ViewSource>,
    columns: Vec<ViewColumn>,
}

/// Binds a new definition as the session means it. For a view, it also gives the columns. The position of
/// an error is one in `sql`.
pub fn bind_new(
    catalog: &dyn CatalogView,
    settings: &Settings,
    site: Site,
    sql: &str,
) -> Result<(BoundText, Vec<ViewColumn>), Error> {
    Binds { catalog, settings, site, old: None }.run(sql)
}

/// Moves an error of [`bind_new`] to its place in the statement, if that has the tokens of `sql` just once.
/// Brackets do not count, since `sql` may have been printed.
pub fn locate(error: Error, sql: &str, statement: &str) -> Error {
    /// A position is not worth more comparisons of tokens.
    const WORK_MAX: usize = 1 << 24;
    let [part, whole] = [sql, statement]
        .map(|text| Vec::from_iter(Lexer::new(text).filter(|token| !matches!(token.text, "(" | ")"))));
    let byte = error.position.and_then(|at| sql.char_indices().nth(at as usize - 1));
    let span = byte.filter(|_| part.len() * whole.len() <= WORK_MAX).and_then(|(byte, _)| {
        let n = part.iter().position(|token| token.start as usize == byte)?;
        let mut found =
            whole.windows(part.len()).filter(|run| run.iter().zip(&part).all(|(a, b)| a.is(b.text)));
        found.next().filter(|_| found.next().is_none()).map(|run| run[n].span())
    });
    span.unwrap_or_default().locate(without_position(error), statement)
}

/// The bound form of a stored definition. One that an earlier release stored is bound now.
pub fn bound(names: &Names, site: Site, stored: &str) -> Result<BoundText, Error> {
    let is_quoted = matches!(site, Site::Body(routine) if !matches!(routine.names, BodyNames::Recorded(_)));
    let mut text = match if is_quoted { None } else { BoundText::decode(stored)? } {
        Some(text) => text,
        None => {
            let catalog = &SessionView::detached(names);
            let sql = if is_quoted { stored } else { sql_of(stored) };
            Binds { catalog, settings: &fixed_settings(catalog), site, old: Some(stored) }
                .run(sql)
                .map_err(without_position)?
                .0
        }
    };
    text.sources.extend_from_slice(site.sources().unwrap_or_default());
    Ok(text)
}

/// A stored definition as SQL for the session's eyes.
pub fn shown(names: &Names, site: Site, stored: &str) -> Result<String, Error> {
    match bound(names, site, stored) {
        Ok(text) => print(&text, site, names, Purpose::Showing),
        // Earlier releases let some definitions lose what they name.
        Err(_) if !is_bound(stored) => print(
            &BoundText { sql: sql_of(stored).to_owned(), ..BoundText::default() },
            site,
            names,
            Purpose::Showing,
        ),
        Err(error) => Err(error),
    }
}

/// Binds a definition of an earlier release on trial. Gives the objects that it names, also if it fails. An
/// array stands for its element type, and a row type for its table.
pub fn trial(names: &Names, site: Site, stored: &str) -> (BTreeSet<u32>, Result<(), Error>) {
    let (catalog, mut objects) = (&SessionView::detached(names), BTreeSet::new());
    let binds = Binds { catalog, settings: &fixed_settings(catalog), site, old: Some(stored) };
    let parts = script::statements(stored).map(|range| &stored[range]);
    let result =
        parts.filter(|sql| !matches!(site, Site::Body(_)) || script::is_query(sql)).try_for_each(|sql| {
            let found = RefCell::default();
            let result = binds.gather(&Node::parse(site, sql)?, sql, &found);
            let text = BoundText { bindings: found.into_inner().notes.bindings, ..BoundText::default() };
            for Address { oid, .. } in text.uses(site.holder()) {
                let ty = Type::from_oid(oid).map(|ty| ty.element().unwrap_or(ty));
                let table =
                    ty.and_then(Type::relation).filter(|oid| names.snapshot.table_by_oid(*oid).is_some());
                objects
                    .extend(table.or(ty.map(Type::oid)).or(Some(oid)).filter(|oid| *oid >= FIRST_USER_OID));
            }
            result
        });
    (objects, result)
}

/// The names of a superuser without a search path, who is shown each name with its schema.
pub fn qualifying(names: &Names) -> Names {
    Names { path: [].into(), role: SUPERUSER, ..names.clone() }
}

fn without_position(mut error: Error) -> Error {
    error.position = None;
    error
}

impl Binds<'_> {
    fn run(&self, sql: &str) -> Result<(BoundText, Vec<ViewColumn>), Error> {
        let mut tree = with_quoted_rows(Node::parse(self.site, sql)?, self.old.unwrap_or_default());
        let notes = self.pass(&tree, sql)?.notes;
        let mut second_pass = || {
            let sql = compile::bounded(sql, self.settings, || {
                tree.depth().run(|| tree.walk(&mut spelling::SpellOut(&notes)));
                Ok(tree.to_string())
            })?;
            let Found { notes, sources, columns } = self.pass(&Node::parse(self.site, &sql)?, &sql)?;
            let extensions =
                notes.extensions.into_iter().map(|(at, name)| (at, Binding::Extension(name.into())));
            Ok((BoundText { sql, bindings: extensions.chain(notes.bindings).collect(), sources }, columns))
        };
        // A position would be one in a text that the user has not written.
        second_pass().map_err(without_position)
    }

    fn pass(&self, tree: &Tree<Node>, sql: &str) -> Result<Found, Error> {
        let found = RefCell::default();
        self.gather(tree, sql, &found).map(|()| found.into_inner())
    }

    /// Adds to `found` as far as the binding gets.
    fn gather(&self, tree: &Tree<Node>, sql: &str, found: &RefCell<Found>) -> Result<(), Error> {
        let bind = |catalog: &dyn CatalogView,
                    part: &dyn Fn(&mut Binder) -> Result<Vec<ViewColumn>, Error>| {
            Binder::run(catalog, self.settings, sql, &[], tree.depth(), |binder| {
                binder.enter(tree)?;
                binder.notes = Some(Notes::new(self.old.is_none()));
                let result = binder.record(part);
                found.borrow_mut().notes.extend(binder.notes.take().unwrap_or_default().into_inner());
                result
            })
            .map(|(columns, sources)| {
                found.borrow_mut().columns = columns;
                found.borrow_mut().sources.extend(sources);
            })
        };
        match (&**tree, self.site) {
            (Node::Expr(expr), _) => {
                bind(self.catalog, &|binder| self.expression(binder, expr).map(|()| Vec::new()))?
            }
            (Node::Statements { list, .. }, Site::Body(routine)) => {
                for statement in list {
                    bind(&self.scope_of(routine)?, &|binder| {
                        binder.statement(statement).map(|_| Vec::new())
                    })?;
                }
            }
            (Node::Statements { list, .. }, site) => {
                let [ast::Dml::Query(query)] = &list[..] else {
                    return Err(Error::syntax("a view is defined by a query"));
                };
                bind(self.catalog, &|binder| binder.define_view(query, self.old.and(site.table())))?;
            }
        }
        Ok(())
    }

    fn names(&self) -> Result<&Names, Error> {
        self.catalog.names().ok_or_else(|| Error::internal("a definition needs a catalog"))
    }

    /// The catalog as the statements of a SQL routine see it, which is with its parameters.
    fn scope_of(&self, routine: &Arc<Routine>) -> Result<SessionView, Error> {
        let (names, kind) =
            (self.names()?, if self.old.is_some() { routine.names.clone() } else { BodyNames::Quoted });
        let routine = Arc::new(Routine { names: kind, body: String::new(), ..Routine::clone(routine) });
        let call = Call::new(&routine, names, self.settings, |ty| Ok(ty.or(Type::Record)))?;
        let variables = names.db.interpreter().variables(&call, self.settings)?;
        Ok(SessionView::detached(names).within(Some(Arc::new(variables)), false))
    }

    fn expression(&self, binder: &mut Binder, expr: &ast::Expr) -> Result<(), Error> {
        let (site, names) = (self.site, self.names()?);
        let (entries, ty) = match site {
            Site::Policy(table, stored) => return binder.define_policy(expr, table, self.old.and(stored)),
            Site::Row(table, ty) => (binder.row_entries(table, &table.name).0, ty),
            Site::Trigger(table) => {
                let mut entries = ["old", "new"].map(|row| binder.row_entries(table, row).0).concat();
                // These are not the name of the table, even if it is called `old` or `new`.
                entries.iter_mut().for_each(|entry| entry.schema = None);
                (entries, Type::Bool)
            }
            Site::Default(_, ty) | Site::Parameter(_, ty) => (Vec::new(), ty),
            Site::View(_) | Site::Body(_) => {
                return Err(Error::internal("a query was parsed as an expression"));
            }
        };
        let is_default = matches!(site, Site::Default(..) | Site::Parameter(..));
        let stored = Stored::in_schema(site.schema(names), site.holder(), is_default).yielding(ty);
        binder.define_expression(expr, stored.of_text(self.old.unwrap_or_default()), entries)
    }
}
