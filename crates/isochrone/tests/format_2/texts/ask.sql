-- What the definitions of fill.sql compute. It can be repeated, and rename.sql does not change its answers.
\set QUIET on
\pset format unaligned
\pset tuples_only on
\set ON_ERROR_STOP on
SET timezone = 'UTC';
BEGIN;
SELECT n, answer(format('TABLE view_%s', n)), answer(format('SELECT parameter_%s()', n)) FROM forms ORDER BY n;
INSERT INTO defaults DEFAULT VALUES RETURNING *;
INSERT INTO computed VALUES (2) RETURNING *;
INSERT INTO words DEFAULT VALUES RETURNING "left", m = enum_last(m), m = enum_first(m), at;
SELECT 2::checked;
SELECT format('SELECT %s, * FROM query_%1$s ORDER BY 2', n) FROM queries ORDER BY n \gexec
REFRESH MATERIALIZED VIEW frozen;
TABLE frozen;
TABLE outdated;
INSERT INTO low VALUES (5) RETURNING *;
SET LOCAL ROLE reader;
TABLE guarded;
ROLLBACK;
SELECT count(*) FROM isochrone.index_faults;
