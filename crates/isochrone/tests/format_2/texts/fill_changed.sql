-- Follows fill.sql. In a new definition, these forms mean something else than they did for commit 7fec35a.
CREATE VIEW changed AS
SELECT similarity('a', 'a'), 1 OPERATOR(public.+) 2 AS sum, (notes).* AS whole, (notes.*, 1)::text AS nested, x.*
FROM notes, LATERAL (VALUES (notes.*)) x;
CREATE TABLE changed_defaults (a real DEFAULT similarity('a', 'a') + plus(1 OPERATOR(public.+) 2));
CREATE TABLE keywords (current_role text CHECK (current_role IN ('a', 'b')), n int);
CREATE INDEX ON keywords (current_role);
CREATE SCHEMA own;
SET search_path = public, own;
CREATE FUNCTION own.normalize(int) RETURNS int RETURN 7;
CREATE VIEW changed_keywords AS SELECT current_role, normalize(n) FROM keywords WHERE n!=-1 GROUP BY current_role, n;
