//! A query AS OF SYSTEM TIME inside a statement that writes. It has a plan, a catalog and a transaction of
//! its own, and the statement reads its rows like those of a system table.

use std::sync::Arc;

use isochrone_base::Timestamp;
use isochrone_catalog::descriptor::{ColumnDescriptor, TableDescriptor, ViewSource};
use isochrone_catalog::past::{check_existed, check_types};
use isochrone_catalog::relation::{CatalogView, VirtualContext, VirtualTable};
use isochrone_catalog::temporary::is_temporary;
use isochrone_kv::BoxFuture;
use isochrone_syntax::ast::{self, ExprKind, Literal};
use isochrone_syntax::stack::Tree;
use isochrone_syntax::visit::{Visitor, Walk};
use isochrone_types::{Datum, Error, Settings, SqlState, Type};

use super::derivation::Derived;
use super::{Binder, BoundQuery};
use crate::Plan;
use crate::expr::Expr;
use crate::rel::{OutCol, Rel};

/// See the module.
pub struct PastQuery {
    /// The moment that it reads.
    pub ts: Timestamp,
    /// It takes the parameters of the statement.
    pub plan: Arc<Plan>,
    /// The catalog that the plan was made with.
    pub catalog: Arc<dyn CatalogView>,
    /// The session's settings, with the types of that catalog.
    pub settings: Settings,
    columns: Vec<ColumnDescriptor>,
}

impl VirtualTable for PastQuery {
    fn schema(&self) -> &str {
        ""
    }

    fn name(&self) -> &str {
        "as_of_system_time"
    }

    fn columns(&self) -> &[ColumnDescriptor] {
        &self.columns
    }

    fn rows<'a>(&'a self, _: VirtualContext<'a>) -> BoxFuture<'a, Result<Vec<Vec<Datum>>, Error>> {
        Box::pin(async { Err(Error::internal("the executor runs a query of the past by its plan")) })
    }
}

/// Collects the names that may stand for WITH queries.
struct BareNames(Vec<String>);

impl Visitor for BareNames {
    fn name(&mut self, name: &mut ast::ObjectName) {
        self.0.extend(name.schema.is_none().then(|| name.name.clone()));
    }
}

fn unsupported(what: &str) -> Error {
    Error::unsupported(format!("{what} AS OF SYSTEM TIME in a statement that writes"))
        .with_hint("Put AS OF SYSTEM TIME into a subquery that reads only tables.")
}

impl Binder<'_> {
    pub(super) fn past_query(
        &mut self,
        query: &ast::Query,
        (ts, catalog): (Timestamp, Arc<dyn CatalogView>),
    ) -> Result<BoundQuery, Error> {
        let (mut query, mut names) = (Box::new(query.clone()), BareNames(Vec::new()));
        query.walk(&mut names);
        if self.cte_scope.iter().any(|(name, _)| names.0.contains(name)) {
            return Err(unsupported("reading an outer WITH query"));
        }
        let settings = Settings { catalog: Default::default(), ..self.settings.clone() };
        let tree = Tree::new(self.depth, || ast::Dml::Query(query));
        let (plan, params) =
            Binder::run(&*catalog, &settings, self.source, &self.params, self.depth, |binder| {
                binder.enter(&tree)?;
                Ok((crate::prepare_here(&tree, binder, &[])?, binder.params.clone()))
            })?;
        self.params = params;
        plan.permitted()?;
        if plan.calls {
            return Err(unsupported("calling a routine"));
        } else if !plan.is_read_only() {
            let message = "a query AS OF SYSTEM TIME can neither change nor lock rows";
            return Err(Error::new(SqlState::READ_ONLY_SQL_TRANSACTION, message));
        }
        for entry in plan.tables().iter().filter_map(|oid| catalog.names()?.snapshot.table_by_oid(*oid)) {
            check_existed(entry)?;
            if is_temporary(&entry.table.schema) {
                return Err(unsupported("reading a temporary table"));
            }
        }
        self.read_in_the_past.extend(plan.tables());
        let (mut columns, mut out) = (Vec::new(), Vec::new());
        for (at, column) in plan.columns().unwrap_or_default().iter().enumerate() {
            let names = catalog.names().zip(self.catalog.names());
            let check = |ty| names.map_or(Ok(()), |(then, now)| check_types(vec![ty], then, now));
            check(column.ty).map_err(|e| e.with_hint("Cast the column to text."))?;
            let domain = plan.domains.iter().find(|domain| domain.0 == at && check(domain.1).is_ok());
            let col = self.new_col(&column.name, column.ty);
            self.domains.extend(domain.map(|domain| (col, domain.1)));
            self.collations.set_column(col, Derived::implicit(plan.collations[at].clone()?.as_ref()));
            columns.push(ColumnDescriptor::new(at as u32 + 1, column.name.clone(), column.ty));
            out.push(OutCol { name: column.name.clone(), col, ty: column.ty });
        }
        let table = Arc::new(PastQuery { ts, plan, catalog, settings, columns });
        let (alias, cols) = (table.name().into(), out.iter().map(|out| out.col).collect());
        Ok(BoundQuery { rel: Rel::Virtual { table, cols, alias }, out })
    }

    /// Computes the strings and NULLs of its select list outside, where they can take the types of their
    /// targets.
    pub(super) fn with_untyped_literals(
        &mut self,
        query: BoundQuery,
        items: &[ast::SelectItem],
    ) -> Result<BoundQuery, Error> {
        let BoundQuery { rel, mut out } = query;
        let mut exprs = Vec::from_iter(out.iter().map(|out| (out.col, Expr::col(out.col, out.ty))));
        // An item's column is known unless it stands between two that may expand.
        let is_single = |(item, _): &(&ast::SelectItem, usize)| {
            !item.expr.to_string().trim_end_matches(')').ends_with(".*")
                && !matches!(item.expr.kind, ExprKind::Star(_))
        };
        let first = items.iter().zip(0..out.len()).take_while(is_single);
        for (item, at) in first.chain(items.iter().rev().zip((0..out.len()).rev()).take_while(is_single)) {
            if matches!(item.expr.kind, ExprKind::Literal(Literal::Null | Literal::String(_))) {
                (out[at].col, out[at].ty) = (self.new_col(&out[at].name, Type::Unknown), Type::Unknown);
                exprs[at] = (out[at].col, self.expr(&item.expr)?);
            }
        }
        Ok(BoundQuery { rel: Rel::Project { input: Box::new(rel), exprs }, out })
    }
}

/// 42703 if a view or a policy uses a column that its table lacks, as only a table of the past can.
pub(super) fn check_source(source: &ViewSource, table: &TableDescriptor) -> Result<(), Error> {
    source.columns.iter().find(|c| c.used && table.column(c.id).is_none()).map_or(Ok(()), |column| {
        let message =
            format!("a view or a policy uses \"{}\", which \"{}\" did not have", column.name, table.name);
        Err(Error::new(SqlState::UNDEFINED_COLUMN, message))
    })
}
