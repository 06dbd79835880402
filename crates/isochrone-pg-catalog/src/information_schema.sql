-- Views of information_schema, over the catalogs.
--
-- data/relations.txt has the order and types of a view's columns. Each takes the query's first column of its name, or is NULL.
-- A column X_catalog that the query lacks is the database's name wherever X_schema is not NULL.
-- A view whose name begins with "_" is a part of others, and clients cannot name it.
-- Joins begin at the relation, so that a condition on its name narrows all that follows.
-- A role sees what it owns or has a privilege on. The views of usage show only the uses of what it owns.

-- Relations and columns

CREATE VIEW _relations AS
SELECT c.*, c.oid AS rel, _pg_schema(relnamespace) AS table_schema, relname AS table_name FROM pg_class c;

CREATE VIEW _attributes AS
SELECT *, attname AS column_name FROM _relations JOIN pg_attribute ON attrelid = rel WHERE attnum > 0 AND NOT attisdropped;

CREATE VIEW _columns AS
SELECT a.*, _pg_schema(typnamespace) AS udt_schema, typname AS udt_name, _pg_data_type(base) AS data_type,
    typowner, attnum AS ordinal_position, attnum AS dtd_identifier,
    _pg_char_max_length(base, modifier) AS character_maximum_length, _pg_char_octet_length(base, modifier) AS character_octet_length,
    _pg_numeric_precision(base, modifier) AS numeric_precision, _pg_numeric_precision_radix(base, modifier) AS numeric_precision_radix,
    _pg_numeric_scale(base, modifier) AS numeric_scale, _pg_datetime_precision(base, modifier) AS datetime_precision,
    _pg_interval_type(base, modifier) AS interval_type
FROM (SELECT a.*, coalesce(nullif(typbasetype, 0), atttypid) AS base, greatest(typtypmod, atttypmod) AS modifier,
        CASE typtype WHEN 'd' THEN _pg_schema(typnamespace) END AS domain_schema, CASE typtype WHEN 'd' THEN typname END AS domain_name,
        _pg_yes(NOT (attnotnull OR typnotnull)) AS is_nullable, _pg_schema(collnamespace) AS collation_schema, collname AS collation_name
    FROM _attributes a LEFT JOIN pg_type t ON t.oid = atttypid LEFT JOIN pg_collation c ON c.oid = attcollation AND collname <> 'default') a
    LEFT JOIN pg_type t ON t.oid = base;

CREATE VIEW information_schema_catalog_name AS
SELECT current_database() AS catalog_name;

CREATE VIEW schemata AS
SELECT current_database() AS catalog_name, nspname AS schema_name, pg_get_userbyid(nspowner) AS schema_owner FROM pg_namespace
WHERE _pg_owned(oid) OR has_schema_privilege(oid, 'CREATE, USAGE');

CREATE VIEW tables AS
SELECT *, CASE WHEN relpersistence = 't' THEN 'LOCAL TEMPORARY' WHEN relkind = 'v' THEN 'VIEW' ELSE 'BASE TABLE' END AS table_type,
    _pg_yes(relkind IN ('r', 'p') OR pg_relation_is_updatable(rel, false) = 28) AS is_insertable_into, 'NO' AS is_typed
FROM _relations WHERE relkind IN ('r', 'p', 'v') AND NOT pg_is_other_temp_schema(relnamespace) AND _pg_accessible(rel, 0);

CREATE VIEW columns AS
SELECT *, CASE attgenerated WHEN '' THEN pg_get_expr(adbin, rel) END AS column_default, 'NO' AS is_self_referencing,
    _pg_yes(attidentity <> '') AS is_identity, CASE attidentity WHEN 'a' THEN 'ALWAYS' WHEN 'd' THEN 'BY DEFAULT' END AS identity_generation,
    seqstart AS identity_start, seqincrement AS identity_increment, seqmax AS identity_maximum, seqmin AS identity_minimum,
    _pg_yes(seqcycle IS TRUE) AS identity_cycle, CASE attgenerated WHEN '' THEN 'NEVER' ELSE 'ALWAYS' END AS is_generated,
    CASE WHEN attgenerated <> '' THEN pg_get_expr(adbin, rel) END AS generation_expression,
    _pg_yes(relkind IN ('r', 'p') OR pg_column_is_updatable(rel, attnum, false)) AS is_updatable
