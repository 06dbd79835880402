-- Definitions that use extensions. A dump has no search path, so it must name their schemas.
CREATE SCHEMA "Ext";
CREATE EXTENSION citext;
CREATE EXTENSION "uuid-ossp";
CREATE EXTENSION hstore SCHEMA "Ext";
CREATE EXTENSION ltree SCHEMA "Ext";
CREATE EXTENSION pg_trgm SCHEMA "Ext";
CREATE EXTENSION pgcrypto SCHEMA "Ext";
CREATE EXTENSION unaccent;
SET search_path = public, "Ext";

CREATE DOMAIN ann AS citext CHECK (VALUE ~ '^ANN$');
CREATE TABLE t (
    id uuid DEFAULT uuid_generate_v4(),
    other uuid DEFAULT gen_random_uuid(),
    c citext CHECK (c = 'ANN' AND c IN ('ANN', 'BOB') AND c LIKE 'AN%' AND c = ANY ('{ANN}')),
    d ann,
    h hstore DEFAULT hstore('a', 'b') || 'c=>d' CHECK (h ? 'a'),
    l ltree CHECK (l <@ 'top' AND nlevel(l) > 1),
    s text,
    hash bytea GENERATED ALWAYS AS (digest(s, 'md5')) STORED,
    EXCLUDE (c WITH =)
);
CREATE INDEX ON t ((h -> 'a')) WHERE l ~ 'top.*'::lquery;
CREATE INDEX ON t (nlevel(l));
CREATE POLICY p ON t USING (h @> 'a=>b');
CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER g BEFORE UPDATE ON t FOR EACH ROW WHEN (old.h <> new.h) EXECUTE FUNCTION keep();
CREATE FUNCTION same(a citext, b citext DEFAULT 'ANN'::citext) RETURNS bool RETURN a = b;
INSERT INTO t (c, d, l, s) VALUES ('ann', 'ann', 'top.next', 'hôtel');

CREATE VIEW answers AS SELECT
    ARRAY[c = 'ANN', c < 'B', c = 'ANN'::text, c OPERATOR(pg_catalog.=) 'ANN', same(c)] AS compared,
    ARRAY[c IN ('ANN', 'x'), c NOT IN ('ANN', 'x'), c IN ('ANN'), c = ANY ('{ANN}')] AS lists,
    ARRAY[c IN (SELECT 'ANN'::citext), c NOT IN (SELECT citext 'ANN'), c < ALL (SELECT 'B'::citext)] AS queries,
    ARRAY[c BETWEEN 'A' AND 'B', c NOT BETWEEN SYMMETRIC 'B' AND 'A', (c) = (c || '')::citext] AS ranges,
    ARRAY[c LIKE 'A%', c NOT LIKE 'A%' ESCAPE '!', c ILIKE 'A%', c SIMILAR TO 'A%', c !~ 'A'] AS patterns,
    ARRAY[ARRAY[c] = '{ANN}'::citext[], s % 'hôtels', l = 'top' || 'next'::ltree, ARRAY[l] <@ l] AS others,
    (SELECT max(v) FROM unnest('{a,B}'::citext[]) v) AS largest,
    (SELECT min(v) OVER () FROM unnest('{a,B}'::citext[]) v LIMIT 1) AS smallest,
    (SELECT string_agg(key, '' ORDER BY key) FROM each(h)) AS keys,
    h || h - 'a'::text AS pairs, 1 - (s <-> 'hôtel') AS nearness, unaccent(s), hash
FROM t;
