-- Every form of text that commit 7fec35a stores, in every place that takes it. Run by psql as root.
\set QUIET on
\set ON_ERROR_STOP on
CREATE SCHEMA lib;
CREATE TYPE lib.mood AS ENUM ('sad', 'ok', 'it''s');
CREATE TYPE pair AS (x int, y text);
CREATE TYPE growing AS (x int, y int);
CREATE TYPE span AS RANGE (subtype = int);
CREATE TYPE datetime AS ENUM ('then');
CREATE DOMAIN lib.small AS int CHECK (VALUE < 100);
CREATE SEQUENCE lib.counter;
CREATE FUNCTION lib.plus(n numeric, step int DEFAULT 1) RETURNS int IMMUTABLE LANGUAGE sql AS 'select $1::int + $2';
CREATE FUNCTION second_of(VARIADIC int[]) RETURNS int IMMUTABLE LANGUAGE sql AS 'select $1[2]';
CREATE FUNCTION similarity(text, text) RETURNS real IMMUTABLE LANGUAGE sql AS 'select 77';
CREATE FUNCTION fired() RETURNS trigger LANGUAGE plpgsql AS 'begin new.fired := new.fired + 1; return new; end';
CREATE FUNCTION answer(query text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE result text;
BEGIN EXECUTE query INTO result; RETURN result; END $$;
SET search_path = public, lib;

-- Expressions. § is an integer whose value is 2. Indexes take only the immutable ones.
CREATE TABLE forms (n serial PRIMARY KEY, form text, is_immutable bool, value text);
INSERT INTO forms (form, is_immutable) SELECT ltrim(line, '?'), line NOT LIKE '?%' FROM string_to_table(
$forms$§ == 2 AND § != 3 AND § NOTNULL AND NOT § ISNULL
§ BETWEEN SYMMETRIC 3 AND 1 AND § NOT BETWEEN SYMMETRIC 9 AND 2 + 3 AND § BETWEEN ASYMMETRIC 1 AND 2
second_of(VARIADIC ARRAY[1, §]) + second_of(3, 4)
plus(§) + LIB.Plus(step => 5, n => §) + "plus"(§, step := 7)
(ROW(§, 'y')::pair).x + ('(5,z)'::pair).x
('ok'::mood < E'it\'s')::int + array_position('{ok,sad}'::lib.mood[], 'sad') + §::small
('(5,6)'::growing).y
upper(span(1, §)) + lower('[4,6)'::span)
?'then'::datetime
public.similarity('a', 'a')
§ OPERATOR(pg_catalog.+) 1 * 3
-§ ^ 2 + - (-§) + (@ §) + (|/ 16) + (~ §) + (§ << 2 | 1 # 8 & 15) + 7 % §
1e2 + .5 + 5. + CAST(§ AS DECIMAL(5, 2)) + §::DOUBLE PRECISION + §::float(10) + §::INT8
E'a\tb\\' || $q$it's$q$ || U&'\00e9' || N'n' || 'one''quote' || 'back\' || '} /* é */'
B'101' || X'1F'
'abcdef'::CHARACTER VARYING(3) || 'xy'::char || 'z'::"char"::text || varchar 'v'
SUBSTRING('abcdef' FROM § FOR 3) || substring('abc', §) || substr('abc', §, 1) || substring('abc' FOR 1)
TRIM(LEADING 'x' FROM 'xax') || trim(' b ') || trim(BOTH FROM ' c') || OVERLAY('abc' PLACING 'Z' FROM § FOR 1)
POSITION('b' IN 'abc') + CEIL(1.5) + FLOOR(§ / 3.0) + EXTRACT(DOY FROM DATE '2020-02-01') + extract('year' FROM date '2020-01-01')
normalize('a', NFKC) || ('a' IS NFC NORMALIZED)::text
?INTERVAL '1-2' YEAR TO MONTH + INTERVAL '3' DAY * § + '1.234 s'::interval(1) + make_interval(hours => §)
?interval '2' week
?TIMESTAMP WITH TIME ZONE '2020-01-01 12:00+02' AT TIME ZONE 'Asia/Tokyo'
?(DATE '2020-01-01', DATE '2020-02-01') OVERLAPS (DATE '2020-01-15', DATE '2020-03-01')
?CURRENT_DATE > '2020-01-01' AND LOCALTIMESTAMP(0) IS NOT NULL
'a%' LIKE 'a!%' ESCAPE '!' AND 'A' ILIKE ANY (ARRAY['a']) AND 'b' NOT SIMILAR TO 'a+' AND 'a' ~* 'A' AND 'a' !~~ 'b'
§ IS DISTINCT FROM 3 AND (§ = 2) IS NOT UNKNOWN AND § NOT IN (1, 3) AND § = SOME ('{2}') AND (§, 1) < (3, 0)
CASE § WHEN 1 THEN 0 ELSE COALESCE(NULLIF(§, 2), GREATEST(§, 5)) END
(ARRAY[[1, 2], [3, 4]])[§][1]
cardinality(('{1,2,3}'::int[3])[§:])
cardinality(ARRAY[]::int ARRAY)
('{"a": [1, 2, 3]}'::jsonb -> 'a' ->> §) || ('{"a": 1}'::jsonb ?| '{a}')::text || ('{"a": 1}'::jsonb @? '$.a')::text
'a' < 'B' COLLATE "C"
?concat(VARIADIC ARRAY[1, §]) || format('%s', §)
?'counter'::regclass = 'lib.counter'::regclass
?pg_typeof('ok'::mood) = 'lib.mood'::regtype$forms$, E'\n') line;
UPDATE forms SET value = answer(format('SELECT (%s)::text', replace(form, '§', '2')));

CREATE TABLE defaults (a int);
CREATE TABLE computed (a int, fired int DEFAULT 0, CHECK (CURRENT_USER = USER));
CREATE TABLE guarded (a int);
CREATE DOMAIN checked AS int;
INSERT INTO guarded VALUES (2);
ALTER TABLE guarded ENABLE ROW LEVEL SECURITY;
CREATE POLICY everyone ON guarded USING (true);
SELECT 'CREATE ROLE reader' WHERE NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'reader') \gexec
GRANT SELECT ON guarded TO reader;
GRANT USAGE ON SCHEMA lib TO reader;
GRANT ALL ON counter TO reader;
SELECT format(place, n, '(' || replace(form, '§', operand) || ')::text', value) FROM forms, (VALUES
    ('2', false, 'ALTER TABLE defaults ADD c%s text DEFAULT %s'),
    ('a', true, 'ALTER TABLE computed ADD c%s text GENERATED ALWAYS AS (%s) STORED'),
    ('computed.a', false, 'ALTER TABLE computed ADD CONSTRAINT check_%s CHECK (%s = %L)'),
    ('a', true, 'CREATE INDEX index_%s ON computed ((%s)) WHERE %2$s = %3$L'),
    ('NEW.a', false, 'CREATE TRIGGER t%s BEFORE INSERT ON computed FOR EACH ROW WHEN (%s = %L) EXECUTE FUNCTION fired()'),
    ('VALUE', false, 'ALTER DOMAIN checked ADD CONSTRAINT check_%s CHECK (%s = %L)'),
    ('guarded.a', false, 'CREATE POLICY p%s ON guarded AS RESTRICTIVE USING (%s = %L)'),
    ('a', false, 'CREATE VIEW view_%s AS SELECT /* é */ %s FROM guarded'),
    ('2', false, 'CREATE FUNCTION parameter_%s(text DEFAULT %s) RETURNS text LANGUAGE sql AS ''select $1'''),
    ('a', false, 'CREATE FUNCTION standard_%s(a int) RETURNS text RETURN %s'),
    ('$1', false, 'CREATE FUNCTION quoted_%s(int) RETURNS text LANGUAGE sql AS $b$ select %s $b$'),
    ('a', false, 'CREATE FUNCTION procedural_%s(a int) RETURNS text LANGUAGE plpgsql AS $b$ begin return %s; end $b$')
) places (operand, needs_immutable, place) WHERE is_immutable OR NOT needs_immutable ORDER BY n, place \gexec
-- Only the expressions of a table take this form.
ALTER TABLE defaults ADD fields text DEFAULT ROW((ROW(2, 'y')::pair).*)::text;
ALTER TABLE computed ADD CHECK (ROW((ROW(a, 'y')::pair).*)::text = '(2,y)');
INSERT INTO computed (a) VALUES (2);