FROM _columns LEFT JOIN pg_attrdef ON adrelid = rel AND adnum = attnum LEFT JOIN pg_sequence ON seqrelid = _pg_identity_sequence(rel, attnum)
WHERE relkind IN ('r', 'p', 'v') AND NOT pg_is_other_temp_schema(relnamespace) AND _pg_accessible(rel, attnum);

CREATE VIEW column_udt_usage AS
SELECT * FROM _columns WHERE relkind IN ('r', 'p', 'v') AND _pg_enabled(typowner);

CREATE VIEW column_domain_usage AS
SELECT * FROM _columns WHERE relkind IN ('r', 'p', 'v') AND domain_name IS NOT NULL AND _pg_owned(atttypid);

CREATE VIEW column_column_usage AS
SELECT used.attname AS column_name, a.*, a.attname AS dependent_column
FROM _attributes a JOIN pg_attrdef d ON adrelid = rel AND adnum = attnum
    JOIN pg_depend ON classid = d.tableoid AND objid = d.oid AND deptype = 'n'
    JOIN pg_attribute used ON used.attrelid = refobjid AND used.attnum = refobjsubid WHERE _pg_owned(rel);

CREATE VIEW sequences AS
SELECT table_schema AS sequence_schema, relname AS sequence_name, _pg_data_type(seqtypid) AS data_type,
    _pg_numeric_precision(seqtypid, -1) AS numeric_precision, 2 AS numeric_precision_radix, 0 AS numeric_scale,
    seqstart AS start_value, seqmin AS minimum_value, seqmax AS maximum_value, seqincrement AS increment, _pg_yes(seqcycle) AS cycle_option
FROM _relations JOIN pg_sequence ON seqrelid = rel LEFT JOIN pg_depend ON objid = rel AND deptype = 'i' WHERE objid IS NULL
    AND (_pg_owned(seqrelid) OR has_sequence_privilege(seqrelid, 'SELECT, UPDATE, USAGE'));

-- Views. The bits of tgtype: 1 row, 2 before, 4 insert, 8 delete, 16 update, 64 instead.

CREATE VIEW views AS
SELECT *, CASE WHEN _pg_owned(rel) THEN pg_get_viewdef(rel) END AS view_definition,
    coalesce(upper(substring(reloptions::text, 'check_option=(\w+)')), 'NONE') AS check_option,
    _pg_yes(pg_relation_is_updatable(rel, false) = 28) AS is_updatable, _pg_yes(pg_relation_is_updatable(rel, false) = 28) AS is_insertable_into,
    _pg_yes(rel IN (SELECT tgrelid FROM pg_trigger WHERE tgtype & 80 = 80)) AS is_trigger_updatable,
    _pg_yes(rel IN (SELECT tgrelid FROM pg_trigger WHERE tgtype & 72 = 72)) AS is_trigger_deletable,
    _pg_yes(rel IN (SELECT tgrelid FROM pg_trigger WHERE tgtype & 68 = 68)) AS is_trigger_insertable_into
FROM _relations WHERE relkind = 'v' AND _pg_accessible(rel, 0);

CREATE VIEW _view_uses AS
SELECT table_schema AS view_schema, relname AS view_name, refobjid, refobjsubid
FROM _relations JOIN pg_rewrite r ON ev_class = rel JOIN pg_depend ON classid = r.tableoid AND objid = r.oid
WHERE relkind = 'v' AND deptype = 'n' AND _pg_owned(refobjid);

CREATE VIEW view_table_usage AS
SELECT DISTINCT view_schema, view_name, table_schema, table_name FROM _view_uses JOIN _relations ON rel = refobjid
WHERE relkind IN ('r', 'p', 'v') AND (view_schema, view_name) <> (table_schema, table_name);

CREATE VIEW view_column_usage AS
SELECT * FROM _view_uses JOIN _attributes ON rel = refobjid AND attnum = refobjsubid WHERE relkind IN ('r', 'p', 'v');

CREATE VIEW view_routine_usage AS
SELECT *, view_schema AS table_schema, view_name AS table_name FROM _view_uses JOIN _routines ON oid = refobjid;

-- Constraints

CREATE VIEW _constraints AS
SELECT *, _pg_schema(connamespace) AS constraint_schema, conname AS constraint_name,
    _pg_yes(condeferrable) AS is_deferrable, _pg_yes(condeferred) AS initially_deferred
FROM pg_constraint;

CREATE VIEW _not_nulls AS
SELECT *, coalesce(_pg_not_null_name(rel, attnum), concat_ws('_', relnamespace, rel, attnum, 'not_null')::name) AS conname
FROM _attributes WHERE attnotnull AND relkind IN ('r', 'p');

