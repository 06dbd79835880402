"""Primary keys that are dropped and added again, with writes and later changes of their columns."""

from collections.abc import Iterator
from random import Random

# Each type with a value for a small integer, and a type that it can be changed to.
TYPES = {
    "int": ("{}", "bigint"),
    "bigint": ("{}::bigint << 40", "numeric"),
    "varchar(9)": ("repeat('a', {})", "text"),
    'text COLLATE "en-x-icu"': ("chr(70 + 4 * {})", "text"),
    "numeric": ("{} * 0.50", "float8"),
    "timestamp": ("timestamp '2026-01-01' + {} * interval '1 h'", "timestamptz"),
    "uuid": ("md5({}::text)::uuid", "uuid"),
    "bytea": ("int2send({}::int2)", "bytea"),
    "mood": ("(enum_range(NULL::mood))[1 + {} % 3]", "mood"),
    "int[]": ("ARRAY[{}, 1]", "int[]"),
}
INDEXES = ["(a)", "(n) INCLUDE (a)", "(b DESC, a)", "USING hash (a)", "USING brin (n)", "(n) WHERE n > 2"]


def statements(rng: Random) -> Iterator[str]:
    types = dict(zip("ab", rng.choices(list(TYPES), k=2), strict=True))

    def value(column: str, number: str = "") -> str:
        return "(" + TYPES[types[column]][0].format(f"({number or rng.randrange(9)})") + ")"

    key, is_partitioned = rng.choice(["a, b", "b, a", "a, u", "u"]), rng.random() < 0.3
    columns = f"a {types['a']}, b {types['b']}, u int UNIQUE, n int"
    yield "CREATE TYPE mood AS ENUM ('low', 'even', 'high')"
    if is_partitioned:
        key += ", n"
        yield f"CREATE TABLE t ({columns.replace(' UNIQUE', '')}, PRIMARY KEY ({key})) PARTITION BY LIST (n)"
        yield "CREATE TABLE low PARTITION OF t FOR VALUES IN (0, 1); CREATE TABLE rest PARTITION OF t DEFAULT"
        yield "CREATE TABLE high PARTITION OF t FOR VALUES IN (5)"
    else:
        yield f"CREATE TABLE t ({columns}, PRIMARY KEY ({key}))"
    yield from (f"CREATE INDEX ON t {index}" for index in rng.sample(INDEXES, 2))
    rows = f"SELECT {value('a', 'g % 9')}, {value('b', 'g / 9')}, g, g % 5 FROM generate_series(0, 80) g"
    yield f"INSERT INTO t {rows} ON CONFLICT DO NOTHING"
    yield "ALTER TABLE t DROP CONSTRAINT t_pkey"
    for step in range(100, 160):
        c = rng.choice("ab")
        where = rng.choice(
            [
                f"{c} = {value(c)} AND n <> {rng.randrange(5)}",
                f"a = {value('a')} AND b >= {value('b')}",
                f"u BETWEEN {rng.randrange(step)} AND 80 AND n = {rng.randrange(6)}",
                f"(tableoid, ctid) IN (SELECT tableoid, ctid FROM t WHERE u % 20 = {rng.randrange(20)})",
            ]
        )
        change = rng.choice(
            [
                "DROP CONSTRAINT IF EXISTS t_pkey",
                "DROP CONSTRAINT IF EXISTS t_pkey, ADD PRIMARY KEY (n, u)",
                f"ADD PRIMARY KEY ({key})",
                f"ALTER {c} DROP NOT NULL",
                f"ALTER {c} TYPE {TYPES[types[c]][1]}",
            ]
        )
        yield rng.choice(
            [
                f"INSERT INTO t VALUES ({value('a')}, {value('b')}, {step}, {rng.randrange(6)})",
                f"UPDATE t SET {c} = {rng.choice([value(c), value(c), 'NULL'])} WHERE {where} RETURNING *",
                f"UPDATE t SET n = 5 - n WHERE {where} RETURNING *",
                f"DELETE FROM t WHERE {where} AND u % 3 = 0 RETURNING *",
                f"ALTER TABLE t {change}",
            ]
        )
        yield rng.choice(
            [
                f"SELECT * FROM t WHERE {where}",
                f"SELECT a FROM t WHERE n = {rng.randrange(6)}",
                f"SELECT {c}, u FROM t ORDER BY {c} {rng.choice(['ASC', 'DESC'])}, u LIMIT 9 -- ordered",
                f"SELECT count(*), sum(u) FROM t GROUP BY {c}",
            ]
        )
    yield "TABLE t"
