-- One object among many.
DO $$ BEGIN FOR i IN 1..:n / 5 LOOP
  EXECUTE format('CREATE TABLE t%s (id serial PRIMARY KEY, a int CHECK (a > 0), b text UNIQUE, made timestamptz DEFAULT now())', i);
  IF i % 10 = 0 THEN
    EXECUTE format('CREATE VIEW v%s AS SELECT a, b FROM t%1$s', i);
    EXECUTE format('CREATE FUNCTION f%s() RETURNS int LANGUAGE sql RETURN (SELECT max(a) FROM t%1$s)', i);
    EXECUTE format('CREATE TYPE e%s AS ENUM (''a'', ''b'')', i);
  END IF;
  IF i % 100 = 0 THEN COMMIT; END IF;
END LOOP; END $$;
CREATE TABLE ranged (day int, id int, n int, PRIMARY KEY (day, id)) PARTITION BY RANGE (day);
CREATE TABLE hashed (id int PRIMARY KEY, n int) PARTITION BY HASH (id);
CREATE ROLE reader_:n;
DO $$ BEGIN FOR i IN 0..:n / 10 - 1 LOOP
  EXECUTE format('CREATE TABLE ranged%s PARTITION OF ranged FOR VALUES FROM (%1$s) TO (%s)', i, i + 1);
  EXECUTE format('CREATE ROLE group_:n_%s ROLE reader_:n', i);
  IF i % 10 = 0 THEN
    EXECUTE format('CREATE TABLE hashed%s PARTITION OF hashed FOR VALUES WITH (modulus %s, remainder %1$s)', i / 10, :n / 100);
  END IF;
  IF i % 100 = 0 THEN COMMIT; END IF;
END LOOP; END $$;
INSERT INTO ranged SELECT g % 50, g, 0 FROM generate_series(1, 500) g;
GRANT SELECT ON t7 TO group_:n_70;

-- probe: create_table
CREATE TABLE one (id serial PRIMARY KEY, t int REFERENCES t7, name text UNIQUE);
-- probe: drop_table
DROP TABLE t7;
-- probe: drop_table_with_view
DROP TABLE t10 CASCADE;
-- probe: rename_column
ALTER TABLE t7 RENAME a TO c;
-- probe: rename_table
ALTER TABLE t10 RENAME TO one;
-- probe: add_and_drop_column
ALTER TABLE t7 ADD c int DEFAULT 1; ALTER TABLE t7 DROP a;
-- probe: change_type
ALTER TABLE t7 ALTER a TYPE bigint;
-- probe: create_and_drop_index
CREATE INDEX one ON t7 (a); DROP INDEX one;
-- probe: replace_view
CREATE OR REPLACE VIEW v10 AS SELECT a, b, made FROM t10;
-- probe: drop_function_and_type
DROP FUNCTION f10; DROP TYPE e10;
-- probe: grant_and_comment
GRANT SELECT ON t8 TO reader_:n; COMMENT ON TABLE t8 IS 'eight';
-- probe: truncate_one
TRUNCATE t7 RESTART IDENTITY;
-- probe: temporary_table
CREATE TEMP TABLE one (id int PRIMARY KEY); INSERT INTO one VALUES (1); DROP TABLE one;
-- probe: pg_type_by_name
SELECT typname, typtype FROM pg_type WHERE typname = 'e10';
-- probe: pg_type_by_oid
SELECT t.typname, e.typname FROM pg_type t LEFT JOIN pg_type e ON e.oid = t.typelem WHERE t.oid = 1007;
-- probe: pg_class_by_name
SELECT relkind FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE relname = 't7' AND nspname = 'public';
-- probe: pg_attribute_of_a_table
SELECT attname, format_type(atttypid, atttypmod), pg_get_expr(adbin, adrelid) FROM pg_attribute
  LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum WHERE attrelid = 't7'::regclass AND attnum > 0;
-- probe: pg_index_of_a_table
SELECT c.relname FROM pg_index JOIN pg_class c ON c.oid = indexrelid WHERE indrelid = 't7'::regclass;
-- probe: pg_constraint_by_name
SELECT contype FROM pg_constraint WHERE conname = 't7_a_check';
-- probe: pg_proc_by_name
SELECT prokind FROM pg_proc WHERE proname = 'f10';
-- probe: pg_enum_of_a_type
SELECT enumlabel FROM pg_enum e JOIN pg_type t ON t.oid = enumtypid WHERE typname = 'e10';
-- probe: pg_depend_of_a_table
SELECT count(*) > 0 FROM pg_depend WHERE refclassid = 'pg_class'::regclass AND refobjid = 't7'::regclass;
-- probe: pg_roles_by_name
SELECT rolcanlogin FROM pg_roles WHERE rolname = 'reader_:n';
-- probe: pg_tables_by_name
SELECT count(*) FROM pg_tables WHERE schemaname = 'public' AND tablename = 't7';
-- probe: pg_indexes_by_name
SELECT indexdef FROM pg_indexes WHERE indexname = 't7_pkey';
-- probe: pg_sequences_by_name
SELECT increment_by FROM pg_sequences WHERE sequencename = 't7_id_seq';
-- probe: standard_columns
SELECT column_name, data_type FROM information_schema.columns WHERE table_schema = 'public' AND table_name = 't7';
-- probe: standard_constraints
SELECT constraint_name, column_name FROM information_schema.table_constraints
  JOIN information_schema.key_column_usage USING (constraint_schema, constraint_name, table_name) WHERE table_name = 't7';
-- probe: definition_of_an_index
SELECT pg_get_indexdef('t7_pkey'::regclass), pg_get_serial_sequence('t7', 'id'), obj_description('t7'::regclass);
-- probe: partition_by_key
SELECT n FROM ranged WHERE day = 7 AND id = 7;
-- probe: partition_by_variable
DO $$ DECLARE m int; BEGIN FOR i IN 1..50 LOOP SELECT n INTO m FROM ranged WHERE day = i AND id = i; END LOOP; END $$;
-- probe: partition_update
DO $$ BEGIN FOR i IN 1..50 LOOP UPDATE ranged SET n = 1 WHERE day = i AND id = i; END LOOP; END $$;
-- probe: partition_insert
INSERT INTO ranged VALUES (7, -1, 0);
-- probe: partition_upsert
INSERT INTO hashed VALUES (7, 0) ON CONFLICT (id) DO UPDATE SET n = 1;
-- probe: add_partition
CREATE TABLE one PARTITION OF ranged FOR VALUES FROM (-1) TO (0);
-- probe: drop_partition
DROP TABLE ranged7;
-- probe: member_of_many_roles
SET LOCAL ROLE reader_:n; SELECT count(*) FROM t7;
-- probe: privileges_of_a_member
SELECT count(*) FROM generate_series(1, 100) g
 WHERE pg_has_role('reader_:n', 'group_:n_' || g - 1, 'member') AND has_table_privilege('reader_:n', 't' || g, 'select');
