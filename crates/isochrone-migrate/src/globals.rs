//! What a dump of one database lacks: roles, memberships, settings, and the database's owner and privileges.

use anyhow::Result;

use crate::connection::Connection;
use crate::fence;
use crate::findings::{Findings, Severity};
use crate::script::Statement;
use crate::text::{identifier, joined, literal};

/// Settings whose stored value is a list of names, which must not be quoted as a whole.
const LISTS: [&str; 4] =
    ["search_path", "temp_tablespaces", "session_preload_libraries", "local_preload_libraries"];
const SCRAM: &str = "SCRAM-SHA-256$";
const THIS_DATABASE: &str = "(SELECT oid FROM pg_database WHERE datname = current_database())";

/// The statements for a target whose database has this name.
pub async fn read(source: &Connection, database: &str) -> Result<Vec<Statement>> {
    let database = identifier(database);
    let mut statements = roles(source).await?;
    statements.extend(memberships(source).await?);
    statements.extend(ownership(source, &database).await?);
    statements.extend(settings(source, &database).await?);
    Ok(statements)
}

async fn reads_passwords(source: &Connection) -> Result<bool> {
    source.holds("has_table_privilege('pg_authid', 'SELECT')").await
}

async fn roles(source: &Connection) -> Result<Vec<Statement>> {
    let table = if reads_passwords(source).await? { "pg_authid" } else { "pg_roles" };
    let query = format!(
        "SELECT rolname, concat_ws(' ', CASE WHEN rolsuper THEN 'SUPERUSER' END,
            CASE WHEN NOT rolinherit THEN 'NOINHERIT' END, CASE WHEN rolcreaterole THEN 'CREATEROLE' END,
            CASE WHEN rolcreatedb THEN 'CREATEDB' END, CASE WHEN rolcanlogin THEN 'LOGIN' END,
            CASE WHEN rolreplication THEN 'REPLICATION' END, CASE WHEN rolbypassrls THEN 'BYPASSRLS' END,
            'CONNECTION LIMIT ' || nullif(rolconnlimit, -1)),
            rolpassword, rolvaliduntil, shobj_description(oid, 'pg_authid')
        FROM {table} WHERE rolname !~ '^pg_' ORDER BY rolname"
    );
    let mut statements = Vec::new();
    for [name, attributes, password, valid_until, comment] in source.rows(&query).await? {
        let role = identifier(&name);
        let mut sql = format!("CREATE ROLE {role} {attributes}");
        if password.starts_with(SCRAM) {
            sql += &format!(" PASSWORD {}", literal(&password));
        }
        if !valid_until.is_empty() {
            sql += &format!(" VALID UNTIL {}", literal(&valid_until));
        }
        let unless_role = Some(name.clone());
        statements.push(Statement {
            unless_role: unless_role.clone(),
            ..Statement::new(format!("role {name}"), sql)
        });
        if !comment.is_empty() {
            let sql = format!("COMMENT ON ROLE {role} IS {}", literal(&comment));
            let statement = Statement::new(format!("comment on role {name}"), sql);
            statements.push(Statement { unless_role, ..statement.optional() });
        }
    }
    Ok(statements)
}

/// Grants by several grantors become one. INHERIT and SET exist from PostgreSQL 16 on.
async fn memberships(source: &Connection) -> Result<Vec<Statement>> {
    let query = "SELECT r.rolname, m.rolname, m.rolinherit, bool_or(admin_option),
            bool_or(coalesce((to_jsonb(a) ->> 'inherit_option')::bool, m.rolinherit)),
            bool_or(coalesce((to_jsonb(a) ->> 'set_option')::bool, true))
        FROM pg_auth_members a JOIN pg_roles r ON r.oid = roleid JOIN pg_roles m ON m.oid = member
        WHERE r.rolname !~ '^pg_' OR m.rolname !~ '^pg_' GROUP BY 1, 2, 3 ORDER BY 1, 2";
    let statement = |[role, member, inherits_by_default, admin, inherit, set]: [String; 6]| {
        let options = [
            (admin == "t").then_some("ADMIN OPTION"),
            (inherit != inherits_by_default).then_some(if inherit == "t" {
                "INHERIT TRUE"
            } else {
                "INHERIT FALSE"
            }),
            (set != "t").then_some("SET FALSE"),
        ];
        let options = joined(options.into_iter().flatten(), ", ");
        let with = if options.is_empty() { "" } else { " WITH " };
        let sql = format!("GRANT {} TO {}{with}{options}", identifier(&role), identifier(&member));
        Statement::new(format!("membership of {member} in {role}"), sql)
    };
    Ok(source.rows(query).await?.into_iter().map(statement).collect())
}

async fn ownership(source: &Connection, database: &str) -> Result<Vec<Statement>> {
    let from = "FROM pg_database WHERE datname = current_database()";
    let query =
        format!("SELECT pg_get_userbyid(datdba), datacl, shobj_description(oid, 'pg_database') {from}");
    let [owner, acl, comment] = source.row(&query).await?;
    let owner = identifier(&owner);
    let mut statements =
        vec![Statement::new("owner of the database", format!("ALTER DATABASE {database} OWNER TO {owner}"))];
    if !acl.is_empty() {
        let grants = grants(source, &format!("DATABASE {database}"), &owner, &acl).await?;
        statements.push(Statement::new("privileges on the database", grants));
    }
    if !comment.is_empty() {
        let sql = format!("COMMENT ON DATABASE {database} IS {}", literal(&comment));
        statements.push(Statement::new("comment on the database", sql).optional());
    }
    Ok(statements)
}

