"""The types, distances and indexes of pgvector. POSTGRES_BINDIR must name a server that has it.

Elements are small multiples of a quarter, so no sum depends on its order. Searches read whole indexes.
"""

import re
import struct
from collections.abc import Iterator
from random import Random

EXTENSION = "vector"
TYPES = "vector", "halfvec", "sparsevec"
CLASSES = {"<->": "l2", "<#>": "ip", "<=>": "cosine", "<+>": "l1"}


def canonical(text: bytes) -> bytes:
    """Where two shortest texts of an element are equally near, the servers choose differently (ADR 67)."""
    if not text.startswith((b"[", b"{")):
        return text
    return re.sub(rb"\d+\.\d{6,}", lambda number: struct.pack("f", float(number[0])).hex().encode(), text)


def value(rng: Random, ty: str, dimensions: int) -> str:
    elements = [rng.choice([0, rng.randint(-20, 20) / 4]) for _ in range(dimensions)]
    elements[rng.randrange(dimensions)] = rng.choice([-1, 1, 2])
    return f"ARRAY{elements}::real[]::{ty}"


def literal(rng: Random, ty: str) -> str:
    odd = rng.choice(["1", " -0 ", "+.5", "1e-3", "65519", "7e4", "4e38", "1e-46", "nan", "-inf", "", "1 2"])
    if ty == "sparsevec":
        return f"'{{3:2, {rng.choice([1, 2, 4])}:{odd}}}/4'"
    return f"'[2,{odd},3,4]'"


def expressions(rng: Random) -> Iterator[str]:
    ty, dimensions = rng.choice(TYPES), rng.choice([1, 2, 3, 17, 40])
    x, y = (
        value(rng, ty, dimensions),
        value(rng, rng.choice([ty, ty, *TYPES]), dimensions + (rng.random() < 0.1)),
    )
    yield f"{literal(rng, ty)}::{ty}{rng.choice(['', '(4)', '(4)', '(3)'])}"
    yield f"{x} {rng.choice([*CLASSES, '+', '-', '*', '<', '=', '>='])} {y}"
    yield f"{rng.choice(['inner_product', 'l2_distance', 'cosine_distance', 'l1_distance'])}({x}, {y})"
    yield f"{rng.choice(['l2_normalize', 'vector_dims', 'vector_norm', 'l2_norm', ty + '_send'])}({x})"
    yield f"{x}::{rng.choice([*TYPES, 'real[]', 'int[]', 'text', 'vector(3)'])}"
    yield f"subvector({x}, {rng.randint(-1, 3)}, {rng.randint(0, 4)})"
    yield f"binary_quantize({x}) {rng.choice(['<~>', '<%>'])} binary_quantize({y})"


def statements(rng: Random) -> Iterator[str]:
    ty, dimensions, operator = (rng.choice(TYPES), rng.choice([3, 8, 20]), rng.choice([*CLASSES]))
    yield f"CREATE EXTENSION vector; CREATE TABLE t (id serial PRIMARY KEY, v {ty}({dimensions}))"
    yield "ALTER TABLE t SPLIT AT VALUES (150)"
    yield f"CREATE INDEX ON t USING ivfflat (v {ty}_{CLASSES[operator]}_ops) WITH (lists = 1)"
    yield "CREATE INDEX ON t (v); SET enable_seqscan = off"
    for _ in range(15):
        origin, some = value(rng, ty, dimensions), f"id % 9 = {rng.randrange(9)}"
        yield "INSERT INTO t (v) VALUES " + ", ".join(f"({value(rng, ty, dimensions)})" for _ in range(40))
        yield rng.choice(
            [f"DELETE FROM t WHERE {some}", f"UPDATE t SET v = {origin} WHERE {some}", "VACUUM t"]
        )
        for condition in "true", some:
            order = f"v {rng.choice([operator, operator, *CLASSES])} {origin}"
            limit = rng.choice([1, 5, 900])
            nearest = f"SELECT {order} AS d FROM t WHERE {condition} ORDER BY 1 LIMIT {limit}"
            yield f"SELECT round(d::numeric, 4) FROM ({nearest}) nearest"
        yield f"SELECT v FROM t WHERE v >= {origin} ORDER BY v LIMIT 5 -- ordered"
        yield f"SELECT sum(v), avg(v), count(DISTINCT v) FROM t WHERE {some}"
        yield from (f"SELECT {expression}" for expression in expressions(rng))
