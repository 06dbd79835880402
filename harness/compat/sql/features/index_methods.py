"""Searches through gin, gist, spgist and brin indexes of one or several keys, while the rows change."""

from collections.abc import Callable, Iterator
from random import Random
from typing import NamedTuple

ORDER = "= <> < <= > >="
RANGES = "&& && @> <@ = << >> &< &> -|-"
WORDS = "cat", "cats", "Catalog", "dog", "do", "élan", "a1", "x" * 130, "x" * 131
NETWORKS = "0.0.0.0/0 10.0.0.0/8 10.1.0.0/16 10.1.2.3 10.1.2.3/24 255.255.255.255 ::/0 ::1 1::/64 1::5"


def number(rng: Random) -> int:
    return rng.choice([-1, 1]) * 16 ** rng.randrange(5) + rng.randint(-2, 2)


def bounds(rng: Random, shown: Callable[[int], str] = str) -> str:
    low, high = ("" if rng.random() < 0.1 else shown(n) for n in sorted([number(rng), number(rng)]))
    return "empty" if rng.random() < 0.05 else f"{rng.choice('[(')}{low},{high}{rng.choice('])')}"


def finite_day(n: int) -> str:
    return f"J{2451545 + n}"


def day(n: int) -> str:
    return {-65538: "-infinity", 65538: "infinity"}.get(n, finite_day(n))


def some(rng: Random, item: Callable[[Random], object], separator: str = ",") -> str:
    return separator.join(str(item(rng)) for _ in range(rng.randrange(4)))


def word(rng: Random) -> str:
    return rng.choice(WORDS)


def lexemes(rng: Random) -> str:
    return " ".join(f"{word(rng)}:{n + 1}{rng.choice('AD')}" for n in range(rng.randrange(6)))


def tsquery(rng: Random, depth: int = 3) -> str:
    if not depth:
        return word(rng) + rng.choice(["", "", "", ":*", ":A"])
    x, y = tsquery(rng, depth - 1), tsquery(rng, rng.randrange(depth))
    return rng.choice([x, f"!{x}", f"({x} & {y})", f"({x} & !{y})", f"({x} | {y})", f"({x} <-> {y})"])


def document(rng: Random, depth: int = 2) -> str:
    if not depth:
        return rng.choice(["1", "1.0", "10", "-1", "1e1", '"a"', '"\\u00e9\\n"', "null", "true"])
    x, y = document(rng, depth - 1), document(rng, depth - 1)
    return rng.choice([x, f"[{x}, {y}]", f'{{"a": {x}}}', f'{{"a": {x}, "b": {y}}}'])


def json_test(rng: Random, start: str) -> str:
    def one() -> str:
        steps = "".join(rng.choices([".a", ".a", ".b", "[*]", "[0]", ".*", ".size()"], k=rng.randrange(3)))
        return f"{start}{steps} {rng.choice(['==', '==', '==', '!='])} {document(rng, 0)}"

    return rng.choice([one(), one(), f"{one()} && {one()}", f"{one()} || {one()}", f"!({one()})"])


class Column(NamedTuple):
    type: str
    methods: str
    operators: str  # Those that take two values of the type.
    value: Callable[[Random], object]
    others: Callable[[Random], list[str]] = lambda _: []  # What else may follow the column's name.