-- Reserved words as names, and the texts that the server writes itself.
CREATE TABLE words (
    id serial, made int GENERATED ALWAYS AS IDENTITY, order int DEFAULT 1 CHECK (order > 0), desc int DEFAULT 2,
    default int DEFAULT 3 CHECK (default = 3), left int GENERATED ALWAYS AS (order + desc) STORED,
    drawn int DEFAULT nextval('counter'),
    m mood DEFAULT 'ok' CHECK (m IN ('ok', 'it''s')), at timestamptz DEFAULT '2020-01-01 12:00+00'
);
CREATE INDEX ON words ((order * 2)) WHERE m <> 'sad';
INSERT INTO words DEFAULT VALUES;
CREATE DOMAIN feeling AS mood DEFAULT 'ok' CHECK (value <> 'sad');
CREATE TABLE lib.items (k int PRIMARY KEY, a int, unused int, p pair, m feeling);
CREATE TABLE notes (k int, note text);
INSERT INTO items VALUES (1, 10, 0, '(1,one)'), (2, 20, 0, '(2,two)');
INSERT INTO notes VALUES (1, 'first'), (3, 'third');
CREATE PUBLICATION filtered FOR TABLE items WHERE (k == 1 OR k BETWEEN SYMMETRIC 9 AND 5);

