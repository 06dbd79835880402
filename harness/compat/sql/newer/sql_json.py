"""SQL/JSON: constructors, IS JSON, the query functions and JSON_TABLE, also as the definitions of views."""

import itertools
import json
from collections.abc import Iterator
from random import Random

SCALARS = [0, 1, 2, -7, 2.5, 40000, "x", "12", "", 'a"b', "2024-02-29", "[1]", "true", True, False, None]
VALUES = ["1", "2.50", "'x'", "'[1]'", "true", "NULL::int", "NULL::text", "date '2024-02-29'", "ARRAY[1, 2]"]
VALUES += ["""'{"b": 1,  "a": 2}'::json""", "'[1,2]'::jsonb", "'[1,  2]' FORMAT JSON", "ROW(1, 'a')", "id"]
TEXTS = ["1", " [1, 2] ", '{"a":1,"a":2}', '[{"a":{"b":1,"b":1}}]', '{"b":1, "a":[]}', '"x"', "null", "{", ""]
STEPS = [
    ".a",
    ".a",
    ".b",
    ".c",
    "[0]",
    "[last]",
    "[*]",
    "[*]",
    ".*",
    "[0 to 1]",
    " ? (@ > 1)",
    " ? (@ == $v)",
]
METHODS = ["size", "type", "string", "integer", "bigint", "number", "decimal", "boolean", "date", "double"]
# Each type with a default of its own.
TYPES = {
    "text": "'d'",
    "varchar(3)": "'d'",
    "int": "-1",
    "smallint": "3",
    "numeric(6, 1)": "0.25",
    "boolean": "false",
    "date": "'2000-01-01'",
    "jsonb": "'[0]'",
    "json": "'{}'",
    "int[]": "'{0}'",
    "positive": "9",
}
WRAPPERS = ["WITH WRAPPER", "WITH CONDITIONAL ARRAY WRAPPER", "WITH UNCONDITIONAL WRAPPER", "WITHOUT WRAPPER"]
PASSING = "PASSING id % 3 AS v"


def maybe(rng: Random, *clauses: str) -> str:
    return " " + rng.choice(clauses) if rng.random() < 0.5 else ""


def document(rng: Random, depth: int) -> object:
    kind = rng.random()
    if depth == 0 or (depth < 3 and kind < 0.3):
        return rng.choice(SCALARS)
    if kind < 0.6:
        return [document(rng, depth - 1) for _ in range(rng.randrange(4))]
    return {key: document(rng, depth - 1) for key in rng.sample("abc", rng.randint(1, 3))}


def path(rng: Random, steps_max: int = 3) -> str:
    steps = "".join(rng.choices(STEPS, k=rng.randint(0, steps_max)))
    method = f".{rng.choice(METHODS)}()" if rng.random() < 0.2 else ""
    return f"'{rng.choice(['', '', 'lax ', 'strict '])}${steps}{method}'"


def behaviours(rng: Random, kind: str, *more: str) -> str:
    choices = ["NULL", "ERROR", f"DEFAULT {TYPES[kind]}", f"DEFAULT {TYPES[kind]}", *more]
    return "".join(maybe(rng, f"{rng.choice(choices)} ON {event}") for event in ("EMPTY", "ERROR"))


def query_clauses(rng: Random, kind: str) -> str:
    shape = maybe(
        rng, *WRAPPERS, "OMIT QUOTES", "KEEP QUOTES ON SCALAR STRING", "WITHOUT WRAPPER OMIT QUOTES"
    )
    return shape + behaviours(rng, kind, "EMPTY ARRAY", "EMPTY OBJECT")


def on_error(rng: Random) -> str:
    return maybe(rng, *(f"{each} ON ERROR" for each in ("TRUE", "FALSE", "UNKNOWN", "ERROR")))


def query_function(rng: Random) -> str:
    kind, item = rng.choice(list(TYPES)), rng.choice(["j", "j", "j::json", "j::text", "j::text FORMAT JSON"])
    start = f"{item}, {path(rng)} {PASSING}"
    return rng.choice(
        [
            f"JSON_EXISTS({start}{on_error(rng)})",
            f"JSON_VALUE({start}{behaviours(rng, 'text')})",
            f"JSON_VALUE({start} RETURNING {kind}{behaviours(rng, kind)})",
            f"JSON_QUERY({start}{query_clauses(rng, 'jsonb')})",
            f"JSON_QUERY({start} RETURNING {kind}{query_clauses(rng, kind)})",
        ]
    )


