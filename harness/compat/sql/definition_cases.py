"""What definitions.py draws: objects, the definitions that use them, and changes of those objects.

In a template, `@t` is the present name of an object and `@t.a` that of its column, field or label. `@x` is an
integer that the place of the expression supplies.
"""

import random
import re
from dataclasses import dataclass, field

SCHEMAS = ["public", "one", "two"]
NAMES = [
    "t",
    "u",
    "w",
    "f",
    "g",
    "e",
    "p",
    "dom",
    "q",
    "other",
    '"Odd name"',
    '"select"',
    "abs",
]
PARTS = ["a", "b", "c", "k", "m", "x", "y", "t", "other", '"Odd part"', '"order"']
LABELS = ["lo", "mid", "hi", "other"]

SETUP = """
CREATE SCHEMA one; CREATE SCHEMA two; CREATE SCHEMA kept; GRANT USAGE ON SCHEMA kept TO reader;
CREATE TYPE e AS ENUM ('lo', 'mid', 'hi');
CREATE TYPE p AS (x int, y int);
CREATE TYPE span AS RANGE (subtype = int);
CREATE DOMAIN dom AS int CHECK (VALUE < 1000000);
CREATE SEQUENCE q;
CREATE TABLE t (k int PRIMARY KEY, a int, b int, m e);
CREATE TABLE u (k int, c int, y p);
INSERT INTO t VALUES (1, 10, 200, 'lo'), (2, 30, 100, 'mid'), (3, 20, 300, 'hi');
INSERT INTO u VALUES (1, 7, '(1,2)'), (2, 8, '(3,4)'), (4, 9, NULL);
CREATE VIEW w AS SELECT 1 AS k, 5 AS x;
GRANT SELECT ON t, u, w TO reader;
CREATE FUNCTION f(n numeric) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1::int + 1';
CREATE FUNCTION g(n bigint, o int DEFAULT 3) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1::int + $2';
CREATE FUNCTION many(VARIADIC bigint[]) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1[2]::int';
CREATE FUNCTION pairs(int) RETURNS SETOF p LANGUAGE plpgsql AS 'BEGIN RETURN NEXT NULL; END';
CREATE FUNCTION kept.skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'
"""

