-- Work that is written for one row at a time: upserts, actions of foreign keys, triggers and loops.
CREATE TABLE account (id int PRIMARY KEY, email text UNIQUE, balance bigint, changed timestamptz);
CREATE TABLE invoice (id int PRIMARY KEY, account int REFERENCES account ON DELETE CASCADE, amount int);
CREATE TABLE line (id int PRIMARY KEY, invoice int REFERENCES invoice ON DELETE CASCADE ON UPDATE CASCADE, amount int);
CREATE TABLE note (id int PRIMARY KEY, account int REFERENCES account ON DELETE SET NULL);
CREATE TABLE visitor (id bigserial PRIMARY KEY, email text UNIQUE, visits int);
CREATE TABLE audit (id bigserial PRIMARY KEY, what text, old jsonb, new jsonb);
CREATE TABLE audited (id int PRIMARY KEY, n int);
CREATE TABLE stamped (id int PRIMARY KEY, n int, changed timestamptz);
CREATE TABLE counted (id int PRIMARY KEY, account int, amount int);
CREATE TABLE checked (id int PRIMARY KEY, account int, email text);
CREATE TABLE summed (id int PRIMARY KEY, account int, amount int);
CREATE TABLE folder (id int PRIMARY KEY, parent int REFERENCES folder ON DELETE CASCADE);
CREATE FUNCTION scatter(g int) RETURNS int IMMUTABLE LANGUAGE sql AS $$ SELECT (g * 7919::bigint % :n + 1)::int $$;
INSERT INTO account SELECT g, md5(g::text), 0 FROM generate_series(1, :n) g;
INSERT INTO invoice SELECT g, scatter(g), g % 100 FROM generate_series(1, :n) g;
INSERT INTO line SELECT g, scatter(g), g % 10 FROM generate_series(1, 2 * :n) g;
INSERT INTO note SELECT g, scatter(g) FROM generate_series(1, :n / 2) g;
INSERT INTO visitor (email, visits) SELECT md5(g::text), 0 FROM generate_series(1, :n) g;
INSERT INTO audited SELECT g, 0 FROM generate_series(1, :n) g;
INSERT INTO stamped SELECT g, 0 FROM generate_series(1, :n) g;
INSERT INTO folder SELECT g, nullif(g / 5, 0) FROM generate_series(1, :n) g;
CREATE INDEX ON invoice (account);
CREATE INDEX ON line (invoice);
CREATE INDEX ON note (account);
CREATE INDEX ON folder (parent);
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$
  BEGIN INSERT INTO audit (what, old, new) VALUES (TG_OP, to_jsonb(OLD), to_jsonb(NEW)); RETURN NULL; END $$;
CREATE TRIGGER audit AFTER INSERT OR UPDATE OR DELETE ON audited FOR EACH ROW EXECUTE FUNCTION audit();
CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.changed := now(); RETURN NEW; END $$;
CREATE TRIGGER stamp BEFORE INSERT OR UPDATE ON stamped FOR EACH ROW EXECUTE FUNCTION stamp();
CREATE FUNCTION book() RETURNS trigger LANGUAGE plpgsql AS $$
  BEGIN UPDATE account SET balance = balance + NEW.amount WHERE id = NEW.account; RETURN NULL; END $$;
CREATE TRIGGER book AFTER INSERT ON counted FOR EACH ROW EXECUTE FUNCTION book();
CREATE FUNCTION fill_in() RETURNS trigger LANGUAGE plpgsql AS $$
  BEGIN SELECT email INTO STRICT NEW.email FROM account WHERE id = NEW.account; RETURN NEW; END $$;
CREATE TRIGGER fill_in BEFORE INSERT ON checked FOR EACH ROW EXECUTE FUNCTION fill_in();
CREATE FUNCTION book_all() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  UPDATE account a SET balance = balance + s.amount
    FROM (SELECT account, sum(amount) amount FROM added GROUP BY 1) s WHERE a.id = s.account;
  RETURN NULL; END $$;