def columns(rng: Random, numbers: Iterator[int], depth: int) -> str:
    made = [f"c{next(numbers)} FOR ORDINALITY"] if rng.random() < 0.5 else []
    for _ in range(rng.randint(1, 3)):
        kind, textual = rng.choice(list(TYPES)), rng.choice(["text", "jsonb", "json"])
        choices = [
            f"{kind} PATH {path(rng, 1)}",
            f"{kind} PATH {path(rng, 1)}{behaviours(rng, kind)}",
            f"{textual} FORMAT JSON PATH {path(rng, 2)}{query_clauses(rng, textual)}",
            f"{rng.choice(['boolean', 'int', 'text'])} EXISTS PATH {path(rng, 2)}{on_error(rng)}",
        ]
        made.append(f"c{next(numbers)} {rng.choice(choices)}")
    if depth == 2 and rng.random() < 0.4:
        made.append(f"{rng.choice('abc')} text")
    for _ in range(rng.randint(0, depth)):
        name = maybe(rng, f"AS p{next(numbers)}")
        made.append(f"NESTED{maybe(rng, 'PATH')} {path(rng, 2)}{name} {columns(rng, numbers, depth - 1)}")
    return f"COLUMNS ({', '.join(made)})"


def table(rng: Random) -> str:
    start = f"j, {path(rng, 2)}{maybe(rng, 'AS top')} {PASSING}"
    end = maybe(rng, "EMPTY ON ERROR", "EMPTY ARRAY ON ERROR", "ERROR ON ERROR")
    call = f"JSON_TABLE({start} {columns(rng, itertools.count(), 2)}{end}) x"
    return rng.choice([f"SELECT id, x.* FROM d, {call}", f"SELECT id, x.* FROM d LEFT JOIN {call} ON true"])


def constructor(rng: Random) -> str:
    def value() -> str:
        return constructor(rng) if rng.random() < 0.1 else rng.choice(VALUES)

    keys = rng.choices(["'a'", "'b'", "'c'", "'é'", "1", "id"], k=rng.randint(1, 3))
    pairs = ", ".join(f"{key} {rng.choice([':', 'VALUE'])} {value()}" for key in keys)
    nulls = maybe(rng, "NULL ON NULL", "ABSENT ON NULL")
    unique = maybe(rng, "WITH UNIQUE", "WITH UNIQUE KEYS", "WITHOUT UNIQUE KEYS")
    returning = maybe(rng, *(f"RETURNING {kind}" for kind in ("json", "jsonb", "text", "bytea FORMAT JSON")))
    text, series = f"'{rng.choice(TEXTS)}'", "FROM generate_series(1, id % 5) g"
    serialized = maybe(rng, "RETURNING bytea", "RETURNING varchar")
    order = f"ORDER BY g {rng.choice(['ASC', 'DESC'])}"
    return rng.choice(
        [
            f"JSON_OBJECT({pairs}{nulls}{unique}{returning})",
            f"JSON_ARRAY({', '.join(value() for _ in keys)}{nulls}{returning})",
            f"JSON_{rng.choice(['OBJECT', 'ARRAY'])}({returning})",
            f"JSON_ARRAY(SELECT nullif(g, 2) {series} {order}{returning})",
            f"(SELECT JSON_ARRAYAGG(nullif(g, 2) {order}{nulls}{returning}) FILTER (WHERE g <> 3) {series})",
            f"(SELECT JSON_OBJECTAGG(g % 3 : nullif(g, 2){nulls}{unique}{returning}) {series})",
            f"JSON({text}{unique})",
            f"JSON_SCALAR({rng.choice(VALUES).removesuffix(' FORMAT JSON')})",
            f"JSON_SERIALIZE({rng.choice([text, 'j::json'])}{serialized})",
        ]
    )


def predicate(rng: Random) -> str:
    item = rng.choice(["j", "j::json", "j -> 'a'", "j ->> 0", "NULL::text", *(f"'{text}'" for text in TEXTS)])
    kind, unique = (
        maybe(rng, "VALUE", "SCALAR", "ARRAY", "OBJECT"),
        maybe(rng, "WITH UNIQUE KEYS", "WITHOUT UNIQUE"),
    )
    return f"{item} IS{maybe(rng, 'NOT')} JSON{kind}{unique}"


def statements(rng: Random) -> Iterator[str]:
    yield "CREATE DOMAIN positive AS int CHECK (VALUE > 0)"
    yield "CREATE TABLE d (id int PRIMARY KEY, j jsonb)"
    yield from (f"INSERT INTO d VALUES ({n}, '{json.dumps(document(rng, 3))}')" for n in range(9))
    yield "INSERT INTO d VALUES (9, NULL)"
    for number in range(200):
        maker = rng.choice([query_function, query_function, constructor, constructor, predicate, table])
        query = maker(rng) if maker is table else f"SELECT {maker(rng)} FROM d"
        # With several rows, their order would decide which error comes first.
        query += f" WHERE id = {rng.randrange(10)}"
        yield query
        # Isochrone refuses an invalid constant when the view is created, and PostgreSQL when it is read.
        if number % 8 == 0 and "JSON('" not in query:
            yield f"CREATE VIEW v{number} AS {query}"
            yield f"TABLE v{number}"
            again = f"'CREATE OR REPLACE VIEW v{number} AS ' || pg_get_viewdef('v{number}')"
            yield from (f"DO $$ BEGIN EXECUTE {again}; END $$", f"TABLE v{number}")