CREATE VIEW table_constraints AS
SELECT constraint_schema, constraint_name, table_schema, table_name, is_deferrable, initially_deferred,
    _pg_yes(convalidated OR pg_get_constraintdef(_constraints.oid) NOT LIKE '% NOT ENFORCED') AS enforced,
    CASE contype WHEN 'p' THEN 'PRIMARY KEY' WHEN 'u' THEN 'UNIQUE' WHEN 'f' THEN 'FOREIGN KEY' ELSE 'CHECK' END AS constraint_type,
    CASE contype WHEN 'u' THEN _pg_yes(NOT indnullsnotdistinct) END AS nulls_distinct
FROM _relations JOIN _constraints ON conrelid = rel LEFT JOIN pg_index ON indexrelid = conindid WHERE contype IN ('p', 'u', 'f', 'c')
    AND _pg_changeable(rel, 0)
UNION ALL SELECT table_schema, conname, table_schema, table_name, 'NO', 'NO', 'YES', 'CHECK', NULL FROM _not_nulls
WHERE _pg_changeable(rel, 0);

CREATE VIEW check_constraints AS
SELECT DISTINCT constraint_schema, constraint_name, substr(pg_get_constraintdef(oid), 7) AS check_clause FROM _constraints WHERE contype = 'c'
    AND _pg_owned(greatest(conrelid, contypid))
UNION ALL SELECT table_schema, conname, attname || ' IS NOT NULL' FROM _not_nulls WHERE _pg_owned(rel);

CREATE VIEW check_constraint_routine_usage AS
SELECT * FROM _constraints c JOIN pg_depend ON objid = c.oid JOIN _routines r ON r.oid = refobjid WHERE contype = 'c'
    AND _pg_owned(r.oid);

CREATE VIEW key_column_usage AS
SELECT *, attname AS column_name, array_position(conkey, attnum) AS ordinal_position,
    _pg_index_position(conindid, confkey[array_position(conkey, attnum)]) AS position_in_unique_constraint
FROM _relations JOIN _constraints ON conrelid = rel JOIN pg_attribute ON attrelid = rel AND attnum = ANY (conkey)
WHERE contype IN ('p', 'u', 'f') AND _pg_accessible(rel, attnum);

CREATE VIEW referential_constraints AS
SELECT f.*, u.constraint_schema AS unique_constraint_schema, u.conname AS unique_constraint_name,
    CASE f.confmatchtype WHEN 'f' THEN 'FULL' ELSE 'NONE' END AS match_option,
    rules[strpos('arcnd', f.confupdtype::text)] AS update_rule, rules[strpos('arcnd', f.confdeltype::text)] AS delete_rule
FROM _constraints f LEFT JOIN _constraints u ON u.conrelid = f.confrelid AND u.conindid = f.conindid AND u.contype IN ('p', 'u'),
    (SELECT ARRAY['NO ACTION', 'RESTRICT', 'CASCADE', 'SET NULL', 'SET DEFAULT'] AS rules) r
WHERE f.contype = 'f' AND _pg_changeable(f.conrelid, 0);

CREATE VIEW constraint_table_usage AS
SELECT * FROM _constraints JOIN _relations ON rel = coalesce(nullif(confrelid, 0), conrelid) WHERE contype IN ('p', 'u', 'f')
    AND _pg_owned(rel);

CREATE VIEW constraint_column_usage AS
SELECT *, attname AS column_name FROM _constraints JOIN _relations ON rel = coalesce(nullif(confrelid, 0), conrelid)
    JOIN pg_attribute ON attrelid = rel AND attnum = ANY (coalesce(confkey, conkey))
WHERE contype <> 'x' AND _pg_owned(rel);

-- Types

CREATE VIEW _types AS
SELECT *, _pg_schema(typnamespace) AS udt_schema, typname AS udt_name, _pg_data_type(oid) AS data_type FROM pg_type;

CREATE VIEW _domains AS
SELECT oid AS domain_oid, udt_schema AS domain_schema, typname AS domain_name, typbasetype AS base, typtypmod AS modifier,
    typdefault AS domain_default, _pg_owned(oid) OR has_type_privilege(oid, 'USAGE') AS is_usable
FROM _types WHERE typtype = 'd';

