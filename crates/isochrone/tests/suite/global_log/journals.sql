-- Each line has the same answer here and on PostgreSQL. CHANGES stands for a reading of the slot.
CREATE TABLE shelf (id int PRIMARY KEY, n int UNIQUE); CREATE UNLOGGED TABLE scratch (n int)
CREATE TABLE book (id serial PRIMARY KEY, shelf int REFERENCES shelf ON DELETE CASCADE)
SELECT slot_name FROM pg_create_logical_replication_slot('s', 'test_decoding')
INSERT INTO shelf VALUES (2, 2), (1, 1); INSERT INTO book (shelf) VALUES (1); DELETE FROM shelf WHERE id = 1
BEGIN; UPDATE shelf SET id = 3; SAVEPOINT a; DELETE FROM shelf; ROLLBACK TO a; UPDATE shelf SET n = n; COMMIT
DO $$BEGIN INSERT INTO shelf VALUES (4, 4); INSERT INTO shelf VALUES (5, 4); EXCEPTION WHEN OTHERS THEN END$$
SELECT count(*), count(DISTINCT lsn) FROM pg_logical_slot_peek_changes('s', NULL, NULL) WHERE data LIKE 'table%'
CHANGES
REINDEX TABLE shelf
UPDATE shelf SET n = 6; ALTER TABLE shelf ALTER n TYPE text; UPDATE shelf SET n = 'x'; ALTER TABLE shelf RENAME n TO m
CREATE TYPE brief AS ENUM ('a'); CREATE TABLE gone AS SELECT 'a'::brief; DROP TABLE gone; DROP TYPE brief
INSERT INTO scratch VALUES (1); TRUNCATE scratch, shelf RESTART IDENTITY CASCADE
SELECT relpersistence FROM pg_class WHERE relname = 'scratch'
CREATE PUBLICATION p FOR TABLE scratch
ALTER TABLE scratch SET LOGGED; INSERT INTO scratch VALUES (2); ALTER TABLE scratch SET UNLOGGED; DELETE FROM scratch
CHANGES
INSERT INTO shelf VALUES (1); SELECT pg_logical_emit_message(true, 'p', 'inside') > '0/0'
BEGIN; SELECT FROM pg_logical_emit_message(true, 'p', 'undone'), pg_logical_emit_message(false, 'q', '\x41'::bytea); ROLLBACK
CHANGES
SELECT pg_replication_origin_create('there')
SELECT pg_replication_origin_create('there')
SELECT pg_replication_origin_xact_setup('1/2', now())
SELECT pg_replication_origin_session_setup('there'), pg_replication_origin_session_is_setup()
SELECT pg_replication_origin_xact_setup('1/2', now()); INSERT INTO shelf VALUES (2)
BEGIN; SELECT pg_replication_origin_xact_setup('1/9', now()); SELECT pg_replication_origin_xact_reset(); ROLLBACK
SELECT pg_replication_origin_session_progress(true), pg_replication_origin_drop('none')
SELECT external_id, remote_lsn, pg_replication_origin_session_reset() FROM pg_replication_origin_status
INSERT INTO shelf VALUES (3)
SELECT data FROM pg_logical_slot_peek_changes('s', NULL, NULL, 'only-local', '1') WHERE data LIKE 'table%'
SELECT pg_replication_origin_advance('there', '2/0'); SELECT pg_replication_origin_progress('there', true)
SELECT pg_replication_slot_advance('s', min(lsn)) IS NULL FROM pg_logical_slot_peek_changes('s', NULL, NULL) WHERE data LIKE 'table%:3 %'
CHANGES
SELECT pg_replication_origin_drop('there'); SELECT pg_replication_origin_oid('there')
SELECT pg_typeof(pg_current_xact_id()), pg_last_wal_receive_lsn()