/// The statements that give an object with default privileges those of an ACL. The owner is quoted.
pub async fn grants(reader: &Connection, object: &str, owner: &str, acl: &str) -> Result<String> {
    let query = format!(
        "SELECT privilege_type, CASE WHEN grantee <> 0 THEN pg_get_userbyid(grantee) END, is_grantable
        FROM aclexplode({}::aclitem[])",
        literal(acl)
    );
    let mut sql = format!("REVOKE ALL ON {object} FROM PUBLIC, {owner};");
    let rows = if acl == "{}" { Vec::new() } else { reader.rows(&query).await? };
    for [privilege, grantee, is_grantable] in rows {
        let grantee = if grantee.is_empty() { "PUBLIC".to_owned() } else { identifier(&grantee) };
        let option = if is_grantable == "t" { " WITH GRANT OPTION" } else { "" };
        sql += &format!("GRANT {privilege} ON {object} TO {grantee}{option};");
    }
    Ok(sql)
}

/// Those for all roles in all databases are set for this database only.
async fn settings(source: &Connection, database: &str) -> Result<Vec<Statement>> {
    let query = format!(
        "SELECT rolname, setdatabase <> 0, unnest(setconfig) FROM pg_db_role_setting
        LEFT JOIN pg_roles r ON r.oid = setrole WHERE setdatabase IN (0, {THIS_DATABASE}) ORDER BY 2, 1, 3"
    );
    let mut statements = Vec::new();
    for [role, is_local, setting] in source.rows(&query).await? {
        let Some((name, value)) = setting.split_once('=') else { continue };
        let (scope, unless_role) = match (role.as_str(), is_local == "t") {
            ("", _) if name == fence::SETTING => continue,
            ("", _) => (format!("DATABASE {database}"), None),
            (_, true) => (format!("ROLE {} IN DATABASE {database}", identifier(&role)), None),
            (_, false) => (format!("ROLE {}", identifier(&role)), Some(role.clone())),
        };
        let sql = format!("ALTER {scope} SET {}", assignment(name, value));
        let of = if role.is_empty() { "the database".to_owned() } else { format!("role {role}") };
        let statement = Statement::new(format!("setting {name} of {of}"), sql);
        statements.push(Statement { unless_role, ..statement.optional() });
    }
    Ok(statements)
}

fn assignment(name: &str, value: &str) -> String {
    let values = if LISTS.contains(&name) { list_items(value) } else { vec![value.to_owned()] };
    let name = joined(name.split('.').map(identifier), ".");
    format!("{name} TO {}", joined(values.iter().map(|value| literal(value)), ", "))
}

/// Reads `"$user", public`.
fn list_items(list: &str) -> Vec<String> {
    let (mut items, mut item, mut is_quoted) = (Vec::new(), String::new(), false);
    let mut chars = list.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '"' if is_quoted && chars.next_if_eq(&'"').is_some() => item.push(c),
            '"' => is_quoted = !is_quoted,
            _ if is_quoted => item.push(c),
            ',' => items.push(std::mem::take(&mut item)),
            ' ' => {}
            _ => item.push(c.to_ascii_lowercase()),
        }
    }
    items.push(item);
    items
}

/// Names the roles that will not log in at the target as they do at the source.
pub async fn check(source: &Connection, existing: &[String], findings: &mut Findings) -> Result<()> {
    let all = source.column("SELECT rolname FROM pg_roles WHERE rolname !~ '^pg_' ORDER BY 1").await?;
    findings.add_all(
        Severity::Warning,
        "roles that the target has already keep their attributes, passwords, settings and memberships",
        &Vec::from_iter(all.iter().filter(|role| existing.contains(role))),
        "Make sure that they stand for the same users, or rename them at the target. Drop those of an earlier attempt.",
    );
    let (what, query) = match reads_passwords(source).await? {
        true => (
            "passwords that are stored as MD5 hashes are not copied",
            format!("SELECT rolname FROM pg_authid WHERE NOT starts_with(rolpassword, '{SCRAM}') ORDER BY 1"),
        ),
        false => (
            "passwords are not copied, because the user of --from cannot read pg_authid",
            "SELECT rolname FROM pg_roles WHERE rolcanlogin ORDER BY 1".to_owned(),
        ),
    };
    let mut without = source.column(&query).await?;
    without.retain(|role| !existing.contains(role));
    let remedy = "Run ALTER ROLE .. PASSWORD at the target. Until then, only trusted clients log in as them.";
    findings.add_all(Severity::Warning, what, &without, remedy);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lists_of_names_are_split() {
        let path = assignment("search_path", r#""$user", Public, "a, ""b's""#);
        assert_eq!(path, r#""search_path" TO '$user', 'public', 'a, "b''s'"#);
        assert_eq!(assignment("search_path", r#""""#), r#""search_path" TO ''"#);
        assert_eq!(assignment("app.names", "a, b"), r#""app"."names" TO 'a, b'"#);
    }
}