CREATE VIEW domains AS
SELECT *, 1 AS dtd_identifier,
    _pg_char_max_length(base, modifier) AS character_maximum_length, _pg_char_octet_length(base, modifier) AS character_octet_length,
    _pg_numeric_precision(base, modifier) AS numeric_precision, _pg_numeric_precision_radix(base, modifier) AS numeric_precision_radix,
    _pg_numeric_scale(base, modifier) AS numeric_scale, _pg_datetime_precision(base, modifier) AS datetime_precision,
    _pg_interval_type(base, modifier) AS interval_type
FROM _domains JOIN _types ON oid = base WHERE is_usable;

CREATE VIEW domain_udt_usage AS
SELECT * FROM _domains JOIN _types ON oid = base WHERE _pg_enabled(typowner);

CREATE VIEW domain_constraints AS
SELECT * FROM _domains JOIN _constraints ON contypid = domain_oid WHERE is_usable;

CREATE VIEW user_defined_types AS
SELECT table_schema AS user_defined_type_schema, relname AS user_defined_type_name, 'STRUCTURED' AS user_defined_type_category,
    'YES' AS is_instantiable
FROM _relations WHERE relkind = 'c' AND (_pg_owned(reltype) OR has_type_privilege(reltype, 'USAGE'));

CREATE VIEW attributes AS
SELECT table_schema AS udt_schema, relname AS udt_name, attname AS attribute_name, _pg_data_type(atttypid) AS data_type, *,
    coalesce(domain_schema, udt_schema) AS attribute_udt_schema, coalesce(domain_name, udt_name) AS attribute_udt_name,
    'NO' AS is_derived_reference_attribute
FROM _columns WHERE relkind = 'c' AND (_pg_owned(reltype) OR has_type_privilege(reltype, 'USAGE'));

CREATE VIEW _typed AS
SELECT table_schema AS object_schema, relname AS object_name, CASE relkind WHEN 'c' THEN 'USER-DEFINED TYPE' ELSE 'TABLE' END AS object_type,
    attnum::int AS dtd_identifier, atttypid AS type_oid
FROM _attributes WHERE relkind IN ('r', 'p', 'v') AND _pg_accessible(rel, attnum)
    OR relkind = 'c' AND (_pg_owned(reltype) OR has_type_privilege(reltype, 'USAGE'))
UNION ALL SELECT domain_schema, domain_name, 'DOMAIN', 1, base FROM _domains WHERE is_usable
UNION ALL SELECT specific_schema, specific_name, 'ROUTINE', n, x FROM _parameters
UNION ALL SELECT specific_schema, specific_name, 'ROUTINE', nullif(0, (prokind <> 'p')::int), prorettype FROM _routines
WHERE is_usable;

CREATE VIEW data_type_privileges AS
SELECT * FROM _typed;

CREATE VIEW element_types AS
SELECT 'a' || dtd_identifier AS dtd_identifier, dtd_identifier AS collection_type_identifier, *
FROM _typed JOIN pg_type a ON a.oid = type_oid AND typlen = -1 JOIN _types e ON e.oid = a.typelem;

CREATE VIEW collations AS
SELECT _pg_schema(collnamespace) AS collation_schema, collname AS collation_name, 'NO PAD' AS pad_attribute FROM pg_collation;

CREATE VIEW collation_character_set_applicability AS
SELECT *, getdatabaseencoding() AS character_set_name FROM information_schema.collations;

CREATE VIEW character_sets AS
SELECT getdatabaseencoding() AS character_set_name, 'UCS' AS character_repertoire, getdatabaseencoding() AS form_of_use,
    'pg_catalog' AS default_collate_schema, 'C' AS default_collate_name;

-- Routines and triggers

CREATE VIEW _routines AS
SELECT *, _pg_schema(pronamespace) AS specific_schema, concat(proname, '_', oid)::name AS specific_name,
    _pg_schema(pronamespace) AS routine_schema, proname AS routine_name,
    _pg_owned(oid) OR has_function_privilege(oid, 'EXECUTE') AS is_usable
FROM pg_proc;

CREATE VIEW _parameters AS
SELECT * FROM _routines, _pg_expandarray(coalesce(proallargtypes, proargtypes::oid[])) WHERE is_usable;

