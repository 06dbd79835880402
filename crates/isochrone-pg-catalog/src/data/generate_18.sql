-- Writes relations_18.txt from a new PostgreSQL 18, after generate.sql has run: psql -XqAt -f generate_18.sql
CREATE TEMP TABLE earlier (line text);
\copy earlier FROM relations.txt
\o relations_18.txt
\qecho '# Made by generate_18.sql. The system relations of PostgreSQL 18 that 15 lacks or has with other columns.'
SELECT line FROM (
    SELECT relnamespace, relname, concat_ws(' ', relnamespace::regnamespace, relname,
        string_agg(attname || ' ' || t.typname || CASE WHEN attnotnull THEN '!' ELSE '' END, ', ' ORDER BY attnum)) AS line
    FROM pg_class c JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 JOIN pg_type d ON d.oid = atttypid
        JOIN pg_type t ON t.oid = coalesce(nullif(d.typbasetype, 0), d.oid)
    WHERE c.oid < 16384 AND relkind IN ('r', 'v') AND relname !~ '^_' GROUP BY c.oid)
WHERE line NOT IN (SELECT regexp_replace(line, ' \d+ ', ' ') FROM earlier) ORDER BY relnamespace, relname;