CREATE TRIGGER book_all AFTER INSERT ON summed REFERENCING NEW TABLE added FOR EACH STATEMENT EXECUTE FUNCTION book_all();
CREATE FUNCTION email_of(int) RETURNS text STABLE LANGUAGE sql AS $$ SELECT email FROM account WHERE id = $1 $$;
CREATE FUNCTION owed_by(who int) RETURNS bigint STABLE LANGUAGE plpgsql AS $$
  BEGIN RETURN (SELECT sum(amount) FROM invoice WHERE account = who); END $$;
CREATE FUNCTION numbers(n int) RETURNS SETOF int LANGUAGE plpgsql AS $$
  BEGIN FOR i IN 1..n LOOP RETURN NEXT i; END LOOP; END $$;

-- probe: upsert_by_primary_key
INSERT INTO account (id, balance) SELECT scatter(g), 1 FROM generate_series(1, :n) g
  ON CONFLICT (id) DO UPDATE SET balance = account.balance + excluded.balance;
-- probe: upsert_by_unique_key
INSERT INTO visitor (email, visits) SELECT md5(g::text), 1 FROM generate_series(1, :n) g
  ON CONFLICT (email) DO UPDATE SET visits = visitor.visits + 1;
-- probe: upsert_half_new
INSERT INTO visitor (email, visits) SELECT md5((2 * g)::text), 1 FROM generate_series(1, :n) g
  ON CONFLICT (email) DO UPDATE SET visits = visitor.visits + 1;
-- probe: insert_or_nothing
INSERT INTO visitor (email, visits) SELECT md5((2 * g)::text), 1 FROM generate_series(1, :n) g ON CONFLICT DO NOTHING;
-- probe: upsert_with_trigger
INSERT INTO stamped SELECT 2 * g, 1 FROM generate_series(1, :n) g ON CONFLICT (id) DO UPDATE SET n = 2;
-- probe: merge
MERGE INTO account a USING (SELECT 2 * g id FROM generate_series(1, :n) g) s ON a.id = s.id
  WHEN MATCHED THEN UPDATE SET balance = 1 WHEN NOT MATCHED THEN INSERT (id, email) VALUES (s.id, s.id);
-- probe: cascade_delete
DELETE FROM invoice WHERE id % 2 = 0;
-- probe: cascade_two_levels
DELETE FROM account WHERE id <= :n / 2;
-- probe: cascade_update
UPDATE invoice SET id = -id WHERE id % 2 = 0;
-- probe: cascade_in_a_tree
DELETE FROM folder WHERE id = 1;
-- probe: insert_children
INSERT INTO line SELECT -g, scatter(g), 0 FROM generate_series(1, :n) g;
-- probe: audit_inserts
INSERT INTO audited SELECT -g, 0 FROM generate_series(1, :n) g;
-- probe: audit_updates
UPDATE audited SET n = n + 1;
-- probe: audit_deletes
DELETE FROM audited WHERE id % 2 = 0;
-- probe: stamp_inserts
INSERT INTO stamped SELECT -scatter(g), 0 FROM generate_series(1, :n) g;
-- probe: stamp_updates
UPDATE stamped SET n = n + 1;
-- probe: trigger_updates_a_parent
INSERT INTO counted SELECT g, scatter(g), 1 FROM generate_series(1, :n) g;
-- probe: trigger_updates_one_row
INSERT INTO counted SELECT g, 1, 1 FROM generate_series(1, :n / 5) g;
-- probe: trigger_reads_a_parent
INSERT INTO checked SELECT g, scatter(g) FROM generate_series(1, :n) g;
-- probe: transition_table
INSERT INTO summed SELECT g, scatter(g), 1 FROM generate_series(1, :n) g;
-- probe: subquery_by_key
SELECT max((SELECT email FROM account a WHERE a.id = i.account)) FROM invoice i WHERE id <= :n / 10;
-- probe: subquery_with_sum
SELECT sum((SELECT sum(amount) FROM line l WHERE l.invoice = i.id)) FROM invoice i WHERE account <= :n / 10;
-- probe: subquery_with_join
SELECT sum((SELECT sum(l.amount) FROM invoice i JOIN line l ON l.invoice = i.id WHERE i.account = n.account))
  FROM note n WHERE id <= :n / 10;