CREATE VIEW routines AS
SELECT r.*, CASE prokind WHEN 'p' THEN 'PROCEDURE' WHEN 'f' THEN 'FUNCTION' END AS routine_type, data_type,
    udt_schema AS type_udt_schema, udt_name AS type_udt_name, CASE WHEN prokind <> 'p' THEN 0 END AS dtd_identifier,
    CASE lanname WHEN 'sql' THEN 'SQL' ELSE 'EXTERNAL' END AS routine_body,
    CASE WHEN _pg_owned(r.oid) THEN prosrc END AS routine_definition,
    upper(lanname) AS external_language, 'GENERAL' AS parameter_style, _pg_yes(provolatile = 'i') AS is_deterministic,
    'MODIFIES' AS sql_data_access, CASE WHEN prokind <> 'p' THEN _pg_yes(proisstrict) END AS is_null_call,
    'YES' AS schema_level_routine, 0 AS max_dynamic_result_sets, 'NO' AS as_locator, 'NO' AS is_udt_dependent,
    CASE WHEN prosecdef THEN 'DEFINER' ELSE 'INVOKER' END AS security_type
FROM _routines r JOIN pg_language l ON l.oid = prolang LEFT JOIN _types t ON t.oid = prorettype AND prokind <> 'p'
WHERE is_usable;

CREATE VIEW parameters AS
SELECT *, n AS ordinal_position, n AS dtd_identifier, nullif(proargnames[n], '') AS parameter_name, 'NO' AS is_result, 'NO' AS as_locator,
    CASE WHEN proargmodes[n] IN ('o', 't') THEN 'OUT' WHEN proargmodes[n] = 'b' THEN 'INOUT' ELSE 'IN' END AS parameter_mode,
    CASE WHEN _pg_owned(p.oid) THEN pg_get_function_arg_default(p.oid, n) END AS parameter_default
FROM _parameters p JOIN _types t ON t.oid = x;

CREATE VIEW _routine_uses AS
SELECT DISTINCT specific_schema, specific_name, routine_schema, routine_name, refobjid, refobjsubid
FROM _routines JOIN pg_depend ON objid = oid WHERE _pg_owned(refobjid);

CREATE VIEW routine_table_usage AS
SELECT DISTINCT specific_schema, specific_name, routine_schema, routine_name, table_schema, table_name
FROM _routine_uses JOIN _relations ON rel = refobjid WHERE relkind IN ('r', 'p', 'v');

CREATE VIEW routine_column_usage AS
SELECT * FROM _routine_uses JOIN _attributes ON rel = refobjid AND attnum = refobjsubid
WHERE relkind IN ('r', 'p', 'v');

CREATE VIEW routine_sequence_usage AS
SELECT *, table_schema AS sequence_schema, relname AS sequence_name
FROM _routine_uses JOIN _relations ON rel = refobjid WHERE relkind = 'S';

CREATE VIEW routine_routine_usage AS
SELECT u.specific_schema, u.specific_name, r.routine_schema, r.specific_name AS routine_name
FROM _routine_uses u JOIN _routines r ON r.oid = refobjid;

CREATE VIEW _triggers AS
SELECT t.*, table_schema AS trigger_schema, tgname AS trigger_name, table_schema AS event_object_schema, relname AS event_object_table
FROM _relations JOIN pg_trigger t ON tgrelid = rel WHERE NOT tgisinternal AND _pg_changeable(rel, 0);

CREATE VIEW triggers AS
SELECT *, row_number() OVER (PARTITION BY tgrelid, mask, tgtype & 67 ORDER BY tgname) AS action_order,
    CASE WHEN _pg_owned(tgrelid)
        THEN substring(pg_get_triggerdef(oid), ' FOR EACH \w+ WHEN \((.*)\) EXECUTE FUNCTION ')
    END AS action_condition,
    substring(pg_get_triggerdef(oid), 'EXECUTE FUNCTION .*') AS action_statement,
    CASE WHEN tgtype & 1 > 0 THEN 'ROW' ELSE 'STATEMENT' END AS action_orientation,
    CASE WHEN tgtype & 2 > 0 THEN 'BEFORE' WHEN tgtype & 64 > 0 THEN 'INSTEAD OF' ELSE 'AFTER' END AS action_timing,
    tgoldtable AS action_reference_old_table, tgnewtable AS action_reference_new_table
FROM _triggers JOIN (VALUES ('INSERT', 4), ('DELETE', 8), ('UPDATE', 16)) e (event_manipulation, mask) ON tgtype & mask > 0;

CREATE VIEW triggered_update_columns AS
SELECT *, attname AS event_object_column FROM _triggers JOIN pg_attribute ON attrelid = tgrelid AND attnum = ANY (tgattr)
WHERE _pg_changeable(tgrelid, attnum);

-- Roles and privileges. A role sees the grants that it has given or got.

