"""Users' aggregates, operators and casts, in queries and in views that outlive later overloads."""

from collections.abc import Iterator
from random import Random

TYPES = "int", "bigint", "numeric", "text", "mood", "anyelement"
VALUES = (
    "1",
    "2::int2",
    "3::bigint",
    "1.5",
    "'4'",
    "'5'::text",
    "'6'::varchar",
    "'4'::mood",
    "NULL",
)
BOUNDS = (
    "UNBOUNDED PRECEDING",
    "2 PRECEDING",
    "CURRENT ROW",
    "1 FOLLOWING",
    "UNBOUNDED FOLLOWING",
)


def function(rng: Random, head: str, value: str) -> str:
    body = rng.choice(
        [f"sql AS $$SELECT {value}$$", f"plpgsql AS $$BEGIN RETURN {value}; END$$"]
    )
    options = rng.choice(["", "STRICT"]), rng.choice(["", "STABLE", "IMMUTABLE"])
    return f"CREATE FUNCTION {head} {' '.join(options)} LANGUAGE {body}"


def aggregates(rng: Random) -> Iterator[str]:
    for n in range(5):
        step = rng.choice(
            [
                "($1 * 3 + $2) % 1000",
                "coalesce($2, $1)",
                "nullif(coalesce($1, 0) + $2, 7)",
            ]
        )
        yield function(rng, f"step{n}(int, int) RETURNS int", step)
        yield function(rng, f"last{n}(int) RETURNS text", "coalesce($1, -1) || '!'")
        parts = [
            f"SFUNC = {rng.choice([f'step{n}'] * 4 + ['int4pl', 'int4larger'])}",
            "STYPE = int",
        ]
        parts += rng.sample(["INITCOND = 1", f"FINALFUNC = last{n}"], rng.randrange(3))
        yield f"CREATE AGGREGATE a{n}(int) ({', '.join(parts)})"
        for _ in range(6):
            only = rng.choice(["", "FILTER (WHERE id % 3 = 0)", "FILTER (WHERE false)"])
            values = rng.choice(["v ORDER BY id", "v ORDER BY v DESC", "DISTINCT v"])
            groups = rng.choice(["()", "g", "ROLLUP (g, id % 2)"])
            yield f"SELECT count(*), a{n}({values}) {only} FROM t GROUP BY {groups}"
            start, end = (
                BOUNDS[at] for at in sorted(rng.sample(range(len(BOUNDS)), 2))
            )
            frame = f"ROWS BETWEEN {start} AND {end} {rng.choice(['', '', 'EXCLUDE CURRENT ROW'])}"
            yield f"SELECT id, a{n}(v) {only} OVER (PARTITION BY g ORDER BY id {frame}) FROM t"


def operators(rng: Random) -> Iterator[str]:
    symbols = rng.sample(["+", "=", "||", "###", "<"], 2)
    for n in range(10):
        left, right = rng.choices(TYPES, k=2)
        name = f"{rng.choice(['public', 'other'])}.{rng.choice(symbols)}"
        yield function(rng, f"public.op{n}({left}, {right}) RETURNS text", f"'op{n}'")
        yield f"CREATE OPERATOR {name} (FUNCTION = op{n}, LEFTARG = {left}, RIGHTARG = {right})"
        yield f"SET search_path = {', '.join(rng.sample(['public', 'other', 'pg_catalog'], 3))}"
        for prefix in [""] * 8 + [f"CREATE VIEW public.v{n} AS "]:
            symbol = rng.choice([*symbols, f"OPERATOR({name})"])
            yield f"{prefix}SELECT {rng.choice(VALUES)} {symbol} {rng.choice(VALUES)} AS x"
        yield f"TABLE v{rng.randint(0, n)}"
    for n in range(10):
        yield f"DROP FUNCTION op{n} CASCADE"
        yield f"TABLE v{rng.randrange(10)}"
    yield "RESET search_path"


def casts(rng: Random) -> Iterator[str]:
    for n, (source, target) in enumerate(
        [("varchar", "mood"), ("mood", "int"), ("text", "bigint")]
    ):
        yield function(rng, f"convert{n}({source}) RETURNS {target}", f"'5'::{target}")
        yield function(rng, f"take{n}({target}) RETURNS {target}", "$1")
        method = rng.choice(["INOUT", f"FUNCTION convert{n}"])
        context = rng.choice(["", "AS ASSIGNMENT", "AS IMPLICIT"])
        yield f"CREATE TABLE c{n} (x {target}); CREATE CAST ({source} AS {target}) WITH {method} {context}"
        for value in f"'4'::{source}", f"NULL::{source}":
            yield f"SELECT {value}::{target} AS x, (SELECT ARRAY[{value}])::{target}[] AS y"
            yield f"SELECT take{n}({value})"
            yield f"INSERT INTO c{n} VALUES ({value}) RETURNING x"


def statements(rng: Random) -> Iterator[str]:
    yield "CREATE SCHEMA other; CREATE TYPE mood AS ENUM ('4', '5')"
    yield "CREATE TABLE t (id serial PRIMARY KEY, g int, v int)"
    yield "ALTER TABLE t SPLIT AT VALUES (10)"
    rows = (
        f"({rng.randrange(3)}, {rng.choice(['NULL', *'12345'])})" for _ in range(20)
    )
    yield f"INSERT INTO t (g, v) VALUES {', '.join(rows)}"
    for part in aggregates, operators, casts:
        yield from part(rng)
