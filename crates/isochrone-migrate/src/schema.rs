//! Builds the roles and the schema at the target, in one transaction that the caller commits or rolls back.
//!
//! Each statement has a savepoint, so that one pass names everything that the target refuses. Indexes, foreign
//! keys and triggers exist before the rows come, since a subscription's session neither checks nor fires the
//! latter two.

use std::collections::BTreeSet;

use anyhow::Result;

use crate::connection::{Connection, refusal};
use crate::context::Context;
use crate::dump::PgDump;
use crate::findings::{Findings, Severity};
use crate::globals;
use crate::relations::{self, IN_USER_SCHEMA, Name, Relations, user_relations};
use crate::script::{SESSION_SETTING, Statement};
use crate::state::{self, State};
use crate::text::{identifier, literal};

/// The roles and the schema of the source.
pub async fn read(cx: &Context, source: &Connection, program: &PgDump) -> Result<Vec<Statement>> {
    let mut statements = globals::read(source, cx.target.database()).await?;
    statements.extend(program.schema(&cx.source).await?);
    Ok(statements)
}

/// Leaves the transaction open, and the session with the settings of the dump.
pub async fn build(
    source: &Connection,
    target: &Connection,
    program: &PgDump,
    statements: &[Statement],
    findings: &mut Findings,
) -> Result<()> {
    let existing = target.column("SELECT rolname FROM pg_roles").await?;
    globals::check(source, &existing, findings).await?;
    target.execute(&format!("BEGIN; {}", state::CREATE)).await?;
    let mut refused = BTreeSet::new();
    for statement in statements {
        if statement.unless_role.as_ref().is_some_and(|role| existing.contains(role)) {
            continue;
        }
        let Some(message) = attempt(target, &statement.sql, "RELEASE attempt").await? else { continue };
        // A setting that the target lacks has no effect that the dump would have to turn off.
        if statement.label != SESSION_SETTING && refused.insert(statement.label.as_str()) {
            let (severity, remedy) = match statement.is_optional {
                true => (Severity::Warning, "It is left out. See whether the application relies on it."),
                false => (Severity::Unsupported, "Change or drop it at the source, or what it depends on."),
            };
            findings.add(severity, format!("the target refuses {}: {message}", statement.label), remedy);
        }
    }
    check_bodies(target, statements.iter().filter(|s| !refused.contains(s.label.as_str())), findings).await?;
    let present = relations::present(target).await?;
    let left_out = Relations::read(source).await?.retain(&present);
    findings.add_all(
        Severity::Unsupported,
        "the contents of relations that the target refuses would not be copied",
        &Vec::from_iter(left_out.iter().map(|name| &name.label)),
        "Change these relations at the source, or copy their contents yourself.",
    );
    let state = State {
        id: target.value("SELECT left(gen_random_uuid()::text, 8)").await?,
        source: state::identity(source).await?,
        pg_dump_version: program.major_version.to_string(),
        fingerprint: state::fingerprint(statements),
        deferred: suspend(source, target).await?,
        left_out: left_out.into_iter().map(|name| name.sql).collect(),
    };
    state.store(target).await
}

/// Returns the message of a refusal. `ending` keeps or undoes a statement that has succeeded.
async fn attempt(target: &Connection, sql: &str, ending: &str) -> Result<Option<String>> {
    // A syntax error would keep a SAVEPOINT in the same message from running.
    target.execute("SAVEPOINT attempt").await?;
    let message = refusal(target.execute(&format!("{sql}; {ending}")).await)?;
    if message.is_some() {
        target.execute(UNDO).await?;
    }
    Ok(message)
}

const UNDO: &str = "ROLLBACK TO attempt; RELEASE attempt";

/// A dump creates routines without reading their bodies. Once all objects exist, the target can read them.
async fn check_bodies(
    target: &Connection,
    statements: impl Iterator<Item = &Statement>,
    findings: &mut Findings,
) -> Result<()> {
    for statement in statements {
        let Some(routine) = statement.sql.strip_prefix("CREATE ") else { continue };
        if !routine.starts_with("FUNCTION ") && !routine.starts_with("PROCEDURE ") {
            continue;
        }
        let settings = "SET LOCAL check_function_bodies = on; SET LOCAL search_path TO DEFAULT";
        if let Some(message) =
            attempt(target, &format!("{settings}; CREATE OR REPLACE {routine}"), UNDO).await?
        {
            let what = format!("{} is copied, but may fail when it is called: {message}", statement.label);
            findings.add(
                Severity::Warning,
                what,
                "Call it at the target before finish, and rewrite it if it fails.",
            );
        }
    }
    Ok(())
}

/// Takes away what would harm the copy, and returns the statements that bring it back. Old rows may violate a
/// constraint that is NOT VALID, and a trigger that fires for a subscription would repeat its effects.
async fn suspend(source: &Connection, target: &Connection) -> Result<Vec<String>> {
    let mut steps = Vec::new();
    let constraints = format!(
        "SELECT kind, nspname, relname, conname, pg_get_constraintdef(k.oid), obj_description(k.oid, 'pg_constraint')
        FROM pg_constraint k JOIN (SELECT 'TABLE' AS kind, c.oid, nspname, relname FROM {} UNION ALL
            SELECT 'DOMAIN', t.oid, nspname, typname FROM pg_type t JOIN pg_namespace n ON n.oid = typnamespace
            WHERE typtype = 'd' AND {IN_USER_SCHEMA}
        ) o ON o.oid = CASE kind WHEN 'TABLE' THEN conrelid ELSE contypid END
        WHERE contype IN ('c', 'n') AND NOT convalidated AND coninhcount = 0 ORDER BY 1, 2, 3, 4",
        user_relations()
    );
    for [kind, schema, owner, name, definition, comment] in source.rows(&constraints).await? {
        let (owner, name) = (Name::new(&schema, &owner).sql, identifier(&name));
        let mut restore = format!("ALTER {kind} {owner} ADD CONSTRAINT {name} {definition}");
        if !comment.is_empty() {
            let domain = if kind == "DOMAIN" { "DOMAIN " } else { "" };
            restore += &format!("; COMMENT ON CONSTRAINT {name} ON {domain}{owner} IS {}", literal(&comment));
        }
        steps.push((format!("ALTER {kind} {owner} DROP CONSTRAINT {name}"), restore));
    }
    for [schema, table, name, mode] in source.rows(&replica_triggers()).await? {
        let (table, name) = (Name::new(&schema, &table).sql, identifier(&name));
        let restore = format!("ALTER TABLE {table} ENABLE {mode} TRIGGER {name}");
        steps.push((format!("ALTER TABLE {table} DISABLE TRIGGER {name}"), restore));
    }
    let mut deferred = Vec::new();
    for (remove, restore) in steps {
        // This fails for an object that the target has refused, which is a finding already.
        if attempt(target, &remove, "RELEASE attempt").await?.is_none() {
            deferred.push(restore);
        }
    }
    Ok(deferred)
}

/// A query for the triggers that fire in a subscription's session: schema, table, name and mode.
pub fn replica_triggers() -> String {
    format!(
        "SELECT nspname, relname, tgname, CASE tgenabled WHEN 'A' THEN 'ALWAYS' ELSE 'REPLICA' END
        FROM pg_trigger, {} AND tgrelid = c.oid AND relkind = 'r' AND tgenabled IN ('A', 'R')
        AND NOT tgisinternal ORDER BY 1, 2, 3",
        user_relations()
    )
}
