-- One of everything that data format 2 keeps. Lines with "@" mark what was done to the nodes in between.
SET timezone = 'UTC';
CREATE EXTENSION citext; CREATE EXTENSION hstore; CREATE EXTENSION pg_trgm;
CREATE ROLE readers; CREATE ROLE keeper CREATEDB;
CREATE USER ada PASSWORD 'golden' CONNECTION LIMIT 9 VALID UNTIL '2999-01-01' IN ROLE readers;
ALTER ROLE ada SET statement_timeout = '77s';
CREATE SCHEMA app AUTHORIZATION keeper; GRANT USAGE ON SCHEMA app TO readers;
ALTER DEFAULT PRIVILEGES IN SCHEMA app GRANT SELECT ON TABLES TO readers;

CREATE TYPE mood AS ENUM ('sad', 'glad'); ALTER TYPE mood ADD VALUE 'calm' BEFORE 'glad';
CREATE TYPE pair AS (a int, b text);
CREATE DOMAIN price AS numeric(8,2) DEFAULT 1 CHECK (VALUE >= 0);
CREATE TYPE floatrange AS RANGE (subtype = float8);
CREATE TABLE all_types (id int PRIMARY KEY, i2 int2, i8 int8, f4 float4, f8 float8, n numeric(20,6), b bool, t text, v varchar(20), c char(5), nm name, ch "char", y bytea,
  d date, ti time(3), tt timetz, ts timestamp(3), tz timestamptz, iv interval, ym interval year to month, u uuid, j json, jb jsonb, jp jsonpath, ip inet, net cidr,
  mac macaddr, mac8 macaddr8, ci citext, h hstore, bt bit(4), vb varbit, mo money, o oid, rt regtype, lsn pg_lsn, td tid, x xid, x8 xid8, cd cid,
  pt point, ln line, ls lseg, bx box, pa path, pg polygon, cr circle, r4 int4range, r8 int8range, rn numrange, rd daterange, rs tsrange, rz tstzrange, mr int4multirange,
  fr floatrange, e mood, co pair, dm price, ai int[], at text[], ae mood[], ac pair[]);
INSERT INTO all_types VALUES (1, -32768, 9223372036854775807, 1.5, -2.25e300, 12345678901234.567891, true, 'héllo wörld', 'short', 'ab', 'a name', 'x', '\x00ff10',
  '2024-02-29', '23:59:59.999', '12:00+05:30', '1999-12-31 23:59:59.123', '2024-07-01 12:00+02', '1 year 2 mons 3 days 04:05:06.789', '14 months', '00112233-4455-6677-8899-aabbccddeeff',
  '{"b": 1,  "a": 2}', '{"b": [1.50, null], "a": {"c": "é"}}', '$.a[*] ? (@ > 1)', '2001:db8::1/64', '192.0.2.0/24', '02:00:00:01:02:03', '02:00:00:01:02:03:04:05', 'MiXed', 'k=>v, n=>NULL',
  '1010', '101', 1234.5, 4000000000, 'int4', '16/B374D848', '(3,4)', '7', '8', '9', '(1,2)', '{1,2,3}', '[(0,0),(1,1)]', '(2,2),(0,0)', '[(0,0),(1,1),(2,0)]', '((0,0),(1,1),(2,0))', '<(0,0),2>',
  '[1,5]', '(,9)', '(1.5,2.5]', '[2024-01-01,2024-02-01)', '[2024-01-01,)', '[2024-01-01,infinity]', '{[1,3),[7,9)}', '[0.5,1.5)', 'calm', '(1,"x y")', 9.99, '[0:1][1:2]={{1,2},{NULL,4}}', '{"a b",NULL,""}', '{glad,sad}', '{"(2,z)"}');
INSERT INTO all_types (id, f4, f8, n, t, d, ts, jb, r4, mr, ai) VALUES (2, 'NaN', '-Infinity', 'NaN', '', 'infinity', '-infinity', 'null', 'empty', '{}', '{}');
-- The encoding of keys: an index for each of these.
DO $$ DECLARE c text; BEGIN
  FOREACH c IN ARRAY '{i2,i8,f4,f8,n,b,t,c,y,d,ti,tt,ts,tz,iv,u,jb,ip,mac,ci,vb,mo,lsn,r4,mr,e,co,dm,at}'::text[] LOOP EXECUTE format('CREATE INDEX ON all_types (%I)', c); END LOOP; END $$;

CREATE TABLE accounts (id int PRIMARY KEY, owner text COLLATE "C" NOT NULL, balance bigint NOT NULL CHECK (balance >= 0), gone int);
INSERT INTO accounts SELECT i, 'owner ' || i, 1000, i FROM generate_series(1, 3000) i;
CREATE UNIQUE INDEX accounts_upper ON accounts (upper(owner));
CREATE INDEX accounts_rich ON accounts (balance DESC) INCLUDE (owner) WHERE balance > 1000;
ALTER TABLE accounts SPLIT AT VALUES (1000), (2000);
ALTER TABLE accounts CONFIGURE ZONE USING gc.ttlseconds = 1500000000;
COMMENT ON TABLE accounts IS 'money';
CREATE TABLE app.orders (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, account int NOT NULL REFERENCES accounts ON DELETE CASCADE, amount price,
  twice numeric GENERATED ALWAYS AS (amount * 2) STORED, place int UNIQUE DEFERRABLE INITIALLY DEFERRED);