# Each is an immutable integer.
NAMED = [
    "@f(@x)",
    "@f(n => @x)",
    "@g(@x)",
    "@g(@x, o => 4)",
    "@many(1, @x)",
    "@many(VARIADIC ARRAY[1, @x]::bigint[])",
    "abs(@x)",
    "(@x)::@dom + 1",
    "('@e.mid'::@e > '@e.lo')::int + @x",
    "array_position('{@e.hi,@e.lo}'::@e[], '@e.lo') + @x",
    "CASE @e '@e.hi' WHEN '@e.lo' THEN 0 WHEN '@e.hi' THEN @x END",
    "('@e.lo'::@e IN ('@e.mid', '@e.hi'))::int + @x",
    "('(5,6)'::@p).@p.y + @x",
    "(ROW(1, @x)::@p).@p.y",
    "coalesce((NULL::@t).@t.a, @x)",
    "upper('[1,5]'::@span) + @x",
    "('@q'::regclass::oid = '@u'::regclass::oid)::int + @x",
    "('@e'::regtype::oid = '@p'::regtype::oid)::int + @x",
]
# Settings decide how these are read.
DATED = [
    "date '01/02/2003' - '2003-01-01' + @x",
    "extract(hour FROM timestamptz '2020-01-01 12:00' AT TIME ZONE 'UTC')::int + @x",
    "extract(hour FROM interval '-1 2:00:00')::int + @x",
    "upper('[2003-01-01,03/04/2003)'::daterange) - ('{01/02/2003}'::date[])[1] + @x",
    "(date '2003-01-15' BETWEEN SYMMETRIC '01/02/2003' AND '03/03/2003')::int + @x",
]
QUERIES = [
    "SELECT * FROM @t",
    "TABLE @w",
    "SELECT @t.a, @t.b + @x AS n FROM @t WHERE @t.m > '@e.lo'",
    "SELECT @t.a, @u.c FROM @t, @u WHERE @t.b > @x",
    "SELECT * FROM @t NATURAL JOIN @u",
    "SELECT * FROM @t FULL JOIN @u USING (@t.k)",
    "SELECT j.@t.a, j.@u.c FROM (@t JOIN @u USING (@t.k)) j",
    "SELECT * FROM @t z (c1, c2)",
    "SELECT to_jsonb(z) FROM @t z",
    "SELECT to_jsonb(z.*) FROM @w z",
    "SELECT to_jsonb(z) FROM (SELECT * FROM @t) z",
    "SELECT ROW(z.*)::text FROM @t z",
    "SELECT (@u.y).* FROM @u",
    "SELECT (z.@u.y).@p.x, (z).@u.c FROM @u z",
    "SELECT @t.a FROM @t ORDER BY @t.b LIMIT 1",
    "SELECT @t.a AS x, @t.b FROM @t ORDER BY x DESC LIMIT 1",
    "SELECT @t.a / 20 AS x, count(*) FROM @t GROUP BY x",
    "SELECT @t.k, @t.a FROM @t GROUP BY @t.k",
    "SELECT DISTINCT ON (@t.m) @t.m, sum(@t.a) OVER (ORDER BY @t.b) FROM @t",
    "SELECT @t.a FROM @t UNION SELECT @u.c FROM @u ORDER BY @t.a LIMIT 4",
    "SELECT @t.a FROM @t WHERE EXISTS (SELECT FROM @u WHERE @u.c + 3 = @t.a)",
    "WITH other AS (SELECT @u.c FROM @u) SELECT * FROM other, @w",
    "SELECT z.* FROM @t, LATERAL (VALUES (@t.a, @x)) z",
    "SELECT z.* FROM @w o, LATERAL (VALUES (o.*)) z",
    "SELECT * FROM @pairs(1)",
    "SELECT z.@p.y FROM @u o, unnest(ARRAY[o.@u.y]) z",
    "SELECT * FROM unnest('{\"(1,2)\"}'::@p[]) WITH ORDINALITY",
    "SELECT * FROM @f(@x)",
    "SELECT * FROM ROWS FROM (@f(1), @pairs(1), @g(2)) z",
    "SELECT * FROM unnest(ARRAY(SELECT o FROM @t o)) z NATURAL JOIN @u",
    "SELECT z.@t.b, to_jsonb(z) FROM @t o, unnest(ARRAY[o]) z",
    "SELECT @g(@t.a), '@e.hi'::@e FROM @t",
    "SELECT setval('@q', 5), pg_typeof(1::@dom) = '@dom'::regtype AS same",
]
WRITES = [
    "INSERT INTO @t VALUES (9, @x, 1, '@e.hi') RETURNING @t.b",
    "INSERT INTO @u (@u.c, @u.y.@p.y) VALUES (1, @x) RETURNING (@u.y).@p.y",
    # In PostgreSQL, DO UPDATE depends on all columns, so this one uses them all.
    (
        "INSERT INTO @t (@t.k, @t.a) VALUES (1, @x) ON CONFLICT (@t.k) DO UPDATE SET @t.b = excluded.@t.a"
        " WHERE ROW(excluded.*)::text > '' RETURNING @t.b"
    ),
    "UPDATE @t SET @t.a = @t.b + @x WHERE @t.m = '@e.mid' RETURNING @t.a",
    "DELETE FROM @t USING @u WHERE @t.a = @u.c + 3 RETURNING @t.b",
]
SETTINGS = {
    "datestyle": ["'ISO, DMY'", "'ISO, MDY'", "'SQL, DMY'"],
    "timezone": ["'UTC'", "'Asia/Tokyo'", "'America/New_York'"],
    "intervalstyle": ["postgres", "sql_standard"],
    "search_path": [
        "public",
        "one, public",
        "two, one, public",
        "public, pg_catalog",
        "''",
    ],
}
SHADOWS = [
    "CREATE TABLE {} AS SELECT -1 AS k, -2 AS a, -3 AS b, -4 AS c",
    "CREATE TYPE {} AS ENUM ('hi', 'mid', 'lo')",
    "CREATE DOMAIN {} AS int CHECK (false)",
    "CREATE SEQUENCE {} MAXVALUE 2",
]
# The writes make duplicates of the former key, but leave the order by any other column certain.
DROP_KEY = """ALTER TABLE @t DROP CONSTRAINT t_pkey{};
UPDATE @t SET @t.k = 1 WHERE @t.b = 100; DELETE FROM @t WHERE @t.k = 3;
INSERT INTO @t (@t.k, @t.a, @t.b, @t.m) VALUES (1, 20, 300, '@e.hi')"""
OVERLOADS = ["n int", "n numeric", "n int, o int"]

