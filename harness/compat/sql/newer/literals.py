"""Integers in other bases, underscores in numbers, infinite intervals, and subqueries without an alias."""

from collections.abc import Iterator
from random import Random

INTERVALS = ["infinity", "-infinity", "+infinity", "1 day", "-3 months", "0"]
STAMPS = ["timestamp 'infinity'", "timestamptz '-infinity'", "timestamp '2024-02-29'", "date '2024-02-29'"]


def number(rng: Random) -> str:
    value = rng.choice([rng.randrange(300), 2 ** rng.choice([15, 31, 63, 70]) - rng.randrange(2)])
    prefix, digits = rng.choice([("0x", "x"), ("0X", "X"), ("0o", "o"), ("0b", "b"), ("", "d")])
    text = prefix + format(value, rng.choice(["", "_"]) + digits)
    wrong = ["0x1_", "0x", "0b2", "0o8", "1__0", "1_.5"]
    return rng.choice([text] * 30 + ["-" + text] * 10 + ["1_000.000_1", "1_0e1_0", "0x_F", *wrong])


def literal(rng: Random) -> str:
    kind = rng.choice(["int", "bigint", "bigint", "numeric", "numeric"])
    return rng.choice([f"SELECT {number(rng)} AS n", f"SELECT '{number(rng)}'::{kind}"])


def infinite(rng: Random) -> str:
    a, b = (f"interval '{rng.choice(INTERVALS)}'" for _ in range(2))
    stamp, field = rng.choice(STAMPS), rng.choice(["epoch", "year", "day", "month", "hour", "second"])
    return "SELECT " + rng.choice(
        [
            f"{a}, -{b}, isfinite({a})",
            f"{a} {rng.choice(['+', '-', '<', '=', '>='])} {b}",
            f"{a} {rng.choice('*/')} {rng.choice(['2', '-0.5', '0', repr('Infinity') + '::float8'])}",
            f"{stamp} {rng.choice('+-')} {a}",
            f"{rng.choice(STAMPS[:3])} - {stamp}",
            f"age({rng.choice(STAMPS[:3])}, {stamp})",
            f"extract({field} FROM {a}), date_trunc('day', {b})",
            f"justify_interval({a}), justify_days({b})",
            f"to_char({a}, 'HH24'), to_jsonb({b}), {a}::interval(0)",
            f"time '10:00' + {a}",
            f"sum(i), avg(i), min(i), max(i) FROM t WHERE i {rng.choice(['<', '>', '='])} {a}",
            f"i FROM t WHERE i >= {a} ORDER BY i {rng.choice(['ASC', 'DESC'])} -- ordered",
            "id, count(*) OVER (ORDER BY i RANGE BETWEEN interval '1 day' PRECEDING AND CURRENT ROW) FROM t",
        ]
    )


def unnamed(rng: Random) -> str:
    inner = f"(SELECT id FROM t WHERE id > {rng.randrange(8)})"
    return rng.choice(
        [
            f"SELECT * FROM {inner}",
            f"SELECT * FROM {inner}, (VALUES (1), (2))",
            f"SELECT count(*) FROM (SELECT * FROM {inner})",
            f"SELECT * FROM {inner} {rng.choice(['', 'LEFT ', 'FULL '])}JOIN (SELECT 3 AS id) USING (id)",
            "SELECT id, twice FROM t, LATERAL (SELECT id * 2 AS twice)",
            f"SELECT {rng.choice(['*', 'id', 'unnamed_subquery.id'])} FROM {inner}, (SELECT 1 AS id)",
            f"UPDATE t SET i = -i FROM (SELECT {rng.randrange(8)} AS k) WHERE id = k RETURNING *",
        ]
    )


def statements(rng: Random) -> Iterator[str]:
    yield "CREATE TABLE t (id int PRIMARY KEY, i interval)"
    yield "CREATE INDEX ON t (i)"
    yield from (f"INSERT INTO t VALUES ({n}, '{rng.choice(INTERVALS)}')" for n in range(8))
    yield from (rng.choice([literal, literal, infinite, infinite, unnamed])(rng) for _ in range(200))
    yield "CREATE VIEW v AS SELECT * FROM (SELECT 0x10 AS a), (SELECT interval 'infinity' AS b)"
    again = "DO $$ BEGIN EXECUTE 'CREATE OR REPLACE VIEW v AS ' || pg_get_viewdef('v'); END $$"
    yield from ("TABLE v", again, "TABLE v")
