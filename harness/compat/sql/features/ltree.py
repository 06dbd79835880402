"""Paths of labels, their patterns and their indexes."""

from collections.abc import Iterator
from random import Random

LABELS = "a", "b", "A", "ab", "a_b", "b_ab", "é", "0"


def path(rng: Random) -> str:
    return f"'{'.'.join(rng.choices(LABELS, k=rng.randrange(5)))}'::ltree"


def label(rng: Random) -> str:
    return rng.choice(LABELS) + "".join(rng.choices("@*%", k=rng.randrange(3)))


def lquery(rng: Random) -> str:
    def item() -> str:
        body = rng.choice(["*", "*", label(rng), f"!{label(rng)}", f"{label(rng)}|{label(rng)}"])
        return body + rng.choice([""] * 12 + ["{0}", "{2}", "{,}", "{1,}", "{,2}", "{1,2}", "{2,1}", "{}"])

    return f"'{'.'.join(item() for _ in range(rng.randint(1, 4)))}'::lquery"


def condition(rng: Random, depth: int = 3) -> str:
    if not depth:
        return label(rng)
    x, y = condition(rng, depth - 1), condition(rng, depth - 1)
    return rng.choice([x, f"!{x}", f"({x} & {y})", f"({x} | {y})"])


def statements(rng: Random) -> Iterator[str]:
    yield "CREATE EXTENSION ltree; CREATE TABLE t (id serial PRIMARY KEY, p ltree)"
    yield f"CREATE INDEX ON t USING {rng.choice(['btree', 'gist'])} (p)"
    yield "ALTER TABLE t SPLIT AT VALUES (30)"
    yield "INSERT INTO t (p) VALUES (NULL), " + ", ".join(f"({path(rng)})" for _ in range(60))
    yield "SELECT p FROM t ORDER BY p -- ordered"
    for _ in range(20):
        x, y, pattern, query = path(rng), path(rng), lquery(rng), f"'{condition(rng)}'::ltxtquery"
        m, n = rng.randint(-5, 4), rng.randint(-3, 5)
        yield f"SELECT id FROM t WHERE p {rng.choice(['<@', '@>', '=', '<', '>='])} {x}"
        yield f"SELECT id, {pattern} FROM t WHERE p ~ {pattern}"
        yield f"SELECT id, {query} FROM t WHERE p @ {query}"
        yield f"SELECT id FROM t WHERE p ? ARRAY[{pattern}, {lquery(rng)}]"
        yield f"SELECT id, lca(p, {x}), index(p, {x}, {m}), nlevel(p), p || {x} || 'z'::text FROM t"
        yield f"SELECT id, ARRAY[{x}, {y}] {rng.choice(['<@', '@>', '?<@', '?@>'])} p FROM t"
        yield f"SELECT {rng.choice(['subpath', 'subltree'])}({x}, {m}, {n})"
