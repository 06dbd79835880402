-- One of everything.
-- PostgreSQL gives it to pg_database_owner.
ALTER SCHEMA public OWNER TO root;
CREATE EXTENSION IF NOT EXISTS citext;
CREATE SCHEMA "Other side";
CREATE TYPE mood AS ENUM ('sad', 'so so', 'glad');
CREATE SEQUENCE tickets AS integer START 10 INCREMENT 5 CYCLE;
CREATE SEQUENCE "Other side".down INCREMENT -1 CACHE 3;

CREATE TABLE kinds (
    a smallint, b integer, c bigint, d real, e double precision, f numeric, g numeric(8, 2), h boolean, i text, j varchar, k varchar(9),
    l char(3), m bytea, n date, o time(2), p timetz, q timestamp, r timestamptz(3), s interval, t interval day to second(1), u uuid,
    v json, w jsonb, x inet, y cidr, z citext, aa mood, ab mood[], ac int[], ad varchar(4)[], ae oid
);
INSERT INTO kinds VALUES (1, 2, 3, 0.1, 1e-300, 'NaN', 1.5, true, E'a\tb\\\n''é', '', 'k', 'l', '\x00ff', '0044-03-15 BC', '1:02:03.45',
    '1:02+03', 'infinity', '2020-01-01 00:00+05', '1 year -2 days', '1 2:03:04.5', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '{"a":  1}',
    '{"b": [null]}', '::1', '10/8', 'Zz', 'glad', '{"so so",NULL}', '{{1,2},{3,4}}', '{a}', 7);
INSERT INTO kinds DEFAULT VALUES;

CREATE TABLE defaults (
    a smallint DEFAULT 0, b bigint DEFAULT 1, c int DEFAULT -1, d numeric(5, 2) DEFAULT 0, e float8 DEFAULT 1.5, f varchar(5) DEFAULT 'x',
    g timestamp DEFAULT now(), h timestamptz DEFAULT current_timestamp, i date DEFAULT current_date, j uuid DEFAULT gen_random_uuid(),
    k jsonb DEFAULT '{}', l text[] DEFAULT '{}', m text[] DEFAULT ARRAY[]::text[], n mood DEFAULT 'sad', o bool DEFAULT 'f',
    p int DEFAULT nextval('tickets'), q timestamptz DEFAULT now() + interval '1 day', r char(2) DEFAULT 'ab', s int DEFAULT NULL,
    t bigint DEFAULT '5', u timestamp DEFAULT (now() AT TIME ZONE 'utc'), v timestamp(3) DEFAULT CURRENT_TIMESTAMP(3),
    w numeric DEFAULT '0', x int DEFAULT 2 * (3 + 4), y bigint DEFAULT 5000000000, z text DEFAULT current_user
);

CREATE TABLE people (
    id serial PRIMARY KEY,
    gone int,
    name varchar(40) NOT NULL CHECK (name <> ''),
    mail text UNIQUE CHECK (mail LIKE '%@%' AND length(mail) BETWEEN 3 AND 99),
    state varchar(9) CHECK (state IN ('new', 'old')),
    age smallint CHECK (age >= 0 OR age IS NULL) CHECK (age NOT IN (13, 14)),
    boss int REFERENCES people ON DELETE SET NULL,
    data jsonb,
    UNIQUE NULLS NOT DISTINCT (name, age) INCLUDE (state)
);
ALTER TABLE people DROP gone;
CREATE INDEX ON people (lower(name), (age + 1) DESC NULLS LAST) WHERE boss IS NOT NULL;
CREATE INDEX ON people (name varchar_pattern_ops) INCLUDE (age);
CREATE UNIQUE INDEX ON people ((data ->> 'key'));
CREATE INDEX ON people USING hash (boss);
INSERT INTO people (name, age, boss) VALUES ('a', 1, NULL), ('b', 2, 1);

CREATE TABLE "Other side"."Order" (
    id bigint GENERATED ALWAYS AS IDENTITY (SEQUENCE NAME "Other side".numbers START 7) PRIMARY KEY,
    "user" varchar(40),
    age smallint,
    price numeric(8, 2) CHECK (price > 0),
    gross numeric GENERATED ALWAYS AS (price * 1.2 + id) STORED,
    FOREIGN KEY (age, "user") REFERENCES people (age, name) MATCH FULL ON UPDATE CASCADE DEFERRABLE INITIALLY DEFERRED
);
INSERT INTO "Other side"."Order" ("user", age, price) VALUES ('a', 1, 5);
ALTER TABLE "Other side"."Order" ADD CONSTRAINT later CHECK (coalesce(price, 0) > 9 AND NOT id = 3) NOT VALID;

CREATE VIEW adults AS SELECT id, name, age + 1 AS soon FROM people WHERE age > 17 WITH LOCAL CHECK OPTION;
CREATE VIEW totals AS SELECT name, sum(price) FROM adults JOIN "Other side"."Order" ON "user" = name GROUP BY name;
CREATE TABLE tuned (id int PRIMARY KEY, name text COLLATE "C", other text, doc jsonb UNIQUE) WITH (fillfactor = 70);
CREATE INDEX ON tuned (name, other COLLATE "POSIX") WITH (fillfactor = 80);
CREATE VIEW by_key AS SELECT other, count(*) FROM tuned GROUP BY id;
CREATE MATERIALIZED VIEW moods AS SELECT aa, count(*) FROM kinds WHERE aa > 'sad' GROUP BY aa;
CREATE UNIQUE INDEX ON moods (aa);

CREATE DOMAIN code AS varchar(5) NOT NULL DEFAULT 'x' CHECK (VALUE ~ '^[a-z]+$');
CREATE TYPE pair AS (n int, label text);
CREATE FUNCTION twice(int) RETURNS int IMMUTABLE STRICT LANGUAGE sql AS 'SELECT $1 * 2';
CREATE DOMAIN small AS int CHECK (twice(VALUE) < 100);
CREATE FUNCTION split(whole text, at text DEFAULT ',') RETURNS TABLE (part text) LANGUAGE sql AS 'SELECT unnest(string_to_array(whole, at))';
CREATE PROCEDURE count_up(INOUT n int) LANGUAGE plpgsql AS 'BEGIN n := n + 1; END';
CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.n := NEW.n + 1; RETURN NEW; END';
CREATE TABLE made (c code, p pair, r int4range, n int DEFAULT twice(2));
CREATE TRIGGER touched BEFORE INSERT OR UPDATE OF c ON made FOR EACH ROW WHEN (new.n > 0) EXECUTE FUNCTION touch();
INSERT INTO made VALUES ('a', (1, 'b c'), '[1,3]');

COMMENT ON SCHEMA "Other side" IS 'a schema';
COMMENT ON TYPE mood IS 'a type';
COMMENT ON SEQUENCE tickets IS 'a sequence';
COMMENT ON TABLE people IS 'it''s a table';
COMMENT ON COLUMN people.name IS 'a column';
COMMENT ON CONSTRAINT people_boss_fkey ON people IS 'a constraint';
COMMENT ON INDEX people_boss_idx IS 'an index';
COMMENT ON VIEW adults IS 'a view';
