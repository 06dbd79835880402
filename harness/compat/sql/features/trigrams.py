"""The measures of pg_trgm, and searches through its indexes."""

from collections.abc import Iterator
from random import Random

SYLLABLES = "ab", "ab", "ba", "Cat", "c", "é", "Éb", "1", " ", " ", "-", "_"
REGULAR = (
    ".",
    ".*",
    "^",
    "$",
    "|",
    "(ab|c)",
    "[a-c]",
    "[^a]",
    "c?",
    "(ab)+",
    "(ba){0}",
    r"\m",
    r"\d",
    "(?!ab)",
)
MEASURES = "similarity", "word_similarity", "strict_word_similarity"


def text(rng: Random, most: int, *more: str) -> str:
    return "'" + "".join(rng.choices(SYLLABLES + more, k=rng.randint(0, most))) + "'"


def statements(rng: Random) -> Iterator[str]:
    method, kind = rng.choice(["gin", "gist"]), rng.choice(["text", "varchar(99)"])
    yield f"CREATE EXTENSION pg_trgm; CREATE TABLE t (id serial PRIMARY KEY, s {kind})"
    yield f"CREATE INDEX ON t USING {method} (s {method}_trgm_ops)"
    yield "INSERT INTO t (s) VALUES (NULL), " + ", ".join(f"({text(rng, 12)})" for _ in range(100))
    yield "SELECT id, show_trgm(s) FROM t"
    for _ in range(25):
        x, threshold = text(rng, 5), rng.choice([0.1, 0.25, 0.3, 0.5, 0.6, 1])
        yield f"SET pg_trgm.{rng.choice(MEASURES)}_threshold = {threshold}"
        yield f"SELECT id, show_limit(), {', '.join(f'{measure}({x}, s)' for measure in MEASURES)} FROM t"
        yield f"SELECT id, s {rng.choice(['<->', '<<->', '<->>', '<<<->', '<->>>'])} {x} FROM t"
        for left, right in ("s", x), (x, "s"):
            yield f"SELECT id FROM t WHERE {left} {rng.choice(['%', '<%', '%>', '<<%', '%>>', '='])} {right}"
        yield f"SELECT id FROM t WHERE s {rng.choice(['LIKE', 'ILIKE'])} {text(rng, 6, *'%' * 8)}"
        yield f"SELECT id FROM t WHERE s ILIKE ANY (ARRAY['%' || {x} || '%', {text(rng, 2)} || '%', NULL])"
        yield f"SELECT id FROM t WHERE s {rng.choice(['~', '~*'])} {text(rng, 5, *REGULAR)}"