CREATE TABLE app.trail (id serial PRIMARY KEY, what text);
CREATE FUNCTION app.note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO app.trail (what) VALUES (TG_OP || ' ' || NEW.account); RETURN NULL; END $$;
CREATE TRIGGER note AFTER INSERT ON app.orders FOR EACH ROW WHEN (NEW.amount > 95) EXECUTE FUNCTION app.note();
INSERT INTO app.orders (account, amount, place) SELECT i % 20 + 1, i, i FROM generate_series(1, 100) i;
CREATE FUNCTION total(upto int DEFAULT 10) RETURNS numeric LANGUAGE sql STABLE SECURITY DEFINER AS 'SELECT sum(balance) FROM public.accounts WHERE id <= upto';
CREATE PROCEDURE pay(a int, b int, n int) LANGUAGE plpgsql AS $$ BEGIN UPDATE accounts SET balance = balance - n WHERE id = a; UPDATE accounts SET balance = balance + n WHERE id = b; END $$;
CREATE VIEW app.spent AS SELECT a.owner, sum(o.amount) AS amount FROM accounts a JOIN app.orders o ON o.account = a.id GROUP BY a.owner;
CREATE MATERIALIZED VIEW app.frozen AS SELECT count(*) AS n FROM app.orders;
CREATE TABLE docs (id int PRIMARY KEY, j jsonb, p jsonb, tags text[], body text);
INSERT INTO docs SELECT i, jsonb_build_object('k', i % 50), jsonb_build_object('p', i % 25), ARRAY['t' || i % 30], 'word' || i FROM generate_series(1, 300) i;
CREATE INDEX ON docs USING gin (j); CREATE INDEX ON docs USING gin (p jsonb_path_ops); CREATE INDEX ON docs USING gin (tags); CREATE INDEX ON docs USING gin (body gin_trgm_ops);
CREATE TABLE app.notes (id int PRIMARY KEY, who text, body text);
INSERT INTO app.notes VALUES (1, 'ada', 'hers'), (2, 'keeper', 'not hers');
ALTER TABLE app.notes ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON app.notes TO readers USING (who = current_user); GRANT UPDATE (body) ON app.notes TO ada;
CREATE TABLE users (country text, id int, PRIMARY KEY (country, id)) PARTITION BY LIST (country) (PARTITION eu VALUES IN ('de', 'fr'), PARTITION rest VALUES IN (DEFAULT));
ALTER PARTITION eu OF TABLE users CONFIGURE ZONE USING gc.ttlseconds = 1600000000, range_max_bytes = 67108864;
INSERT INTO users VALUES ('de', 1), ('fr', 2), ('jp', 3);
CREATE TABLE nokey (a int, b text); INSERT INTO nokey VALUES (1, 'x'), (1, 'x'), (NULL, NULL);
CREATE SEQUENCE ticket START 1000 INCREMENT 5; SELECT nextval('ticket');
CREATE TABLE large (id int PRIMARY KEY, v text); INSERT INTO large VALUES (1, repeat('large value ', 200000));
CREATE TABLE emptied (a int PRIMARY KEY); INSERT INTO emptied VALUES (1); CREATE TABLE dropped AS SELECT 1 AS a;
CREATE TABLE feed (id int PRIMARY KEY, v text); ALTER TABLE feed REPLICA IDENTITY FULL;
CREATE PUBLICATION some_rows FOR TABLE feed WHERE (id > 0);
SET CLUSTER SETTING dead_after = '7min';
-- A slot holds history for 24 days at most. This keeps its changes however late the directory is opened.
SET CLUSTER SETTING gc.ttlseconds = 1400000000;
CREATE DATABASE second OWNER keeper; ALTER DATABASE second SET lock_timeout = '33s';
\c second
CREATE TABLE other (id serial PRIMARY KEY, v text); INSERT INTO other (v) VALUES ('in the second database');
\c isochrone
-- @restart
-- @backup
ALTER TABLE accounts DROP COLUMN gone, ADD COLUMN extra text DEFAULT 'later';
ALTER TABLE nokey ALTER COLUMN a TYPE bigint;
TRUNCATE emptied; INSERT INTO emptied VALUES (2); DROP TABLE dropped;
CREATE TABLE packed (id int PRIMARY KEY, v text); INSERT INTO packed SELECT i, repeat('squeeze ', 20) || i FROM generate_series(1, 3000) i;
DELETE FROM accounts WHERE id = 3; UPDATE docs SET j = '{"k": 7}' WHERE id = 1;
INSERT INTO large VALUES (2, repeat('another one ', 10000));
SELECT slot_name FROM pg_create_logical_replication_slot('unread', 'test_decoding');
SELECT slot_name FROM pg_create_logical_replication_slot('unread_binary', 'pgoutput');
INSERT INTO feed VALUES (1, 'one'), (2, 'two');
-- @compact
-- What follows is only in the log when the node is killed.
UPDATE feed SET v = 'uno' WHERE id = 1;
DELETE FROM feed WHERE id = 2;
CALL pay(42, 1900, 100);
-- @incremental