# How each kind is made, and what shows its meaning. {v} is a value and {c} a condition that holds at first.
INSERT = "INSERT INTO @h DEFAULT VALUES RETURNING 1, *"
KINDS = {
    "view": ("CREATE VIEW kept.{n} AS {query}", "TABLE kept.{n}"),
    "materialized": (
        "CREATE MATERIALIZED VIEW kept.{n} AS {query}",
        "REFRESH MATERIALIZED VIEW kept.{n}; TABLE kept.{n}",
    ),
    "body": (
        "CREATE FUNCTION kept.{n}(other int) RETURNS int RETURN {v}",
        "SELECT kept.{n}(2)",
    ),
    "reader": (
        (
            "CREATE FUNCTION kept.{n}(other int) RETURNS SETOF text STABLE"
            " BEGIN ATOMIC SELECT r::text FROM ({query}) r; END"
        ),
        "SELECT * FROM kept.{n}(2)",
    ),
    "writer": (
        "CREATE FUNCTION kept.{n}(other int) RETURNS int BEGIN ATOMIC {write}; END",
        "SELECT kept.{n}(2)",
    ),
    "parameter": (
        "CREATE FUNCTION kept.{n}(int DEFAULT {v}) RETURNS int RETURN $1",
        "SELECT kept.{n}()",
    ),
    "domain": ("CREATE DOMAIN kept.{n} AS int CHECK ({c})", "SELECT 2::kept.{n} AS n"),
    "prepared": ("PREPARE {n} AS {query}", "DISCARD PLANS; EXECUTE {n}"),
    "default": ("ALTER TABLE @h ADD z int DEFAULT ({v})", INSERT),
    "generated": ("ALTER TABLE @h ADD z int GENERATED ALWAYS AS ({v}) STORED", INSERT),
    "check": ("ALTER TABLE @h ADD CHECK ({c})", INSERT),
    "index": ("CREATE UNIQUE INDEX {n}_key ON @h (({v}))", INSERT),
    "partial": ("CREATE UNIQUE INDEX {n}_key ON @h (@h.b) WHERE {c}", INSERT),
    "trigger": (
        "CREATE TRIGGER {n} BEFORE INSERT ON @h FOR EACH ROW WHEN ({c}) EXECUTE FUNCTION kept.skip()",
        INSERT,
    ),
    "policy": (
        (
            "CREATE POLICY {n} ON @h USING ({c} AND EXISTS (SELECT FROM @u WHERE @u.c = @h.b));"
            " ALTER TABLE @h ENABLE ROW LEVEL SECURITY; GRANT SELECT ON @h TO reader"
        ),
        "SET LOCAL ROLE reader; TABLE @h",
    ),
}
HOLDER = "CREATE TABLE @h (k int, a int DEFAULT 2, b int DEFAULT 7); INSERT INTO @h DEFAULT VALUES"
# What stands for `@x`. Its value is 2.
OPERANDS = {
    **dict.fromkeys(["body", "reader", "writer"], "other"),
    **dict.fromkeys(["generated", "check", "index", "partial", "policy"], "@h.a"),
    "domain": "VALUE",
    "trigger": "new.@h.a",
}


@dataclass
class Object:
    kind: str
    name: str
    parts: dict[str, str] = field(default_factory=dict)  # From first names to present ones.
    arguments: str = ""
    schema: str = "public"

    def __str__(self) -> str:
        return f"{self.kind.replace('ENUM', 'TYPE')} {self.schema}.{self.name}{self.arguments}"


def with_parts(kind: str, name: str, parts: str, schema: str = "public") -> Object:
    return Object(kind, name, {part: part for part in parts.split()}, schema=schema)


