-- Writes `postgresql.txt`: the functions, operators and pseudo-types that an application may use, each with a
-- statement that uses it. Run it on a new PostgreSQL 18:
--
--     psql -XAtq -F $'\t' -f generate.sql > postgresql.txt
--
-- Left out are those that only the server calls: for input and output, indexes, estimates, triggers,
-- `pg_upgrade` and the steps of aggregates. The function behind an operator counts, because programs call some.
WITH argument(type, value) AS (
    SELECT oid, CASE
        WHEN typname IN ('any', 'anyelement', 'anynonarray', 'anycompatible', 'anycompatiblenonarray')
            THEN 'NULL::integer'
        WHEN typname IN ('anyarray', 'anycompatiblearray') THEN 'NULL::integer[]'
        WHEN typname = 'anyrange' THEN 'NULL::int4range'
        WHEN typname = 'anymultirange' THEN 'NULL::int4multirange'
        WHEN typname = 'anyenum' THEN 'NULL::mood'
        WHEN typname = 'record' THEN 'NULL::pair'
        WHEN typname = 'pg_node_tree' THEN '(SELECT adbin FROM pg_attrdef LIMIT 0)'
        WHEN typtype <> 'p' THEN 'NULL::' || format_type(oid, -1)
    END FROM pg_type
), support(function) AS (
    SELECT unnest(ARRAY[typinput, typoutput, typreceive, typsend, typmodin, typmodout]) FROM pg_type
    UNION SELECT amproc FROM pg_amproc
    UNION SELECT unnest(ARRAY[rngcanonical, rngsubdiff]) FROM pg_range
    UNION SELECT unnest(ARRAY[lanvalidator]) FROM pg_language
    UNION SELECT unnest(ARRAY[aggtransfn, aggfinalfn, aggcombinefn, aggmtransfn, aggminvtransfn, aggmfinalfn])
        FROM pg_aggregate
    EXCEPT SELECT oprcode FROM pg_operator
), function AS (
    SELECT p.*, aggkind, ARRAY(
        SELECT CASE
            WHEN proname ~ '^jsonb?_populate_record' AND n = 1 THEN 'NULL::pair'
            WHEN proname = 'pg_collation_for' THEN 'NULL::text'
            WHEN proname = 'aclexplode' THEN '(SELECT relacl FROM pg_class LIMIT 0)'
            ELSE value
        END
        FROM unnest(proargtypes::oid[]) WITH ORDINALITY given(type, n)
        JOIN argument a ON a.type = CASE WHEN n = pronargs AND provariadic <> 0 THEN provariadic ELSE given.type END
        ORDER BY n) AS args
    FROM pg_proc p LEFT JOIN pg_aggregate ON aggfnoid = p.oid
    WHERE pronamespace = 'pg_catalog'::regnamespace AND p.oid NOT IN (SELECT function FROM support)
        AND proname !~ '^binary_upgrade' AND prorettype::regtype::text !~ '^(internal|cstring|.*trigger|.*_handler)$'
), line(signature, call) AS (
    SELECT format('%s(%s)', proname, oidvectortypes(proargtypes)), CASE
        WHEN aggkind = 'h' THEN format('%I(1) WITHIN GROUP (ORDER BY %s)', proname, args[1])
        WHEN aggkind = 'o' THEN format('%I(%s) WITHIN GROUP (ORDER BY %s)',
            proname, array_to_string(args[:pronargs - 1], ', '), args[pronargs])
        WHEN prorettype = 'record'::regtype AND proargmodes IS NULL AND prokind = 'f'
            THEN format('* FROM %I(%s) AS t(a integer)', proname, array_to_string(args, ', '))
        WHEN proretset THEN format('* FROM pg_catalog.%I(%s)', proname, array_to_string(args, ', '))
        ELSE format('pg_catalog.%I(%s)%s', proname,
            CASE WHEN prokind = 'a' AND pronargs = 0 THEN '*' ELSE array_to_string(args, ', ') END,
            CASE WHEN prokind = 'w' THEN ' OVER ()' END)
    END
    FROM function WHERE array_position(args, NULL) IS NULL
    UNION ALL
    SELECT format('%s(%s)', oprname, concat_ws(', ', nullif(oprleft, 0)::regtype, oprright::regtype)),
        concat_ws(' ', l.value, oprname, r.value)
    FROM pg_operator LEFT JOIN argument l ON l.type = oprleft JOIN argument r ON r.type = oprright
)
SELECT * FROM (
    SELECT signature, 'SELECT ' || call FROM line
    UNION ALL
    SELECT 'type ' || typname, format(CASE
        WHEN typname IN ('cstring', 'unknown') THEN 'SELECT %2$L::%1$I'
        WHEN typname ~ 'trigger|void' THEN 'CREATE FUNCTION %2$I() RETURNS %1$I LANGUAGE plpgsql AS ''BEGIN END'''
        WHEN typname = 'record' THEN 'CREATE FUNCTION %2$I(%1$I) RETURNS void LANGUAGE plpgsql AS ''BEGIN END'''
        WHEN typname ~ '^any.' THEN 'CREATE FUNCTION %2$I(%1$I) RETURNS void LANGUAGE sql AS '''''
        ELSE 'CREATE FUNCTION %2$I(%1$I) RETURNS bigint LANGUAGE internal AS ''int8inc'''
    END, typname, 'of_' || typname) FROM pg_type WHERE typtype = 'p' AND typname <> '_record'
) ORDER BY signature COLLATE "C";
