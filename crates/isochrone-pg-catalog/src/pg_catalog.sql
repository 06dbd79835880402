-- Views of pg_catalog. They are written as those in information_schema.sql are.

CREATE VIEW pg_tables AS
SELECT table_schema AS schemaname, relname AS tablename, pg_get_userbyid(relowner) AS tableowner, relhasindex AS hasindexes,
    relhasrules AS hasrules, relhastriggers AS hastriggers, relrowsecurity AS rowsecurity
FROM _relations WHERE relkind IN ('r', 'p');

CREATE VIEW pg_views AS
SELECT table_schema AS schemaname, relname AS viewname, pg_get_userbyid(relowner) AS viewowner, pg_get_viewdef(rel) AS definition
FROM _relations WHERE relkind = 'v';

CREATE VIEW pg_matviews AS
SELECT table_schema AS schemaname, relname AS matviewname, pg_get_userbyid(relowner) AS matviewowner, relhasindex AS hasindexes,
    relispopulated AS ispopulated, pg_get_viewdef(rel) AS definition
FROM _relations WHERE relkind = 'm';

CREATE VIEW pg_indexes AS
SELECT table_schema AS schemaname, table_name AS tablename, i.relname AS indexname, pg_get_indexdef(indexrelid) AS indexdef
FROM _relations JOIN pg_index ON indrelid = rel JOIN pg_class i ON i.oid = indexrelid;

CREATE VIEW pg_roles AS
SELECT '********' AS rolpassword, *, setconfig AS rolconfig
FROM pg_authid LEFT JOIN pg_db_role_setting ON setrole = oid AND setdatabase = 0;

CREATE VIEW pg_user AS
SELECT rolname AS usename, oid AS usesysid, rolcreatedb AS usecreatedb, rolsuper AS usesuper, rolreplication AS userepl,
    rolbypassrls AS usebypassrls, rolpassword AS passwd, rolvaliduntil AS valuntil, rolconfig AS useconfig
FROM pg_roles WHERE rolcanlogin;

CREATE VIEW pg_shadow AS
SELECT rolpassword AS passwd, * FROM pg_user JOIN pg_authid ON oid = usesysid;

CREATE VIEW pg_group AS
SELECT rolname AS groname, oid AS grosysid, ARRAY(SELECT member FROM pg_auth_members WHERE roleid = oid) AS grolist
FROM pg_authid WHERE NOT rolcanlogin;

CREATE VIEW pg_available_extensions AS
SELECT *, version AS default_version, extversion AS installed_version
FROM pg_available_extension_versions LEFT JOIN pg_extension ON extname = name;

CREATE VIEW pg_policies AS
SELECT table_schema AS schemaname, relname AS tablename, polname AS policyname,
    CASE WHEN polpermissive THEN 'PERMISSIVE' ELSE 'RESTRICTIVE' END AS permissive,
    ARRAY(SELECT CASE r WHEN 0 THEN 'public' ELSE pg_get_userbyid(r) END FROM unnest(polroles) r ORDER BY 1) AS roles,
    CASE polcmd WHEN '*' THEN 'ALL' WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE' ELSE 'DELETE' END AS cmd,
    pg_get_expr(polqual, rel) AS qual, pg_get_expr(polwithcheck, rel) AS with_check
FROM pg_policy JOIN _relations ON rel = polrelid;

CREATE VIEW pg_stat_gssapi AS
SELECT pid, false AS gss_authenticated, false AS encrypted FROM pg_stat_activity;

CREATE VIEW pg_stat_replication_slots AS
SELECT slot_name FROM pg_replication_slots;

CREATE VIEW pg_timezone_abbrevs AS
SELECT * FROM pg_timezone_abbrevs();

CREATE VIEW pg_timezone_names AS
SELECT * FROM pg_timezone_names();
