-- What tools ask. Both servers must print the same.
\set ECHO all
\d
\d public.*
\d "Other side".*
\d+ people
\d+ kinds
\dt
\di
\ds
\dv
\dm
\dE
\dn+ "Other side"
\df (twice|split|count_up|touch)
\sf touch
\sf split
\dT
\dD+
\dd
\ddp
\dp
\dP+
\dRp+
\dRs+
\dX
\dy+
\des+
\det+
\deu+
\dew+
\dl
\drds
\db
\dT+ mood
\df lower
\df gen_random_uuid
\dconfig+ enable_sort
\echo functions
SELECT pg_get_serial_sequence('people', 'id'), pg_get_serial_sequence('"Other side"."Order"', 'id');
SELECT obj_description('public'::regnamespace, 'pg_namespace'), obj_description('mood'::regtype, 'pg_type');
SELECT conname, pg_get_constraintdef(oid), obj_description(oid, 'pg_constraint') FROM pg_constraint WHERE oid > 16383;
SELECT format_type(oid, NULL), format_type(oid, -1), pg_type_is_visible(oid) FROM pg_type WHERE typname ~ '^_?(Order|people|bpchar|any|citext)$';
SELECT DISTINCT pg_describe_object(classid, objid, objsubid) FROM pg_depend WHERE refobjid = 'people'::regclass AND refobjsubid > 0;
SELECT * FROM pg_get_keywords();
SELECT * FROM pg_timezone_names WHERE name IN ('UTC', 'Asia/Kolkata');
SELECT name, default_version, installed_version FROM pg_available_extensions WHERE name IN ('citext', 'pgcrypto', 'plpgsql');
SELECT name, setting, unit, vartype, enumvals FROM pg_settings WHERE name IN ('deadlock_timeout', 'max_index_keys', 'enable_sort');
SELECT 'now'::regproc::oid, 'array_in'::regproc::oid, pg_relation_filenode('adults');
SELECT p, pg_index_column_has_property('people_lower_expr_idx', 2, p) FROM unnest('{asc,desc,nulls_first,nulls_last,orderable,x}'::text[]) p;
SELECT attname, information_schema._pg_char_max_length(information_schema._pg_truetypid(a.*, t.*), information_schema._pg_truetypmod(a.*, t.*))
    FROM pg_attribute a JOIN pg_type t ON t.oid = atttypid WHERE attrelid = 'people'::regclass AND attnum > 0;
\echo idioms of drivers and ORMs
SELECT (k).x, (k).n FROM (SELECT information_schema._pg_expandarray(indkey) AS k FROM pg_index WHERE indrelid = 'people'::regclass) i;
SELECT attname FROM (SELECT indrelid, indkey, generate_subscripts(indkey, 1) n FROM pg_index WHERE indrelid = '"people"'::regclass AND indisprimary) i
    JOIN pg_attribute ON attrelid = indrelid AND attnum = indkey[n];
SELECT DISTINCT indexrelid::regclass, indkey, ARRAY(SELECT pg_get_indexdef(indexrelid, k + 1, true) FROM generate_subscripts(indkey, 1) k ORDER BY k)
    FROM pg_index WHERE indrelid = 'people'::regclass;
SELECT indexrelid::regclass, opcname, opcdefault, o & 1 FROM (SELECT indexrelid, unnest(indclass) c, unnest(indoption) o FROM pg_index
    WHERE indrelid = 'people'::regclass) i JOIN pg_opclass ON oid = c;
SELECT typname, typdelim, typinput, rngsubtype FROM pg_type LEFT JOIN pg_range ON oid = rngtypid WHERE typname IN ('int2', '_text', 'mood');
SELECT objid::regclass FROM pg_depend JOIN pg_constraint ON conrelid = refobjid AND conkey[1] = refobjsubid
    WHERE contype = 'p' AND classid = 'pg_class'::regclass AND refobjid = 'people'::regclass;
SELECT column_name, col_description(format('%I.%I', table_schema, table_name)::regclass::oid, ordinal_position)
    FROM information_schema.columns WHERE table_schema = ANY (current_schemas(false)) AND table_name = 'people';
SELECT tablename, has_table_privilege(current_user, format('%I.%I', schemaname, tablename), 'select') FROM pg_tables WHERE schemaname = 'public';
SELECT relname::information_schema.sql_identifier, xmin::text::bigint >= 0 FROM pg_class WHERE relname = 'people';
\echo these show sizes or what is built in, and only have to work
\o /dev/null
\dS+
\d+ adults
\d+ moods
\d+ pg_class
\sv adults
\l+
\daS
\dA+
\dAc+
\dAf+
\dAo+
\dAp+
\db+
\dcS+
\dconfig
\dC+
\dfS+ a*
\dF+
\dFd+
\dFp
\dFt+
\dg+
\du+
\dLS+
\doS+ +
\dOS+
\dTS+
\dx
\dx+
\z
