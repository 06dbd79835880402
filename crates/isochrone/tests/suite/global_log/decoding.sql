-- Each line has the same answer here and on PostgreSQL.
CREATE TYPE mood AS ENUM ('sad', 'ok')
CREATE TABLE t (id int PRIMARY KEY, "Name" varchar(9) NOT NULL, n numeric(5,2), b bool, a int[], m mood, x bit(2), g int GENERATED ALWAYS AS (id * 2) STORED)
CREATE TABLE bare (a int, b text); CREATE VIEW v AS SELECT 1; CREATE SCHEMA s; CREATE TABLE s.f (id int PRIMARY KEY, a int, secret text)
CREATE PUBLICATION p FOR TABLE t, s.f (id, a) WHERE (id > 1)
CREATE PUBLICATION inserts FOR ALL TABLES WITH (publish = 'insert')
CREATE PUBLICATION q FOR TABLES IN SCHEMA s
CREATE PUBLICATION p
CREATE PUBLICATION e FOR TABLE v
CREATE PUBLICATION e FOR TABLE nothing
CREATE PUBLICATION e FOR TABLE t (nothing)
CREATE PUBLICATION e FOR TABLE t WHERE (random() > 0.5)
CREATE PUBLICATION e FOR TABLE t WHERE (m = 'ok')
CREATE PUBLICATION e WITH (publish = 'merge')
ALTER PUBLICATION inserts ADD TABLE t
ALTER PUBLICATION p ADD TABLE t
ALTER PUBLICATION p DROP TABLE bare
ALTER TABLE s.f DROP COLUMN a
ALTER TABLE s.f RENAME id TO k
SELECT pubname, puballtables, pubinsert, pubdelete FROM pg_publication ORDER BY 1
SELECT * FROM pg_publication_tables WHERE tablename <> 't' ORDER BY 1, 2, 3
SELECT prrelid::regclass::text, prattrs, pg_get_expr(prqual, prrelid) FROM pg_publication_rel ORDER BY 1
ALTER PUBLICATION q SET TABLE bare; ALTER PUBLICATION q RENAME TO r; SELECT relid::regclass FROM pg_get_publication_tables('r')
DROP PUBLICATION IF EXISTS q, r
SELECT slot_name FROM pg_create_logical_replication_slot('text', 'test_decoding')
SELECT (pg_create_logical_replication_slot('bytes', 'pgoutput')).slot_name
SELECT pg_create_logical_replication_slot('text', 'test_decoding')
SELECT pg_create_logical_replication_slot('No', 'test_decoding')
SELECT slot_name FROM pg_create_logical_replication_slot('brief', 'pgoutput', true)
SELECT slot_name, plugin, slot_type, temporary, active, wal_status FROM pg_replication_slots ORDER BY 1
SELECT pg_drop_replication_slot('brief')
INSERT INTO t VALUES (1, 'it''s', 1.5, true, '{1,2}', 'ok', '10'), (2, 'b', NULL, NULL, NULL, NULL, NULL)
BEGIN; DELETE FROM t; ROLLBACK
UPDATE t SET n = 2 WHERE id = 1
ALTER TABLE t REPLICA IDENTITY FULL
UPDATE t SET b = false WHERE id = 2
CREATE UNIQUE INDEX by_name ON t ("Name"); CREATE UNIQUE INDEX by_n ON t (n)
ALTER TABLE t REPLICA IDENTITY USING INDEX by_n
ALTER TABLE t REPLICA IDENTITY USING INDEX by_name
SELECT relreplident, pg_get_replica_identity_index(oid) FROM pg_class WHERE relname = 't'
UPDATE t SET "Name" = 'c' WHERE id = 2
ALTER TYPE mood RENAME VALUE 'sad' TO 'low'; ALTER TABLE t DROP a, ADD z int DEFAULT 7
UPDATE t SET m = 'low' WHERE id = 2
DELETE FROM t WHERE id = 1
INSERT INTO bare VALUES (1, 'x')
DELETE FROM bare
INSERT INTO s.f VALUES (1, 1, 'no'), (2, 2, 'no')
TRUNCATE t, bare
CREATE TABLE late AS SELECT 1 AS one
DROP TABLE late
CREATE TEMP TABLE mine AS SELECT 1
SELECT data FROM pg_logical_slot_peek_changes('text', NULL, 1, 'include-xids', '0', 'skip-empty-xacts', '1')
SELECT data FROM pg_logical_slot_get_changes('text', NULL, NULL, 'include-xids', '0', 'skip-empty-xacts', '1')
SELECT data FROM pg_logical_slot_get_changes('text', NULL, NULL, 'skip-empty-xacts', '1')
SELECT data FROM pg_logical_slot_get_changes('text', NULL, NULL, 'nothing', '1')
SELECT chr(get_byte(data, 0)), substr(data, 6) FROM pg_logical_slot_peek_binary_changes('bytes', NULL, NULL, 'proto_version', '1', 'publication_names', 'p') WHERE chr(get_byte(data, 0)) IN ('I', 'U', 'D')
SELECT substr(data, 6) FROM pg_logical_slot_peek_binary_changes('bytes', NULL, NULL, 'proto_version', '2', 'publication_names', 'inserts', 'binary', 'true') WHERE chr(get_byte(data, 0)) IN ('I', 'U', 'D', 'T')
SELECT * FROM pg_logical_slot_peek_changes('bytes', NULL, NULL, 'proto_version', '1', 'publication_names', 'p')
INSERT INTO bare VALUES (2)
SELECT slot_name FROM pg_replication_slot_advance('text', pg_current_wal_lsn())
SELECT slot_name FROM pg_replication_slot_advance('text', '0/1')
SELECT data FROM pg_logical_slot_get_changes('text', NULL, NULL, 'skip-empty-xacts', '1')
CREATE ROLE plain; SET ROLE plain
SELECT data FROM pg_logical_slot_get_changes('text', NULL, NULL)
SELECT pg_drop_replication_slot('text')
CREATE PUBLICATION e FOR ALL TABLES
RESET ROLE
SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
SELECT pg_drop_replication_slot('text')
