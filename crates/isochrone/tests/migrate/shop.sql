-- A source with one of each thing that `isochrone migrate` treats in its own way.
CREATE ROLE readers;
CREATE ROLE "o'dd ""app""" LOGIN PASSWORD 'hush-hush' CONNECTION LIMIT 9 VALID UNTIL '2100-01-01 UTC';
GRANT readers TO "o'dd ""app""" WITH ADMIN OPTION;
ALTER ROLE "o'dd ""app""" SET search_path = "$user", public, "Odd; one";
ALTER DATABASE shop SET work_mem = '7MB';
REVOKE TEMPORARY ON DATABASE shop FROM PUBLIC;

CREATE TYPE mood AS ENUM ('sad', 'ok');
CREATE TABLE customers (
    id serial PRIMARY KEY, name text, mood mood, seen timestamptz DEFAULT now(), score float8, extra jsonb,
    letters int GENERATED ALWAYS AS (length(name)) STORED
);
INSERT INTO customers (name, mood, score, extra)
    SELECT E'é\t\\' || g, 'ok', g / 7.0, jsonb_build_object('n', g) FROM generate_series(1, 200) g;
ALTER TABLE customers ADD CONSTRAINT positive CHECK (score > 1) NOT VALID;
GRANT SELECT ON customers TO readers;
CREATE TABLE orders (
    id bigint GENERATED ALWAYS AS IDENTITY, customer int REFERENCES customers ON DELETE CASCADE,
    day date DEFAULT '2026-01-01', PRIMARY KEY (id, day)
) PARTITION BY RANGE (day);
CREATE TABLE old_orders PARTITION OF orders FOR VALUES FROM (MINVALUE) TO ('2026-01-01');
CREATE TABLE new_orders PARTITION OF orders DEFAULT;
INSERT INTO orders (customer, day) SELECT g, date '2025-10-01' + g FROM generate_series(1, 200) g;

-- The two servers print these floats differently, and the row violates its domain.
CREATE DOMAIN amount AS int;
CREATE TABLE measures (id int PRIMARY KEY, small real, large float8, many real[], amount amount);
INSERT INTO measures VALUES (1, 2097152.25, 562949953421312.25, '{0.00244140625}', -1);
INSERT INTO measures VALUES (2, NULL, 'Infinity'::float8 - 'Infinity');
ALTER DOMAIN amount ADD CONSTRAINT natural_number CHECK (VALUE >= 0) NOT VALID;

-- No replica identity, or none that a subscriber can use.
CREATE SCHEMA "Odd; one";
CREATE TABLE "Odd; one"."it's ""log""" ("a;b" text);
INSERT INTO "Odd; one"."it's ""log""" VALUES ('x'), ('x'), (NULL);
CREATE TABLE tags (name text UNIQUE);
CREATE TABLE tagged (id int PRIMARY KEY, tag text REFERENCES tags (name) ON DELETE CASCADE);
INSERT INTO tags VALUES ('a'), ('b');
INSERT INTO tagged VALUES (1, 'a');
CREATE TABLE documents (body json);
ALTER TABLE documents REPLICA IDENTITY FULL;
INSERT INTO documents VALUES ('{"a":  1}');
CREATE UNLOGGED TABLE cache (key int PRIMARY KEY);
INSERT INTO cache VALUES (1);
CREATE TABLE no_columns ();
INSERT INTO no_columns DEFAULT VALUES;

CREATE TABLE audit (id serial PRIMARY KEY, customer int);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
    AS $$ BEGIN INSERT INTO public.audit (customer) VALUES (NEW.id); RETURN NULL; END $$;
CREATE TRIGGER note AFTER INSERT ON customers FOR EACH ROW EXECUTE FUNCTION note();
CREATE FUNCTION twice(n int) RETURNS int BEGIN ATOMIC SELECT CASE WHEN n > 0 THEN 2 * n END; END;

CREATE MATERIALIZED VIEW totals AS SELECT count(*) AS n FROM customers;
CREATE VIEW totals_now AS TABLE totals;
CREATE MATERIALIZED VIEW doubled AS SELECT twice(n::int) FROM totals_now;
CREATE MATERIALIZED VIEW unfilled AS SELECT 1 AS n WITH NO DATA;

SELECT lo_from_bytea(7001, 'hello'), lo_create(7002), lo_from_bytea(7003, repeat('ab', 600000)::bytea);
ALTER LARGE OBJECT 7001 OWNER TO "o'dd ""app""";
GRANT SELECT ON LARGE OBJECT 7001 TO readers;
COMMENT ON LARGE OBJECT 7001 IS 'it''s a greeting';