-- Queries, each as a view and as a SQL-standard body.
CREATE TABLE queries (n serial PRIMARY KEY, query text);
INSERT INTO queries (query) SELECT string_to_table(
$queries$SELECT 'é€' AS "Ü", lib.items.a, Items.k, plus(a) FROM /* ü */ lib . items WHERE m::mood = 'ok'
SELECT default, w.order, desc, left FROM words w
SELECT (p).*, (i.p).y AS again FROM items i
SELECT ROW(notes.*)::text AS fields, notes::text AS whole FROM notes
SELECT k, a, note FROM items NATURAL LEFT JOIN notes
SELECT j.k, note FROM items JOIN notes USING (k) AS j
SELECT * FROM notes n (one)
TABLE notes
SELECT count(*) FROM (SELECT FROM ONLY items) s
SELECT * FROM ROWS FROM (generate_series(1, 2), unnest(ARRAY['a'])) WITH ORDINALITY
SELECT * FROM json_to_recordset('[{"k": 1}]') WITH ORDINALITY x (k int)
SELECT u.* FROM items, unnest(ARRAY[p]) u
SELECT k, a, GROUPING(k, a) FROM items GROUP BY DISTINCT GROUPING SETS (ROLLUP (k), CUBE (a), ())
SELECT k, a FROM items GROUP BY k
SELECT DISTINCT ON (m) sum(a) FILTER (WHERE k > 0) OVER w FROM items WINDOW w AS (ORDER BY k ROWS 1 PRECEDING EXCLUDE TIES) ORDER BY m, k DESC
SELECT percentile_disc(0.5) WITHIN GROUP (ORDER BY a), array_agg(DISTINCT a ORDER BY a DESC) FROM items
WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n % 2 + 1 FROM r) SEARCH DEPTH FIRST BY n SET o CYCLE n SET c USING way SELECT n, c FROM r
WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT 2 FROM r WHERE n = 1) SEARCH BREADTH FIRST BY n SET o SELECT o::text FROM r
SELECT k FROM items UNION SELECT k FROM notes ORDER BY k OFFSET 1 ROW FETCH FIRST ROW WITH TIES
SELECT a FROM items, notes FOR NO KEY UPDATE OF items FOR KEY SHARE OF notes
SELECT a FROM items TABLESAMPLE BERNOULLI (100) WHERE k = ANY (SELECT k FROM notes)
SELECT nspname FROM pg_namespace JOIN information_schema.schemata ON nspname = schema_name WHERE nspname = 'public'$queries$,
E'\n');
SELECT format('CREATE VIEW query_%s AS %s', n, query),
    format('CREATE FUNCTION rows_%s() RETURNS SETOF text BEGIN ATOMIC SELECT q::text FROM (%s) q; END', n, query)
FROM queries ORDER BY n \gexec
CREATE MATERIALIZED VIEW frozen AS SELECT sum(plus(a)) FROM items WHERE m::mood == 'ok';
CREATE VIEW low (key, amount) AS SELECT k, a FROM items WHERE a < 50 WITH CHECK OPTION;
ALTER VIEW low ALTER amount SET DEFAULT plus(4);
CREATE POLICY listed ON guarded AS RESTRICTIVE USING (EXISTS (SELECT FROM notes WHERE k = a + 1));
GRANT SELECT ON notes TO reader;

-- A view whose text has names that are out of date.
CREATE TABLE first_name (a int, b int);
INSERT INTO first_name VALUES (1, 2);
CREATE VIEW outdated AS SELECT 'é' AS e, *, first_name.a AS again FROM first_name;
ALTER TABLE first_name RENAME a TO c;
ALTER TABLE first_name ADD a int;
ALTER TABLE first_name RENAME TO last_name;
ALTER TABLE items DROP unused;

CREATE FUNCTION standard_writes() RETURNS text SECURITY DEFINER BEGIN ATOMIC
    INSERT INTO words (id, made) OVERRIDING SYSTEM VALUE VALUES (0, 0);
    INSERT INTO items (k, p.x) VALUES (1, 7) ON CONFLICT (k) WHERE k > 0 DO UPDATE SET p.x = (excluded.p).x RETURNING p::text;
END;
CREATE FUNCTION procedural_writes() RETURNS text LANGUAGE plpgsql AS $$
DECLARE c CURSOR FOR SELECT * FROM items ORDER BY k FOR UPDATE; item items%ROWTYPE; total items.a%TYPE := 0;
BEGIN
    OPEN c; FETCH c INTO item; UPDATE items SET a = a + 1 WHERE CURRENT OF c; CLOSE c;
    MERGE INTO items i USING notes n ON i.k == n.k WHEN NOT MATCHED THEN INSERT (k, a) VALUES (n.k, 100);
    FOR item IN SELECT * FROM items LOOP
        IF item.k BETWEEN SYMMETRIC 3 AND 1 THEN total := total + item.a; END IF;
    END LOOP;
    RETURN total;
END $$;
