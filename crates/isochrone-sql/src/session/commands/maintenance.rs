//! VACUUM and ANALYZE. Old row versions are removed in the background, so VACUUM only takes its locks and
//! brings vector indexes up to date.

use std::sync::Arc;

use isochrone_catalog::Names;
use isochrone_catalog::descriptor::{IndexState, TableDescriptor};
use isochrone_catalog::settings::Settings;
use isochrone_ddl::indexes::vector_index::{self, Target};
use isochrone_syntax::ast::{Ident, Maintenance};
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState};

use super::lookup::tables_named;
use crate::session::Session;
use crate::session::plan::statistics::analyze_tables;
use crate::session::transaction::inside_transaction;
use crate::session::utility::is_on;

/// Checks the options, and tells whether statistics are wanted.
fn analyzes(statement: &Maintenance, tag: &str) -> Result<bool, Error> {
    let mut analyzes = !statement.vacuum;
    for option in &statement.options {
        match (&*option.name, statement.vacuum) {
            ("analyze", true) => analyzes = is_on(option)?,
            ("index_cleanup" | "parallel", true) => {}
            ("buffer_usage_limit", _) => {
                let size = option
                    .value
                    .as_deref()
                    .ok_or_else(|| Error::syntax("buffer_usage_limit requires a parameter"))?;
                Settings::check_value("vacuum_buffer_usage_limit", size)?;
            }
            ("verbose" | "skip_locked", _)
            | ("full" | "freeze" | "disable_page_skipping" | "truncate" | "process_toast", true)
            | ("process_main" | "skip_database_stats" | "only_database_stats", true) => _ = is_on(option)?,
            (name, _) => return Err(Error::syntax(format!("unrecognized {tag} option \"{name}\""))),
        }
    }
    Ok(analyzes)
}

/// The value of a Boolean option, if it is given.
fn switch(statement: &Maintenance, name: &str) -> Result<Option<bool>, Error> {
    statement.options.iter().rfind(|option| &*option.name == name).map(is_on).transpose()
}

/// ONLY_DATABASE_STATS asks for no work on any table, so it excludes tables and the options for them.
fn check_only_database_stats(statement: &Maintenance) -> Result<(), Error> {
    if !statement.tables.is_empty() {
        return Err(Error::unsupported("ONLY_DATABASE_STATS with a list of tables"));
    }
    for name in ["analyze", "full", "freeze", "skip_locked", "disable_page_skipping", "skip_database_stats"] {
        if switch(statement, name)? == Some(true) {
            return Err(Error::unsupported(format!(
                "ONLY_DATABASE_STATS with {}",
                name.to_ascii_uppercase()
            )));
        }
    }
    Ok(())
}

/// Gives the command tag.
pub(crate) async fn maintain(
    session: &mut Session,
    statement: &Maintenance,
    last: bool,
) -> Result<&'static str, Error> {
    let tag = if statement.vacuum { "VACUUM" } else { "ANALYZE" };
    let (analyzes, ends_here) = (analyzes(statement, tag)?, last && session.txn.is_implicit());
    if statement.vacuum && !ends_here {
        return Err(inside_transaction("VACUUM"));
    }
    if switch(statement, "only_database_stats")? == Some(true) {
        return check_only_database_stats(statement).map(|()| tag);
    }
    let is_alone = statement.vacuum || ends_here && !session.txn.has_begun();
    let tables = tables_to_maintain(session, statement).await?;
    for (relation, columns) in statement.tables.iter().filter(|(_, columns)| !columns.is_empty()) {
        check_analyzed_columns(&session.names(), session.settings.eval(), &relation.name, columns)?;
    }
    if statement.vacuum && switch(statement, "process_main")? != Some(false) {
        for table in &tables {
            maintain_vector_indexes(session, table).await?;
        }
    }
    if analyzes {
        analyze_tables(session, tables, is_alone).await?;
    }
    Ok(tag)
}

/// Locks the named tables and, without ONLY, their descendants. Gives those that hold rows. The tables of a whole
/// database are locked only to see which SKIP_LOCKED leaves out.
async fn tables_to_maintain(
    session: &mut Session,
    statement: &Maintenance,
) -> Result<Vec<Arc<TableDescriptor>>, Error> {
    let (skips, catalog) = (switch(statement, "skip_locked")? == Some(true), session.txn.catalog());
    let names = Vec::from_iter(statement.tables.iter().map(|(relation, _)| relation.name.parts.clone()));
    let mut wanted = tables_named(&session.names(), &names)?;
    for ((relation, _), name) in statement.tables.iter().zip(&names) {
        let Some(table) = tables_named(&session.names(), std::slice::from_ref(name))?.pop() else { continue };
        if !relation.only {
            wanted.extend(
                catalog.subtree(table.oid).into_iter().filter(|below| below.oid != table.oid).cloned(),
            );
        } else if statement.vacuum && table.is_partitioned() {
            let message = format!("VACUUM ONLY of partitioned table \"{}\" has no effect", table.name);
            session.warn(SqlState::WARNING, &message);
        }
    }
    if names.is_empty() {
        wanted.extend(catalog.tables().cloned());
        if !skips {
            return Ok(wanted);
        }
    }
    let mut locked = Vec::new();
    for table in wanted {
        match session.txn.lock_for_maintenance(&session.settings, table.oid, skips).await {
            Err(error) if skips && error.sqlstate == SqlState::LOCK_NOT_AVAILABLE => session
                .warn(error.sqlstate, &format!("skipping \"{}\": its lock is not available", table.name)),
            result => locked.push(result.map(|()| table.oid)?),
        }
    }
    // Some may have been dropped meanwhile.
    session.ctx.db.settle().await?;
    let catalog = session.txn.catalog();
    let present = locked.into_iter().filter_map(|oid| Some(catalog.table_by_oid(oid)?.table.clone()));
    Ok(present.filter(|table| !table.is_partitioned()).collect())
}

/// Does now what the background job would do, if the role may vacuum the table.
async fn maintain_vector_indexes(session: &mut Session, table: &TableDescriptor) -> Result<(), Error> {
    let (catalog, role) = (session.txn.catalog(), session.settings.role());
    let is_allowed = catalog.vacuums(role, table.oid);
    for index in &table.indexes {
        if is_allowed
            && index.state == IndexState::Public
            && let Some(target) = Target::of(catalog.database, table, index)
        {
            let (pid, interrupt) = (session.ctx.activity.entry().pid, &session.settings.eval().interrupt);
            vector_index::maintain(&session.ctx.db, &target, pid, interrupt).await?;
        }
    }
    Ok(())
}

/// The columns must exist, although all columns of the table are sampled.
fn check_analyzed_columns(
    names: &Names,
    eval: &isochrone_types::Settings,
    name: &Name,
    columns: &[Ident],
) -> Result<(), Error> {
    let Some(table) = tables_named(names, std::slice::from_ref(name))?.pop() else { return Ok(()) };
    for column in columns {
        eval.interrupt.check()?;
        if table.position_of(column).is_none() {
            let message =
                format!("column \"{}\" of relation \"{}\" does not exist", column.value, table.name);
            return Err(Error::new(SqlState::UNDEFINED_COLUMN, message));
        }
    }
    Ok(())
}
