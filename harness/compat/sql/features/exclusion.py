"""Exclusion constraints: random rows come, change and go under a random constraint."""

from collections.abc import Iterator
from random import Random

CONSTRAINTS = [
    "gist (r WITH &&)",
    "gist (a WITH =, r WITH &&)",
    "gist (r WITH &&, s WITH =, a WITH =)",
    "gist (a WITH <>, r WITH &&)",
    "gist (a WITH =, s WITH <>)",
    "gist (r WITH -|-, lower(s) WITH =)",
    "gist (int4range(a, a + 2) WITH &&, r WITH &&)",
    "gist (multirange(r) WITH &&)",
    "spgist (r WITH &&)",
    "spgist (r WITH =)",
    "btree (a DESC WITH =, lower(r) WITH =)",
    "hash ((s || a::text) WITH =)",
]
TIMINGS = "", "", "DEFERRABLE", "INITIALLY DEFERRED"
LEVELS = "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"


def span(rng: Random) -> str:
    start = rng.randint(-40, 40)
    end = start + rng.choice([0, 1, 1, 2, 3, 8, 30])
    usual = f"'{rng.choice('[(')}{start},{end}{rng.choice('])')}'"
    return rng.choice([usual] * 20 + ["NULL", "'empty'", f"'(,{start})'", f"'[{end},)'"])


def row(rng: Random) -> str:
    number, text = rng.choice([*"01234", "NULL"]), rng.choice(["'x'", "'X'", "'y'", "NULL"])
    return f"({rng.randrange(60)}, {number}, {text}, {span(rng)})"


def change(rng: Random) -> str:
    """An update changes one row, since the order of several would decide whether it fails."""
    one, rows = f"WHERE id = {rng.randrange(60)}", ", ".join(row(rng) for _ in range(rng.randint(1, 20)))
    return rng.choice(
        [f"INSERT INTO t VALUES {row(rng)}"] * 4
        + [
            f"INSERT INTO t VALUES {rows} ON CONFLICT DO NOTHING RETURNING id",
            f"INSERT INTO t VALUES {row(rng)} ON CONFLICT (id) DO UPDATE SET r = excluded.r",
            f"UPDATE t SET r = {span(rng)} {one}",
            f"UPDATE t SET a = {rng.randrange(5)}, id = {rng.randrange(60)} {one}",
            f"DELETE FROM t WHERE r && {span(rng)} RETURNING id",
        ]
    )


def statements(rng: Random) -> Iterator[str]:
    yield "CREATE EXTENSION btree_gist"
    for _ in range(3):
        kind = rng.choice(["int4range", "int8range", "numrange"])
        where = rng.choice(["", "", "WHERE (a > 1)"])
        constraint = f"EXCLUDE USING {rng.choice(CONSTRAINTS)} {where} {rng.choice(TIMINGS)}"
        yield f"CREATE TABLE t (id int PRIMARY KEY, a int, s text, r {kind}, {constraint})"
        yield "ALTER TABLE t SPLIT AT VALUES (30)"
        for _ in range(6):
            yield from (change(rng) for _ in range(10))
            yield from (f"BEGIN ISOLATION LEVEL {rng.choice(LEVELS)}", change(rng), "SAVEPOINT s")
            yield from (change(rng), rng.choice(["ROLLBACK TO s", change(rng)]), "COMMIT", "TABLE t")
        yield f"ALTER TABLE t ADD EXCLUDE USING {rng.choice(CONSTRAINTS)}"
        yield "SELECT conname, pg_get_constraintdef(oid) FROM pg_constraint WHERE contype = 'x'"
        yield "DROP TABLE t"
