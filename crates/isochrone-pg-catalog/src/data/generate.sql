-- Writes the lists of system relations, built-in objects and key words from a new PostgreSQL 15: psql -XqAt -f generate.sql
\pset fieldsep '\t'
\pset null '\\N'
\o relations.txt
\qecho '# Made by generate.sql. Schema, name, oid and columns of the system relations; "!" is NOT NULL.'
SELECT concat_ws(' ', relnamespace::regnamespace, relname, c.oid,
    string_agg(attname || ' ' || t.typname || CASE WHEN attnotnull THEN '!' ELSE '' END, ', ' ORDER BY attnum))
FROM pg_class c JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 JOIN pg_type d ON d.oid = atttypid
    JOIN pg_type t ON t.oid = coalesce(nullif(d.typbasetype, 0), d.oid)
WHERE c.oid < 16384 AND relkind IN ('r', 'v') AND relname !~ '^_' GROUP BY c.oid ORDER BY relnamespace, relname;

\o ../../../isochrone-catalog/src/data/builtin.txt
\qecho '# Made by generate.sql. Oids and properties of built-in objects: a catalog, its columns, its rows.'
\pset tuples_only off
\pset footer off
CREATE TEMP VIEW types AS SELECT * FROM pg_type t WHERE oid < 10000 AND typrelid = 0
    AND NOT EXISTS (SELECT FROM pg_type e WHERE e.oid IN (t.oid, t.typelem) AND e.typrelid <> 0);
CREATE TEMP VIEW conversions AS SELECT * FROM pg_conversion
WHERE conname ~ 'utf8' AND conname !~ '2004|euc_tw|johab';
\qecho '\npg_type'
SELECT oid, typname, typlen, typbyval, typtype, typcategory, typispreferred, typsubscript::oid, typelem, typarray, typinput::oid,
    typoutput::oid, typreceive::oid, typsend::oid, typmodin::oid, typmodout::oid, typanalyze::oid, typalign, typstorage, typcollation
FROM types ORDER BY 1;
\qecho '\npg_proc'
SELECT oid, proname, prokind, proisstrict, proretset, provolatile, provariadic, prorettype, proargtypes,
    procost, prorows, proparallel, proallargtypes, proargmodes, proargnames, pronargdefaults,
    pg_get_expr(proargdefaults, 0) AS proargdefaults
FROM pg_proc p
WHERE oid < 10000 AND proargtypes::oid[] || prorettype <@ ARRAY(SELECT oid FROM types) AND proname !~ '^(binary_upgrade|pg_stat_get)'
    AND ('internal'::regtype <> ALL (proargtypes::oid[] || prorettype) OR proname ~ '(recv|_in|_out|handler|typanalyze|sel)$'
        OR proname ~ '^(prsd|dsimple)_' OR oid IN (SELECT conproc FROM conversions)
        OR oid IN (SELECT amproc FROM pg_amproc)
        OR oid IN (SELECT unnest(ARRAY[aggtransfn, aggfinalfn, aggcombinefn, aggserialfn, aggdeserialfn]) FROM pg_aggregate))
ORDER BY 1;
\qecho '\npg_aggregate'
SELECT aggfnoid::oid, aggkind, aggnumdirectargs, aggfinalmodify, aggmfinalmodify, aggsortop, aggtranstype,
    aggtransfn::oid, aggfinalfn::oid
FROM pg_aggregate ORDER BY 1;
\qecho '\npg_operator'
SELECT oid, oprname, oprkind, oprcanmerge, oprcanhash, oprleft, oprright, oprresult, oprcom, oprnegate, oprcode::oid FROM pg_operator
WHERE oprright IN (SELECT oid FROM types) ORDER BY 1;
\qecho '\npg_cast'
SELECT * FROM pg_cast ORDER BY 1;
\qecho '\npg_range'
SELECT rngtypid, rngsubtype, rngmultitypid, rngsubopc, rngcanonical::oid, rngsubdiff::oid FROM pg_range ORDER BY 1;
\qecho '\npg_am'
SELECT oid, amname, amhandler::oid, amtype FROM pg_am ORDER BY 1;
\qecho '\npg_opclass'
SELECT oid, opcmethod, opcname, opcfamily, opcintype, opcdefault, opckeytype FROM pg_opclass ORDER BY 1;
\qecho '\npg_opfamily'
SELECT oid, opfmethod, opfname FROM pg_opfamily ORDER BY 1;
\qecho '\npg_amop'
SELECT * FROM pg_amop ORDER BY 1;
\qecho '\npg_amproc'
SELECT oid, amprocfamily, amproclefttype, amprocrighttype, amprocnum, amproc::oid FROM pg_amproc ORDER BY 1;
\qecho '\npg_collation'
SELECT oid, collname, collprovider, collisdeterministic, collencoding, collcollate, collctype FROM pg_collation WHERE oid < 10000 ORDER BY 1;
\qecho '\npg_conversion'
SELECT oid, conname, conforencoding, contoencoding, conproc::oid, condefault FROM conversions ORDER BY 1;
\qecho '\npg_tablespace'
SELECT oid, spcname FROM pg_tablespace ORDER BY 1;

\pset tuples_only on
\o ../../../isochrone-types/src/function/keywords.txt
\qecho '# Key words, from pg_catalog/data/generate.sql: their category, whether they can be bare labels, and the words.'
SELECT concat_ws(' ', catcode, barelabel, string_agg(word, ' ')) FROM pg_get_keywords() GROUP BY catcode, barelabel ORDER BY 1;
