"""Grows an application's tables in PostgreSQL, as if the finished run had happened many times before.

Copy number n of a row is n hours older, and has fresh keys. A fresh key depends only on the old key and n, so
the copies refer to each other as the originals do, even where no foreign key is declared. The captured
statements still find the original rows. Empty tables stay empty.
"""

import re
from typing import Any

import psycopg

Column = tuple[str, str]  # The quoted names of a table and of its column.
KEY_NAME = re.compile(r'(^|_)(id|uid|uuid)"?$')
BOOKKEEPING = re.compile(r"migration|alembic|^version$")
KEY_STRIDE = 100_000
COPIES_MAX = 20_000  # With more, fresh keys would not fit an int.
TABLE_BYTES_MAX = 20_000_000  # A table with wide rows gets fewer copies.
FRESH = {
    **dict.fromkeys(
        ["int4", "int8"], f"{{0}} + CASE WHEN {{0}} > 0 THEN copy_number * {KEY_STRIDE} ELSE 0 END"
    ),
    **dict.fromkeys(["text", "varchar"], "left(md5({0} || ' ' || copy_number), 16)"),
    "uuid": "md5({0} || ' ' || copy_number)::uuid",
}
COLUMNS = """
SELECT c.oid::regclass::text, quote_ident(attname), typname FROM pg_class c
JOIN pg_attribute ON attrelid = c.oid JOIN pg_type t ON t.oid = atttypid
WHERE relkind = 'r' AND c.oid >= 16384 AND attnum > 0 AND attgenerated = '' ORDER BY 1, attnum"""
UNIQUE_KEYS = """
SELECT indrelid::regclass::text, array_agg(quote_ident(attname) ORDER BY attnum) FROM pg_index
JOIN pg_attribute ON attrelid = indrelid AND attnum = ANY (indkey)
WHERE indisunique AND indrelid >= 16384 GROUP BY indexrelid, indrelid ORDER BY count(*), 1, 2"""
FOREIGN_KEYS = """
SELECT conrelid::regclass::text, quote_ident(c.attname), confrelid::regclass::text, quote_ident(p.attname)
FROM pg_constraint, unnest(conkey, confkey) k (child, parent), pg_attribute c, pg_attribute p
WHERE contype = 'f' AND (c.attrelid, c.attnum, p.attrelid, p.attnum) = (conrelid, child, confrelid, parent)"""
PARTITION_KEYS = """
SELECT relid::text, quote_ident(attname) FROM pg_partitioned_table, pg_partition_tree(partrelid), pg_attribute
WHERE attrelid = partrelid AND attnum = ANY (partattrs)"""


def key_columns(db: psycopg.Connection[Any], types: dict[Column, str]) -> set[Column]:
    """Columns named like keys, one of each unique index, and those that a foreign key ties to them."""
    keys = {column for column, kind in types.items() if kind in FRESH and KEY_NAME.search(column[1])}
    for table, names in db.execute(UNIQUE_KEYS):
        columns = [(table, name) for name in names if types.get((table, name)) in FRESH]
        if keys.isdisjoint(columns):
            keys.update(columns[:1])
    pairs = [{row[:2], row[2:]} for row in db.execute(FOREIGN_KEYS)]
    while tied := [pair for pair in pairs if pair & keys and pair - keys]:
        keys.update(*tied)
    return keys


def copies_of_tables(db: psycopg.Connection[Any], tables: list[str], rows: int) -> dict[str, int]:
    """A table with fewer than ten rows stays smaller. No child has more copies than its parent."""
    copies = {}
    for table in tables:
        ((count, size),) = db.execute(f"SELECT count(*), sum(length((t.*)::text)) FROM {table} t")
        if count and not BOOKKEEPING.search(table):
            copies[table] = min(rows // max(count, 10), TABLE_BYTES_MAX // size, COPIES_MAX)
    links = [
        (child, parent) for child, _, parent, _ in db.execute(FOREIGN_KEYS) if {child, parent} <= {*copies}
    ]
    for _ in tables:
        for child, parent in links:
            copies[child] = min(copies[child], copies[parent])
    return copies


def copied(name: str, kind: str, is_key: bool) -> str:
    if kind in ("timestamp", "timestamptz"):
        return f"{name} - copy_number * interval '1 hour'"
    return FRESH[kind].format(name) if is_key and kind in FRESH else name


def grow(address: str, rows: int) -> dict[str, int]:
    """Adds up to `rows` rows to each table, and returns how many each got."""
    added = {}
    with psycopg.connect(address, autocommit=True) as db:
        db.execute("SET session_replication_role = replica")
        types = {(table, name): kind for table, name, kind in db.execute(COLUMNS)}
        # With a fresh partition key, a copy would not belong in its partition.
        keys = key_columns(db, types) - set(db.execute(PARTITION_KEYS))
        for table, copies in copies_of_tables(db, sorted({table for table, _ in types}), rows).items():
            names = [name for owner, name in types if owner == table]
            values = ", ".join(copied(name, types[table, name], (table, name) in keys) for name in names)
            added[table] = db.execute(
                f"INSERT INTO {table} ({', '.join(names)}) OVERRIDING SYSTEM VALUE SELECT {values} "
                f"FROM generate_series(1, {copies}) copy_number, {table} ORDER BY copy_number "
                "ON CONFLICT DO NOTHING"
            ).rowcount
    return added
