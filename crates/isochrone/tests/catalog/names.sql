-- A name for each oid that is not the same in every database.
SELECT * FROM (
    SELECT oid, relname::text FROM pg_class
    UNION ALL SELECT oid, 'type ' || typname FROM pg_type
    UNION ALL SELECT oid, nspname FROM pg_namespace
    UNION ALL SELECT oid, 'constraint ' || conname FROM pg_constraint
    UNION ALL SELECT oid, concat('default ', adrelid::regclass, ' ', adnum) FROM pg_attrdef
    UNION ALL SELECT r.oid, relname FROM pg_rewrite r JOIN pg_class c ON c.oid = ev_class
    UNION ALL SELECT oid, enumlabel FROM pg_enum
    UNION ALL SELECT oid, proname FROM pg_proc
    UNION ALL SELECT oid, tgname FROM pg_trigger
    UNION ALL SELECT oid, lanname FROM pg_language
    UNION ALL SELECT oid, rolname FROM pg_roles
) named WHERE oid > 12000