class Catalog:
    """The present names of the objects, by their first names. A dropped object keeps its last name."""

    def __init__(self) -> None:
        objects = [
            with_parts("TABLE", "t", "k a b m"),
            with_parts("TABLE", "u", "k c y"),
            with_parts("VIEW", "w", "k x"),
            with_parts("TYPE", "p", "x y"),
            with_parts("ENUM", "e", "lo mid hi"),
            Object("TYPE", "span"),
            Object("DOMAIN", "dom"),
            Object("SEQUENCE", "q"),
            Object("FUNCTION", "f", arguments="(numeric)"),
            Object("FUNCTION", "g", arguments="(bigint, int)"),
            Object("FUNCTION", "many", arguments="(bigint[])"),
            Object("FUNCTION", "pairs", arguments="(int)"),
        ]
        self.objects = {o.name: o for o in objects}

    def fill(self, template: str, qualified: bool = True) -> str:
        def name(match: re.Match[str]) -> str:
            o = self.objects[match[1]]
            if match[2]:
                return o.parts[match[2]]
            return f"{o.schema}.{o.name}" if qualified or o.schema == "kept" else o.name

        return re.sub(r"@(\w+)(?:\.(\w+))?", name, template)

    def change(self, rng: random.Random) -> str:
        """Draws a change, and takes the names that result from it."""
        o = rng.choice([*self.objects.values(), *(self.objects[name] for name in "ttuep")])
        was, draw, cascade = str(o), rng.random(), rng.choice(["", "", " CASCADE"])
        if o is self.objects["t"] and rng.random() < 0.2:
            return self.fill(DROP_KEY.format(cascade))
        if o.parts and rng.random() < 0.6:
            return change_part(rng, o, cascade)
        if draw < 0.3:
            o.name = rng.choice(NAMES)
            return f"ALTER {was} RENAME TO {o.name}"
        if draw < 0.45 and o.schema != "kept":
            o.schema = rng.choice(SCHEMAS)
            return f"ALTER {was} SET SCHEMA {o.schema}"
        if draw < 0.5:
            for each in self.objects.values():
                each.schema = {"one": "two", "two": "one"}.get(each.schema, each.schema)
            return swap("ALTER SCHEMA {} RENAME TO {}", "one", "two")
        if draw < 0.55:
            t, u = self.objects["t"], self.objects["u"]
            t.name, u.name = u.name, t.name
            return swap(f"ALTER TABLE {t.schema}.{{}} RENAME TO {{}}", t.name, u.name)
        if draw < 0.7:
            return f"DROP {was}{cascade}"
        name = rng.choice([o.name, o.name, rng.choice(NAMES)])
        place = f"{rng.choice([*SCHEMAS, 'pg_temp'])}.{name}"
        if o.kind == "FUNCTION":
            return f"CREATE FUNCTION {place}({rng.choice(OVERLOADS)}) RETURNS int IMMUTABLE RETURN -1"
        return rng.choice(SHADOWS).format(place)


def swap(rename: str, a: str, b: str) -> str:
    return "; ".join(rename.format(*names) for names in [(a, "spare"), (b, a), ("spare", b)])


def change_part(rng: random.Random, o: Object, cascade: str) -> str:
    first, second = rng.sample(sorted(o.parts), 2)
    old, new, draw = (
        o.parts[first],
        rng.choice(LABELS if o.kind == "ENUM" else PARTS),
        rng.random(),
    )
    word = "ATTRIBUTE" if o.kind == "TYPE" else "COLUMN"
    rename = f"ALTER {o} RENAME " + ("VALUE '{}' TO '{}'" if o.kind == "ENUM" else word + " {} TO {}")
    if draw < 0.2:
        o.parts[first], o.parts[second] = o.parts[second], old
        return swap(rename, old, o.parts[first])
    if draw < 0.55 or o.kind == "VIEW":
        o.parts[first] = new
        return rename.format(old, new)
    if o.kind == "ENUM":
        return f"ALTER {o} ADD VALUE '{new}' BEFORE '{old}'"
    if draw < 0.75:
        return f"ALTER {o} ADD {word} {new} int"
    if draw < 0.8 and o.kind == "TABLE" and first in "abc":
        return f"ALTER {o} ALTER {old} TYPE bigint"
    return f"ALTER {o} DROP {word} {old}{cascade}"


def value(rng: random.Random, forms: list[str]) -> str:
    return rng.choice(forms).replace("@x", f"({rng.choice([*forms, '@x'])})")


def setting(rng: random.Random, names: list[str]) -> str:
    name = rng.choice(names)
    return f"SET {name} = {rng.choice(SETTINGS[name])}"
