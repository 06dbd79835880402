-- Writes relations_18.txt and builtin_18.txt from a new PostgreSQL 18, after generate.sql has run:
-- psql -XqAt -f generate_18.sql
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

TRUNCATE earlier;
\copy earlier FROM PROGRAM 'cut -f 1,2,9 ../../../isochrone-catalog/src/data/builtin.txt' (FORMAT csv, DELIMITER ';')
CREATE TEMP VIEW added AS SELECT * FROM pg_proc
WHERE oid < 10000 AND proname !~ '^binary_upgrade' AND 'internal'::regtype <> ALL (proargtypes::oid[] || prorettype)
    AND proargtypes::oid[] || prorettype <@ ARRAY(SELECT oid FROM pg_type WHERE typrelid = 0)
    AND NOT EXISTS (SELECT FROM earlier WHERE line = concat_ws(E'\t', oid, proname, proargtypes));
\pset fieldsep '\t'
\pset null '\\N'
\pset tuples_only off
\pset footer off
\o ../../../isochrone-catalog/src/data/builtin_18.txt
\qecho '# Made by generate_18.sql. The functions of PostgreSQL 18 that builtin.txt lacks, in the form of that file.'
\qecho '\npg_proc'
SELECT oid, proname, prokind, proisstrict, proretset, provolatile, provariadic, prorettype, proargtypes,
    procost, prorows, proparallel, proallargtypes, proargmodes, proargnames, pronargdefaults,
    pg_get_expr(proargdefaults, 0) AS proargdefaults
FROM added ORDER BY 1;
\qecho '\npg_aggregate'
SELECT aggfnoid::oid, aggkind, aggnumdirectargs, aggfinalmodify, aggmfinalmodify, aggsortop, aggtranstype,
    aggtransfn::oid, aggfinalfn::oid
FROM pg_aggregate WHERE aggfnoid IN (SELECT oid FROM added) ORDER BY 1;
