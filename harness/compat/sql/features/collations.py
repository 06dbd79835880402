"""Comparisons, sorts, groups, indexes, keys and partitions under the collations of languages."""

from collections.abc import Iterator
from random import Random

LOCALES = "und", "sv", "tr", "de-u-co-phonebk", "en-u-kn", "da", "und-u-kf-upper", "fr-CA", "und-u-ka-shifted"
COLLATIONS = "exact", "loose", '"C"', '"sv-x-icu"', '"default"'
COMPARISONS = "=", "=", "<>", "<", "<=", ">", ">="


def text(rng: Random) -> str:
    return "'" + "".join(rng.choices("aaAAäÄbzéiIß19-", k=rng.choice([0, 1, 1, 1, 2, 2, 3]))) + "'"


def clause(rng: Random) -> str:
    return rng.choice(["", "", f" COLLATE {rng.choice(COLLATIONS)}"])


def value(rng: Random) -> str:
    column = rng.choice("ab")
    computed = f"lower({column})", f"({column} || 'a')", f"coalesce({column}, {text(rng)})"
    return f"({rng.choice([column] * 6 + [*computed])}{clause(rng)})"


def condition(rng: Random) -> str:
    x, op, texts = (
        value(rng),
        rng.choice(COMPARISONS),
        ", ".join(text(rng) for _ in range(rng.choice([2, 12]))),
    )
    return rng.choice(
        [
            f"{x} {op} {text(rng)}",
            f"{text(rng)} {op} {x}",
            f"{x} BETWEEN {text(rng)} AND {text(rng)}",
            f"{x} {rng.choice(['IN', 'NOT IN'])} ({texts})",
            f"{x} {op} {rng.choice(['ANY', 'ALL'])} (ARRAY[{texts}])",
            f"{x} {op} ANY (VALUES ({text(rng)}), ({text(rng)}))",
            f"{x} IS NOT DISTINCT FROM {text(rng)}",
            f"{x} IS NULL",
            f"(a, b) {op} ({text(rng)}, {text(rng)})",
            f"ARRAY[{x}::text] {op} ARRAY[{text(rng)}]",
            f"CASE {x} WHEN {text(rng)} THEN true END",
            f"greatest({x}, {text(rng)}) = {x}",
        ]
    )


def queries(rng: Random) -> Iterator[str]:
    """Any of several equal texts may stand for their group, so the results have only ids and counts."""
    x, way = value(rng), rng.choice(["", "DESC", "NULLS FIRST"])
    yield f"SELECT id FROM t WHERE {condition(rng)}"
    yield f"SELECT id FROM t WHERE {condition(rng)} {rng.choice(['AND', 'OR'])} {condition(rng)}"
    yield f"SELECT id, a, b FROM t WHERE {condition(rng)} ORDER BY {x} {way}, id LIMIT 9 -- ordered"
    yield f"SELECT min(id), count(*) FROM t GROUP BY {x} ORDER BY {x} {way} -- ordered"
    yield f"SELECT DISTINCT ON ({x}) id FROM t ORDER BY {x}, id -- ordered"
    yield f"SELECT count(DISTINCT {x}), array_agg(id ORDER BY {x} {way}, id) FROM t"
    yield f"SELECT id FROM t WHERE {x} = (SELECT {rng.choice(['min', 'max'])}({x}) FROM t)"
    yield f"SELECT id, rank() OVER (ORDER BY {x} {way}), count(*) OVER (PARTITION BY {x}) FROM t"
    yield f"SELECT id, upper({x}), lower({x}) FROM t"
    operation = rng.choice(["UNION", "INTERSECT", "EXCEPT", "INTERSECT ALL", "EXCEPT ALL"])
    yield f"SELECT count(*) FROM (SELECT {x} FROM t {operation} SELECT {x} FROM t WHERE id < 20) s"
    join, collation = rng.choice(["JOIN", "LEFT JOIN"]), rng.choice(COLLATIONS)
    yield f"SELECT id, k FROM t {join} parent ON k = {rng.choice('ab')} COLLATE {collation}"
    yield f"SELECT k FROM parent WHERE k {rng.choice(COMPARISONS)} {text(rng)} ORDER BY k {way} -- ordered"


def changes(rng: Random) -> Iterator[str]:
    yield f"INSERT INTO parent VALUES ({text(rng)}) ON CONFLICT (k) DO UPDATE SET k = excluded.k"
    yield f"INSERT INTO parent VALUES ({text(rng)})"
    yield f"INSERT INTO child VALUES ({text(rng)})"
    yield "INSERT INTO child SELECT upper(max(k)) FROM parent"
    change = rng.choice(["DELETE FROM parent", f"UPDATE parent SET k = {text(rng)}"])
    yield f"{change} WHERE k = {text(rng)}"
    yield "TABLE child"
    yield f"UPDATE t SET a = {text(rng)} WHERE id % 9 = 0 AND {condition(rng)}"


def statements(rng: Random) -> Iterator[str]:
    def column() -> str:
        return f"{rng.choice(['text', 'varchar(9)'])} COLLATE {rng.choice(COLLATIONS[:2] * 2 + COLLATIONS)}"

    yield f"CREATE COLLATION exact (provider = icu, locale = '{rng.choice(LOCALES)}')"
    locale = f"und-u-ks-level{rng.randint(1, 2)}"
    yield f"CREATE COLLATION loose (provider = icu, locale = '{locale}', deterministic = false)"
    if rng.random() < 0.3:
        yield f"CREATE TABLE t (id serial, a {column()}, b {column()}) PARTITION BY RANGE (a)"
        yield "CREATE TABLE t1 PARTITION OF t FOR VALUES FROM ('a') TO ('b')"
        yield "CREATE TABLE t2 PARTITION OF t FOR VALUES FROM ('b') TO ('z')"
        yield "CREATE TABLE t3 PARTITION OF t DEFAULT"
    else:
        yield f"CREATE TABLE t (id serial PRIMARY KEY, a {column()}, b {column()})"
        yield "ALTER TABLE t SPLIT AT VALUES (30)"
    key = column()
    yield f"CREATE TABLE parent (k {key} PRIMARY KEY)"
    yield "ALTER TABLE parent SPLIT AT VALUES ('b')"
    # PostgreSQL 15 may search the children under their own collation, and miss some.
    yield f"CREATE TABLE child (k {key} REFERENCES parent ON DELETE CASCADE ON UPDATE CASCADE)"
    yield f"CREATE INDEX ON child (k{clause(rng)})"
    rows = ", ".join(f"({text(rng)}, {text(rng)})" for _ in range(60))
    yield f"INSERT INTO t (a, b) VALUES (NULL, 'a'), ('a', NULL), {rows}"
    for _ in range(12):
        yield f"CREATE INDEX ON t ({value(rng)} {rng.choice(['', 'DESC'])}, {value(rng)})"
        yield rng.choice(["SET enable_seqscan = off", "RESET enable_seqscan", "ANALYZE t"])
        yield from changes(rng)
        yield from queries(rng)