CREATE VIEW enabled_roles AS
SELECT rolname AS role_name FROM pg_authid WHERE _pg_enabled(oid);

CREATE VIEW applicable_roles AS
SELECT pg_get_userbyid(member) AS grantee, pg_get_userbyid(roleid) AS role_name, _pg_yes(admin_option) AS is_grantable FROM pg_auth_members
WHERE _pg_enabled(member)
UNION ALL SELECT pg_get_userbyid(datdba), 'pg_database_owner', 'NO' FROM pg_database
WHERE datname = current_database() AND _pg_enabled(datdba);

CREATE VIEW administrable_role_authorizations AS
SELECT * FROM information_schema.applicable_roles WHERE is_grantable = 'YES';

CREATE VIEW table_privileges AS
SELECT _pg_role(grantor) AS grantor, _pg_role(grantee) AS grantee, _pg_yes(is_grantable OR grantee = relowner) AS is_grantable,
    _pg_yes(privilege_type = 'SELECT') AS with_hierarchy, *
FROM _relations, aclexplode(coalesce(relacl, acldefault('r', relowner))) WHERE relkind IN ('r', 'p', 'v')
    AND (grantee = 0 OR _pg_enabled(grantor) OR _pg_enabled(grantee));

CREATE VIEW column_privileges AS
SELECT DISTINCT _pg_role(grantor) AS grantor, _pg_role(grantee) AS grantee, _pg_yes(is_grantable OR grantee = relowner) AS is_grantable,
    table_schema, table_name, column_name, privilege_type
FROM _attributes, aclexplode(coalesce(relacl, acldefault('r', relowner)) || attacl)
WHERE relkind IN ('r', 'p', 'v') AND privilege_type NOT IN ('DELETE', 'TRUNCATE', 'TRIGGER')
    AND (grantee = 0 OR _pg_enabled(grantor) OR _pg_enabled(grantee));

CREATE VIEW routine_privileges AS
SELECT _pg_role(grantor) AS grantor, _pg_role(grantee) AS grantee, _pg_yes(is_grantable OR grantee = proowner) AS is_grantable, *
FROM _routines, aclexplode(coalesce(proacl, acldefault('f', proowner))) WHERE grantee = 0 OR _pg_enabled(grantor) OR _pg_enabled(grantee);

CREATE VIEW udt_privileges AS
SELECT _pg_role(grantor) AS grantor, _pg_role(grantee) AS grantee, _pg_yes(is_grantable OR grantee = typowner) AS is_grantable,
    'TYPE USAGE' AS privilege_type, *
FROM _types, aclexplode(coalesce(typacl, acldefault('T', typowner))) WHERE typtype = 'c'
    AND (grantee = 0 OR _pg_enabled(grantor) OR _pg_enabled(grantee));

CREATE VIEW usage_privileges AS
SELECT _pg_role(grantor) AS grantor, _pg_role(grantee) AS grantee, _pg_yes(is_grantable OR grantee = owner) AS is_grantable, *
FROM (SELECT udt_schema, typname, 'DOMAIN', typowner, coalesce(typacl, acldefault('T', typowner)) FROM _types WHERE typtype = 'd'
    UNION ALL SELECT table_schema, relname, 'SEQUENCE', relowner, relacl FROM _relations WHERE relkind = 'S'
) o (object_schema, object_name, object_type, owner, acl), aclexplode(acl) WHERE privilege_type = 'USAGE'
    AND (grantee = 0 OR _pg_enabled(grantor) OR _pg_enabled(grantee));

CREATE VIEW role_table_grants AS
SELECT * FROM information_schema.table_privileges WHERE grantee <> 'PUBLIC' OR pg_has_role(grantor, 'USAGE');

CREATE VIEW role_column_grants AS
SELECT * FROM information_schema.column_privileges WHERE grantee <> 'PUBLIC' OR pg_has_role(grantor, 'USAGE');

CREATE VIEW role_routine_grants AS
SELECT * FROM information_schema.routine_privileges WHERE grantee <> 'PUBLIC' OR pg_has_role(grantor, 'USAGE');

CREATE VIEW role_udt_grants AS
SELECT * FROM information_schema.udt_privileges WHERE grantee <> 'PUBLIC' OR pg_has_role(grantor, 'USAGE');

CREATE VIEW role_usage_grants AS
SELECT * FROM information_schema.usage_privileges WHERE grantee <> 'PUBLIC' OR pg_has_role(grantor, 'USAGE');
