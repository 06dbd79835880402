-- What the bodies of fill.sql compute. They find objects by name, so this runs before rename.sql.
SET search_path = public, lib;
BEGIN;
SELECT kind, count(*) FILTER (WHERE answer(format('SELECT %s_%s(2)', kind, n)) = value)
FROM forms, unnest('{standard,quoted,procedural}'::text[]) kind GROUP BY kind ORDER BY kind;
SELECT n, answer(format('SELECT array_agg(DISTINCT q ORDER BY q) FROM rows_%s() q', n)) FROM queries ORDER BY n;
SELECT standard_writes(), procedural_writes();
ROLLBACK;
