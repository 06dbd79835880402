//! VACUUM and ANALYZE. Old row versions are removed in the background, so VACUUM only takes its locks and
//! brings vector indexes up to date.

use std::sync::Arc;

use isochrone_catalog::descriptor::{IndexState, TableDescriptor};
use isochrone_ddl::vector_index::{self, Target};
use isochrone_pgwire::face::TxnStatus;
use isochrone_syntax::ast::{Ident, Maintenance};
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState};

use super::Session;
use super::utility::is_on;

/// Checks the options, and tells whether statistics are wanted.
fn analyzes(statement: &Maintenance, tag: &str) -> Result<bool, Error> {
    let mut analyzes = !statement.vacuum;
    for option in &statement.options {
        match (&*option.name, statement.vacuum) {
            ("analyze", true) => analyzes = is_on(option)?,
            ("index_cleanup" | "parallel", true) | ("buffer_usage_limit", _) => {}
            ("verbose" | "skip_locked", _)
            | ("full" | "freeze" | "disable_page_skipping" | "truncate" | "process_toast", true)
            | ("process_main" | "skip_database_stats" | "only_database_stats", true) => _ = is_on(option)?,
            (name, _) => return Err(Error::syntax(format!("unrecognized {tag} option \"{name}\""))),
        }
    }
    Ok(analyzes)
}

impl Session {
    /// Gives the command tag.
    pub(super) async fn maintain(
        &mut self,
        statement: &Maintenance,
        last: bool,
    ) -> Result<&'static str, Error> {
        let tag = if statement.vacuum { "VACUUM" } else { "ANALYZE" };
        let (analyzes, ends_here) = (analyzes(statement, tag)?, last && self.block.status == TxnStatus::Idle);
        if statement.vacuum && !ends_here {
            return Err(Error::new(
                SqlState::ACTIVE_SQL_TRANSACTION,
                "VACUUM cannot run inside a transaction block",
            ));
        }
        let is_alone = statement.vacuum || ends_here && self.txn.is_none();
        let tables = self.tables_to_maintain(statement).await?;
        for (name, columns) in statement.tables.iter().filter(|(_, columns)| !columns.is_empty()) {
            self.check_analyzed_columns(name, columns)?;
        }
        if statement.vacuum {
            for table in &tables {
                self.maintain_vector_indexes(table).await?;
            }
        }
        if analyzes {
            self.analyze_tables(tables, is_alone).await?;
        }
        Ok(tag)
    }

    /// Locks the named tables and their partitions, and gives those that hold rows. The tables of a whole
    /// database are locked only to see which SKIP_LOCKED leaves out.
    async fn tables_to_maintain(
        &mut self,
        statement: &Maintenance,
    ) -> Result<Vec<Arc<TableDescriptor>>, Error> {
        let skips = statement.options.iter().rfind(|option| &*option.name == "skip_locked");
        let (skips, catalog) = (skips.map_or(Ok(false), is_on)?, self.snapshot());
        let names = Vec::from_iter(statement.tables.iter().map(|(name, _)| name.parts.clone()));
        let mut wanted = self.tables_named(&names)?;
        let parents = wanted.iter().filter(|table| table.is_partitioned());
        let partitions = Vec::from_iter(parents.flat_map(|table| catalog.leaves(table.oid)).cloned());
        wanted.extend(partitions);
        if names.is_empty() {
            wanted.extend(catalog.tables().cloned());
            if !skips {
                return Ok(wanted);
            }
        }
        let mut locked = Vec::new();
        for table in wanted {
            match self.lock_for_maintenance(table.oid, skips).await {
                Err(error) if skips && error.sqlstate == SqlState::LOCK_NOT_AVAILABLE => self
                    .warn(error.sqlstate, &format!("skipping \"{}\": its lock is not available", table.name)),
                result => locked.push(result.map(|()| table.oid)?),
            }
        }
        // Some may have been dropped meanwhile.
        self.db.settle().await?;
        let catalog = self.snapshot();
        let present = locked.into_iter().filter_map(|oid| Some(catalog.table_by_oid(oid)?.table.clone()));
        Ok(present.filter(|table| !table.is_partitioned()).collect())
    }

    /// Does now what the background job would do, if the role owns the table or the database.
    async fn maintain_vector_indexes(&mut self, table: &TableDescriptor) -> Result<(), Error> {
        let (catalog, role) = (self.snapshot(), self.settings.role());
        let is_owner = catalog.owns(role, table.oid) || catalog.owns(role, catalog.database);
        for index in &table.indexes {
            if is_owner
                && index.state == IndexState::Public
                && let Some(target) = Target::of(catalog.database, table, index)
            {
                let (pid, interrupt) = (self.activity.entry().pid, &self.settings.eval().interrupt);
                vector_index::maintain(&self.db, &target, pid, interrupt).await?;
            }
        }
        Ok(())
    }

    /// The columns must exist, although all columns of the table are sampled.
    fn check_analyzed_columns(&self, name: &Name, columns: &[Ident]) -> Result<(), Error> {
        let Some(table) = self.tables_named(std::slice::from_ref(name))?.pop() else { return Ok(()) };
        for column in columns {
            self.settings.eval().interrupt.check()?;
            if table.position_of(column).is_none() {
                let message =
                    format!("column \"{}\" of relation \"{}\" does not exist", column.value, table.name);
                return Err(Error::new(SqlState::UNDEFINED_COLUMN, message));
            }
        }
        Ok(())
    }
}
