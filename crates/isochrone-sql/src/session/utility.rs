//! A parsed statement, by who runs it. What parses but is not built is refused here with 0A000 and its name.

use isochrone_catalog::opaque::Opaque;
use isochrone_catalog::settings::parse_bool;
use isochrone_kv::Isolation;
use isochrone_syntax::ast::{self, Ddl, Dml, IsolationLevel, TableSource, TransactionModes, Utility};
use isochrone_syntax::parser;
use isochrone_syntax::stack::Tree;
use isochrone_types::Error;

use super::AsOf;
use super::ddl::select_into;

/// How a transaction is to be.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Modes {
    /// ISOLATION LEVEL.
    pub isolation: Option<Isolation>,
    /// The level was named READ UNCOMMITTED, which runs as READ COMMITTED.
    pub uncommitted: bool,
    /// READ ONLY or READ WRITE.
    pub read_only: Option<bool>,
    /// DEFERRABLE or NOT DEFERRABLE.
    pub deferrable: Option<bool>,
    /// AS OF SYSTEM TIME.
    pub as_of: Option<AsOf>,
}

impl Modes {
    pub(crate) fn new(written: &TransactionModes) -> Result<Modes, Error> {
        let as_of = written.as_of.as_deref().map(AsOf::new).transpose()?;
        if as_of.is_some() && written.read_only == Some(false) {
            return Err(Error::syntax("AS OF SYSTEM TIME specified with READ WRITE mode"));
        }
        let isolation = written.isolation.map(|level| match level {
            IsolationLevel::ReadUncommitted | IsolationLevel::ReadCommitted => Isolation::ReadCommitted,
            IsolationLevel::RepeatableRead => Isolation::RepeatableRead,
            IsolationLevel::Serializable => Isolation::Serializable,
        });
        let uncommitted = written.isolation == Some(IsolationLevel::ReadUncommitted);
        Ok(Modes {
            isolation,
            uncommitted,
            read_only: written.read_only,
            deferrable: written.deferrable,
            as_of,
        })
    }
}

/// A statement that can be run. Its clones share the tree.
#[derive(Clone, Debug)]
pub enum Statement {
    /// For the planner.
    Query(Opaque<Tree<ast::Dml>>),
    /// For `isochrone_ddl`.
    Ddl(Opaque<Tree<ast::Ddl>>),
    /// For the session itself.
    Utility(Opaque<Tree<Utility>>),
}

impl Statement {
    /// Its tree, if the session runs it by itself.
    pub fn utility(&self) -> Option<&Utility> {
        if let Statement::Utility(tree) = self { Some(tree) } else { None }
    }

    /// Whether the session looks into the catalog for it. Everything else must work without a schema lease
    /// too, above all the end of a transaction.
    pub fn needs_catalog(&self) -> bool {
        use Utility::{Checkpoint, Close, Deallocate, Discard, Setting, Transaction};
        !matches!(
            self.utility(),
            Some(Transaction(_) | Setting(_) | Deallocate(_) | Discard(_) | Close(_) | Checkpoint)
        )
    }
}

/// Parses one statement's text.
pub fn parse_statement(text: &str) -> Result<Statement, Error> {
    lower(parser::parse_statement(text)?)
}

/// Sorts a tree by who runs it.
pub(crate) fn lower(tree: Tree<ast::Statement>) -> Result<Statement, Error> {
    tree.take_apart(|statement, size| match statement {
        ast::Statement::Dml(dml) => Ok(select_into::resolve(size.holding(Box::new(dml)))),
        ast::Statement::Ddl(ddl) => Ok(Statement::Ddl(size.holding(ddl).into())),
        ast::Statement::Utility(utility) => Ok(Statement::Utility(size.holding(utility).into())),
        ast::Statement::Unsupported(statement) => Err(statement.error()),
    })
}

/// A copy of the statement inside PREPARE, EXPLAIN or COPY, which is the `verb`. It must be for the planner.
pub(crate) fn inner_query(
    outer: &Tree<Utility>,
    inner: &ast::Dml,
    verb: &str,
) -> Result<Opaque<Tree<ast::Dml>>, Error> {
    match select_into::resolve(outer.derive(|_| inner.clone())) {
        Statement::Query(tree) => Ok(tree),
        _ => Err(Error::unsupported(format!("{verb} of SELECT INTO"))),
    }
}

/// The value of a Boolean option, which is true if none is given.
pub(crate) fn is_on(option: &ast::UtilityOption) -> Result<bool, Error> {
    let value = option.value.as_deref().map_or(Some(true), parse_bool);
    value.ok_or_else(|| Error::syntax(format!("{} requires a Boolean value", option.name.value)))
}

/// The query of CREATE TABLE AS, whose parameters are those of the statement.
pub(crate) fn query_of_ddl(tree: &Tree<Ddl>) -> Option<Tree<Dml>> {
    let Ddl::CreateTableAs(create) = &**tree else { return None };
    let TableSource::Query(query) = &create.source else { return None };
    Some(tree.derive(|_| Dml::Query(query.clone())))
}

/// The query of an EXPLAIN or a DECLARE, which is `statement`, a part of `tree`.
pub(crate) fn query_of(
    tree: &Tree<Utility>,
    statement: &Utility,
) -> Result<Option<Opaque<Tree<Dml>>>, Error> {
    match statement {
        Utility::Declare(declare) => Ok(Some(tree.derive(|_| Dml::Query(declare.query.clone())).into())),
        Utility::Explain(explain) => match &explain.statement {
            ast::Statement::Dml(dml) => inner_query(tree, dml, "EXPLAIN").map(Some),
            ast::Statement::Utility(inner) => query_of(tree, inner),
            ast::Statement::Ddl(ddl) => Err(Error::unsupported(format!("EXPLAIN of {}", ddl.tag()))),
            ast::Statement::Unsupported(statement) => Err(statement.error()),
        },
        _ => Ok(None),
    }
}