-- probe: subquery_under_case
SELECT max(CASE WHEN amount > 9 THEN (SELECT email FROM account a WHERE a.id = i.account) END)
  FROM invoice i WHERE id <= :n / 10;
-- probe: subquery_in_set
UPDATE note n SET account = (SELECT max(account) FROM invoice i WHERE i.id = n.account) WHERE id <= :n / 10;
-- probe: lateral_first_rows
SELECT sum(l.amount) FROM invoice i, LATERAL (SELECT amount FROM line WHERE invoice = i.id ORDER BY id DESC LIMIT 1) l
 WHERE i.account <= :n / 10;
-- probe: lateral_json
SELECT sum(length(j::text)) FROM invoice i
  LEFT JOIN LATERAL (SELECT json_agg(l.amount) j FROM line l WHERE l.invoice = i.id) x ON true WHERE i.account <= :n / 10;
-- probe: recursive_tree
WITH RECURSIVE t AS (SELECT 1 id UNION ALL SELECT f.id FROM folder f JOIN t ON f.parent = t.id) SELECT count(*) FROM t;
-- probe: sql_function_reads
SELECT max(email_of(account)) FROM invoice;
-- probe: routine_reads
SELECT sum(owed_by(account)) FROM note;
-- probe: loop_of_inserts
DO $$ BEGIN FOR i IN 1..:n LOOP INSERT INTO visitor (email, visits) VALUES ('new ' || md5(i::text), 0); END LOOP; END $$;
-- probe: loop_of_child_inserts
DO $$ BEGIN FOR i IN 1..:n LOOP INSERT INTO line VALUES (-i, scatter(i), 0); END LOOP; END $$;
-- probe: loop_of_reads
DO $$ DECLARE r record; e text; BEGIN
  FOR r IN SELECT * FROM invoice LOOP SELECT email INTO e FROM account WHERE id = r.account; END LOOP; END $$;
-- probe: loop_of_updates
DO $$ DECLARE r record; BEGIN
  FOR r IN SELECT * FROM invoice LOOP UPDATE account SET balance = r.amount WHERE id = r.account; END LOOP; END $$;
-- probe: loop_of_upserts
DO $$ BEGIN FOR i IN 1..:n LOOP
  INSERT INTO stamped VALUES (2 * i, 0) ON CONFLICT (id) DO UPDATE SET n = 1; END LOOP; END $$;
-- probe: loop_of_deletes
DO $$ BEGIN FOR i IN 1..:n / 2 LOOP DELETE FROM note WHERE id = i; END LOOP; END $$;
-- probe: loop_with_handler
DO $$ BEGIN FOR i IN 1..:n / 5 LOOP
  BEGIN INSERT INTO stamped VALUES (10 * i, 0); EXCEPTION WHEN unique_violation THEN NULL; END; END LOOP; END $$;
-- probe: loop_of_execute
DO $$ DECLARE e text; BEGIN
  FOR i IN 1..:n / 5 LOOP EXECUTE 'SELECT email FROM account WHERE id = $1' INTO e USING i; END LOOP; END $$;
-- probe: loop_over_a_cursor
DO $$ DECLARE c CURSOR FOR SELECT * FROM stamped FOR UPDATE; BEGIN
  FOR r IN c LOOP UPDATE stamped SET n = 5 WHERE CURRENT OF c; END LOOP; END $$;
-- probe: return_next
SELECT sum(n) FROM numbers(10 * :n) n;
-- probe: lock_many_rows
SELECT count(*) FROM (SELECT FROM account FOR UPDATE) a;
-- probe: temporary_copy
CREATE TEMP TABLE t ON COMMIT DROP AS SELECT * FROM invoice; SELECT sum(amount) FROM t JOIN account a ON a.id = account;
-- probe: temporary_work_list
CREATE TEMP TABLE t (id int PRIMARY KEY, n int) ON COMMIT DROP;
DO $$ BEGIN FOR i IN 1..:n LOOP
  INSERT INTO t VALUES (scatter(i) / 2, 0) ON CONFLICT (id) DO UPDATE SET n = t.n + 1; END LOOP; END $$;
SELECT sum(n) FROM t;
