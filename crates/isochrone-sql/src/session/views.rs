//! The filling of materialized views.
//!
//! A fill is an INSERT of the view's query, in the transaction that holds the catalog's lock: no DDL and no other
//! refresh runs meanwhile. Its rows count against the transaction's memory (53200).

use std::sync::Arc;

use isochrone_base::Timestamp;
use isochrone_catalog::descriptor::{TableDescriptor, ViewDescriptor};
use isochrone_catalog::{Names, SessionView, permissions};
use isochrone_exec::HostSession;
use isochrone_syntax::ast::{Delete, Dml, ExprKind};
use isochrone_syntax::builder;
use isochrone_syntax::stack::{Depth, Tree};
use isochrone_types::Error;

use super::definitions::{Job, Made};
use super::engine::{Planned, REPLANS_MAX, Ran, make_plan, too_many_replans};
use super::{Session, cursor};

impl Session {
    /// Creates or refreshes a view. Gives the number of rows, if it was filled.
    pub(super) async fn run_view(&mut self, job: Job<'_>) -> Result<Option<String>, Error> {
        let Made::Table(Some(table)) = self.with_ddl(job).await? else {
            return Ok(None);
        };
        // Its query is its owner's code, whoever refreshes it.
        let (role, settings, before) = (self.settings.role(), self.settings.mark(), self.leftovers());
        self.act_as_owner(table.oid);
        let is_other = role != self.settings.role();
        let filled = self.fill_view(table).await;
        self.shared.take_changes();
        self.settings.restore(&settings);
        self.settings_changed();
        if is_other && self.leftovers() != before {
            self.close_statements();
            return Err(permissions::denied(
                "the query of another role's materialized view cannot leave anything in the session",
            ));
        }
        filled
    }

    async fn fill_view(&mut self, mut table: TableDescriptor) -> Result<Option<String>, Error> {
        let options = vec![("security_invoker".to_owned(), "true".to_owned())];
        // For these two statements it is a table, and its query a plain view under a name that no user can give.
        let view = table
            .view
            .take()
            .map(|v| Arc::new(ViewDescriptor { materialized: false, options, ..ViewDescriptor::clone(&v) }));
        let query = TableDescriptor {
            oid: 0,
            schema: "pg_refresh".to_owned(),
            name: table.name.clone(),
            columns: table.columns.clone(),
            view,
            ..TableDescriptor::default()
        };
        let [target, source] = [&table, &query].map(|t| builder::qualified(&t.schema, &t.name));
        let delete = Delete {
            with: None,
            target: builder::target(target.clone()),
            using: Vec::new(),
            filter: None,
            returning: Vec::new(),
        };
        let all = builder::select([ExprKind::Star(Vec::new()).into()], Some(source), None);
        let mut rows = None;
        for statement in [Dml::Delete(Box::new(delete)), Dml::Insert(builder::insert(target, Some(all)))] {
            let planned =
                self.lock_refresh(&Tree::new(Depth::Shallow, || statement), [&table, &query]).await?;
            self.admit(&planned, false).await?;
            let ran = self.run_whole(&planned, Vec::new(), false, &mut cursor::Rows::default()).await?;
            if let Ran::Complete(tag) = ran {
                rows = tag.rsplit(' ').next().map(str::to_owned);
            }
        }
        Ok(rows)
    }

    /// SE1 for a statement that fills a materialized view, in a catalog with these two relations.
    async fn lock_refresh(
        &mut self,
        tree: &Tree<Dml>,
        stand_ins: [&TableDescriptor; 2],
    ) -> Result<Arc<Planned>, Error> {
        for _ in 0..REPLANS_MAX {
            let (stamp, mut catalog) = (self.stamp(), self.snapshot().edit());
            stand_ins.iter().for_each(|&table| catalog.put_table(table.clone(), Timestamp::MIN));
            let catalog =
                SessionView::new(Names { snapshot: Arc::new(catalog), ..self.names() }, self.shared.clone());
            let planned = make_plan(tree, "", &catalog, &[], &[], self.settings.eval())?;
            self.lock_nested(&planned, &[]).await?;
            if self.stamp() == stamp {
                return Ok(planned);
            }
        }
        Err(too_many_replans())
    }
}