COLUMNS = {
    "small": Column("int2", "gin gist brin", ORDER, lambda r: r.choice([0, 1, 2, 32767]),
        lambda r: [f"{r.choice(ORDER.split())} {number(r)}", "IN (1, 2, 99999)", "= ANY ('{0,0,NULL}')"]),
    "label": Column("text", "gin gist spgist brin", ORDER + " ^@", word, lambda r: [f"LIKE '{word(r)}%'"]),
    "price": Column("numeric", "gin gist brin", ORDER, lambda r: number(r) / 4),
    "flag": Column("bool", "gin gist", ORDER, lambda r: r.choice("tf"), lambda _: [""]),
    "born": Column("date", "gin brin", ORDER, lambda r: day(number(r)),
        lambda r: [f"{r.choice(ORDER.split())} timestamptz '2000-01-01 12:00'"]),
    # PostgreSQL fails to write to a `gist` index that holds an infinite date.
    "paid": Column("date", "gist", ORDER, lambda r: finite_day(number(r)),
        lambda r: [f"{r.choice(ORDER.split())} timestamptz '2000-01-01 12:00'"]),
    "ints": Column("int4range", "gist spgist brin", RANGES, bounds,
        lambda r: [f"@> {number(r)}", f"&& '{{{some(r, bounds)}}}'::int4multirange"]),
    "decimals": Column("numrange", "gist spgist brin", RANGES, lambda r: bounds(r, lambda n: str(n / 8))),
    "during": Column("tstzrange", "gist spgist brin", RANGES, lambda r: bounds(r, day)),
    "spans": Column("int8multirange", "gist", "&& @> <@ = << >> &< &>", lambda r: f"{{{some(r, bounds)}}}",
        lambda r: [f"@> ({number(r)})::int8"]),
    "host": Column("inet", "gin gist spgist brin", "<< <<= >> >>= && = <",
        lambda r: r.choice(NETWORKS.split())),
    "body": Column("tsvector", "gin gist", "=", lexemes, lambda r: [f"@@ '{tsquery(r)}'"] * 20),
    "tags": Column("text[]", "gin", "@> <@ && =", lambda r: f"{{{some(r, word)}}}"),
    "pairs": Column("hstore", "gin gist", "@>",
        lambda r: some(r, lambda _: r.choice(["a=>1", "b=>NULL", "c=>1"])),
        lambda _: ["? 'a'", "?| '{a,b}'", "?& '{b,c,NULL}'", "?& '{}'"]),
    "facts": Column("jsonb", "gin", "@>", document,
        lambda r: [f"@@ '{json_test(r, '$')}'", f"@? '$.a ? ({json_test(r, '@')})'"] * 3),
    "area": Column("box", "gist spgist brin", "&& ~=", lambda r: ",".join(str(number(r)) for _ in range(4))),
}  # fmt: skip


def literal(rng: Random, name: str) -> str:
    return ("NULL" if rng.random() < 0.05 else f"'{COLUMNS[name].value(rng)}'") + f"::{COLUMNS[name].type}"


def condition(rng: Random, name: str) -> str:
    operator, value = rng.choice(COLUMNS[name].operators.split()), literal(rng, name)
    forms = [f"{name} {operator} {value}", f"{value} {operator} {name}"] * 4 + [f"{name} IS NULL"]
    return rng.choice(forms + [f"{name} {rest}" for rest in COLUMNS[name].others(rng)])


def table(rng: Random, method: str, names: list[str]) -> Iterator[str]:
    def insert() -> str:
        rows = (f"({', '.join(literal(rng, name) for name in names)})" for _ in range(40))
        return f"INSERT INTO t ({', '.join(names)}) VALUES {', '.join(rows)}"

    keys = ", ".join(name + " inet_ops" * ((name, method) == ("host", "gist")) for name in names)
    yield f"CREATE TABLE t (id serial PRIMARY KEY, {', '.join(f'{n} {COLUMNS[n].type}' for n in names)})"
    yield "ALTER TABLE t SPLIT AT VALUES (30)"
    yield insert()
    yield f"CREATE INDEX ON t USING {method} ({keys})"
    yield "SELECT indexdef FROM pg_indexes WHERE tablename = 't'"
    yield insert()
    for name in names:
        for _ in range(12):
            parts = [condition(rng, n) for n in [name, *rng.choices(names, k=rng.choice([0, 0, 1, 2]))]]
            yield f"SELECT id FROM t WHERE {rng.choice([' AND ', ' AND ', ' OR ']).join(parts)}"
        on = [f"b.{n} {rng.choice(COLUMNS[n].operators.split())} a.{n}" for n in (name, rng.choice(names))]
        yield f"SELECT a.id, b.id FROM t a LEFT JOIN t b ON {' AND '.join(on)} WHERE a.id < 9"
        yield f"UPDATE t SET {name} = {literal(rng, name)} WHERE id % 5 = 0 AND {condition(rng, name)}"
        yield f"DELETE FROM t WHERE id % 7 = 0 AND {condition(rng, name)}"
    yield "DROP TABLE t"


def statements(rng: Random) -> Iterator[str]:
    yield "CREATE EXTENSION btree_gin; CREATE EXTENSION btree_gist; CREATE EXTENSION hstore"
    # Only Isochrone has the second setting. It is made to use its indexes.
    yield """SELECT FROM set_config('enable_seqscan',
        (current_setting('pushdown_after_rows', true) IS NULL)::text, false)"""
    # PostgreSQL is made to avoid them, because its `gist` misses some multiranges under `<@`.
    yield """SELECT FROM unnest('{enable_indexscan,enable_bitmapscan}'::text[]) name,
        set_config(name, (current_setting('pushdown_after_rows', true) IS NOT NULL)::text, false)"""
    for method in "gin", "gin", "gist", "gist", "gist", "spgist", "brin":
        names = [name for name, column in COLUMNS.items() if method in column.methods.split()]
        yield from table(rng, method, rng.sample(names, 1 if method == "spgist" else rng.randint(1, 4)))
